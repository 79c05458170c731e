//! Selects the locks to show, and reads them from Redis.

use super::state::{Lock, State};
use crate::cli::StatusArgs;
use crate::clock::BootTime;
use crate::config;
use crate::exit_status::UserError;
use crate::lease::Key;
use crate::lock::{list, read};
use crate::node::{Fault, Never, Nodes, Reading};
use crate::stderr::say;
use crate::verbs::slots::{self, Trust};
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
        if args.slots.is_some() && args.keys.iter().all(|name| name.as_bytes().contains(&b'*')) {
            say("--slots has no effect here: it applies to locks that are named in full");
        }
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

    /// Reads the locks.
    pub(super) fn find(&self, nodes: &mut Nodes, reading: Reading<'_>) -> Result<Vec<Lock>, Fault> {
        let (patterns, given) = match self {
            Self::Keys(keys, given) => {
                return keys.iter().map(|key| named(nodes, key, *given, reading)).collect();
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
            locks.entry(key.without_slot()).or_insert(empty).slots.push(inspect_slot(nodes, &key, reading)?);
        }
        let exact = patterns.iter().filter(|name| !name.iter().any(|byte| b"*?".contains(byte)));
        for key in exact.filter_map(|name| Key::new(name.clone()).ok()) {
            let mut lock = named(nodes, &key, given, reading)?;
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

fn inspect_slot(nodes: &mut Nodes, key: &Key, reading: Reading<'_>) -> Result<State, Fault> {
    let found = read(nodes, key, reading, BootTime::NEVER, &mut Never)?;
    Ok(State::new(key.clone(), found))
}

/// Reads the `given` number of slots, or else the number that the lock's runs have recorded.
fn named(nodes: &mut Nodes, key: &Key, given: Option<u32>, reading: Reading<'_>) -> Result<Lock, Fault> {
    let count = match given {
        None if *key == key.without_slot() => {
            slots::count(nodes, key, Trust::NewestRun, BootTime::NEVER, &mut Never)?
        }
        _ => given.unwrap_or(1),
    };
    let slots = (1..=count).map(|number| inspect_slot(nodes, &key.slot(number), reading));
    Ok(Lock { key: key.clone(), slots: slots.collect::<Result<_, _>>()?, is_named: true })
}
