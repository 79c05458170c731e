//! Monitoring checks: `--max-age`, `--failed` and `--overdue`.

use super::state::{Lock, State};
use super::words::{last, when};
use crate::duration::{millis, show};
use crate::escape::escape;
use crate::lease::{Holder, moment};
use std::fmt::Write as _;
use std::time::{Duration, SystemTime};

/// The enabled checks, in any combination.
pub(super) struct Checks {
    /// The maximum age of the last success.
    pub(super) max_age: Option<Duration>,
    /// Report a lock whose last run failed.
    pub(super) failed: bool,
    /// Report a `--once-per` lock that missed a tick.
    pub(super) overdue: bool,
}

impl Checks {
    /// Returns a line for each lock that fails a check. A named lock without records fails too.
    pub(super) fn report(&self, locks: &[Lock]) -> String {
        let mut report = String::new();
        for lock in locks {
            let reasons = self.reasons(lock, SystemTime::now());
            if !reasons.is_empty() {
                let runs = lock.slots.iter().filter_map(running);
                let reasons: Vec<_> = reasons.into_iter().chain(runs).collect();
                let _ = writeln!(report, "{}: {}", escape(lock.key.as_bytes()), reasons.join("; "));
            }
        }
        report
    }

    fn reasons(&self, lock: &Lock, now: SystemTime) -> Vec<String> {
        let is_named = lock.is_named;
        let runs = lock.slots.iter().filter_map(|slot| slot.last_run.as_ref());
        let last_run = runs.max_by_key(|run| run.record.ended);
        let must_be_known = is_named || last_run.is_some();
        let too_old = self.max_age.and_then(|max_age| too_old(lock, max_age, must_be_known, now));
        let failure = match last_run {
            Some(run) if !run.went_well() && (self.failed || too_old.is_some()) => {
                Some(format!("last run {}", last(Some(run))))
            }
            None if is_named && self.failed && too_old.is_none() => Some("no run is known".to_owned()),
            _ => None,
        };
        let overdue =
            lock.slots.iter().filter(|_| self.overdue).find_map(|slot| overdue(slot, is_named, now));
        [too_old, failure, overdue].into_iter().flatten().collect()
    }
}

fn too_old(lock: &Lock, max_age: Duration, must_be_known: bool, now: SystemTime) -> Option<String> {
    let Some(success) = lock.slots.iter().filter_map(|slot| slot.last_success).max() else {
        return must_be_known.then(|| "no success is known".to_owned());
    };
    let age = now.duration_since(success).unwrap_or_default();
    (age > max_age).then(|| format!("last success {} ago, the limit is {}", show(age), show(max_age)))
}

/// Returns a message if a tick was missed. Allows for clock differences between hosts, and for a run that is still in
/// progress and has not exceeded its period.
fn overdue(lock: &State, is_named: bool, now: SystemTime) -> Option<String> {
    let tick_record = lock.tick.as_ref();
    let Some((tick_record, period)) =
        tick_record.and_then(|tick_record| Some((tick_record, tick_record.schedule.period()?)))
    else {
        return is_named.then(|| "no --once-per run is known".to_owned());
    };
    let began = lock.last_run.as_ref().and_then(|run| run.record.holder.since());
    let began = began.and_then(|began| began.duration_since(SystemTime::UNIX_EPOCH).ok()).unwrap_or_default();
    let due = moment(tick_record.schedule.due(period, tick_record.tick.requested_at, millis(began)));
    let is_late = now.duration_since(due).is_ok_and(|late| late > period.apart());
    let held_for = Duration::from_millis(lock.held_for_ms.unwrap_or_default());
    let has_job = lock.holder.as_ref().is_some_and(|holder| holder.program != Holder::ACQUIRE);
    let is_running = has_job && held_for <= period.length() + period.apart();
    (is_late && !is_running).then(|| format!("was due {}", when(due)))
}

/// `running for 5m12s by ci@runner-7 (pid 4211, deploy.sh)`, which helps to spot a hung job.
fn running(slot: &State) -> Option<String> {
    let since = Duration::from_millis(slot.held_for_ms?);
    let holder = slot.holder.as_ref()?;
    let state = if holder.program == Holder::ACQUIRE { "paused" } else { "running" };
    Some(format!("{state} for {} by {}", show(since), holder.describe()))
}
