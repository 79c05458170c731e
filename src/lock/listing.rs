//! Which locks there are.

use super::round::fault_of;
use crate::clock::BootTime;
use crate::lease::{Key, Pattern, SideKey, Votes};
use crate::node::{
    Beginning, Denied, Endpoint, Expires, Fault, FaultKind, Found, Interrupt, Nodes, Scan, cluster_of,
};
use std::collections::BTreeSet;

/// Lists the recently used locks that match `pattern`. Locks used only with `--no-trace` are not found.
pub fn list(
    nodes: &mut Nodes,
    pattern: &[u8],
    interrupt: &mut dyn Interrupt,
) -> Result<BTreeSet<Key>, Fault> {
    let (mut locks, mut faults, pattern) = (BTreeSet::new(), Vec::new(), &Pattern::new(pattern));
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
    pattern: &Pattern,
    interrupt: &mut dyn Interrupt,
) -> Result<BTreeSet<Key>, Fault> {
    let cluster = cluster_of(nodes, index, BootTime::NEVER, interrupt)?;
    let masters = cluster.map(|cluster| cluster.masters()).unwrap_or_default();
    let mut locks = BTreeSet::new();
    for master in 0..masters.len().max(1) {
        if let Some(Endpoint::Tcp(host, port)) = masters.get(master) {
            nodes.go_to(index, host, *port);
        }
        let mut cursor = 0;
        loop {
            let (next, mut found) =
                nodes.ask_one(index, Scan { cursor, pattern }, BootTime::NEVER, interrupt)??;
            // A counter takes two requests to tell, so it comes last.
            found.sort_by_key(|one| one.side_key == SideKey::Fence);
            for one in found {
                if !locks.contains(&one.lock) && is_ours(nodes, index, &one, interrupt)? {
                    locks.insert(one.lock);
                }
            }
            cursor = next;
            if cursor == 0 {
                break;
            }
        }
    }
    Ok(locks)
}

/// Whether a key holds what we write there: a record, or a counter of 16 digits that expires. Another application may
/// well have a key `user:42:last`, and `user:42` is no lock then.
fn is_ours(
    nodes: &mut Nodes,
    index: usize,
    found: &Found,
    interrupt: &mut dyn Interrupt,
) -> Result<bool, Fault> {
    match nodes.ask_one(index, Beginning(found), BootTime::NEVER, interrupt)? {
        Ok(true) if found.side_key == SideKey::Fence => {
            nodes.ask_one(index, Expires(found), BootTime::NEVER, interrupt)?
        }
        Err(fault) if fault.kind == FaultKind::NotALock => Ok(false),
        // It may be a lock, so it is not left out: reading or taking it meets the refusal, and reports it.
        Err(fault) if fault.kind == FaultKind::Denied(Denied::Key) => Ok(true),
        answer => answer,
    }
}
