//! What `redlock-run check` asks a server about itself.

use super::script::eval;
use super::{Question, TO_HOLD, YesNoRequest};
use crate::lease::{Key, SideKey};
use crate::node::fault::Fault;
use redis::Value;
use std::collections::HashMap;

/// Asks a server for its version, its state and its settings.
pub const INFO: Question<Facts> = Question { command: &["info"], words: &[], read: facts };

/// Names and values from a reply to `INFO` or `SENTINEL`.
pub type Facts = HashMap<String, String>;

pub(in crate::node) fn facts(reply: Value) -> Result<Facts, Fault> {
    let Value::BulkString(text) = reply else { return Err(Fault::unexpected()) };
    let text = String::from_utf8_lossy(&text);
    let facts = text.lines().filter_map(|line| line.split_once(':'));
    Ok(facts.map(|(name, value)| (name.to_owned(), value.trim_end().to_owned())).collect())
}

/// The commands that every run needs. The rest of `TO_HOLD` is optional, because the ACL of 4078385 did not
/// include it. Order matters to `check`: SET makes the key a string, so RPUSH fails and leaves no list.
pub const NEEDED: &[&str] = TO_HOLD.split_at(11).0;

/// Runs `command` directly on a trial lock, because Redis 7.0 does not name a command that it denies inside a script.
pub fn run_alone<'a>(key: &'a Key, command: &'static str) -> YesNoRequest<'a> {
    YesNoRequest::new(key, move |_| {
        let mut cmd = redis::cmd(command);
        match command {
            "eval" => cmd.arg("return 0").arg(0),
            "time" => &mut cmd,
            "set" => cmd.arg(key.as_bytes()).arg("").arg("PX").arg(1000),
            "zadd" => cmd.arg(key.as_bytes()).arg("XX").arg(0).arg(""),
            "zrangebylex" => cmd.arg(key.as_bytes()).arg("-").arg("+"),
            "getrange" | "zrange" => cmd.arg(key.as_bytes()).arg(0).arg(0),
            "zrem" | "zrank" | "pexpire" | "blpop" | "rpush" => cmd.arg(key.as_bytes()).arg(1),
            _ => cmd.arg(key.as_bytes()),
        };
        cmd
    })
}

/// Removes a trial lock with all of its side keys.
pub fn erase(key: &Key) -> YesNoRequest<'_> {
    // Use a script, like the writes that created the lock: with min-replicas-to-write, Redis 6.2.6 may refuse a plain
    // DEL.
    let script = "return redis.call('DEL', (table.unpack or unpack)(KEYS))";
    YesNoRequest::new(key, move |names| eval(&[script.as_bytes()], key, &SideKey::ALL, names))
}
