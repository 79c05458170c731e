//! How many slots a lock has. Only its runs know: each records its `--slots` in the slot that it holds.

use super::client::Client;
use crate::clock::BootTime;
use crate::config::MOST_SLOTS;
use crate::lease::{Key, Occupant, SideKey};
use crate::lock::inspect;
use crate::node::{Denied, Fault, FaultKind, Interrupt, Nodes};
use std::time::Duration;

/// How many slots to probe: a run starts at a random one.
const LIKELY_SLOTS: u32 = 10;

/// Whose count to trust.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    /// Usually takes one request, but the count may predate a change of `--slots`.
    FirstRunFound,
    NewestRun,
}

/// The number of slots, if `key` is the first of several. It only serves a hint, so it gets half a second in all.
pub(super) fn first_of_slots(client: &mut Client, key: &Key) -> Option<u32> {
    let limit = BootTime::now() + Duration::from_millis(500);
    let count = || count(&mut client.nodes, key, Trust::NewestRun, limit, &mut client.signals).ok();
    (*key == key.without_slot()).then(count)?.filter(|count| *count > 1)
}

/// The number of slots of the lock that `key` belongs to. Slots that were found held are always included.
pub(super) fn count(
    nodes: &mut Nodes,
    key: &Key,
    trust: Trust,
    limit: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<u32, Fault> {
    let (mut newest, mut last_held, mut last_used, mut to_probe) = (None, 1, 1, LIKELY_SLOTS);
    for number in 1..=MOST_SLOTS {
        let slot = if number == 1 { key.clone() } else { key.without_slot().slot(number) };
        let found = match inspect(nodes, &slot, &[SideKey::Last], limit, interrupt) {
            Err(fault) if fault.kind == FaultKind::Interrupted => return Err(fault),
            // Further slots may be denied to this user, or lie on a server of a cluster that is down.
            Err(fault) if fault.kind == FaultKind::Denied(Denied::Key) || newest.is_some() => break,
            found => found?,
        };
        if found.busy.occupant.holder().is_some() {
            last_held = number;
        }
        let job = if let Occupant::Run(holder) = found.busy.occupant { Some(holder) } else { None };
        let runs = job.into_iter().chain(found.last.map(|last| last.holder));
        if let Some(run) = runs.min_by_key(|run| run.slots.is_none()) {
            (last_used, to_probe) = (number, to_probe.max(run.slots.unwrap_or(1)));
            newest = newest.max(Some((run.since(), run.slots.or((number == 1).then_some(1)))));
        }
        if number == to_probe || newest.is_some() && trust == Trust::FirstRunFound {
            break;
        }
    }
    // Older releases use further slots without recording a count.
    Ok(newest.and_then(|(_, count)| count).unwrap_or(last_used).clamp(last_held, MOST_SLOTS))
}
