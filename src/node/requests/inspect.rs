//! Who has a lock, and which locks there are.

use super::script::{INSPECT, KeyNames, call};
use super::{Question, Request, TO_INSPECT, YesNoRequest, left, text};
use crate::lease::{Key, Occupant, Record, SideKey, TickRecord};
use crate::node::cluster::Cluster;
use crate::node::fault::Fault;
use redis::{Cmd, Value};
use std::time::Duration;

/// What a node has at the key of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Busy {
    pub occupant: Occupant,
    /// The first KiB of the lock's value.
    pub value: Vec<u8>,
    /// `None`: the key has no expiry.
    pub expires_in: Option<Duration>,
    /// Whether the release can wake a waiter. It cannot if another application uses the key of the wake-ups.
    pub wakes: bool,
}

impl Busy {
    /// An absent key.
    pub const NOBODY: Self =
        Self { occupant: Occupant::Nobody, value: Vec::new(), expires_in: None, wakes: false };

    /// Reads the three parts in which scripts describe the key.
    pub(super) fn read(kind: &Value, pttl: i64, value: &[u8]) -> Result<Self, Fault> {
        let expires_in = left(pttl);
        let occupant = Occupant::new(&text(kind)?, value, expires_in);
        Ok(Self { occupant, value: value.to_vec(), expires_in, wakes: false })
    }
}

/// Reads the lock's type, value and TTL.
pub struct Inspect<'a> {
    pub key: &'a Key,
    /// Which of `K:last`, `K:runs` and `K:tick` to read as well.
    pub side_keys: &'a [SideKey],
}

impl Request for Inspect<'_> {
    type Reply = KeyState;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        call(&[INSPECT], self.key, "", self.side_keys, names)
    }

    fn read(&self, reply: Value) -> Result<KeyState, Fault> {
        let Value::Array(parts) = reply else { return Err(Fault::unexpected()) };
        let [kind, Value::Int(pttl), Value::BulkString(value), last, runs, tick] = parts.as_slice() else {
            return Err(Fault::unexpected());
        };
        Ok(KeyState {
            busy: Busy::read(kind, *pttl, value)?,
            last: serde_json::from_str(&text(last)?).ok(),
            // The last line may have been cut off.
            runs: text(runs)?.lines().filter_map(|line| serde_json::from_str(line).ok()).collect(),
            tick: serde_json::from_str(&text(tick)?).ok(),
        })
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (self.key, TO_INSPECT)
    }
}

/// What [`Inspect`] found.
#[derive(Clone, Debug)]
pub struct KeyState {
    pub busy: Busy,
    /// The lock's last completed run.
    pub last: Option<Record>,
    /// Its last completed runs.
    pub runs: Vec<Record>,
    /// With `--once-per`: its last completed tick.
    pub tick: Option<TickRecord>,
}

impl KeyState {
    /// An absent key without records.
    pub const fn nothing() -> Self {
        Self { busy: Busy::NOBODY, last: None, runs: Vec::new(), tick: None }
    }

    /// Whether `other`, from another node, shows the same lock.
    pub fn is_like(&self, other: &Self) -> bool {
        self.busy.occupant == other.busy.occupant && self.busy.value == other.busy.value
    }
}

/// Finds locks by scanning for their side keys, which outlive a run.
pub struct Scan<'a> {
    /// The cursor from the previous reply; 0 at first.
    pub cursor: u64,
    /// A Redis glob pattern for lock names.
    pub pattern: &'a [u8],
}

impl Request for Scan<'_> {
    /// The next cursor (0 at the end), and the locks found.
    type Reply = (u64, Vec<Key>);

    fn pack(&self, _: usize, _: &KeyNames) -> Cmd {
        let mut cmd = redis::cmd("SCAN");
        // One pattern for `:fence`, `:last` and `:tick`, and little else.
        let pattern = [self.pattern, b":[flt][eai][nsc][ctk]*"].concat();
        cmd.arg(self.cursor).arg("MATCH").arg(pattern).arg("COUNT").arg(1000);
        cmd
    }

    fn read(&self, reply: Value) -> Result<Self::Reply, Fault> {
        let Value::Array(parts) = reply else { return Err(Fault::unexpected()) };
        let [cursor, Value::Array(names)] = parts.as_slice() else { return Err(Fault::unexpected()) };
        let cursor = text(cursor)?.parse().map_err(|_| Fault::unexpected())?;
        let lock = |name: &Value| match name {
            Value::BulkString(name) => Key::lock_of(name, &[SideKey::Fence, SideKey::Last, SideKey::Tick]),
            _ => None,
        };
        Ok((cursor, names.iter().filter_map(lock).filter(|key| matches(self.pattern, key)).collect()))
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (Key::any(), &["scan"])
    }
}

/// Whether the whole name matches: for `*-db`, SCAN also returns `prod-db:test:last`. Patterns with classes or escapes
/// are not checked, since `glob` reads those differently.
fn matches(pattern: &[u8], key: &Key) -> bool {
    let text = |bytes: &[u8]| bytes.iter().copied().map(char::from).collect::<String>();
    let glob = glob::Pattern::new(&text(pattern)).ok().filter(|glob| !glob.as_str().contains(['[', '\\']));
    glob.is_none_or(|glob| glob.matches(&text(key.as_bytes())))
}

/// Tests access to a side key, or with `None` to the lock's key. The request fails if access is denied.
pub(in crate::node) fn may_use(key: &Key, side_key: Option<SideKey>) -> YesNoRequest<'_> {
    YesNoRequest::new(key, move |names| {
        let name = side_key.map_or_else(|| key.as_bytes().to_vec(), |side_key| names.name(key, side_key));
        redis::cmd("EVAL").arg("return 0").arg(1).arg(name).take()
    })
}

/// Asks a server for all servers of its cluster. A server outside of clusters answers with an error.
pub const MEMBERS: Question<Cluster> =
    Question { command: &["cluster"], words: &["NODES"], read: |reply| Cluster::read(&reply) };
