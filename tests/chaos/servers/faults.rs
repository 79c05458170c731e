//! The faults of servers.

use std::time::Duration;

use crate::clients::LONGEST_TTL;
use crate::moment::Moment;
use crate::support::Mode;
use crate::support::rng::Rng;

/// A fault of one server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault<K> {
    /// The name in `FAULT=`, in the report and in the timeline.
    pub(crate) name: &'static str,
    pub(super) kind: K,
    /// The shortest and the longest duration, in milliseconds.
    lasts: (u64, u64),
}

impl<K> Fault<K> {
    pub(super) fn length(&self, rng: &mut Rng) -> Duration {
        Duration::from_millis(rng.number(self.lasts.0..self.lasts.1))
    }
}

/// What can happen to an independent node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum OfNode {
    /// The server is killed, and restarts with its data.
    Crash,
    /// The server is killed, and restarts without its data.
    DataLoss,
    /// The server is stopped.
    Freeze,
    /// The node's proxies inject a network fault.
    Network(Mode),
    /// The wait queues are deleted.
    QueueLoss,
}

/// What can happen to a master and its replicas.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum OfGroup {
    /// The master is killed, and restarts after a replica has taken over.
    MasterCrash,
    /// The master is stopped, and continues after a replica has taken over.
    MasterFreeze,
    /// An operator asks for a failover.
    Failover,
    /// The master serves clients but no longer its replicas, and then one of those is promoted.
    Split,
    ReplicaCrash,
    ReplicaFreeze,
    /// The hash slot of a lock moves to another master, one key at a time.
    Resharding,
}

/// A fault that has happened.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    pub(crate) name: &'static str,
    /// The number of the server.
    pub(crate) server: usize,
    pub(crate) effect: Effect,
    pub(crate) from: Moment,
    pub(crate) until: Moment,
}

/// What a fault means for the verdict.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Effect {
    /// Requests may fail.
    Unavailable,
    /// Requests may also be executed after their client has exited.
    DelaysRequests,
    LosesData,
    LosesQueues,
}

impl OfNode {
    pub(super) const fn effect(self) -> Effect {
        match self {
            Self::Freeze | Self::Network(Mode::BlackHole | Mode::Overtake(_)) => {
                Effect::DelaysRequests
            }
            Self::Crash | Self::Network(_) => Effect::Unavailable,
            Self::DataLoss => Effect::LosesData,
            Self::QueueLoss => Effect::LosesQueues,
        }
    }
}

const fn fault<K>(name: &'static str, kind: K, min: u64, max: u64) -> Fault<K> {
    Fault { name, kind, lasts: (min, max) }
}

const fn network(name: &'static str, mode: Mode, max: u64) -> Fault<OfNode> {
    fault(name, OfNode::Network(mode), 0, max)
}

pub(super) const LOST_QUEUE: Fault<OfNode> = fault("lost-queue", OfNode::QueueLoss, 0, 1);

/// The faults of independent nodes. Those that are listed twice occur twice as often.
pub(super) const OF_NODES: [Fault<OfNode>; 14] = [
    LOST_QUEUE,
    fault("crash", OfNode::Crash, 0, 800),
    fault("crash", OfNode::Crash, 0, 800),
    // The node stays down until every lease that it granted has expired.
    fault("amnesia", OfNode::DataLoss, LONGEST_TTL, LONGEST_TTL + 100),
    fault("freeze", OfNode::Freeze, 0, 2500),
    fault("freeze", OfNode::Freeze, 0, 2500),
    network("reset", Mode::Reset, 500),
    network("slow", Mode::Delay(Duration::from_millis(50)), 2500),
    network("slower", Mode::Delay(Duration::from_millis(400)), 2500),
    network("black-hole", Mode::BlackHole, 2500),
    network("lost-replies", Mode::DropReplies, 1500),
    network("late-replies", Mode::HoldReplies, 1500),
    network("overtaking", Mode::Overtake(Duration::from_millis(150)), 2500),
    network("overtaking", Mode::Overtake(Duration::from_millis(400)), 2500),
];

/// This fault breaks the rules for servers, so it occurs only on request: a node returns without
/// its data while a holder still relies on its lease.
pub(super) const FORGETFUL: Fault<OfNode> = fault("forgetful", OfNode::DataLoss, 0, 50);

/// The faults that end with another master. Their duration comes on top of the time that the
/// failover takes.
pub(super) const FAILOVERS: [Fault<OfGroup>; 4] = [
    fault("master-crash", OfGroup::MasterCrash, 0, 500),
    fault("master-freeze", OfGroup::MasterFreeze, 0, 500),
    fault("failover", OfGroup::Failover, 0, 1000),
    fault("split", OfGroup::Split, 200, 1000),
];

pub(super) const OF_REPLICAS: [Fault<OfGroup>; 2] = [
    fault("replica-crash", OfGroup::ReplicaCrash, 0, 2000),
    fault("replica-freeze", OfGroup::ReplicaFreeze, 0, 2000),
];

pub(super) const RESHARDING: Fault<OfGroup> = fault("resharding", OfGroup::Resharding, 0, 1000);

/// Those of `faults` that `FAULT=` selects.
pub(super) fn selected<K: Copy>(faults: &[Fault<K>], wanted: Option<&str>) -> Vec<Fault<K>> {
    faults.iter().copied().filter(|fault| wanted.is_none_or(|name| name == fault.name)).collect()
}
