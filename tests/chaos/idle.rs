//! Finds the times in which the lock was free although a living run waited for it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::client::Run;
use crate::moment::Moment;
use crate::round::Round;
use crate::support::Client;
use crate::support::jobs::KEY;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// The documented delays behind waiters that were killed, and behind stopped ones.
const BEHIND_KILLED: Duration = Duration::from_secs(2);
const BEHIND_STOPPED: Duration = Duration::from_secs(7);

/// A waiter's time behind a free lock.
pub(crate) struct Idle {
    pub(crate) run: usize,
    pub(crate) from: Moment,
    pub(crate) until: Moment,
    pub(crate) allowed: Duration,
}

/// Samples the nodes, which must stay healthy, until `done`. Returns the spans in which no majority had the key.
pub(crate) fn watch(nodes: &[Client], done: &AtomicBool) -> Vec<(Moment, Moment)> {
    let (mut spans, mut since) = (Vec::new(), None);
    while !done.load(Ordering::Relaxed) {
        let now = Moment::now();
        if nodes.iter().filter(|node| node.exists(KEY)).count() > nodes.len() / 2 {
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

/// For each span in which the lock was free, the run that waited longest in it. A job that was too short for a sample
/// ends a span too.
pub(crate) fn find(round: &Round) -> Vec<Idle> {
    let mut found = Vec::new();
    for &(mut from, end) in &round.free {
        let starts = round.jobs.iter().map(|job| job.first).filter(move |at| from < *at && *at < end);
        for until in starts.chain([end]) {
            let waiters = round.runs.iter().filter_map(|run| waited(round, run, from, until));
            found.extend(waiters.max_by_key(|idle| idle.until.since(idle.from)));
            from = until;
        }
    }
    found
}

fn waited(round: &Round, run: &Run, from: Moment, until: Moment) -> Option<Idle> {
    let served = round.jobs.iter().find(|job| job.run == run.number).map_or(run.until, |job| job.first);
    let (from, until) = (from.max(run.from), until.min(served));
    let is_stopped =
        |other: &Run| other.signal == Some(Signal::SIGSTOP) && other.from < until && from < other.until;
    let allowed = if round.runs.iter().any(is_stopped) { BEHIND_STOPPED } else { BEHIND_KILLED };
    (run.signal.is_none() && from < until).then_some(Idle { run: run.number, from, until, allowed })
}
