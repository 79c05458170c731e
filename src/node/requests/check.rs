//! What `redlock-run check` asks a server about itself.

use super::script::{KeyNames, eval};
use super::{Order, Request, TO_HOLD};
use crate::lease::{Key, SideKey};
use crate::node::fault::Fault;
use redis::{Cmd, Value};
use std::collections::HashMap;

/// Asks a server for its version, its state and its settings.
pub struct Info;

/// What a server says of itself or of another: names and values.
pub type Facts = HashMap<String, String>;

impl Request for Info {
    type Reply = Facts;

    fn pack(&self, _: usize, _: &KeyNames) -> Cmd {
        redis::cmd("INFO")
    }

    fn read(&self, reply: Value) -> Result<Facts, Fault> {
        let Value::BulkString(text) = reply else { return Err(Fault::unexpected()) };
        let text = String::from_utf8_lossy(&text);
        let facts = text.lines().filter_map(|line| line.split_once(':'));
        Ok(facts.map(|(name, value)| (name.to_owned(), value.trim_end().to_owned())).collect())
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (Key::any(), &["info"])
    }
}

/// The commands that every run needs. (A run does without the others, for which the first release did not ask
/// administrators.) SET comes before RPUSH, which fails on a string and so leaves no list.
pub const NEEDED: &[&str] = TO_HOLD.split_at(11).0;

/// Runs one of the scripts' commands on a trial lock, but outside of a script: Redis 7.0 does not name a command that it
/// refuses inside of one.
pub fn run_alone<'a>(key: &'a Key, command: &'static str) -> Order<'a> {
    let pack = move |_: &KeyNames| {
        let mut cmd = redis::cmd(command);
        match command {
            "eval" => cmd.arg("return 0").arg(0),
            "time" => &mut cmd,
            "set" => cmd.arg(key.as_bytes()).arg("").arg("PX").arg(1000),
            "getrange" => cmd.arg(key.as_bytes()).arg(0).arg(0),
            "zrem" | "pexpire" | "blpop" | "rpush" => cmd.arg(key.as_bytes()).arg(1),
            _ => cmd.arg(key.as_bytes()),
        };
        cmd
    };
    Order { key, pack: Box::new(pack) }
}

/// Removes a trial lock with all of its side keys.
pub fn erase(key: &Key) -> Order<'_> {
    // In a script, like all that made the lock: with min-replicas-to-write, Redis 6.2.6 may refuse a DEL outside of one.
    let script = "return redis.call('DEL', unpack(KEYS))";
    Order { key, pack: Box::new(move |names| eval(script.as_bytes(), key, &SideKey::ALL, names)) }
}
