//! How long the guard or the wrapper was ready to run, but had no processor.
//!
//! The stall detector misses most of that time on a busy machine, because the scheduler favours a
//! thread that only sleeps over one that reads /proc. Time that the program spends asleep or
//! working does not count, so it cannot excuse its own delay.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use crate::moment::{Moment, Span};

/// The readings for each pid.
#[derive(Default)]
pub(crate) struct RunQueueWaits(BTreeMap<i32, Vec<Reading>>);

struct Reading {
    at: Moment,
    /// The kernel adds each wait when it ends.
    total: Duration,
}

impl RunQueueWaits {
    /// Records nothing if the process is gone, or if the kernel keeps no such statistics.
    pub(crate) fn sample(&mut self, pid: i32) {
        let fields = fs::read_to_string(format!("/proc/{pid}/schedstat")).unwrap_or_default();
        if let Some(Ok(nanos)) = fields.split(' ').nth(1).map(str::parse) {
            let reading = Reading { at: Moment::now(), total: Duration::from_nanos(nanos) };
            self.0.entry(pid).or_default().push(reading);
        }
    }

    /// The most that one process has waited between `from` and `to`.
    pub(crate) fn between(&self, from: Moment, to: Moment) -> Span {
        let totals = self.0.values().map(|readings| {
            readings.windows(2).map(|pair| wait_within(&pair[0], &pair[1], from, to)).sum()
        });
        totals.max().unwrap_or(Duration::ZERO).into()
    }
}

/// How much of the wait that ended between two readings can lie between `from` and `to`.
fn wait_within(earlier: &Reading, later: &Reading, from: Moment, to: Moment) -> Duration {
    let wait = later.total.saturating_sub(earlier.total);
    let (began, ended) = ((earlier.at - wait).max(from), later.at.min(to));
    if began < ended { wait.min(ended.since(began).as_duration()) } else { Duration::ZERO }
}
