//! Masters with replicas, under Sentinel or in a cluster, and the schedule of their faults.
//!
//! There is one fault at a time, and the next one comes only when all replicas have caught up.
//! Otherwise a replica with old data could be promoted, which docs/redis/high-availability.md lists
//! as a way to lose a lock.
//!
//! An overloaded machine causes failovers of its own. So no request in this module must succeed.

use std::time::Duration;
use std::{fs, thread};

use super::faults::{self, Effect, FAILOVERS, Fault, OF_REPLICAS, OfGroup, Outage, RESHARDING};
use super::sentinel::Sentinels;
use super::{Addresses, Topology, cluster};
use crate::moment::Moment;
use crate::support::Server;
use crate::support::program::shutdown_requested;
use crate::support::rng::Rng;

/// After how long a silent server counts as dead, in milliseconds.
pub(super) const FAILOVER_TIMEOUT: &str = "1000";

/// The options of every server. A replica's first acknowledgement and a full sync must not wait for
/// other replicas.
pub(super) const OPTIONS: [&str; 6] =
    ["--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0"];

/// How long a failover, or the recovery from a fault, is awaited.
const PATIENCE: Duration = Duration::from_secs(20);

/// What Redis and Valkey log when Sentinel promotes them, and when they take over in a cluster.
const PROMOTED: [&str; 3] =
    ["MASTER MODE enabled", "PRIMARY MODE enabled", "Failover election won"];

pub(crate) struct Replicated {
    pub(super) servers: Vec<Server>,
    /// `None` in a cluster.
    sentinels: Option<Sentinels>,
    planned_failovers: usize,
    /// The promotions in logs that a restart has overwritten.
    earlier_promotions: usize,
}

/// The faults that take turns: failovers, and the others.
pub(super) fn faults(topology: Topology, wanted: Option<&str>) -> [Vec<Fault<OfGroup>>; 2] {
    let reshardings = vec![RESHARDING; if topology == Topology::Cluster { 4 } else { 0 }];
    [
        faults::selected(&[&OF_REPLICAS[..], &reshardings].concat(), wanted),
        faults::selected(&FAILOVERS, wanted),
    ]
}

impl Replicated {
    pub(super) fn with_sentinels(replicas: usize) -> Self {
        let servers: Vec<Server> =
            (0..=replicas).map(|_| Server::start_on_port(&OPTIONS)).collect();
        let sentinels = Sentinels::start(&servers);
        Self::new(servers, Some(sentinels))
    }

    pub(super) fn cluster() -> Self {
        Self::new(cluster::start(), None)
    }

    fn new(servers: Vec<Server>, sentinels: Option<Sentinels>) -> Self {
        let new = Self { servers, sentinels, planned_failovers: 0, earlier_promotions: 0 };
        happens(|| new.are_settled());
        new
    }

    pub(super) fn addresses(&self) -> Addresses {
        match &self.sentinels {
            Some(sentinels) => Addresses::Sentinels(sentinels.urls()),
            None => Addresses::Cluster(self.servers.iter().map(Server::tcp_url).collect()),
        }
    }

    pub(super) fn are_settled(&self) -> bool {
        let agree = match &self.sentinels {
            Some(sentinels) => sentinels.are_settled(&self.servers),
            None => cluster::is_settled(&self.servers),
        };
        let (masters, infos) =
            (if self.sentinels.is_some() { 1 } else { 3 }, self.servers.iter().map(replication));
        let infos: Vec<String> = infos.collect();
        let count = |text| infos.iter().map(|info| info.matches(text).count()).sum::<usize>();
        let replicas = self.servers.len() - masters;
        agree && count("master_link_status:up") == replicas && count("state=online") == replicas
    }

    pub(super) fn failovers(&self) -> (usize, usize) {
        (
            self.earlier_promotions + self.servers.iter().map(promotions).sum::<usize>(),
            self.planned_failovers,
        )
    }

    /// Injects faults into the servers of `keys` until `end`. Returns what has happened.
    pub(super) fn inject_until(
        &mut self,
        end: Moment,
        keys: &[&str],
        wanted: Option<&str>,
        rng: &mut Rng,
    ) -> Vec<Outage> {
        let topology =
            if self.sentinels.is_some() { Topology::Sentinel } else { Topology::Cluster };
        let (faults, mut outages) = (faults(topology, wanted), Vec::new());
        for faults in faults.iter().filter(|faults| !faults.is_empty()).cycle() {
            thread::sleep(Duration::from_millis(rng.number(500..2000)).min(end.left()));
            if end.left().is_zero() || shutdown_requested() {
                break;
            }
            let (fault, key, from) = (rng.one_of(faults), rng.one_of(keys), Moment::now());
            if self.are_settled()
                && let Some(server) = self.inject(fault, key, rng)
            {
                happens(|| self.are_settled());
                let effect = if fault.kind == OfGroup::MasterFreeze {
                    Effect::DelaysRequests
                } else {
                    Effect::Unavailable
                };
                outages.push(Outage {
                    name: fault.name,
                    server,
                    effect,
                    from,
                    until: Moment::now(),
                });
            }
        }
        outages
    }

    /// Injects a fault and ends it. Returns the number of the server that had it.
    fn inject(&mut self, fault: Fault<OfGroup>, key: &str, rng: &mut Rng) -> Option<usize> {
        let (master, length) = (self.master_of(key, &self.servers[0])?, fault.length(rng));
        let follows = format!("master_port:{}\r", self.servers[master].port());
        let replica =
            self.servers.iter().position(|server| replication(server).contains(&follows))?;
        let is_of_replica = matches!(fault.kind, OfGroup::ReplicaCrash | OfGroup::ReplicaFreeze);
        let victim = if is_of_replica { replica } else { master };
        match fault.kind {
            OfGroup::MasterCrash | OfGroup::ReplicaCrash => self.servers[victim].kill(),
            OfGroup::MasterFreeze | OfGroup::ReplicaFreeze => self.servers[victim].pause(),
            OfGroup::Failover => self.ask_for_failover(replica, &[]),
            OfGroup::Split => {
                send(&self.servers[master], &["ACL", "SETUSER", "default", "-psync", "-sync"]);
                send(&self.servers[master], &["CLIENT", "KILL", "TYPE", "replica"]);
                thread::sleep(length);
                self.ask_for_failover(replica, &["FORCE"]);
            }
            OfGroup::Resharding => {
                cluster::move_hash_slot(&self.servers, key, master, length, rng);
                return Some(master);
            }
        }
        if !is_of_replica {
            self.planned_failovers += 1;
            happens(|| {
                self.master_of(key, &self.servers[replica]).is_some_and(|new| new != master)
            });
        }
        thread::sleep(length);
        self.heal(fault.kind, victim);
        Some(victim)
    }

    fn heal(&mut self, kind: OfGroup, victim: usize) {
        let server = &mut self.servers[victim];
        match kind {
            OfGroup::MasterCrash | OfGroup::ReplicaCrash => {
                self.earlier_promotions += promotions(server);
                server.start_again();
            }
            OfGroup::MasterFreeze | OfGroup::ReplicaFreeze => server.resume(),
            // `SYNC` stays denied, because a replica that falls back to it never acknowledges a
            // write.
            OfGroup::Split => send(server, &["ACL", "SETUSER", "default", "+psync"]),
            OfGroup::Failover | OfGroup::Resharding => {}
        }
        if let Some(sentinels) = &self.sentinels {
            sentinels.make_replica(&self.servers, victim);
        }
    }

    /// The number of the master that has `key`, according to all Sentinels, or in a cluster
    /// according to `witness`.
    fn master_of(&self, key: &str, witness: &Server) -> Option<usize> {
        let port = match &self.sentinels {
            Some(sentinels) => sentinels.master_port(),
            None => cluster::master_port(witness, key),
        }?;
        self.servers.iter().position(|server| server.port() == port)
    }

    /// In a cluster, `replica` takes over, and `options` are those of `CLUSTER FAILOVER`.
    fn ask_for_failover(&self, replica: usize, options: &[&str]) {
        match &self.sentinels {
            Some(sentinels) => sentinels.fail_over(),
            None => send(&self.servers[replica], &[&["CLUSTER", "FAILOVER"], options].concat()),
        }
    }
}

/// Sends a command whose failure does not matter.
pub(super) fn send(server: &Server, words: &[&str]) {
    let _ = server.redis.try_query::<redis::Value>(words);
}

/// Waits for `condition`, and returns whether it became true in time.
pub(super) fn happens(mut condition: impl FnMut() -> bool) -> bool {
    let end = Moment::now() + PATIENCE;
    while !end.left().is_zero() && !shutdown_requested() {
        if condition() {
            return true;
        }
        thread::sleep(Duration::from_millis(50));
    }
    false
}

fn replication(server: &Server) -> String {
    server.redis.try_query(&["INFO", "replication"]).unwrap_or_default()
}

fn promotions(server: &Server) -> usize {
    let log = fs::read_to_string(server.dir().join("log")).unwrap_or_default();
    PROMOTED.iter().map(|message| log.matches(message).count()).sum()
}
