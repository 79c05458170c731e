//! The rules for a job whose servers are only slow. They have no excuse.

use super::stored::{SLOTS, is_free, stays_on_a_majority_until};
use super::{broken, history};
use crate::kernel::{ProcessId, current_process, now};
use redlock_run::clock::BootTime;
use std::time::Duration;

/// A majority keeps the lock of the present process until its lease ends, each server by its own
/// clock. The job's end would not show a lease that is too long, because KILL has a further margin.
pub(crate) fn check_lease(valid_until: BootTime) {
    let (run, history) = (current_process(), history());
    let hold = &history.holds[&run];
    if !stays_on_a_majority_until(SLOTS[hold.slot], &hold.token, valid_until) {
        let left = valid_until.saturating_duration_since(now());
        broken("the key expires before the lease", &format!("p{run} counts on {left:.3?} more"));
    }
}

/// The job of `run` has had all the time that it `needs`, and has left its lock free.
pub(crate) fn check_run(run: ProcessId, status: Option<u8>, needs: Duration) {
    let details = format!("p{run}");
    if history().holds.get(&run).is_some_and(|hold| hold.until < hold.from + needs) {
        broken("a healthy job is terminated", &details);
    } else if status != Some(0) {
        broken(&format!("the run of a healthy job exits with {status:?}"), &details);
    } else if !SLOTS.into_iter().all(is_free) {
        broken("a healthy job has left its lock behind", &details);
    }
}
