//! A Redis node into which faults can be injected.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use crate::faults::{Fault, Kind};
use crate::moment::Moment;
use crate::support::jobs::KEY;
use crate::support::{Mode, Proxy, Server};

/// A fault with its start and end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    pub(crate) fault: Fault,
    pub(crate) from: Moment,
    pub(crate) until: Moment,
}

/// A Redis server and its proxies.
pub(crate) struct Node {
    pub(crate) server: Server,
    proxies: [Proxy; 2],
    /// How far its simulated clock is ahead of the first node's.
    ahead: Duration,
    /// The current fault, with its planned end.
    pub(crate) outage: Option<Outage>,
    /// The faults that have ended.
    pub(crate) past_outages: Vec<Outage>,
    /// When its line was deleted.
    pub(crate) lost_lines: Vec<Moment>,
}

impl Node {
    /// Starts node `number`, counted from 0.
    pub(crate) fn start(number: u64) -> Self {
        let server = Server::start_with(&["--appendonly", "yes", "--appendfsync", "always"]);
        let proxies = [Proxy::on_port(&server), Proxy::on_socket(&server)];
        let ahead = Duration::from_secs(600 * number);
        let node =
            Self { server, proxies, ahead, outage: None, past_outages: Vec::new(), lost_lines: Vec::new() };
        node.simulate_clock_skew();
        node
    }

    /// The node's URLs. The last one bypasses the proxies, so that the server notices directly when a client disconnects.
    pub(crate) fn urls(&self) -> [String; 3] {
        let [tcp, unix] = &self.proxies;
        [tcp.url().into(), unix.url().into(), self.server.url()]
    }

    /// Simulates clock skew by setting the fencing counter as a fast clock would. The servers really share
    /// one clock, which would put nearly all fencing tokens in order whichever node computed them.
    fn simulate_clock_skew(&self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock") + self.ahead;
        self.server.redis.send(&["SET", &format!("{KEY}:fence"), &now.as_micros().to_string(), "NX"]);
    }

    /// Injects `fault`, which is planned to last for `length`.
    pub(crate) fn inject(&mut self, fault: Fault, length: Duration) {
        let from = Moment::now();
        match fault.kind {
            Kind::Crash | Kind::DataLoss => self.server.kill(),
            Kind::Freeze => self.server.pause(),
            Kind::Network(mode) => self.proxies.iter().for_each(|proxy| proxy.set(mode)),
            Kind::LineLoss => {
                self.server.redis.send(&["DEL", &format!("{KEY}:intent")]);
                return self.lost_lines.push(from);
            }
        }
        self.outage = Some(Outage { fault, from, until: Moment::now() + length });
    }

    /// Ends the current fault. After data loss, first waits until the node may return.
    pub(crate) fn heal(&mut self) {
        let Some(outage) = self.outage.take() else { return };
        match outage.fault.kind {
            Kind::Crash => self.server.start_again(),
            Kind::DataLoss => {
                thread::sleep(outage.until.left());
                fs::remove_dir_all(self.server.dir().join("appendonlydir"))
                    .expect("the server's data to be removed");
                self.server.start_again();
                self.simulate_clock_skew();
            }
            Kind::Freeze => self.server.resume(),
            Kind::Network(_) => self.proxies.iter().for_each(|proxy| proxy.set(Mode::Pass)),
            Kind::LineLoss => {}
        }
        self.past_outages.push(Outage { until: Moment::now(), ..outage });
    }
}
