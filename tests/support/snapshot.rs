//! The value and expiry of every key on some servers, to show what a call has left alone.

use std::collections::BTreeMap;

use super::client::Connection;
use super::server::Server;

/// An expiry counts as unchanged if it has moved by less than this many milliseconds. Scripts add
/// 1 ms to make replicas confirm a reply, and a stall inside such a script adds more.
const SLACK: i64 = 1000;

/// The keys of some servers, by the server's index and the key's name.
pub(crate) struct Snapshot {
    entries: BTreeMap<(usize, String), Entry>,
    /// When the last key had been read, in milliseconds since 1970.
    finished: i64,
}

struct Entry {
    /// The reply to `DUMP`, which covers every type.
    value: Vec<u8>,
    expiry: Expiry,
}

/// Bounds of a key's expiry time, in milliseconds since 1970. Redis 6.2 lacks `PEXPIRETIME`, and
/// `PTTL` counts from an unknown moment during the request.
#[derive(Clone, Copy)]
struct Expiry {
    earliest: i64,
    latest: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Created,
    /// The key is gone before its expiry.
    Deleted,
    Rewritten,
    Shortened,
    Extended,
}

#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) server: usize,
    pub(crate) key: String,
    pub(crate) effect: Effect,
}

impl Snapshot {
    pub(crate) fn of(servers: &[Server]) -> Self {
        let mut entries = BTreeMap::new();
        for (index, server) in servers.iter().enumerate() {
            entries.extend(read_keys(server).map(|(key, entry)| ((index, key), entry)));
        }
        Self { entries, finished: now() }
    }

    /// Everything that differs in the `later` snapshot of the same servers.
    pub(crate) fn changes_in(&self, later: &Self) -> Vec<Change> {
        let created = later.entries.keys().filter(|name| !self.entries.contains_key(name));
        let others = self.entries.iter().flat_map(|(name, entry)| {
            let effects = entry.effects(later.entries.get(name), later.finished);
            effects.into_iter().map(move |effect| (name, effect))
        });
        let all = created.map(|name| (name, Effect::Created)).chain(others);
        all.map(|((server, key), effect)| Change { server: *server, key: key.clone(), effect })
            .collect()
    }

    /// Asserts that each of `servers` had the lock `key`, and still has it with the same or a later
    /// expiry. A failure names the `step` that came in between.
    #[track_caller]
    pub(crate) fn assert_lease_is_kept(&self, servers: &[Server], key: &str, step: &str) {
        let had_lock = |server| self.entries.contains_key(&(server, key.to_owned()));
        assert!((0..servers.len()).all(had_lock), "{key} was not held before: {step}");
        let mut changes = self.changes_in(&Self::of(servers));
        changes.retain(|change| change.key == key && change.effect != Effect::Extended);
        assert!(changes.is_empty(), "{changes:?} after: {step}");
    }
}

impl Entry {
    /// How the key has changed, if `later` is what a snapshot that finished at `time` found.
    fn effects(&self, later: Option<&Self>, time: i64) -> Vec<Effect> {
        let Some(later) = later else {
            return Vec::from_iter(
                (time < self.expiry.earliest - SLACK).then_some(Effect::Deleted),
            );
        };
        let effects = [
            (later.value != self.value, Effect::Rewritten),
            (later.expiry.is_before(self.expiry), Effect::Shortened),
            (self.expiry.is_before(later.expiry), Effect::Extended),
        ];
        effects.into_iter().filter_map(|(applies, effect)| applies.then_some(effect)).collect()
    }
}

impl Expiry {
    const NEVER: Self = Self { earliest: i64::MAX, latest: i64::MAX };

    const fn is_before(self, other: Self) -> bool {
        self.latest < other.earliest - SLACK
    }
}

/// Omits a key that expires while it is read.
fn read_keys(server: &Server) -> impl Iterator<Item = (String, Entry)> {
    let mut connection = server.redis.connect().expect("a connection");
    let_server_catch_up(&mut connection);
    let keys: Vec<String> = redis::cmd("KEYS").arg("*").query(&mut connection).expect("the keys");
    keys.into_iter().filter_map(move |key| {
        let sent = now();
        let reply = redis::pipe().cmd("DUMP").arg(&key).pttl(&key).query(&mut connection);
        let (value, left): (Option<Vec<u8>>, i64) = reply.expect("a value and a TTL");
        let expiry = match left {
            -2 => return None,
            -1 => Expiry::NEVER,
            _ => Expiry { earliest: sent + left, latest: now() + left },
        };
        Some((key, Entry { value: value?, expiry }))
    })
}

/// A run exits once a majority has answered, so a slow server may not have read its last requests.
/// Redis reads 16 KiB of each connection in turn, so each round trip lets it read that much more.
fn let_server_catch_up(connection: &mut Connection) {
    const ROUND_TRIPS: usize = 6;
    for _ in 0..ROUND_TRIPS {
        redis::cmd("PING").exec(connection).expect("a reply");
    }
}

fn now() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
