//! The servers of each row, and how one of them fails.

use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::failover::partitions::{SentinelNetwork, Timeouts, redis, start_cluster_with};
use crate::support::cluster::Cluster;
use crate::support::jobs::KEY;
use crate::support::network::Network;
use crate::support::sentinels::{self, Sentinel};
use crate::support::server::SYNCS_AT_ONCE;
use crate::support::{Run, Server};

/// The last host of each network. It is never the victim's.
pub(super) const USERS_HOST: usize = 5;

const SENTINEL_HOSTS: Range<usize> = 3..USERS_HOST + 1;

/// The index of the replica of a cluster's first master.
const CLUSTER_REPLICA: usize = 3;

/// A failover takes about 5 s. After a split vote, it can take longer than any job could survive.
const LONGEST_FAILOVER: Duration = Duration::from_secs(12);

#[derive(Clone, Copy)]
pub(super) enum Victim {
    OneOfThree,
    Sentinel,
    /// A master with two replicas.
    SentinelMaster,
    /// The only replica.
    SentinelReplica,
    /// The master of the locks. The URL names another master.
    ClusterMaster,
    /// The master of the locks, which is also the only server in the URL.
    NamedClusterMaster,
    /// The only replica of the locks' master.
    ClusterReplica,
}

impl Victim {
    /// The victim's host. A server's host is also its index.
    pub(super) const fn host(self) -> usize {
        match self {
            Self::OneOfThree
            | Self::SentinelMaster
            | Self::ClusterMaster
            | Self::NamedClusterMaster => 0,
            Self::SentinelReplica => 1,
            Self::Sentinel => SENTINEL_HOSTS.start,
            Self::ClusterReplica => CLUSTER_REPLICA,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Fault {
    Killed,
    Hangs,
    DropsPackets,
}

pub(super) struct Deployment {
    pub(super) servers: Vec<Server>,
    /// A lock whose master is the first server.
    pub(super) key: String,
    /// The indexes of the servers that store that lock.
    stores: Vec<usize>,
    sentinels: Vec<Sentinel>,
    urls: String,
}

impl Deployment {
    pub(super) fn start_for(victim: Victim) -> (Network, Self) {
        match victim {
            Victim::OneOfThree => Self::start_three_servers(),
            Victim::Sentinel | Victim::SentinelReplica => Self::start_with_sentinels(1),
            Victim::SentinelMaster => Self::start_with_sentinels(2),
            Victim::ClusterMaster => Self::start_cluster_named_by(1),
            Victim::NamedClusterMaster | Victim::ClusterReplica => Self::start_cluster_named_by(0),
        }
    }

    fn start_three_servers() -> (Network, Self) {
        let network = Network::new(USERS_HOST + 1);
        let servers = (0..3).map(|host| network.on(host, || redis(&[]))).collect();
        let (stores, urls) = (vec![0, 1, 2], addresses(&network, 0..3));
        (network, Self { servers, key: KEY.into(), stores, sentinels: Vec::new(), urls })
    }

    fn start_with_sentinels(replicas: usize) -> (Network, Self) {
        let options = vec![&SYNCS_AT_ONCE[..]; replicas];
        let SentinelNetwork { network, servers, sentinels, .. } =
            SentinelNetwork::start_with_timeouts(&options, SENTINEL_HOSTS, Timeouts::Shortened);
        let (stores, urls) = ((0..=replicas).collect(), addresses(&network, SENTINEL_HOSTS));
        (network, Self { servers, key: KEY.into(), stores, sentinels, urls })
    }

    fn start_cluster_named_by(host: usize) -> (Network, Self) {
        let network = Network::new(USERS_HOST + 1);
        let cluster = start_cluster_with(&network, Timeouts::Shortened);
        let url = network.address(host);
        (network, Self::of_cluster(cluster, url))
    }

    pub(super) fn of_cluster(cluster: Cluster, url: String) -> Self {
        let (key, stores) = (cluster.key_on(0), vec![0, CLUSTER_REPLICA]);
        Self { servers: cluster.servers, key, stores, sentinels: Vec::new(), urls: url }
    }

    /// Builds `redlock-run ARGS` for these servers.
    pub(super) fn call(&self, args: &[&str]) -> Run {
        if self.sentinels.is_empty() {
            Run::without_url(args).env("REDLOCK_RUN_URL", &self.urls)
        } else {
            sentinels::at(&self.urls, args)
        }
    }

    pub(super) fn inject(&mut self, fault: Fault, victim: Victim, network: &Network) {
        match (fault, victim) {
            (Fault::Killed, Victim::Sentinel) => drop(self.sentinels.remove(0)),
            (Fault::Killed, _) => self.servers[victim.host()].kill(),
            (Fault::Hangs, Victim::Sentinel) => self.sentinels[0].pause(),
            (Fault::Hangs, _) => self.servers[victim.host()].pause(),
            (Fault::DropsPackets, _) => network.cut_off(&[victim.host()]),
        }
    }

    /// Waits for the masters that have the lock after the host `failed` is gone. Returns `None` if
    /// the servers are too slow to elect one, because that says nothing about the program.
    pub(super) fn await_masters_without(&self, failed: usize) -> Option<Vec<&Server>> {
        let began = Instant::now();
        while began.elapsed() < LONGEST_FAILOVER {
            let others = self.stores.iter().filter(|index| **index != failed);
            let masters: Vec<_> =
                others.map(|index| &self.servers[*index]).filter(|it| is_master(it)).collect();
            if !masters.is_empty() {
                return Some(masters);
            }
            sleep(Duration::from_millis(200));
        }
        println!("no master after {LONGEST_FAILOVER:?}");
        None
    }
}

/// A query can fail, because Sentinel disconnects the clients of a server that it reconfigures.
fn is_master(server: &Server) -> bool {
    let info = server.redis.try_query::<String>(&["INFO", "replication"]);
    info.is_ok_and(|info| info.contains("role:master"))
}

fn addresses(network: &Network, hosts: Range<usize>) -> String {
    hosts.map(|host| network.address(host)).collect::<Vec<_>>().join(" ")
}
