//! The Lua scripts. A script is a list of files: the last does the work, and documents its arguments and replies; those
//! before it have the functions that it needs. A reply is a word, or a list that begins with one.
//!
//! `EVAL` sends the full text each time. That takes one round trip, needs no permission for `SCRIPT LOAD`, and leaves
//! nothing to reload after a restart or failover.

use crate::lease::{Key, OuterRuns, SideKey, Ticket, Token};
use crate::node::hash_slot::{bell_in_cluster, side_key_in_cluster};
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
    /// With `--shared`: our name among the readers. The scripts then take, renew and give back a share.
    pub(in crate::node) reader: Option<String>,
}

impl KeyNames {
    /// Stops scripts from using these side keys.
    pub fn without(&mut self, side_keys: &[SideKey]) {
        self.left_out.extend(side_keys);
    }

    pub fn has(&self, side_key: SideKey) -> bool {
        !self.left_out.contains(&side_key)
    }

    /// The name of the list on which the waiter with this ticket is woken.
    pub(super) fn bell(&self, key: &Key, ticket: Ticket) -> Vec<u8> {
        let name = [key.side_key(SideKey::Wake), format!(":{ticket}").into_bytes()].concat();
        if self.in_cluster { bell_in_cluster(key, name) } else { name }
    }

    pub fn name(&self, key: &Key, side_key: SideKey) -> Vec<u8> {
        if self.in_cluster { side_key_in_cluster(key, side_key) } else { key.side_key(side_key) }
    }
}

/// One file, as it is sent.
pub(super) type Part = &'static [u8];

/// The parts of a script, in order.
pub(super) type Script<'a> = &'a [Part];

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

macro_rules! parts {
    ($($name:ident = $file:literal,)+) => {$(
        pub(super) static $name: Part = {
            const SOURCE: &str = include_str!(concat!("../scripts/", $file, ".lua"));
            static CODE: ([u8; SOURCE.len()], usize) = without_comments(SOURCE.as_bytes());
            CODE.0.split_at(CODE.1).0
        };
    )+};
}

parts! {
    ACQUIRE = "acquire",
    BEGIN = "begin",
    COMMON = "common",
    CONDITIONS = "conditions",
    EXTEND = "extend",
    FORCE = "force",
    FORGET = "forget",
    FRONT = "front",
    HISTORY = "history",
    GATE = "gate",
    HAND_OVER = "hand_over",
    HOLDERS = "holders",
    INSPECT = "inspect",
    LEASE = "lease",
    LEAVE = "leave",
    LINE = "line",
    PAUSE = "pause",
    PUT_BACK = "put_back",
    READERS = "readers",
    RECORDS = "records",
    RELEASE = "release",
    RELEASE_SHARE = "release_share",
    REPAIR = "repair",
    REPAIR_SHARE = "repair_share",
    RESUME = "resume",
    RING = "ring",
    STOP = "stop",
    STORE = "store",
    TAKE = "take",
    TAKE_SHARE = "take_share",
}

/// Builds the command that runs a script on the lock and the given side keys.
pub(super) fn eval(script: Script<'_>, key: &Key, side_keys: &[SideKey], names: &KeyNames) -> Cmd {
    eval_with(script, key, side_keys, &[], names)
}

fn eval_with(
    script: Script<'_>,
    key: &Key,
    side_keys: &[SideKey],
    bells: &[Ticket],
    names: &KeyNames,
) -> Cmd {
    let only_reads = names.reads_only && script.last() == Some(&INSPECT);
    let text = script.concat();
    // With room for the usual arguments: growing would copy the script.
    let mut cmd = Cmd::with_capacity(16, text.len() + 512);
    cmd.arg(if only_reads { "EVAL_RO" } else { "EVAL" });
    cmd.arg(text).arg(1 + side_keys.len() + bells.len()).arg(key.as_bytes());
    for side_key in side_keys {
        cmd.arg(names.name(key, *side_key));
    }
    for ticket in bells {
        cmd.arg(names.bell(key, *ticket));
    }
    cmd
}

/// Like [`eval`], after `common.lua` and with its argument. Leaves out the `wanted` side keys that we may not use.
pub(super) fn call(script: Script<'_>, key: &Key, tokens: &str, wanted: &[SideKey], names: &KeyNames) -> Cmd {
    call_with_bells(script, key, tokens, wanted, &[], names)
}

/// Like [`call`], with the bells of these tickets as further keys.
pub(super) fn call_with_bells(
    script: Script<'_>,
    key: &Key,
    tokens: &str,
    wanted: &[SideKey],
    bells: &[Ticket],
    names: &KeyNames,
) -> Cmd {
    let side_keys: Vec<_> = wanted.iter().copied().filter(|side_key| names.has(*side_key)).collect();
    let letters: String = side_keys.iter().map(|side_key| char::from(side_key.letter())).collect();
    eval_with(&[&[COMMON], script].concat(), key, &side_keys, bells, names)
        .arg(format!("{letters}:{tokens}"))
        .take()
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
    use super::KeyNames;
    use crate::lease::{Holder, Key, OuterRuns};
    use crate::node::requests::{Acquire, Release, Repair, Request, Turn};
    use redis::{Arg, Cmd};
    use std::time::{Duration, SystemTime};

    /// What a plain run sends: the first two may be its first request on a connection.
    fn plain_requests() -> [Cmd; 3] {
        let (key, names) = (&Key::new(b"job".to_vec()).unwrap(), &KeyNames::default());
        let value = Holder::new("", "", 1, "", None).new_attempt(SystemTime::now());
        let (token, ttl, outer_runs) = (value.token(), Duration::from_secs(1), &OuterRuns::default());
        [
            Repair { key, token, value: Some(&value), ttl, fencing: Some(1), newest: None }.pack(0, names),
            Acquire {
                key,
                token,
                value: Some(value),
                ttl,
                outer_runs,
                condition: None,
                age: ttl,
                turn: Turn::New,
            }
            .pack(0, names),
            Release { key, token, undoes: false, records: None }.pack(0, names),
        ]
    }

    /// Redis hashes the whole text with each request: 3 µs for a KiB.
    #[test]
    fn the_scripts_of_a_plain_run_are_small_and_without_comments() {
        for request in plain_requests() {
            let Some(Arg::Simple(script)) = request.args_iter().nth(1) else { panic!("a script") };
            assert!(script.len() < 6500, "{}", script.len());
            assert!(!String::from_utf8_lossy(script).contains("--"));
        }
    }

    #[test]
    fn the_request_that_undoes_a_share_fits_the_room_that_is_kept_for_it() {
        let names = KeyNames { reader: Some(String::new()), ..KeyNames::default() };
        let (key, token) = (&Key::new(vec![b'k'; 100]).unwrap(), crate::lease::Token::random());
        let length =
            Release { key, token, undoes: true, records: None }.pack(0, &names).get_packed_command().len();
        assert!(length <= crate::node::connection::session::LONGEST_UNDO, "{length}");
    }

    /// Before login, Redis answers commands of over ten words with "Protocol error".
    #[test]
    fn the_requests_of_a_plain_run_have_ten_words_at_most() {
        assert!(plain_requests().iter().all(|request| request.args_iter().count() <= 10));
    }
}
