//! Selects the locks to show, and reads them from Redis.

use super::state::{Lock, Standing, State};
use crate::cli::StatusArgs;
use crate::clock::BootTime;
use crate::config;
use crate::exit_status::UserError;
use crate::lease::{Key, SideKey};
use crate::lock::{inspect, list};
use crate::node::{Fault, Never, Nodes};
use crate::verbs::names::LIKELY_SLOTS;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStrExt;

pub(super) enum Wanted {
    /// Exact keys and the value of `--slots`. Without `--slots`, each lock's recorded slot count is used.
    Keys(Vec<Key>, Option<u32>),
    /// Patterns, perhaps mixed with exact keys, and the value of `--slots` for those keys.
    Patterns(Vec<Vec<u8>>, Option<u32>),
}

impl Wanted {
    pub(super) fn new(args: &StatusArgs) -> Result<Self, UserError> {
        let is_pattern =
            |name: &std::ffi::OsString| name.as_bytes().iter().any(|byte| matches!(byte, b'*' | b'?'));
        if args.keys.is_empty() {
            return Ok(Self::Patterns(vec![b"*".to_vec()], None));
        }
        let slots = args.slots.as_deref().map(|slots| config::slots(Some(slots))).transpose()?;
        if args.keys.iter().any(is_pattern) {
            let patterns = args.keys.iter().map(|name| name.as_bytes().to_vec());
            return Ok(Self::Patterns(patterns.collect(), slots));
        }
        let keys = args.keys.iter().map(|key| config::existing_key(key));
        Ok(Self::Keys(keys.collect::<Result<_, _>>()?, slots))
    }

    /// If the only argument contains `?` but no `*`, treats it as an exact key, unless it matches a lock with another
    /// name.
    pub(super) fn resolve(self, nodes: &mut Nodes) -> Self {
        if let Self::Patterns(patterns, slots) = &self
            && let [name] = patterns.as_slice()
            && !name.contains(&b'*')
            && let Ok(key) = Key::new(name.clone())
            && list(nodes, name, &mut Never).is_ok_and(|found| found.iter().all(|one| *one == key))
        {
            return Self::Keys(vec![key], *slots);
        }
        self
    }

    /// Whether the user gave only exact keys.
    pub(super) const fn is_named(&self) -> bool {
        matches!(self, Self::Keys(..))
    }

    /// Reads the locks and their `side_keys`.
    pub(super) fn find(&self, nodes: &mut Nodes, side_keys: &[SideKey]) -> Result<Vec<Lock>, Fault> {
        let (patterns, given) = match self {
            Self::Keys(keys, given) => {
                return keys.iter().map(|key| named(nodes, key, *given, side_keys)).collect();
            }
            Self::Patterns(patterns, given) => (patterns, *given),
        };
        let mut found = BTreeSet::new();
        for pattern in patterns {
            found.extend(list(nodes, pattern, &mut Never)?);
        }
        let mut locks = BTreeMap::new();
        for key in found {
            let empty = Lock { key: key.without_slot(), slots: Vec::new(), is_named: false };
            locks
                .entry(key.without_slot())
                .or_insert(empty)
                .slots
                .push(inspect_slot(nodes, &key, side_keys)?);
        }
        let exact = patterns.iter().filter(|name| !name.iter().any(|byte| b"*?".contains(byte)));
        for key in exact.filter_map(|name| Key::new(name.clone()).ok()) {
            let mut lock = named(nodes, &key, given, side_keys)?;
            let mut listed = locks.remove(&key).map(|listed| listed.slots).unwrap_or_default();
            listed.retain(|slot| lock.slots.iter().all(|known| known.key != slot.key));
            lock.slots.extend(listed);
            // `job[12]` is a pattern, unless a lock has that name.
            if !key.as_bytes().contains(&b'[') || lock.slots.iter().any(State::is_known) {
                locks.insert(key, lock);
            }
        }
        Ok(locks.into_values().collect())
    }
}

fn inspect_slot(nodes: &mut Nodes, key: &Key, side_keys: &[SideKey]) -> Result<State, Fault> {
    let found = inspect(nodes, key, side_keys, BootTime::NEVER, &mut Never)?;
    Ok(State::new(key.clone(), found))
}

/// Reads the `given` number of slots, or else the number that a run recorded. Older releases record none: then the
/// result ends at the last slot that has a holder or a record.
fn named(nodes: &mut Nodes, key: &Key, given: Option<u32>, side_keys: &[SideKey]) -> Result<Lock, Fault> {
    let mut slots = vec![inspect_slot(nodes, key, side_keys)?];
    let is_unused = slots[0].state == Standing::Free && !slots[0].is_known();
    let is_a_slot = key.without_slot() != *key;
    let mut count = given.or_else(|| if is_a_slot { Some(1) } else { slots[0].slots() });
    let mut number = 1;
    while number < count.unwrap_or(if is_unused { LIKELY_SLOTS } else { 1 }) {
        number += 1;
        let slot = match inspect_slot(nodes, &key.slot(number), side_keys) {
            // The Redis user has no access to the keys of further slots.
            Err(fault) if count.is_none() && !fault.kind.is_temporary() => break,
            slot => slot?,
        };
        count = count.or_else(|| slot.slots());
        slots.push(slot);
    }
    while count.is_none() && slots.len() > 1 && slots.last().is_some_and(|slot| !slot.is_known()) {
        slots.pop();
    }
    Ok(Lock { key: key.clone(), slots, is_named: true })
}
