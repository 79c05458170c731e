//! What `pause` says of a holder that will not simply finish, and what the user can type about it.

use crate::duration::show;
use crate::key::Key;
use crate::messages::{self, argument, hint};
use crate::protocol::Occupancy;
use crate::stored::{Occupant, holders_token};

/// Why the wait will be long, with a hint. `None` for a job that ends by itself.
pub(super) fn while_waiting(key: &Key, busy: &Occupancy) -> Option<String> {
    let meanwhile = |why: &str, command: &str| {
        hint(&format!(
            "{why}, type in another terminal while this pause waits: redlock-run {command} {}",
            argument(key)
        ))
    };
    match &busy.occupant {
        Occupant::Run(run) if run.standby => Some(format!(
            "lock {key} is held by a daemon, which will not finish by itself\n{}",
            meanwhile("to terminate it", "stop")
        )),
        Occupant::Acquire(holder) if is_acquire(busy) => {
            // With `--keep-alive`, the key's expiry is only that of the present lease.
            let end = match (holders_token(&busy.value).filter(|_| holder.keep_alive), busy.expires_in) {
                (Some(token), _) => format!("expires at {}", messages::end_of(token)),
                (None, Some(left)) => format!("expires in {}", show(left)),
                (None, None) => "never expires".to_owned(),
            };
            Some(format!(
                "lock {key} was taken with acquire and {end}, unless it is released earlier\n{}",
                meanwhile("if its owner is gone", "release --force")
            ))
        }
        _ => messages::no_expiry(key, busy).map(|hint| format!("{}\n{hint}", messages::held_by(key, busy))),
    }
}

/// The hint after the wait has timed out.
pub(super) fn after_timeout(key: &Key, busy: &Occupancy) -> Option<String> {
    let key = argument(key);
    match &busy.occupant {
        // Without a waiting pause, a standby would take over.
        Occupant::Run(run) if run.standby => Some(format!(
            "pause again, and terminate the daemon while that pause waits: redlock-run stop {key}"
        )),
        Occupant::Run(_) => {
            Some(format!("give a longer --wait, or terminate the job: redlock-run stop {key}"))
        }
        _ => is_acquire(busy).then(|| {
            format!("give a longer --wait, or if its owner is gone: redlock-run release --force {key}")
        }),
    }
}

/// Once `release` has left the lock to the runs that use its token, it ends with those runs.
fn is_acquire(busy: &Occupancy) -> bool {
    matches!(busy.occupant, Occupant::Acquire(_)) && !busy.occupant.is_pause() && !busy.is_left_to_runs()
}
