//! The Lua scripts. Each has a file that documents its arguments and replies; all but `put_back` are prefixed with
//! `common.lua`.
//!
//! `EVAL` sends the full text each time. That takes one round trip, needs no permission for `SCRIPT LOAD`, and leaves
//! nothing to reload after a restart or failover.

use crate::lease::{Key, OuterRuns, SideKey, Token};
use crate::node::hash_slot::side_key_in_cluster;
use redis::Cmd;
use serde::Serialize;

/// Which side keys we may use on a node, and their names there.
#[derive(Clone, Debug, Default)]
pub struct KeyNames {
    left_out: Vec<SideKey>,
    /// The node has shown that it belongs to a cluster, where side keys have other names.
    pub(in crate::node) in_cluster: bool,
    /// Send the inspect script with `EVAL_RO`, which needs no write permission. Redis 6.2 lacks that command.
    pub(in crate::node) reads_only: bool,
}

impl KeyNames {
    /// Stops scripts from using these side keys.
    pub fn without(&mut self, side_keys: &[SideKey]) {
        self.left_out.extend(side_keys);
    }

    pub fn has(&self, side_key: SideKey) -> bool {
        !self.left_out.contains(&side_key)
    }

    pub fn name(&self, key: &Key, side_key: SideKey) -> Vec<u8> {
        if self.in_cluster { side_key_in_cluster(key, side_key) } else { key.side_key(side_key) }
    }
}

/// A script as it is sent.
type Script = &'static [u8];

/// Strips indentation and comment lines at compile time. Returns a buffer and the length of the code in it.
const fn without_comments<const N: usize>(mut source: &[u8]) -> ([u8; N], usize) {
    let (mut code, mut length) = ([0; N], 0);
    while !source.is_empty() {
        source = source.trim_ascii_start();
        let is_code = !matches!(source, [b'-', b'-', ..]);
        while let [byte, rest @ ..] = source {
            (code[length], source) = (*byte, rest);
            length += is_code as usize;
            if *byte == b'\n' {
                break;
            }
        }
    }
    (code, length)
}

macro_rules! script {
    ($($file:literal),+) => {{
        const SOURCE: &str = concat!($(include_str!(concat!("../scripts/", $file, ".lua"))),+);
        static CODE: ([u8; SOURCE.len()], usize) = without_comments(SOURCE.as_bytes());
        CODE.0.split_at(CODE.1).0
    }};
}

pub(super) static ACQUIRE: Script = script!("common", "acquire");
pub(super) static EXTEND: Script = script!("common", "extend");
pub(super) static REPAIR: Script = script!("common", "repair");
pub(super) static RELEASE: Script = script!("common", "release");
pub(super) static PASS_ON: Script = script!("common", "pass_on");
pub(super) static STOP: Script = script!("common", "stop");
pub(super) static FORCE: Script = script!("common", "force");
pub(super) static INSPECT: Script = script!("common", "inspect");
pub(super) static PUT_BACK: Script = script!("put_back");

/// Builds the command that runs a script on the lock and the given side keys.
pub(super) fn eval(script: Script, key: &Key, side_keys: &[SideKey], names: &KeyNames) -> Cmd {
    let only_reads = names.reads_only && script == INSPECT;
    // With room for the usual arguments: growing would copy the script.
    let mut cmd = Cmd::with_capacity(16, script.len() + 512);
    cmd.arg(if only_reads { "EVAL_RO" } else { "EVAL" });
    cmd.arg(script).arg(1 + side_keys.len()).arg(key.as_bytes());
    for side_key in side_keys {
        cmd.arg(names.name(key, *side_key));
    }
    cmd
}

/// Like [`eval`], with the two arguments of `common.lua`. Leaves out the `wanted` side keys that we may not use.
pub(super) fn call(script: Script, key: &Key, tokens: &str, wanted: &[SideKey], names: &KeyNames) -> Cmd {
    let side_keys: Vec<_> = wanted.iter().copied().filter(|side_key| names.has(*side_key)).collect();
    let letters: Vec<u8> = side_keys.iter().map(|side_key| side_key.letter()).collect();
    eval(script, key, &side_keys, names).arg(tokens).arg(letters).take()
}

/// Our token, then those of the outer runs.
pub(super) fn tokens(ours: Token, outer_runs: &OuterRuns) -> String {
    format!("{ours} {}", outer_runs.tokens())
}

pub(super) fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{ACQUIRE, EXTEND, INSPECT, KeyNames, PASS_ON, RELEASE, REPAIR};
    use crate::lease::{Holder, Key, OuterRuns};
    use crate::node::requests::{Acquire, Repair, Request};
    use std::time::{Duration, SystemTime};

    #[test]
    fn scripts_are_sent_small_and_without_comments() {
        // Redis hashes the whole text with each request: 3 µs for a KiB.
        for script in [&ACQUIRE, &EXTEND, &REPAIR, &RELEASE, &PASS_ON, &INSPECT] {
            assert!(script.len() < 4800, "{}", script.len());
            assert!(!String::from_utf8_lossy(script).contains("--"));
        }
    }

    /// Before login, Redis answers commands of over ten words with "Protocol error". A plain acquire fits.
    #[test]
    fn the_longest_command_has_ten_words() {
        let key = Key::new(b"job".to_vec()).unwrap();
        let value = Holder::new("", "", 1, "", None).new_attempt(SystemTime::now());
        let (ttl, outer_runs) = (Duration::from_secs(1), &OuterRuns::default());
        let repair = Repair { key: &key, value: &value, ttl, fencing: Some(1), newest: None };
        assert!(repair.pack(0, &KeyNames::default()).args_iter().count() <= 10);
        let acquire =
            Acquire { key: &key, token: value.token(), value: Some(value), ttl, outer_runs, condition: None };
        assert_eq!(acquire.pack(0, &KeyNames::default()).args_iter().count(), 10);
    }
}
