//! The names of locks that a verb takes: exact ones, and patterns that are looked up in Redis.

use super::client::Client;
use crate::clock::BootTime;
use crate::config::MOST_SLOTS;
use crate::exit_status::UserError;
use crate::lease::{Holder, Key, SideKey};
use crate::lock::{inspect, list};
use crate::node::{Fault, Interrupt, Nodes};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

/// How many slots to probe if the first is unused: a run starts at a random slot.
pub(super) const LIKELY_SLOTS: u32 = 10;

pub(super) struct Names {
    keys: BTreeSet<Key>,
    patterns: Vec<Vec<u8>>,
}

/// Splits names into patterns and exact keys, which `key` validates. Only `*` makes a name a pattern, since a lock's
/// name may contain `?`.
pub(super) fn read(
    names: &[OsString],
    key: impl Fn(&OsStr) -> Result<Key, UserError>,
) -> Result<Names, UserError> {
    let is_pattern = |name: &&OsString| name.as_bytes().contains(&b'*');
    let (patterns, keys): (Vec<_>, Vec<_>) = names.iter().partition(is_pattern);
    let keys = keys.into_iter().map(|name| key(name)).collect::<Result<_, _>>()?;
    Ok(Names { keys, patterns: patterns.into_iter().map(|name| name.as_bytes().to_vec()).collect() })
}

impl Names {
    pub(super) fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    pub(super) fn may_be_several(&self) -> bool {
        self.has_patterns() || self.keys.len() > 1
    }

    pub(super) fn is_exact(&self, key: &Key) -> bool {
        self.keys.contains(key)
    }
}

/// Returns the exact keys and the locks that match the patterns, sorted by name; and a pattern that matched nothing, if
/// any. Unless a single exact key was given, a lock with slots is returned with all of them.
pub(super) fn find<'a>(client: &mut Client, names: &'a Names) -> Result<(Vec<Key>, Option<&'a [u8]>), Fault> {
    let Client { nodes, signals, .. } = client;
    let (mut keys, mut unmatched) = (names.keys.clone(), None);
    for pattern in &names.patterns {
        match list(nodes, pattern, signals)? {
            found if found.is_empty() => unmatched = Some(pattern.as_slice()),
            found => keys.extend(found),
        }
    }
    if names.may_be_several() {
        // If this user lacks the right to SCAN, `count_slots` still probes the first `LIKELY_SLOTS` slots.
        let mut slots = list(nodes, b"*:slot:*", signals).unwrap_or_default();
        slots.retain(|slot| keys.contains(&slot.without_slot()));
        keys.extend(slots);
        // Read the slot count from every slot, since some records may have been written before `--slots` was changed.
        for key in &keys.clone() {
            let count = count_slots(nodes, key, BootTime::NEVER, signals)?;
            keys.extend((1..=count).map(|number| key.without_slot().slot(number)));
        }
    }
    Ok((keys.into_iter().collect(), unmatched))
}

/// The number of slots, if `key` is the first of several. It only serves a hint, so slow nodes get little time.
pub(super) fn first_of_slots(Client { nodes, signals, .. }: &mut Client, key: &Key) -> Option<u32> {
    let limit = BootTime::now() + Duration::from_millis(500);
    let count = (*key == key.without_slot()).then(|| count_slots(nodes, key, limit, signals))?;
    count.ok().filter(|count| *count > 1)
}

/// The number of slots of the lock that `key` belongs to, as recorded by a running or finished job.
fn count_slots(
    nodes: &mut Nodes,
    key: &Key,
    limit: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<u32, Fault> {
    let mut last_held = 1;
    for number in 1..=LIKELY_SLOTS {
        let slot = if number == 1 { key.clone() } else { key.without_slot().slot(number) };
        let found = match inspect(nodes, &slot, &[SideKey::Last], limit, interrupt) {
            Ok(found) => found,
            Err(fault) if fault.kind.is_temporary() => return Err(fault),
            // The Redis user has no access to the keys of further slots.
            Err(_) => break,
        };
        let mut running = None;
        if let Some(holder) = Holder::parse(&found.busy.value) {
            (running, last_held) = (holder.slots, number);
        }
        if let Some(count) = running.or(found.last.map(|last| last.holder.slots.unwrap_or(1))) {
            return Ok(count.clamp(last_held, MOST_SLOTS));
        }
    }
    Ok(last_held)
}
