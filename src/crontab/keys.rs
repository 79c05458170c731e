//! Gives each job of a crontab a key of its own, which is the same on every host.

use super::command::CronCommand;
use super::job::passes_every_cron;
use super::line::JobColumns;
use crate::escape::{shell_word, unquoted};
use crate::key::{Key, KeyError};
use crate::schedule::stable_hash;
use std::collections::{BTreeMap, BTreeSet};

/// A longer name would widen the table of `status`.
const MAX_NAME_BYTES: usize = 32;

/// The text with which all new keys of a crontab begin.
pub struct KeyPrefix(String);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrefixError {
    #[error("the prefix must not be empty")]
    Empty,
    #[error("the prefix must not contain %, #, *, ?, a quote, a backslash or a control character")]
    Character,
    #[error(transparent)]
    Key(#[from] KeyError),
}

impl KeyPrefix {
    pub fn new(text: &str) -> Result<Self, PrefixError> {
        if text.is_empty() {
            return Err(PrefixError::Empty);
        }
        // The subcommands would take a key with `*` or `?` for a pattern.
        if !passes_every_cron(&shell_word(text.as_bytes())) || text.contains(['*', '?', '"']) {
            return Err(PrefixError::Character);
        }
        Key::new(format!("{text}job").into_bytes())?;
        Ok(Self(text.into()))
    }
}

pub(super) struct JobKeys<'a> {
    prefix: &'a KeyPrefix,
    /// The words of the lines that are already wrapped, among which are their keys.
    taken: BTreeSet<&'a [u8]>,
    /// How many keys have been made from each name and hash.
    counts: BTreeMap<String, usize>,
}

impl<'a> JobKeys<'a> {
    pub(super) const fn new(prefix: &'a KeyPrefix) -> Self {
        Self { prefix, taken: BTreeSet::new(), counts: BTreeMap::new() }
    }

    pub(super) fn reserve_key_of(&mut self, wrapped: &CronCommand<'a>) {
        let values = wrapped.words().map(|word| word.strip_prefix(b"--key=").unwrap_or(word));
        self.taken.extend(values.map(|value| unquoted(value).unwrap_or(value)));
    }

    /// Returns the prefix, the program's name and a hash, and a number if that key is in use. The
    /// hash has only 16 bits, so that it cannot confirm a guess at a password in the command.
    pub(super) fn new_key(&mut self, job: &JobColumns<'_>, command: &CronCommand<'_>) -> String {
        let columns = [job.times.as_bytes(), job.user.unwrap_or_default(), command.code];
        let hash = stable_hash(columns.into_iter()) & 0xffff;
        let first = format!("{}{}-{hash:04x}", self.prefix.0, name_of(command).unwrap_or("job"));
        let count = self.counts.entry(first.clone()).or_default();
        loop {
            *count += 1;
            let key = if *count == 1 { first.clone() } else { format!("{first}-{count}") };
            if !self.taken.contains(key.as_bytes()) {
                return key;
            }
        }
    }
}

fn name_of<'a>(command: &CronCommand<'a>) -> Option<&'a str> {
    let name = command.programs().next()?;
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
    let is_name = *name.first()? != b'-' && name.iter().all(is_allowed);
    str::from_utf8(&name[..name.len().min(MAX_NAME_BYTES)]).ok().filter(|_| is_name)
}
