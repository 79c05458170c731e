//! Independent nodes behind proxies, and the random schedule of their faults.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use super::faults::{Fault, OfNode, Outage};
use crate::clients::KEYS;
use crate::moment::Moment;
use crate::support::program::shutdown_requested;
use crate::support::rng::Rng;
use crate::support::{Mode, Proxy, Server};

/// The longest time between two faults, in milliseconds.
const LONGEST_GAP: u64 = 600;

/// The chance that a fault is injected even if it leaves no healthy majority.
const BREAK_QUORUM_PERCENT: u64 = 12;

/// How far the simulated clock of each node is ahead of that of the node before it.
const SKEW: Duration = Duration::from_secs(600);

/// A Redis server and its proxies.
pub(crate) struct Node {
    pub(crate) server: Server,
    number: usize,
    proxies: [Proxy; 2],
    /// The current fault, with its planned end.
    outage: Option<(OfNode, Outage)>,
}

impl Node {
    /// Starts node `number`, counted from 0.
    pub(super) fn start(number: u8) -> Self {
        let server = Server::start_with(&["--appendonly", "yes", "--appendfsync", "always"]);
        let proxies = [Proxy::on_port(&server), Proxy::on_socket(&server)];
        let node = Self { server, number: number.into(), proxies, outage: None };
        node.simulate_clock(SKEW * number.into());
        node
    }

    /// The node's URLs. The last one bypasses the proxies, so that the server notices directly when
    /// a client disconnects.
    pub(super) fn urls(&self) -> [String; 3] {
        let [tcp, unix] = &self.proxies;
        [tcp.url().into(), unix.url().into(), self.server.url()]
    }

    /// Sets the fencing counters as a clock would that is `ahead`. The servers really share one
    /// clock, which would put nearly all fencing tokens in order whichever node computed them.
    fn simulate_clock(&self, ahead: Duration) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock") + ahead;
        for key in KEYS {
            self.server.redis.send(&[
                "SET",
                &format!("{key}:fence"),
                &now.as_micros().to_string(),
                "EX",
                "86400",
            ]);
        }
    }

    /// Injects `fault`, which is planned to last for `length`.
    fn inject(&mut self, fault: Fault<OfNode>, length: Duration) {
        let from = Moment::now();
        match fault.kind {
            OfNode::Crash | OfNode::DataLoss => self.server.kill(),
            OfNode::Freeze => self.server.pause(),
            OfNode::Network(mode) => self.proxies.iter().for_each(|proxy| proxy.set(mode)),
            OfNode::QueueLoss => {
                for key in KEYS {
                    self.server.redis.send(&["DEL", &format!("{key}:intent")]);
                }
            }
        }
        let (name, effect, until) = (fault.name, fault.kind.effect(), Moment::now() + length);
        self.outage = Some((fault.kind, Outage { name, server: self.number, effect, from, until }));
    }

    /// Ends the current fault and returns it. After data loss, first waits until the node may
    /// return.
    fn heal(&mut self) -> Option<Outage> {
        let (kind, outage) = self.outage.take()?;
        match kind {
            OfNode::Crash => self.server.start_again(),
            OfNode::DataLoss => {
                thread::sleep(outage.until.left());
                self.replace_data();
                self.server.start_again();
            }
            OfNode::Freeze => self.server.resume(),
            OfNode::Network(_) => self.proxies.iter().for_each(|proxy| proxy.set(Mode::Pass)),
            OfNode::QueueLoss => {}
        }
        Some(Outage { until: Moment::now(), ..outage })
    }

    /// Leaves the stopped server nothing but the fencing counters of the fastest clock. Fencing
    /// tokens survive data loss only because they follow the clock, so a node with a slow clock
    /// could issue a smaller one. Redis reads an append-only file in the format of release 6 if it
    /// has no directory of such files.
    fn replace_data(&self) {
        let _ = fs::remove_dir_all(self.server.dir().join("appendonlydir"));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock") + SKEW * 5;
        let set = |key| {
            let words =
                ["SET", &format!("{key}:fence"), &now.as_micros().to_string(), "EX", "86400"];
            redis::Cmd::new().arg(&words).get_packed_command()
        };
        fs::write(self.server.dir().join("appendonly.aof"), KEYS.map(set).concat())
            .expect("a file");
    }
}

/// Injects faults and heals nodes until `end`, then heals all nodes. Returns what has happened.
pub(super) fn inject_until(
    nodes: &mut [Node],
    faults: &[Fault<OfNode>],
    end: Moment,
    rng: &mut Rng,
) -> Vec<Outage> {
    let planned_end = |node: &Node| node.outage.map(|(_, outage)| outage.until);
    // A wait queue must also last long enough for dead waiters to block it.
    let gap = if faults.iter().all(|fault| fault.kind == OfNode::QueueLoss) {
        10 * LONGEST_GAP
    } else {
        LONGEST_GAP
    };
    // Otherwise a single node would seldom have the one fault that `FAULT=` has selected.
    let is_always_on = nodes.len() == 1 && faults.iter().all(|fault| fault.name == faults[0].name);
    let (mut outages, mut next) = (Vec::new(), Moment::now());
    while !end.left().is_zero() && !shutdown_requested() {
        let due = nodes
            .iter_mut()
            .filter(|node| planned_end(node).is_some_and(|until| until.left().is_zero()));
        outages.extend(due.filter_map(Node::heal));
        if next.left().is_zero() {
            let fault = rng.one_of(faults);
            if let Some(node) = victim(nodes, fault.kind, is_always_on, rng) {
                node.inject(fault, fault.length(rng));
            }
            next = Moment::now() + Duration::from_millis(rng.number(0..gap));
        }
        thread::sleep(nodes.iter().filter_map(planned_end).fold(next.min(end), Moment::min).left());
    }
    outages.extend(nodes.iter_mut().filter_map(Node::heal));
    outages
}

/// Picks a healthy node, unless too many nodes have a fault already.
fn victim<'a>(
    nodes: &'a mut [Node],
    kind: OfNode,
    is_always_on: bool,
    rng: &mut Rng,
) -> Option<&'a mut Node> {
    let may_break_quorum =
        is_always_on || kind == OfNode::QueueLoss || rng.chance(BREAK_QUORUM_PERCENT);
    let most = if may_break_quorum { nodes.len() } else { (nodes.len() - 1) / 2 };
    let active: Vec<OfNode> =
        nodes.iter().filter_map(|node| node.outage).map(|(kind, _)| kind).collect();
    // While one node loses its data, all others must stay healthy to preserve the fencing tokens.
    let could_lose_tokens =
        active.contains(&OfNode::DataLoss) || kind == OfNode::DataLoss && !active.is_empty();
    if active.len() >= most || could_lose_tokens {
        return None;
    }
    let mut healthy: Vec<&mut Node> =
        nodes.iter_mut().filter(|node| node.outage.is_none()).collect();
    rng.shuffle(&mut healthy);
    healthy.pop()
}
