//! The further rules for a job that is ended under its lock: by `--time-limit`, or by
//! `stop --force`.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use nix::libc::{SIGKILL, SIGTERM};

use crate::deadline::{Deadline, SLACK};
use crate::fault::Fault;
use crate::fixture::Fixture;
use crate::progress::Progress;

/// When the job must be dead, although its lock may last longer. `None` if nothing has cut it off.
pub(crate) fn deadline(fixture: &Fixture<'_>, progress: &Progress) -> Option<Deadline> {
    let plan = fixture.plan;
    let (what, term_by) = if let Some(limit) = plan.time_limit {
        let started_by = fixture.tree.processes().iter().map(|process| process.first_seen).min()?;
        ("the KILL of the time limit", started_by + limit)
    } else {
        // Only a wrapper that runs can hear the request, with its next renewal at the latest.
        let asked_by = progress.forced_by?;
        (
            "the KILL of stop --force",
            progress.resumed_by.map_or(asked_by, |by| by.max(asked_by)) + plan.renewal(),
        )
    };
    let nominal = term_by + plan.kill_after? + SLACK;
    Some(Deadline {
        what,
        certain: nominal,
        nominal,
        stalls_count_from: term_by,
        is_lease_end: false,
    })
}

/// Whether a run may end so after `fault`. A wrapper that was stopped may have lost its lease
/// first.
pub(crate) fn allows(fault: Fault, status: ExitStatus) -> bool {
    let timed_out = status.code() == Some(124);
    let was_ended = matches!(status.signal(), Some(SIGTERM | SIGKILL));
    let lost = status.code() == Some(79);
    match fault {
        Fault::TimeLimit => timed_out,
        Fault::LimitStopped => timed_out || lost,
        Fault::StopForce => was_ended,
        Fault::ForceStopped => was_ended || lost,
        _ => true,
    }
}
