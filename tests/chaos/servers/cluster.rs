//! A cluster of three masters with one replica each, and a short failover timeout.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use super::replicated::{FAILOVER_TIMEOUT, OPTIONS, happens, send};
use crate::support::Server;
use crate::support::cluster::Cluster;
use crate::support::rng::Rng;

/// A line of `CLUSTER NODES`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Member {
    id: String,
    port: u16,
    /// Without `myself`.
    flags: String,
    /// Numbers, ranges, and in brackets the hash slots that are being moved.
    hash_slots: Vec<String>,
}

pub(super) fn start() -> Vec<Server> {
    let options = [
        ["--cluster-node-timeout", FAILOVER_TIMEOUT],
        ["--cluster-require-full-coverage", "no"],
        // Each replica stays with its master.
        ["--cluster-migration-barrier", "9"],
    ];
    let options = [options.as_flattened(), &OPTIONS].concat();
    let servers: Vec<Server> = (0..6).map(|_| Server::start_in_cluster(&options)).collect();
    let address = |server: &Server| {
        ["127.0.0.1".into(), server.port().to_string(), (server.port() + 10_000).to_string()]
    };
    let addresses: Vec<_> = servers.iter().map(address).collect();
    let set_timeout = |servers: &[Server], timeout| {
        for server in servers {
            server.redis.send(&["CONFIG", "SET", "cluster-node-timeout", timeout]);
        }
    };
    // On a busy machine, the short timeout could cause a failover while the cluster is being
    // joined.
    set_timeout(&servers, "4000");
    let servers = Cluster::join(servers, &addresses).servers;
    set_timeout(&servers, FAILOVER_TIMEOUT);
    servers
}

/// The cluster as `server` sees it. It is empty if the server does not answer.
fn members(server: &Server) -> BTreeSet<Member> {
    let member = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        Some(Member {
            id: words[0].into(),
            port: words.get(1)?.split([':', '@']).nth(1)?.parse().ok()?,
            flags: words.get(2)?.replace("myself,", ""),
            hash_slots: words.iter().skip(8).map(ToString::to_string).collect(),
        })
    };
    server
        .redis
        .try_query::<String>(&["CLUSTER", "NODES"])
        .unwrap_or_default()
        .lines()
        .filter_map(member)
        .collect()
}

/// Whether all servers have the same view, in which no server has failed and no hash slot is being
/// moved.
pub(super) fn is_settled(servers: &[Server]) -> bool {
    let view = members(&servers[0]);
    let is_up = |server: &Server| {
        server
            .redis
            .try_query::<String>(&["CLUSTER", "INFO"])
            .is_ok_and(|info| info.contains("cluster_state:ok"))
    };
    view.iter().all(|member| member.flags == "master" || member.flags == "slave")
        && servers.iter().all(|server| members(server) == view && is_up(server))
}

/// The port of the master that has `key`, according to `witness`.
pub(super) fn master_port(witness: &Server, key: &str) -> Option<u16> {
    let hash_slot: u16 = witness.redis.try_query(&["CLUSTER", "KEYSLOT", key]).ok()?;
    let contains = |range: &String| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        first.parse().is_ok_and(|first: u16| first <= hash_slot)
            && last.parse().is_ok_and(|last: u16| hash_slot <= last)
    };
    members(witness)
        .into_iter()
        .find(|member| member.hash_slots.iter().any(contains))
        .map(|member| member.port)
}

/// Moves the hash slot of `key` from server `from` to another master. The keys move one at a time
/// within about `length`, so that clients meet a lock whose keys are on two servers.
pub(super) fn move_hash_slot(
    servers: &[Server],
    key: &str,
    from: usize,
    length: Duration,
    rng: &mut Rng,
) {
    let (source, view) = (&servers[from], members(&servers[from]));
    let master = |server: &Server| {
        view.iter().find(|member| member.port == server.port() && member.flags == "master")
    };
    let others = servers.iter().filter(|server| server.port() != source.port());
    let mut others: Vec<_> = others.filter_map(|server| Some((server, master(server)?))).collect();
    rng.shuffle(&mut others);
    let hash_slot = source.redis.try_query::<u16>(&["CLUSTER", "KEYSLOT", key]);
    let (Some(old), Some(&(target, new)), Ok(hash_slot)) =
        (master(source), others.first(), hash_slot)
    else {
        return;
    };
    let hash_slot = hash_slot.to_string();
    let set = |server, state, id| send(server, &["CLUSTER", "SETSLOT", &hash_slot, state, id]);
    set(target, "IMPORTING", &old.id);
    set(source, "MIGRATING", &new.id);
    let is_empty = happens(|| {
        let keys =
            source.redis.try_query::<Vec<String>>(&["CLUSTER", "GETKEYSINSLOT", &hash_slot, "100"]);
        let Ok(mut keys) = keys else { return false };
        rng.shuffle(&mut keys);
        for key in &keys {
            send(
                source,
                &["MIGRATE", "127.0.0.1", &new.port.to_string(), key, "0", "10000", "REPLACE"],
            );
            thread::sleep(length / 8);
        }
        keys.is_empty()
    });
    if is_empty {
        thread::sleep(length / 2);
        set(target, "NODE", &new.id);
        set(source, "NODE", &new.id);
    }
}
