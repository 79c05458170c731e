//! The rule that no independent node holds a lock when all calls have ended.

use std::thread;
use std::time::Duration;

use jiff::Timestamp;
use nix::sys::signal::Signal;
use redlock_run::stored::Reader;
use serde::Deserialize;

use super::{Excuse, Verdict, outages_during};
use crate::clients::{Call, End, Kind};
use crate::moment::{Moment, WallClock};
use crate::round::{Finish, Round, stalled};
use crate::servers::Effect;
use crate::support::Client;

/// Once all nodes are healthy, requests in transit arrive within this time.
const SETTLED_WITHIN: Duration = Duration::from_secs(1);

/// How long a run that exits waits for the nodes beyond a majority. docs/redis/high-availability.md
/// admits that a slower one may keep the key.
const SLOW_NODE: Duration = Duration::from_millis(50);

/// The fields of a lock's value that the verdict needs.
#[derive(Deserialize)]
struct LockValue {
    /// If readers hold the lock, their shares are among these.
    token: String,
    /// The number of the call that took the lock. A pause and readers have none.
    note: Option<String>,
    /// When the lock was requested. A run may make several attempts.
    since: Option<String>,
}

pub(super) fn judge(verdict: &mut Verdict, round: &Round) {
    if round.finish != Finish::Complete {
        return;
    }
    let end = Moment::now() + SETTLED_WITHIN;
    for (number, node) in round.servers.nodes().iter().enumerate() {
        while !locks(&node.server.redis).is_empty() && !end.left().is_zero() {
            // Poll, because a release may still be in transit.
            thread::sleep(Duration::from_millis(50));
        }
        for (key, lock) in locks(&node.server.redis) {
            let nodes = round.servers.nodes();
            let is_minority =
                2 * nodes.iter().filter(|node| node.server.redis.exists(&key)).count()
                    < nodes.len();
            for (call, since) in holders(round, &lock) {
                let details =
                    format!("call {} has left {key} on node {number}: {}", call.number, lock.token);
                let was_slow = is_minority && stalled(since, call.until) > SLOW_NODE;
                verdict.object(
                    "lock left",
                    excuse(round, call, since, number)
                        .or(was_slow.then_some("a slow node missed the release")),
                    (since, Moment::now()),
                    &details,
                );
            }
        }
    }
}

/// The locks on a node, with their keys.
fn locks(node: &Client) -> Vec<(String, LockValue)> {
    let keys: Vec<String> = node.query(&["KEYS", "*"]);
    let values: Vec<Option<String>> =
        node.query(&[&["MGET".to_owned(), String::new()][..], &keys].concat());
    let lock = |(key, value): (String, &Option<String>)| {
        Some((key, serde_json::from_str(value.as_ref()?).ok()?))
    };
    keys.into_iter().zip(&values[1..]).filter_map(lock).collect()
}

/// The calls that hold `lock`, and since when. Only the readers that the test has started itself
/// are known by their pid.
fn holders<'a>(round: &'a Round, lock: &LockValue) -> Vec<(&'a Call, Moment)> {
    let moment = |millis| WallClock::read().moment(millis);
    let writer = lock.note.as_ref().zip(lock.since.as_ref()).map(|(note, since)| {
        let call = &round.calls[note.parse::<usize>().expect("the number of a call")];
        (call, moment(since.parse::<Timestamp>().expect("a time").as_millisecond()))
    });
    let readers = lock.token.split(' ').filter_map(Reader::parse);
    let readers = readers.filter(|reader| !moment(reader.expiry.cast_signed()).left().is_zero());
    let readers = readers
        .filter_map(|reader| round.calls.iter().rfind(|call| call.pid == Some(reader.holder.pid)));
    writer.into_iter().chain(readers.map(|call| (call, call.from))).collect()
}

/// A lock may remain until it expires if a call that had a part in it was killed, or could not
/// reach the node.
fn excuse(round: &Round, call: &Call, since: Moment, node: usize) -> Excuse {
    let is_inside = |other: &&Call| round.lineage(other).any(|outer| outer.number == call.number);
    let family: Vec<&Call> =
        round.calls.iter().filter(is_inside).filter(|call| call.from < call.until).collect();
    let until = family.iter().map(|call| call.until).fold(call.until, Moment::max);
    // A nested run whose end is unknown was killed with its outer job. An `acquire` can get TERM
    // just as it has succeeded.
    let was_killed = |call: &&Call| {
        call.signal == Some(Signal::SIGKILL)
            || call.end == End::Unknown
            || call.kind == Kind::Acquire && call.signal.is_some()
    };
    if family.iter().any(was_killed) {
        Some("its run was killed")
    } else if outages_during(round, since, until)
        .any(|outage| outage.server == node && outage.effect != Effect::LosesQueues)
    {
        Some("the node was unreachable")
    } else {
        family
            .iter()
            .any(|call| stalled(call.from.max(since), call.until) > call.timeout)
            .then_some("a stall caused a timeout")
    }
}
