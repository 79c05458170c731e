//! The requests to a node: which script or command each one sends, and how its reply is read.
//!
//! | file | |
//! |---|---|
//! | `acquire`, `hold`, `release` | taking a lock, keeping it, giving it back |
//! | `begin` | recording the start of a run |
//! | `intervene` | ending another's run, or taking its lock |
//! | `wait`, `line` | waiting for a release; the line of waiters |
//! | `inspect`, `listing` | who has a lock; which locks there are |
//! | `pause` | pausing, resuming and forgetting a lock |
//! | `check` | what only `redlock-run check` asks |
//! | `script` | how the Lua scripts are put together and sent |

mod acquire;
mod begin;
mod check;
mod hold;
mod inspect;
mod intervene;
mod line;
mod listing;
mod pause;
mod release;
mod script;
mod wait;

pub use acquire::{Acquire, Grant};
pub use begin::Begin;
pub(in crate::node) use check::facts;
pub use check::{Facts, INFO, NEEDED, erase, run_alone};
pub use hold::{Extend, HandOver, Ownership, Repair, Repaired};
pub(in crate::node) use inspect::may_use;
pub use inspect::{Busy, Inspect, KeyState, MEMBERS, Reading};
pub use intervene::{Holders, StopKind, delete_lock, request_stop};
pub use line::{FOR_THE_LINE, Leave, OnGrant, Place, Rank, Turn, Watcher, ring};
pub use listing::{Beginning, Expires, Found, HeldFor, IsHeld, SCAN_PAGE, Scan, Trace};
pub use pause::{Forget, Forgotten, Pause, Paused, Resume};
pub use release::{FinishedTick, Freed, Release, RunRecords, StoppedTick};
pub use script::KeyNames;
pub use wait::{AwaitRelease, Woken, put_back};

use super::connection::Effect;
use super::fault::Fault;
use crate::lease::Key;
use redis::{Cmd, FromRedisValue, Value};
use std::time::Duration;

/// How many scripts go out in one round trip of a request in bulk. They are one or two MB.
pub const BATCH: usize = 500;

pub trait Request {
    type Reply;

    /// How many of these go out in one round trip.
    const BATCH: usize = BATCH;

    /// Builds the command for the node at `index`.
    fn pack(&self, index: usize, names: &KeyNames) -> Cmd;

    /// Further commands to send in the same round trip. The reply is then an array with the reply to each, errors too.
    fn followed_by(&self, _index: usize, _: &KeyNames) -> Option<Vec<Cmd>> {
        None
    }

    /// Reads a reply that is not an error.
    fn read(&self, reply: Value) -> Result<Self::Reply, Fault>;

    /// The lock's key, and the commands that the user must be allowed to run on it.
    fn needs(&self) -> (&Key, &'static [&'static str]);

    /// How long the command may block in Redis, as BLPOP does.
    fn extra(&self) -> Duration {
        Duration::ZERO
    }

    fn effect(&self) -> Effect {
        Effect::None
    }

    /// Whether such a reply counts only when the replicas that may become the master have carried the request out too.
    fn must_be_replicated(&self, _: &Self::Reply) -> bool {
        false
    }
}

impl<R: Request> Request for &R {
    type Reply = R::Reply;

    fn pack(&self, index: usize, names: &KeyNames) -> Cmd {
        R::pack(self, index, names)
    }

    fn followed_by(&self, index: usize, names: &KeyNames) -> Option<Vec<Cmd>> {
        R::followed_by(self, index, names)
    }

    fn read(&self, reply: Value) -> Result<R::Reply, Fault> {
        R::read(self, reply)
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        R::needs(self)
    }

    fn extra(&self) -> Duration {
        R::extra(self)
    }

    fn effect(&self) -> Effect {
        R::effect(self)
    }

    fn must_be_replicated(&self, reply: &R::Reply) -> bool {
        R::must_be_replicated(self, reply)
    }
}

/// A request whose result is true if the script replies `yes`.
pub struct YesNoRequest<'a> {
    key: &'a Key,
    pack: Box<dyn Fn(&KeyNames) -> Cmd + 'a>,
}

impl<'a> YesNoRequest<'a> {
    fn new(key: &'a Key, pack: impl Fn(&KeyNames) -> Cmd + 'a) -> Self {
        Self { key, pack: Box::new(pack) }
    }
}

impl Request for YesNoRequest<'_> {
    type Reply = bool;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        (self.pack)(names)
    }

    fn read(&self, reply: Value) -> Result<bool, Fault> {
        Ok(text(&reply).is_ok_and(|word| word == "yes"))
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (self.key, TO_HOLD)
    }
}

/// A request about a server rather than a lock.
pub struct Question<'a, T> {
    /// In lower case, as ACLs name it.
    pub(super) command: &'static [&'static str; 1],
    pub(super) words: &'a [&'a str],
    pub(super) read: fn(Value) -> Result<T, Fault>,
}

impl<T> Request for Question<'_, T> {
    type Reply = T;

    fn pack(&self, _: usize, _: &KeyNames) -> Cmd {
        redis::cmd(&self.command[0].to_ascii_uppercase()).arg(self.words).take()
    }

    fn read(&self, reply: Value) -> Result<T, Fault> {
        (self.read)(reply)
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (Key::any(), self.command)
    }
}

/// The commands of a whole run, which an administrator should grant.
pub(in crate::node) const TO_HOLD: &[&str] = &[
    "eval", "zrem", "type", "getrange", "pttl", "pexpire", "del", "set", "time", "blpop", "rpush", "lpush",
    "lrange",
];

/// The commands that show who holds a lock.
const TO_INSPECT: &[&str] = &["eval", "type", "pttl", "getrange"];

/// Reads a reply of PTTL, which is negative for a key without an expiry.
fn left(pttl: i64) -> Option<Duration> {
    u64::try_from(pttl).ok().map(Duration::from_millis)
}

/// Reads a reply that must have the shape of `T`.
pub(in crate::node) fn parse<T: FromRedisValue>(reply: Value) -> Result<T, Fault> {
    redis::from_redis_value(reply).map_err(|_| Fault::unexpected())
}

/// Splits the reply of a script into its first word and the rest.
fn worded(reply: &Value) -> Result<(&[u8], &[Value]), Fault> {
    match reply {
        Value::BulkString(word) => Ok((word, &[])),
        Value::Array(parts) => match parts.as_slice() {
            [Value::BulkString(word), rest @ ..] => Ok((word, rest)),
            _ => Err(Fault::unexpected()),
        },
        _ => Err(Fault::unexpected()),
    }
}

fn text(value: &Value) -> Result<String, Fault> {
    match value {
        Value::BulkString(bytes) => Ok(String::from_utf8_lossy(bytes).into_owned()),
        Value::SimpleString(text) => Ok(text.clone()),
        Value::Int(number) => Ok(number.to_string()),
        _ => Err(Fault::unexpected()),
    }
}
