//! How many slots a lock has. Only its runs know: each records its `--slots` in the slot that it holds.

use super::client::Client;
use crate::clock::BootTime;
use crate::config::MOST_SLOTS;
use crate::lease::{Holder, Key, SideKey};
use crate::lock::inspect;
use crate::node::{Fault, Interrupt, Nodes};
use std::time::Duration;

/// How many slots to probe: a run starts at a random one.
const LIKELY_SLOTS: u32 = 10;

/// The number of slots, if `key` is the first of several. It only serves a hint, so slow nodes get little time.
pub(super) fn first_of_slots(client: &mut Client, key: &Key) -> Option<u32> {
    let count = || count(&mut client.nodes, key, Duration::from_millis(500), &mut client.signals).ok();
    (*key == key.without_slot()).then(count)?.filter(|count| *count > 1)
}

/// The count that the newest run has recorded, since `--slots` may have changed; but never less than the last slot that is
/// held. If `key` names a further slot, only that slot is read. `timeout` applies to each request.
pub(super) fn count(
    nodes: &mut Nodes,
    key: &Key,
    timeout: Duration,
    interrupt: &mut dyn Interrupt,
) -> Result<u32, Fault> {
    let (mut runs, mut last_held) = (Vec::new(), 1);
    for number in 1..=if *key == key.without_slot() { LIKELY_SLOTS } else { 1 } {
        let found =
            match inspect(nodes, &key.slot(number), &[SideKey::Last], BootTime::now() + timeout, interrupt) {
                // The Redis user has no access to the keys of further slots.
                Err(fault) if !fault.kind.is_temporary() => break,
                found => found?,
            };
        let holder = Holder::parse(&found.busy.value).inspect(|_| last_held = number);
        let run =
            holder.filter(|holder| holder.program != Holder::ACQUIRE).or(found.last.map(|last| last.holder));
        // Older releases record no count, but the slot in which they ran exists.
        runs.extend(run.map(|run| (run.since(), run.slots.unwrap_or(number))));
    }
    Ok(runs.into_iter().max().map_or(1, |(_, count)| count).clamp(last_held, MOST_SLOTS))
}
