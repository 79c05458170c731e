//! The rule that the lock is not free for long while a living run waits for it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;

use super::{Section, Verdict};
use crate::clients::{Call, KEYS};
use crate::moment::Moment;
use crate::round::{Round, stalled};
use crate::support::Client;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// The documented delays behind waiters that were killed, and behind stopped ones.
const BEHIND_KILLED: Duration = Duration::from_secs(2);
const BEHIND_STOPPED: Duration = Duration::from_secs(7);

/// A waiter's time behind a free lock.
struct Idle {
    run: usize,
    from: Moment,
    until: Moment,
    allowed: Duration,
}

/// Samples the nodes, which must stay healthy, until `done`. Returns the spans in which no majority
/// had the key.
pub(crate) fn watch(nodes: &[Client], done: &AtomicBool) -> Vec<(Moment, Moment)> {
    let (mut spans, mut since) = (Vec::new(), None);
    while !done.load(Ordering::Relaxed) {
        let now = Moment::now();
        if nodes.iter().filter(|node| node.exists(KEYS[0])).count() > nodes.len() / 2 {
            since = None;
        } else if let Some(since) = since {
            *spans.last_mut().expect("its beginning") = (since, now);
        } else {
            since = Some(now);
            spans.push((now, now));
        }
        thread::sleep(SAMPLE_INTERVAL);
    }
    spans
}

pub(super) fn judge(verdict: &mut Verdict, round: &Round) {
    for Idle { run, from, until, allowed } in find(round) {
        let length = until.since(from);
        verdict.count(Section::Checks, "times that the lock was free with a waiter", 1);
        if length.as_duration() > allowed {
            let excuse = (length.as_duration() <= allowed + stalled(from, until))
                .then_some("the machine stalled");
            verdict.object(
                "waiter left behind",
                excuse,
                (from, until),
                &format!("call {run} waited for {length} behind a free lock"),
            );
        }
    }
}

/// For each span in which the lock was free, the run that waited longest in it. A job that was too
/// short for a sample ends a span too.
fn find(round: &Round) -> Vec<Idle> {
    let mut found = Vec::new();
    for &(mut from, end) in &round.free {
        let mut starts: Vec<Moment> =
            round.jobs.values().map(|job| job.first).filter(|at| from < *at && *at < end).collect();
        starts.sort();
        for until in starts.into_iter().chain([end]) {
            let waiters = round.calls.iter().filter_map(|run| waited(round, run, from, until));
            found.extend(waiters.max_by_key(|idle| idle.until.since(idle.from)));
            from = until;
        }
    }
    found
}

fn waited(round: &Round, run: &Call, from: Moment, until: Moment) -> Option<Idle> {
    let served = round.jobs.get(&run.number).map_or(run.until, |job| job.first);
    let (from, until) = (from.max(run.from), until.min(served));
    let is_stopped = |other: &Call| {
        other.signal == Some(Signal::SIGSTOP) && other.from < until && from < other.until
    };
    let allowed = if round.calls.iter().any(is_stopped) { BEHIND_STOPPED } else { BEHIND_KILLED };
    (run.signal.is_none() && from < until).then_some(Idle { run: run.number, from, until, allowed })
}
