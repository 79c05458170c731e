//! Who has a lock.

use super::round::fault_of;
use crate::clock::BootTime;
use crate::lease::{Key, Occupant, Record, SideKey, Votes};
use crate::node::{Busy, Denied, Fault, FaultKind, Inspect, Interrupt, KeyState, Nodes};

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
    let busy = agreed(found.iter().map(|one| &one.busy), nodes.count());
    Ok(KeyState { last, runs: Record::merged(runs), tick, busy })
}

/// The lock that a majority of the `nodes` may have, given what some of them have answered.
pub(super) fn agreed<'a>(found: impl Iterator<Item = &'a Busy> + Clone, nodes: usize) -> Busy {
    let votes = |one: &&Busy| nodes - found.clone().filter(|other| !other.is_like(one)).count();
    let held =
        found.clone().filter(|one| one.occupant != Occupant::Nobody && votes(one) >= Votes::majority(nodes));
    // Of equal ones, the longest value has the most to tell, such as a request to stop.
    held.max_by_key(|one| (votes(one), one.value.len())).cloned().unwrap_or(Busy::NOBODY)
}
