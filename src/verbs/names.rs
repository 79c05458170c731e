//! The names of locks that a verb takes: exact ones, and patterns that are looked up in Redis.

use crate::exit_status::UserError;
use crate::lease::Key;
use crate::lock::list;
use crate::node::{Fault, Interrupt, Interrupted, Nodes};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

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

    /// Returns the key if exactly one was given, and no pattern.
    pub(super) fn only(&self) -> Option<&Key> {
        self.keys.first().filter(|_| !self.may_be_several())
    }

    pub(super) fn is_exact(&self, key: &Key) -> bool {
        self.keys.contains(key)
    }
}

pub(super) struct Matches<'a> {
    /// Sorted by name.
    pub(super) keys: Vec<Key>,
    /// A pattern that matched no lock.
    pub(super) unmatched: Option<&'a [u8]>,
}

/// Returns the exact keys together with the locks that match the patterns.
pub(super) fn find<'a>(
    nodes: &mut Nodes,
    names: &'a Names,
    interrupt: &mut dyn Interrupt,
) -> Result<Result<Matches<'a>, Fault>, Interrupted> {
    let (mut keys, mut unmatched) = (names.keys.clone(), None);
    for pattern in &names.patterns {
        match list(nodes, pattern, interrupt)? {
            Ok(found) if found.is_empty() => unmatched = Some(pattern.as_slice()),
            Ok(found) => keys.extend(found),
            Err(fault) => return Ok(Err(fault)),
        }
    }
    Ok(Ok(Matches { keys: keys.into_iter().collect(), unmatched }))
}
