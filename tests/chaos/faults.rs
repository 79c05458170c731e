//! The faults of nodes, and their random schedule.

use std::thread;
use std::time::Duration;

use crate::client::LONGEST_TTL;
use crate::moment::Moment;
use crate::node::Node;
use crate::support::Mode;
use crate::support::program::shutdown_requested;
use crate::support::rng::Rng;

/// A fault of one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    /// The name in `FAULT=` and in the timeline.
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    /// The minimum and maximum duration (ms).
    lasts: (u64, u64),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    /// The server is killed, and restarts with its data.
    Crash,
    /// The server is killed, and restarts without its data.
    DataLoss,
    /// The server is stopped.
    Freeze,
    /// The node's proxies inject a network fault.
    Network(Mode),
    /// The line of waiters is deleted. That is no outage.
    LineLoss,
}

const fn fault(name: &'static str, kind: Kind, min: u64, max: u64) -> Fault {
    Fault { name, kind, lasts: (min, max) }
}

const fn network(name: &'static str, mode: Mode, max: u64) -> Fault {
    fault(name, Kind::Network(mode), 0, max)
}

pub(crate) const LOST_LINE: Fault = fault("lost-line", Kind::LineLoss, 0, 1);

/// All faults. Those that are listed twice occur twice as often.
pub(crate) const FAULTS: [Fault; 14] = [
    LOST_LINE,
    fault("crash", Kind::Crash, 0, 800),
    fault("crash", Kind::Crash, 0, 800),
    // The node stays down until every lease that it granted has expired.
    fault("amnesia", Kind::DataLoss, LONGEST_TTL, LONGEST_TTL + 100),
    fault("freeze", Kind::Freeze, 0, 2500),
    fault("freeze", Kind::Freeze, 0, 2500),
    network("reset", Mode::Reset, 500),
    network("slow", Mode::Delay(Duration::from_millis(50)), 2500),
    network("slower", Mode::Delay(Duration::from_millis(400)), 2500),
    network("black-hole", Mode::BlackHole, 2500),
    network("lost-replies", Mode::DropReplies, 1500),
    network("late-replies", Mode::HoldReplies, 1500),
    network("overtaking", Mode::Overtake(Duration::from_millis(150)), 2500),
    network("overtaking", Mode::Overtake(Duration::from_millis(400)), 2500),
];

/// A deliberate violation (`PLANT=forgetful`): a node returns without its data while a holder still relies on its lease.
pub(crate) const FORGETFUL: Fault = fault("forgetful", Kind::DataLoss, 0, 50);

/// The longest time between two faults (ms).
const MAX_GAP: u64 = 600;

/// The chance that a fault is injected even if it leaves no healthy majority.
const BREAK_QUORUM_PERCENT: u64 = 12;

/// Injects faults and heals nodes until `end`, then heals all nodes.
pub(crate) fn inject_until(nodes: &mut [Node], faults: &[Fault], end: Moment, rng: &mut Rng) {
    let mut next = Moment::now();
    while !end.left().is_zero() && !shutdown_requested() {
        for node in nodes.iter_mut() {
            if node.outage.is_some_and(|outage| outage.until.left().is_zero()) {
                node.heal();
            }
        }
        if next.left().is_zero() {
            let fault = rng.one_of(faults);
            if let Some(node) = victim(nodes, fault, rng) {
                let (min, max) = fault.lasts;
                node.inject(fault, Duration::from_millis(rng.number(min..max)));
            }
            // In a calm round the line must also last long enough for dead waiters to block it.
            let gap =
                if faults.iter().all(|fault| fault.kind == Kind::LineLoss) { 10 * MAX_GAP } else { MAX_GAP };
            next = Moment::now() + Duration::from_millis(rng.number(0..gap));
        }
        let due = nodes.iter().filter_map(|node| node.outage).map(|outage| outage.until);
        thread::sleep(due.fold(next.min(end), Moment::min).left());
    }
    nodes.iter_mut().for_each(Node::heal);
}

/// Picks a healthy node, unless too many nodes have a fault already.
fn victim<'a>(nodes: &'a mut [Node], fault: Fault, rng: &mut Rng) -> Option<&'a mut Node> {
    let max = if fault.kind == Kind::LineLoss || rng.chance(BREAK_QUORUM_PERCENT) {
        nodes.len()
    } else {
        (nodes.len() - 1) / 2
    };
    let active: Vec<Kind> =
        nodes.iter().filter_map(|node| node.outage).map(|outage| outage.fault.kind).collect();
    // While one node loses its data, all others must stay healthy to preserve the fencing tokens.
    let could_lose_tokens =
        active.contains(&Kind::DataLoss) || fault.kind == Kind::DataLoss && !active.is_empty();
    if active.len() >= max || could_lose_tokens {
        return None;
    }
    let mut healthy: Vec<&mut Node> = nodes.iter_mut().filter(|node| node.outage.is_none()).collect();
    rng.shuffle(&mut healthy);
    healthy.pop()
}
