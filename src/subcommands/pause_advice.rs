//! What `pause` says of a holder that will not simply finish, and what the user can type about it.

use crate::duration::show;
use crate::key::Key;
use crate::messages::{self, hint, key_as_shell_argument};
use crate::protocol::Occupancy;
use crate::stored::{Occupant, holders_token};

/// Why the wait will be long, with a hint. `None` for a job that ends by itself.
pub(super) fn advice_while_waiting(key: &Key, occupancy: &Occupancy) -> Option<String> {
    let hint_for_other_terminal = |why: &str, command: &str| {
        hint(&format!(
            "{why}, type in another terminal while this pause waits: redlock-run {command} {}",
            key_as_shell_argument(key)
        ))
    };
    match &occupancy.occupant {
        Occupant::Run(run) if run.standby => Some(format!(
            "lock {key} is held by a daemon, which will not finish by itself\n{}",
            hint_for_other_terminal("to terminate it", "stop")
        )),
        Occupant::Acquire(holder) if is_held_by_acquire(occupancy) => {
            // With `--keep-alive`, the key's expiry is only that of the present lease.
            let end = match (
                holders_token(&occupancy.value).filter(|_| holder.keep_alive),
                occupancy.expires_in,
            ) {
                (Some(token), _) => format!("expires at {}", messages::format_token_expiry(token)),
                (None, Some(left)) => format!("expires in {}", show(left)),
                (None, None) => "never expires".to_owned(),
            };
            Some(format!(
                "lock {key} was taken with acquire and {end}, unless it is released earlier\n{}",
                hint_for_other_terminal("if its owner is gone", "release --force")
            ))
        }
        _ => messages::no_expiry_hint(key, occupancy)
            .map(|hint| format!("{}\n{hint}", messages::held_by(key, occupancy))),
    }
}

/// The hint after the wait has timed out.
pub(super) fn advice_after_timeout(key: &Key, occupancy: &Occupancy) -> Option<String> {
    let key = key_as_shell_argument(key);
    match &occupancy.occupant {
        // Without a waiting pause, a standby would take over.
        Occupant::Run(run) if run.standby => Some(format!(
            "pause again, and terminate the daemon while that pause waits: redlock-run stop {key}"
        )),
        Occupant::Run(_) => {
            Some(format!("give a longer --wait, or terminate the job: redlock-run stop {key}"))
        }
        _ => is_held_by_acquire(occupancy).then(|| {
            format!(
                "give a longer --wait, or if its owner is gone: redlock-run release --force {key}"
            )
        }),
    }
}

/// Whether `acquire` holds the lock. Once `release` has left the lock to the runs that use its
/// token, the lock ends with those runs.
fn is_held_by_acquire(occupancy: &Occupancy) -> bool {
    matches!(occupancy.occupant, Occupant::Acquire(_))
        && !occupancy.occupant.is_pause()
        && !occupancy.is_held_only_by_joined_runs()
}
