//! Who has a lock, and which locks there are.

use super::round::fault_of;
use crate::clock::BootTime;
use crate::lease::{Key, Occupant, Record, SideKey, Votes};
use crate::node::{
    Denied, Endpoint, Fault, FaultKind, Inspect, Interrupt, KeyState, Nodes, Scan, cluster_of,
};
use std::collections::BTreeSet;

/// Returns the value that a majority of the nodes stores at the key, with the newest records that any node has at
/// `side_keys`. A node that fails may hold the lock, so it counts as a vote for each value that another node returns.
/// If no value has a majority, the key counts as absent.
pub fn inspect(
    nodes: &mut Nodes,
    key: &Key,
    side_keys: &[SideKey],
    limit: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<KeyState, Fault> {
    let first = inspect_once(nodes, key, side_keys, limit, interrupt);
    if !first.as_ref().is_err_and(|fault| fault.kind == FaultKind::Denied(Denied::Key)) {
        return first;
    }
    // The user may lack write permission, access to `K:last`, or both.
    for (reads_only, wants_last) in [(true, true), (false, false), (true, false)] {
        nodes.read_only(reads_only);
        let mut side_keys = side_keys.to_vec();
        side_keys.retain(|side_key| wants_last || *side_key != SideKey::Last);
        let found = inspect_once(nodes, key, &side_keys, limit, interrupt);
        if found.is_ok() {
            return found;
        }
    }
    nodes.read_only(false);
    first
}

fn inspect_once(
    nodes: &mut Nodes,
    key: &Key,
    side_keys: &[SideKey],
    limit: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<KeyState, Fault> {
    let (mut found, mut faults) = (Vec::new(), Vec::new());
    for answer in nodes.ask(Inspect { key, side_keys }, limit, interrupt)?.into_iter().flatten() {
        match answer {
            Ok(answer) => found.push(answer.reply),
            Err(fault) => faults.push(fault),
        }
    }
    let majority = Votes::majority(nodes.count());
    if faults.len() > nodes.count() - majority {
        let fact = format!("too few nodes answer, {majority} needed");
        return Err(fault_of(&fact, nodes.count(), faults));
    }
    // Check all nodes: the one with the newest record may have been down during the last success.
    let succeeded = found.iter().filter_map(|one| one.last.as_ref()?.last_success()).max();
    let last = found.iter().filter_map(|one| one.last.clone()).max_by_key(|last| last.fencing);
    let last = last.map(|last| Record { succeeded, ..last });
    let runs = found.iter().flat_map(|one| one.runs.iter().chain(&one.last).cloned()).collect();
    let tick = found
        .iter()
        .filter_map(|one| one.tick.clone())
        .max_by_key(|tick_record| tick_record.tick.requested_at);
    let votes = |one: &&KeyState| found.iter().filter(|other| other.is_like(one)).count() + faults.len();
    let shown = found
        .iter()
        .filter(|one| one.busy.occupant != Occupant::Nobody && votes(one) >= majority)
        .max_by_key(votes);
    let shown = shown.cloned().unwrap_or_else(KeyState::nothing);
    Ok(KeyState { last, runs: Record::merged(runs), tick, ..shown })
}

/// Lists the recently used locks that match `pattern`. Locks used only with `--no-trace` are not found.
pub fn list(
    nodes: &mut Nodes,
    pattern: &[u8],
    interrupt: &mut dyn Interrupt,
) -> Result<BTreeSet<Key>, Fault> {
    let (mut locks, mut faults) = (BTreeSet::new(), Vec::new());
    nodes.merge_clusters(interrupt)?;
    for index in 0..nodes.count() {
        match list_one(nodes, index, pattern, interrupt) {
            Ok(found) => locks.extend(found),
            Err(fault) if fault.kind == FaultKind::Interrupted => return Err(fault),
            Err(fault) => faults.push(fault),
        }
    }
    if faults.len() > nodes.count() - Votes::majority(nodes.count()) {
        return Err(fault_of("too few nodes answer", nodes.count(), faults));
    }
    Ok(locks)
}

/// The locks of one node; of a cluster, those of all its masters.
fn list_one(
    nodes: &mut Nodes,
    index: usize,
    pattern: &[u8],
    interrupt: &mut dyn Interrupt,
) -> Result<Vec<Key>, Fault> {
    let cluster = cluster_of(nodes, index, BootTime::NEVER, interrupt)?;
    let masters = cluster.map(|cluster| cluster.masters()).unwrap_or_default();
    let mut locks = Vec::new();
    for master in 0..masters.len().max(1) {
        if let Some(Endpoint::Tcp(host, port)) = masters.get(master) {
            nodes.go_to(index, host, *port);
        }
        let mut cursor = 0;
        loop {
            let (next, found) =
                nodes.ask_one(index, Scan { cursor, pattern }, BootTime::NEVER, interrupt)??;
            locks.extend(found);
            cursor = next;
            if cursor == 0 {
                break;
            }
        }
    }
    Ok(locks)
}
