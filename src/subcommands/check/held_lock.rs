//! Checks two things that locking itself does not need, but other features do: that commands
//! outside a script see a held lock, and that its holder is notified of a change.

use super::cycle::{TRIAL_TTL, ask_node, trial_key};
use super::{CheckReport, Grade};
use crate::client::{Fault, NoInterrupt, Nodes, sleep_until_readable};
use crate::clock::BootTime;
use crate::key::Key;
use crate::protocol::{Acquire, Extend, LockMode, RemainingTtl, Turn, erase};
use crate::stored::{Holder, OuterRuns};
use std::time::{Duration, SystemTime};

/// Redis sends a notification together with its reply to the change, so this only allows for a slow
/// network.
const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(2);

enum Notification {
    Received,
    /// The server or the ACL does not allow the subscription.
    Refused,
    Missing,
}

/// Reports only what is wrong with the node at `index`.
pub(super) fn check_held_lock(
    nodes: &mut Nodes,
    index: usize,
    key: &Key,
    report: &mut CheckReport,
) {
    const CONSEQUENCE: &str = "a job notices stop or a lost lock only at its next renewal";
    const SHORTER_TTL_HINT: &str = "keep --ttl short for jobs that must end soon";
    match try_notification(nodes, index, &trial_key(key), report) {
        Ok(Notification::Received) => {}
        Ok(Notification::Refused) => {
            let hint = format!(
                "grant this user +client|tracking if the server has it; otherwise {SHORTER_TTL_HINT}"
            );
            report.add_finding(
                Grade::CannotTell,
                "stop",
                format!("CLIENT TRACKING is refused: {CONSEQUENCE}"),
                &hint,
            );
        }
        Ok(Notification::Missing) => {
            let text =
                format!("CLIENT TRACKING is accepted, but no notification came: {CONSEQUENCE}");
            report.add_finding(Grade::CannotTell, "stop", text, SHORTER_TTL_HINT);
        }
        Err(fault) => {
            let text = format!(
                "notifications could not be tested ({}): without them, {CONSEQUENCE}",
                fault.text
            );
            report.add_finding(Grade::CannotTell, "stop", text, "");
        }
    }
}

/// Holds a trial lock as a run does, and deletes it over another connection.
fn try_notification(
    nodes: &mut Nodes,
    index: usize,
    key: &Key,
    report: &mut CheckReport,
) -> Result<Notification, Fault> {
    let value = Holder::new("check", "redlock-run", std::process::id(), "check", None)
        .new_attempt(SystemTime::now());
    let token = value.token();
    let mode = &LockMode::Exclusive;
    let outer_runs = &OuterRuns::default();
    let acquire = Acquire {
        key,
        mode,
        token,
        value: Some(value),
        ttl: TRIAL_TTL,
        outer_runs: outer_runs.clone(),
        condition: None,
        age: Duration::ZERO,
        turn: Turn::New,
        seen_fence: None,
    };
    ask_node(nodes, index, acquire)?;
    check_visible_outside_scripts(nodes, index, key, report);
    let mut holder = nodes.duplicate();
    holder.request_subscriptions();
    let renewed = ask_node(
        &mut holder,
        index,
        Extend { key, mode, token, ttl: TRIAL_TTL, outer_runs, rejoins: &[] },
    );
    ask_node(nodes, index, erase(key))?;
    renewed?;
    let until = BootTime::now() + NOTIFICATION_TIMEOUT;
    loop {
        let subscriptions = holder.subscriptions();
        if subscriptions.was_notified {
            return Ok(Notification::Received);
        } else if subscriptions.sockets.is_empty() {
            return Ok(Notification::Refused);
        } else if sleep_until_readable(&subscriptions.sockets, until, &mut NoInterrupt) != Ok(true)
        {
            return Ok(Notification::Missing);
        }
    }
}

/// Warns if a plain command does not find the held lock. Some servers run scripts in database 0
/// whatever `SELECT` says.
fn check_visible_outside_scripts(
    nodes: &mut Nodes,
    index: usize,
    key: &Key,
    report: &mut CheckReport,
) {
    if ask_node(nodes, index, RemainingTtl(key)).is_ok_and(|time| time.is_zero()) {
        let text = "a lock that a script has stored is not found outside of scripts: status, its alert and patterns will miss locks";
        let hint = match nodes.address(index).database {
            0 => "use an address at which all commands reach the same server",
            _ => "use database 0, because this server seems to run all scripts there",
        };
        report.add_finding(Grade::Warn, "database", text, hint);
    }
}
