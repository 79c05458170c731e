//! What a lock can work without, but other features cannot: that commands outside a script see it, and that its holder is
//! notified of a change.

use super::cycle::{TTL, ask, trial_key};
use super::{CheckReport, Grade};
use crate::client::{Fault, Never, Nodes, sleep_until_readable};
use crate::clock::BootTime;
use crate::key::Key;
use crate::protocol::{Acquire, Extend, HeldFor, LockMode, Turn, erase};
use crate::stored::{Holder, OuterRuns};
use std::time::{Duration, SystemTime};

/// Redis sends a notification together with its reply to the change, so this only allows for a slow network.
const NOTIFIED_WITHIN: Duration = Duration::from_secs(2);

enum Notification {
    Came,
    /// The server or the ACL does not allow the subscription.
    Refused,
    Missing,
}

/// Reports only what is wrong with the node at `index`.
pub(super) fn judge(nodes: &mut Nodes, index: usize, key: &Key, report: &mut CheckReport) {
    const WITHOUT: &str = "a job notices stop or a lost lock only at its next renewal";
    const SHORTER_TTL: &str = "keep --ttl short for jobs that must end soon";
    match try_notification(nodes, index, &trial_key(key), report) {
        Ok(Notification::Came) => {}
        Ok(Notification::Refused) => {
            let hint =
                format!("grant this user +client|tracking if the server has it; otherwise {SHORTER_TTL}");
            report.say(Grade::CannotTell, "stop", format!("CLIENT TRACKING is refused: {WITHOUT}"), &hint);
        }
        Ok(Notification::Missing) => {
            let text = format!("CLIENT TRACKING is accepted, but no notification came: {WITHOUT}");
            report.say(Grade::CannotTell, "stop", text, SHORTER_TTL);
        }
        Err(fault) => {
            let text = format!("notifications could not be tested ({}): without them, {WITHOUT}", fault.text);
            report.say(Grade::CannotTell, "stop", text, "");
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
    let value =
        Holder::new("check", "redlock-run", std::process::id(), "check", None).new_attempt(SystemTime::now());
    let (token, mode, outer_runs) = (value.token(), &LockMode::Exclusive, &OuterRuns::default());
    let acquire = Acquire {
        key,
        mode,
        token,
        value: Some(value),
        ttl: TTL,
        outer_runs: outer_runs.clone(),
        condition: None,
        age: Duration::ZERO,
        turn: Turn::New,
        seen_fence: None,
    };
    ask(nodes, index, acquire)?;
    look_outside_scripts(nodes, index, key, report);
    let mut holder = nodes.duplicate();
    holder.listen();
    let renewed = ask(&mut holder, index, Extend { key, mode, token, ttl: TTL, outer_runs, rejoins: &[] });
    ask(nodes, index, erase(key))?;
    renewed?;
    let until = BootTime::now() + NOTIFIED_WITHIN;
    loop {
        let subscriptions = holder.subscriptions();
        if subscriptions.was_notified {
            return Ok(Notification::Came);
        } else if subscriptions.sockets.is_empty() {
            return Ok(Notification::Refused);
        } else if sleep_until_readable(&subscriptions.sockets, until, &mut Never) != Ok(true) {
            return Ok(Notification::Missing);
        }
    }
}

/// Some servers run scripts in database 0 whatever `SELECT` says.
fn look_outside_scripts(nodes: &mut Nodes, index: usize, key: &Key, report: &mut CheckReport) {
    if ask(nodes, index, HeldFor(key)).is_ok_and(|time| time.is_zero()) {
        let text = "a lock that a script has stored is not found outside of scripts: status, its alert and patterns will miss locks";
        let hint = match nodes.address(index).database {
            0 => "use an address at which all commands reach the same server",
            _ => "use database 0, because this server seems to run all scripts there",
        };
        report.say(Grade::Warn, "database", text, hint);
    }
}
