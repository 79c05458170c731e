//! Reads the leases that Redis has granted from its append-only file.
//!
//! Redis writes the file before it replies, even with `appendfsync no`, and records expiry as an
//! absolute time. So the file has every lease that a client knows of, and it can be read while
//! Redis is stopped or dead. A query could miss a renewal that happens between the query and the
//! fault.

use std::fs;
use std::path::{Path, PathBuf};

/// Server arguments that enable the append-only file.
pub(crate) const SERVER_ARGS: [&str; 6] =
    ["--appendonly", "yes", "--appendfsync", "no", "--auto-aof-rewrite-percentage", "0"];

/// One change of the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// A value was set. `until` is its expiry (Unix time in ms), if it has one.
    Set { value: Vec<u8>, until: Option<i64> },
    /// The expiry was changed.
    Extended { until: i64 },
    /// The key was released, expired, or was deleted by the trial.
    Gone,
}

/// All changes of `key`, in order. `dir` is the server's directory.
pub(crate) fn changes(dir: &Path, key: &str) -> Vec<Change> {
    let commands =
        files(dir).into_iter().flat_map(|file| commands(&fs::read(file).unwrap_or_default()));
    commands.filter_map(|words| change(&words, key.as_bytes())).collect()
}

/// The end of the last lease (Unix time in ms), ignoring all changes from the time that `foreign`
/// was set.
pub(crate) fn last_lease(changes: &[Change], foreign: &[u8]) -> Option<i64> {
    let ours = changes.iter().take_while(|change| !is_foreign(change, foreign));
    let ends = ours.filter_map(|change| match change {
        Change::Set { until, .. } => *until,
        Change::Extended { until } => Some(*until),
        Change::Gone => None,
    });
    ends.last()
}

/// The changes after `foreign` was set. There must be none.
pub(crate) fn after_foreign<'a>(changes: &'a [Change], foreign: &[u8]) -> &'a [Change] {
    let at = changes.iter().position(|change| is_foreign(change, foreign));
    at.map_or(&[], |at| &changes[at + 1..])
}

fn is_foreign(change: &Change, foreign: &[u8]) -> bool {
    matches!(change, Change::Set { value, .. } if value == foreign)
}

/// Redis 7 has a directory of numbered parts, Redis 6.2 one file.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("appendonlydir")).into_iter().flatten();
    let mut found: Vec<PathBuf> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
    found.retain(|path| path.to_string_lossy().ends_with(".incr.aof"));
    found.sort();
    found.push(dir.join("appendonly.aof"));
    found
}

/// Parses an append-only file, ignoring an incomplete last command. A command is `*N`, then N times
/// `$LENGTH` and a word.
fn commands(bytes: &[u8]) -> Vec<Vec<Vec<u8>>> {
    let mut found = Vec::new();
    let mut rest = bytes;
    while let Some((words, after)) = command(rest) {
        found.push(words);
        rest = after;
    }
    found
}

fn command(bytes: &[u8]) -> Option<(Vec<Vec<u8>>, &[u8])> {
    let (count, mut rest) = number_line(bytes, b'*')?;
    let mut words = Vec::new();
    for _ in 0..count {
        let (length, after) = number_line(rest, b'$')?;
        words.push(after.get(..length)?.to_vec());
        rest = after.get(length + 2..)?;
    }
    Some((words, rest))
}

fn number_line(bytes: &[u8], kind: u8) -> Option<(usize, &[u8])> {
    let end = bytes.windows(2).position(|pair| pair == b"\r\n")?;
    let number = std::str::from_utf8(bytes.strip_prefix(&[kind])?.get(..end - 1)?).ok()?;
    Some((number.parse().ok()?, &bytes[end + 2..]))
}

fn change(words: &[Vec<u8>], key: &[u8]) -> Option<Change> {
    let (name, rest) = words.split_first()?;
    match name.to_ascii_uppercase().as_slice() {
        b"SET" if rest.first()? == key => {
            let option = rest.iter().position(|word| word.eq_ignore_ascii_case(b"PXAT"));
            let until = option.and_then(|at| unix_ms(rest.get(at + 1)?));
            Some(Change::Set { value: rest.get(1)?.clone(), until })
        }
        b"PEXPIREAT" if rest.first()? == key => {
            Some(Change::Extended { until: unix_ms(rest.get(1)?)? })
        }
        b"DEL" | b"UNLINK" if rest.iter().any(|word| word == key) => Some(Change::Gone),
        _ => None,
    }
}

fn unix_ms(word: &[u8]) -> Option<i64> {
    std::str::from_utf8(word).ok()?.parse().ok()
}
