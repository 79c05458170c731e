//! Three Sentinels with a short failover timeout.

use std::collections::HashMap;

use tempfile::TempDir;

use super::replicated::{FAILOVER_TIMEOUT, happens, send};
use crate::support::Server;
use crate::support::sentinels::{MASTER, Sentinel};
use crate::support::server::free_port;

pub(super) struct Sentinels {
    /// Each Sentinel with its port.
    all: Vec<(Sentinel, u16)>,
    _dir: TempDir,
}

impl Sentinels {
    /// Makes the first of `servers` the master of the others, and starts the Sentinels.
    pub(super) fn start(servers: &[Server]) -> Self {
        let port = servers[0].port().to_string();
        servers[1..]
            .iter()
            .for_each(|replica| replica.redis.send(&["REPLICAOF", "127.0.0.1", &port]));
        // A Sentinel that has missed a replica looks again only after ten seconds.
        let info = || servers[0].redis.query::<String>(&["INFO", "replication"]);
        happens(|| info().matches("state=online").count() == servers.len() - 1);
        let dir = crate::support::scratch::dir();
        let settings = format!(
            "bind 127.0.0.1\nsentinel monitor {MASTER} 127.0.0.1 {port} 2\n\
             sentinel down-after-milliseconds {MASTER} {FAILOVER_TIMEOUT}\nsentinel failover-timeout {MASTER} 2000\n"
        );
        let start =
            |port| (Sentinel::start(dir.path(), ("127.0.0.1", port), &settings, None), port);
        Self { all: (0..3).map(|_| start(free_port())).collect(), _dir: dir }
    }

    pub(super) fn urls(&self) -> Vec<String> {
        self.all.iter().map(|(_, port)| format!("redis://127.0.0.1:{port}")).collect()
    }

    /// The port of the master, if all Sentinels agree on it and none is busy with a failover.
    pub(super) fn master_port(&self) -> Option<u16> {
        let port = |(sentinel, _): &(Sentinel, u16)| {
            let master: HashMap<String, String> =
                sentinel.redis.try_query(&["SENTINEL", "MASTER", MASTER]).ok()?;
            master["port"].parse().ok().filter(|_| master["flags"] == "master")
        };
        let ports: Vec<Option<u16>> = self.all.iter().map(port).collect();
        ports[0].filter(|_| ports.iter().all(|port| *port == ports[0]))
    }

    /// Whether the Sentinels know each other, agree on the master, and reach all replicas.
    pub(super) fn are_settled(&self, servers: &[Server]) -> bool {
        let reaches_replicas = |sentinel: &Sentinel| {
            let replicas = sentinel
                .redis
                .try_query::<Vec<HashMap<String, String>>>(&["SENTINEL", "REPLICAS", MASTER]);
            replicas
                .is_ok_and(|replicas| replicas.iter().all(|replica| replica["flags"] == "slave"))
        };
        let is_ready = |(sentinel, _): &(Sentinel, u16)| {
            sentinel.knows(servers.len() - 1, 3) && reaches_replicas(sentinel)
        };
        self.master_port().is_some() && self.all.iter().all(is_ready)
    }

    pub(super) fn fail_over(&self) {
        happens(|| {
            self.all[0].0.redis.try_query::<String>(&["SENTINEL", "FAILOVER", MASTER]).is_ok()
        });
    }

    /// Lets a server that has returned follow the master. The Sentinels would do that too, but only
    /// after many seconds.
    pub(super) fn make_replica(&self, servers: &[Server], number: usize) {
        if let Some(port) = self.master_port().filter(|port| *port != servers[number].port()) {
            send(&servers[number], &["REPLICAOF", "127.0.0.1", &port.to_string()]);
        }
    }
}
