//! A job that only takes time. It also plays the guard, and so ends on time even while its run is
//! frozen.

use crate::kernel::{current_process, now};
use crate::rules::history;
use crate::story;
use redlock_run::child::{
    JobEnd, JobEndReason, JobEvent, JobStatus, SharedState, TerminationTrigger,
};
use redlock_run::client::{Interrupt, NoInterrupt, sleep_until};
use redlock_run::clock::BootTime;
use redlock_run::lease::Lease;
use redlock_run::protocol::StopKind;
use redlock_run::run::RunningJob;
use std::os::fd::BorrowedFd;
use std::time::Duration;

/// What a job is going to do.
#[derive(Default)]
pub(crate) struct Job {
    pub(crate) lasts: Duration,
    /// How long it needs after SIGTERM.
    pub(crate) cleans_up: Duration,
    /// Called at its start, with its `REDLOCK_RUN_HELD`.
    pub(crate) starts: Option<Box<dyn FnOnce(String) + Send>>,
    /// Called with the `valid_until` of each lease that it runs under.
    pub(crate) checks_lease: Option<fn(BootTime)>,
}

pub(crate) struct Running {
    shared: SharedState,
    /// When it exits, unless it is killed before.
    exits: BootTime,
    cleans_up: Duration,
    reason: JobEndReason,
    checks_lease: Option<fn(BootTime)>,
    /// How long each lease lasts after its TERM. The shared state lacks the end of the lease.
    valid_after_term: Duration,
}

impl Job {
    pub(crate) fn start(self, shared: SharedState, lease: Lease, held: String) -> Running {
        if let Some(starts) = self.starts {
            starts(held);
        }
        Running {
            shared,
            exits: now() + self.lasts,
            cleans_up: self.cleans_up,
            reason: JobEndReason::Itself,
            checks_lease: self.checks_lease,
            valid_after_term: lease.valid_until.saturating_duration_since(lease.term_at),
        }
    }
}

impl Running {
    /// When it is over, if its lease is not renewed any more.
    fn ends(&self) -> BootTime {
        self.exits.min(self.shared.term_at() + self.cleans_up).min(self.shared.job_kill_deadline())
    }
}

impl RunningJob for Running {
    fn next(&mut self, mut event_fd: BorrowedFd<'_>, until: BootTime) -> JobEvent {
        loop {
            let (term_at, ends) = (self.shared.term_at(), self.ends());
            history().holds.get_mut(&current_process()).unwrap().until = ends;
            if let Some(check) = self.checks_lease {
                check(term_at + self.valid_after_term);
            }
            if self.reason == JobEndReason::Itself && term_at <= now().min(ends) {
                (self.reason, self.exits) = (JobEndReason::Lease, ends);
                return JobEvent::TermSent(TerminationTrigger::Lease);
            }
            if now() >= ends {
                story::tell(|| format!("p{}'s job has ended", current_process()));
                let status = if ends < self.exits {
                    JobStatus::Killed(libc::SIGKILL)
                } else {
                    JobStatus::Exited(0)
                };
                return JobEvent::Over(JobEnd {
                    reason: self.reason,
                    status: Some(status),
                    wrapper_signalled: false,
                });
            }
            let next = if self.reason == JobEndReason::Itself { term_at.min(ends) } else { ends };
            let is_woken = sleep_until(next.min(until), &mut event_fd).is_err() || now() >= until;
            if is_woken && now() < next {
                return JobEvent::Woken;
            }
        }
    }

    fn pid(&self) -> i32 {
        1
    }

    fn stop(&mut self, _: StopKind, _: i32) -> bool {
        history().was_stopped(current_process());
        self.exits = self.exits.min(now() + self.cleans_up);
        true
    }

    fn end_for_lost_lock(&mut self, grace: Duration) {
        history().was_lost(current_process(), self.shared.job_kill_deadline());
        self.shared.require_job_dead_by(now() + grace);
        (self.reason, self.exits) = (JobEndReason::Lease, self.exits.min(now() + self.cleans_up));
    }

    fn count_leftover_processes(&self) -> usize {
        0
    }

    fn clean_up<T>(self, _: JobEnd, meanwhile: impl FnOnce(&mut dyn Interrupt) -> T) -> T {
        meanwhile(&mut NoInterrupt)
    }
}
