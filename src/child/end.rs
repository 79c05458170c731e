//! How a job ended.

use std::time::Duration;

/// A command that ends because of a signal mostly does so within this time.
const ENDS_WITHIN: Duration = Duration::from_secs(10);

/// How a process ended. (nix's `WaitStatus` cannot represent real-time signals.)
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobStatus {
    Exited(u8),
    /// The signal that killed it.
    Killed(i32),
}

/// How a job ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobEnd {
    pub reason: JobEndReason,
    /// The leader's status; `None`: it never ran, or it cannot be killed.
    pub status: Option<JobStatus>,
    /// The wrapper received a signal that asked the job to terminate.
    pub wrapper_signalled: bool,
}

/// Why a job ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobEndReason {
    /// By itself, or because of a signal that was passed on to it.
    Itself,
    /// execve(2) failed with this errno.
    ExecFailed(i32),
    /// fork(2) failed with this errno.
    ForkFailed(i32),
    /// The lease ended before the job could start.
    NeverStarted,
    /// Its lease ended, or its lock was lost.
    Lease,
    /// Its time limit was reached.
    TimeLimit,
    /// The guard was killed before it had started the job.
    NoGuard,
    /// The guard was killed, and the job with it.
    GuardKilled,
    /// The job is still alive after KILL, for example in uninterruptible sleep.
    Unkillable,
    /// It has not ended, because it belongs to another user and we may not kill it.
    AnotherUser,
}

/// Why every process of a job is being ended: first with `--signal`, then with KILL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// The lease runs out, the lock is lost, or the wrapper or the guard has died.
    Lease,
    /// `--time-limit`. The lock is kept meanwhile.
    TimeLimit,
    /// `stop --force`. The lock is kept meanwhile.
    Force,
}

impl JobEnd {
    /// Whether the job was killed, and so may have been unable to restore the terminal modes.
    pub(super) fn was_killed(&self) -> bool {
        matches!(self.status, Some(JobStatus::Killed(_)))
            || matches!(self.reason, JobEndReason::Lease | JobEndReason::TimeLimit)
    }
}

impl JobStatus {
    /// Why a job ended with this status. `so_far`: the reason that is known now; `at_adoption`: the one that was known
    /// when the guard died.
    pub(super) fn reason(
        self,
        so_far: Option<JobEndReason>,
        at_adoption: Option<JobEndReason>,
    ) -> JobEndReason {
        match at_adoption {
            // The kernel sends the leader KILL when the guard dies. Any other status means that it had already ended.
            Some(JobEndReason::GuardKilled) if self != Self::Killed(libc::SIGKILL) => JobEndReason::Itself,
            Some(reason) => reason,
            None => so_far.unwrap_or(JobEndReason::Itself),
        }
    }

    /// Whether the job probably ended because of `signal`. `ago` is the time since the signal was sent.
    ///
    /// | signal | status | |
    /// |---|---|---|
    /// | any | killed by it, or 128 + its number, as shells report it | yes |
    /// | HUP | 0 | no: HUP often means "reload", so we assume that the job survived it and later finished normally |
    /// | any | any other | yes, within ten seconds |
    pub(super) fn may_come_of(self, signal: i32, ago: Duration) -> bool {
        match self {
            Self::Killed(by) if by == signal => true,
            Self::Exited(code) if i32::from(code) == 128 + signal => true,
            Self::Exited(0) if signal == libc::SIGHUP => false,
            _ => ago < ENDS_WITHIN,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::JobEndReason::{GuardKilled, Itself, Lease, TimeLimit};
    use super::JobStatus::{self, Exited, Killed};
    use std::time::Duration;

    #[test]
    fn the_guards_death_is_the_reason_only_if_the_job_died_of_sigkill() {
        for (status, so_far, at_adoption, reason) in [
            (Exited(0), None, None, Itself),
            (Exited(0), Some(TimeLimit), None, TimeLimit),
            (Killed(libc::SIGKILL), Some(Lease), Some(TimeLimit), TimeLimit),
            (Exited(0), Some(Lease), None, Lease),
            (Killed(libc::SIGKILL), Some(Lease), Some(GuardKilled), GuardKilled),
            (Exited(0), Some(Lease), Some(GuardKilled), Itself),
            (Killed(libc::SIGKILL), Some(Lease), Some(Lease), Lease),
            (Killed(libc::SIGKILL), Some(Lease), Some(Itself), Itself),
        ] {
            assert_eq!(status.reason(so_far, at_adoption), reason, "{status:?} {at_adoption:?}");
        }
    }

    #[test]
    fn a_status_tells_whether_a_signal_ended_the_job() {
        let cases: [(JobStatus, i32, u64, bool); 7] = [
            (Killed(libc::SIGINT), libc::SIGINT, 60, true),
            (Exited(130), libc::SIGINT, 60, true),
            (Exited(0), libc::SIGHUP, 1, false),
            (Exited(0), libc::SIGINT, 1, true),
            (Exited(1), libc::SIGHUP, 1, true),
            (Exited(1), libc::SIGINT, 10, false),
            (Killed(libc::SIGKILL), libc::SIGINT, 60, false),
        ];
        for (status, signal, ago, expected) in cases {
            let found = status.may_come_of(signal, Duration::from_secs(ago));
            assert_eq!(found, expected, "{status:?} {signal} {ago}");
        }
    }
}
