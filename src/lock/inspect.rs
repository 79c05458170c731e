//! Who has a lock.

use super::round::fault_of;
use crate::clock::BootTime;
use crate::lease::{History, Key, Occupant, Record, RunEnd, SideKey, Votes};
use crate::node::{Busy, Denied, Fault, FaultKind, Inspect, Interrupt, KeyState, Nodes, Reading};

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
    read(nodes, key, Reading { side_keys, all_runs: false }, limit, interrupt)
}

/// Like [`inspect`]. Side keys that the user may not read are left out, and listed in the result.
pub fn read(
    nodes: &mut Nodes,
    key: &Key,
    reading: Reading<'_>,
    limit: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<KeyState, Fault> {
    let is_refusal = |fault: &Fault| fault.kind == FaultKind::Denied(Denied::Key);
    let mut ask = |nodes: &mut Nodes, side_keys: &[SideKey]| {
        read_once(nodes, key, Reading { side_keys, ..reading }, limit, interrupt)
    };
    let first = ask(nodes, reading.side_keys);
    if !first.as_ref().is_err_and(is_refusal) {
        return first;
    }
    // The user may lack write permission, access to some side keys, or both. Redis does not say which.
    nodes.read_only(true);
    if let Ok(found) = ask(nodes, reading.side_keys) {
        return Ok(found);
    }
    let alone = ask(nodes, &[]).or_else(|_| {
        nodes.read_only(false);
        ask(nodes, &[])
    });
    let Ok(mut found) = alone else { return first };
    let (mut allowed, mut refused) = (Vec::new(), Vec::new());
    for side_key in reading.side_keys {
        match ask(nodes, &[&allowed[..], &[*side_key]].concat()) {
            Ok(more) => {
                found = more;
                allowed.push(*side_key);
            }
            Err(fault) if is_refusal(&fault) => refused.push((*side_key, fault)),
            Err(fault) => return Err(fault),
        }
    }
    Ok(KeyState { refused, ..found })
}

fn read_once(
    nodes: &mut Nodes,
    key: &Key,
    reading: Reading<'_>,
    limit: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<KeyState, Fault> {
    let (mut found, mut faults) = (Vec::new(), Vec::new());
    for answer in nodes.ask(Inspect { key, reading }, limit, interrupt)?.into_iter().flatten() {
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
    Ok(merged(&found, nodes.count()))
}

/// What those of the `nodes` that have answered know together.
fn merged(found: &[KeyState], nodes: usize) -> KeyState {
    let history = History::merged(&found.iter().map(|one| &one.history).collect::<Vec<_>>());
    // A node may have missed the correction of a record to "lost".
    let last = found.iter().filter_map(|one| one.last.as_ref());
    let last = last.max_by_key(|last| (last.fencing, last.end == RunEnd::Lost(true)));
    let ticks = found.iter().filter_map(|one| one.tick.as_ref());
    KeyState {
        busy: agreed(found.iter().map(|one| &one.busy), nodes),
        // The node with the newest record may have been down during the last success, and the second release omits it.
        last: last.map(|last| Record { succeeded: history.last_success(), ..last.clone() }),
        tick: ticks.max_by_key(|tick_record| tick_record.tick.requested_at).cloned(),
        newest: found.iter().filter_map(|one| one.newest.clone()).max_by_key(|newest| newest.number),
        was_taken: found.iter().any(|one| one.was_taken),
        refused: Vec::new(),
        history,
    }
}

/// The lock that a majority of the `nodes` may have, given what some of them have answered.
pub(super) fn agreed<'a>(found: impl Iterator<Item = &'a Busy> + Clone, nodes: usize) -> Busy {
    let votes = |one: &&Busy| nodes - found.clone().filter(|other| !other.is_like(one)).count();
    let held =
        found.clone().filter(|one| one.occupant != Occupant::Nobody && votes(one) >= Votes::majority(nodes));
    // Of equal ones, the longest value has the most to tell, such as a request to stop.
    held.max_by_key(|one| (votes(one), one.value.len())).cloned().unwrap_or(Busy::NOBODY)
}
