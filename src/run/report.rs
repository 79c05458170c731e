//! What a run prints while it holds its lock and at its end, and its exit status.

use crate::child::{End, EndReason, JobStatus, signal_name};
use crate::clock::BootTime;
use crate::config::{CannotRun, RunConfig, Verbosity, cannot_run};
use crate::duration::show;
use crate::escape::quote;
use crate::exit_status::{Ending, ExitStatus};
use crate::lease::Lease;
use crate::lock::{LeaseEvent, NewOwner, Released};
use crate::messages;
use crate::stderr::say;
use anyhow::anyhow;
use std::ffi::OsStr;
use std::io;
use std::time::Duration;

/// What has happened to the lock since it was taken.
pub(crate) struct RunReport<'a> {
    config: &'a RunConfig,
    /// The job's pid.
    pub(crate) job: i32,
    /// When the lock was taken.
    started: BootTime,
    /// The most recently granted or renewed lease.
    pub(crate) lease: Lease,
    /// The error of the last renewal, if it failed.
    trouble: Option<String>,
    /// It is certain that the lock is not ours any more.
    pub(crate) lost: bool,
    /// `redlock-run stop` has asked to end the job.
    stop_requested: bool,
    pub(crate) stop_signal_sent: bool,
    /// The lease expired and the lock's current holder is unknown. The job keeps running.
    lapsed: bool,
}

impl<'a> RunReport<'a> {
    pub(crate) fn new(config: &'a RunConfig, lease: Lease) -> Self {
        Self {
            config,
            job: 0,
            started: BootTime::now(),
            lease,
            trouble: None,
            lost: false,
            stop_requested: false,
            stop_signal_sent: false,
            lapsed: false,
        }
    }

    /// Whether the signal for `redlock-run stop` still has to be sent to the job.
    pub(crate) const fn is_to_stop(&self) -> bool {
        self.stop_requested && !self.stop_signal_sent && !self.lost
    }

    /// Records and reports that the stop signal was sent.
    pub(crate) fn tell_stopped(&mut self, slot: usize) {
        self.stop_signal_sent = true;
        let (program, key) = (self.program(), &self.config.options.slots[slot]);
        say(&format!("asked {program} to end, as requested by redlock-run stop {key}"));
    }

    pub(crate) fn handle(&mut self, event: LeaseEvent) {
        let key = self.config.options.key();
        match event {
            LeaseEvent::Extended(lease) => {
                (self.lease, self.lapsed) = (lease, false);
                if self.trouble.take().is_some() && self.config.verbosity == Verbosity::Verbose {
                    say(&format!("renewed lock {key} again"));
                }
            }
            LeaseEvent::Failing(fault, tries) => {
                // Skip the first failure: usually an idle connection was closed, and the retry succeeds.
                if tries == 2 && self.config.verbosity > Verbosity::Quiet {
                    say(&format!("cannot renew lock {key} ({fault}); trying again"));
                }
                self.trouble = Some(fault.text);
            }
            LeaseEvent::Lapsed => {
                self.lapsed = true;
                self.tell_expired("");
            }
            LeaseEvent::ToStop => self.stop_requested = true,
            LeaseEvent::Lost => self.lost = true,
            LeaseEvent::NewOwner(found) => {
                let what = match found {
                    NewOwner::Holder(busy) => format!("the key now belongs to {}", messages::holder(&busy)),
                    NewOwner::Nobody => "the key is gone".to_owned(),
                    NewOwner::Unknown => "the key is not ours any more".to_owned(),
                };
                say(&format!("lost lock {key} after {}: {what}; {}", self.held_for(), self.consequence()));
            }
            LeaseEvent::RenewerDied => {
                let fact = format!("the thread that renews lock {key} has died, which is a bug");
                say(&format!("{fact}; {}", self.consequence()));
                self.lost = true;
            }
        }
    }

    /// Reports that the job is being stopped because its lease is expiring or the lock is lost.
    pub(crate) fn tell_lease_ends(&self) {
        let trouble = self.trouble.as_deref().unwrap_or("redlock-run was paused");
        if self.lost {
            // `handle` reports the loss.
        } else if BootTime::now() < self.lease.valid_until {
            let (key, silent, consequence) = (self.config.options.key(), self.silent(), self.consequence());
            let of_lease = format!("of its {} lease ({trouble})", show(self.config.options.timing.ttl()));
            let fact = format!("could not renew lock {key} for {silent} {of_lease}");
            say(&format!("{fact}; {consequence} while the lock is still ours"));
        } else {
            self.tell_expired(&format!(" ({trouble})"));
        }
    }

    fn tell_expired(&self, why: &str) {
        let (key, silent, consequence) = (self.config.options.key(), self.silent(), self.consequence());
        say(&format!("the lease of lock {key} ran out, not renewed for {silent}{why}; {consequence}"));
    }

    pub(crate) fn tell_guard_died(&self) {
        let fact = format!("the guard process of lock {} was killed", self.config.options.key());
        say(&format!("{fact}; ending {} before the lock is released", self.program()));
    }

    /// Prints how the run ended, and returns its exit status.
    ///
    /// | the job | the lock | status |
    /// |---|---|---|
    /// | was stopped because the lease ended | | 79; the job's own status is printed |
    /// | ended by itself with 0 | is lost | 79 |
    /// | ended by itself otherwise | | the job's own |
    /// | could not be executed | | 126, 127 |
    pub(crate) fn ending(&self, end: End, released: Option<&Released>) -> Ending {
        let (key, program) = (self.config.options.key(), self.program());
        if !matches!(end.reason, EndReason::NeverStarted | EndReason::NoGuard) {
            self.tell_released(released);
        }
        // If the release succeeded, the lock was ours to the end.
        let lapsed = self.lapsed && released != Some(&Released::Yes);
        let lost = self.lost || lapsed || released == Some(&Released::Lost);
        let nothing_run = |fact: &str| format!("{fact} before the command could start; nothing was run");
        let still_runs = |fact: &str, hint: &str| {
            format!("{program} {fact}; lock {key} is left to expire\n{}", messages::hint(hint))
        };
        let (text, status) = match (end.reason, end.status) {
            (EndReason::Itself, Some(JobStatus::Exited(0))) if lost => return ExitStatus::LockLost.into(),
            (EndReason::Itself, Some(JobStatus::Exited(code))) => return Ending::Code(code),
            (EndReason::Itself | EndReason::GuardKilled, Some(JobStatus::Killed(signal))) => {
                return Ending::Signal(signal);
            }
            (EndReason::Itself | EndReason::GuardKilled, _) => return ExitStatus::Bug.into(),
            (EndReason::Lease, None) => return ExitStatus::LockLost.into(),
            (EndReason::Lease, Some(status)) => {
                let how = match status {
                    JobStatus::Exited(code) => format!("ended with status {code}"),
                    JobStatus::Killed(signal) => format!("was killed by {}", signal_name(signal)),
                };
                (format!("{program} {how} after it was told to stop"), ExitStatus::LockLost)
            }
            (EndReason::ExecFailed(errno), _) => {
                let name = &self.config.options.holder.program;
                let fact = match CannotRun::from_errno(errno) {
                    // The command existed before the lock was taken, so its interpreter may be what is missing.
                    CannotRun::NotFound => {
                        let name = quote(name.as_bytes());
                        format!("{name}: the command, or the interpreter in its #! line, was not found")
                    }
                    why @ CannotRun::NotExecutable(_) => cannot_run(OsStr::new(name), false, why).fact,
                };
                (fact, messages::not_executed(errno))
            }
            (EndReason::ForkFailed(errno), _) => {
                let error = anyhow!(io::Error::from_raw_os_error(errno)).context("cannot fork");
                (messages::system(&error), ExitStatus::System)
            }
            (EndReason::NoGuard, _) => (nothing_run("the guard process was killed"), ExitStatus::System),
            (EndReason::NeverStarted, _) => {
                (nothing_run(&format!("the lease of lock {key} ran out")), ExitStatus::LockLost)
            }
            (EndReason::Unkillable, _) => {
                let hint = "it may be stuck in the kernel (state D) or frozen; see ps and the control group";
                (still_runs("is still running after SIGKILL", hint), ExitStatus::LockLost)
            }
            (EndReason::AnotherUser, _) => {
                let hint = "run redlock-run as that user, as in: sudo redlock-run …, not redlock-run … sudo";
                (still_runs("runs as another user and could not be stopped", hint), ExitStatus::LockLost)
            }
        };
        say(&text);
        status.into()
    }

    /// Reports processes that outlive the job, such as a daemon. Unlike with flock(1), they do not keep the lock.
    pub(crate) fn tell_left_behind(&self, count: usize) {
        if count > 0 {
            let processes = if count == 1 { "1 process".to_owned() } else { format!("{count} processes") };
            say(&format!("{} left {processes} behind, running without the lock", self.program()));
        }
    }

    fn tell_released(&self, released: Option<&Released>) {
        let key = self.config.options.key();
        // Redis may keep the key 1% longer, because `valid_until` allows for clock drift.
        let expires = || match self.lease.valid_until.after(BootTime::now()) {
            Duration::ZERO => "has expired by now".to_owned(),
            left => format!("expires in {}", show(left)),
        };
        match released {
            Some(Released::Yes) if self.config.verbosity == Verbosity::Verbose => {
                say(&format!("released lock {key} after {}", self.held_for()));
            }
            Some(Released::Yes) | None => {}
            Some(Released::Lost) => {
                let program = self.program();
                say(&format!(
                    "lock {key} was lost while {program} ran: the key was not ours any more at the end"
                ));
            }
            Some(Released::Unconfirmed(fault)) => {
                say(&format!("could not release lock {key} ({fault}); it {}", expires()));
            }
            Some(Released::Interrupted) => {
                say(&format!("gave up releasing lock {key}; it {}", expires()));
            }
        }
    }

    fn held_for(&self) -> String {
        show(BootTime::now().after(self.started))
    }

    /// The time since the lease was last renewed.
    fn silent(&self) -> String {
        show(BootTime::now().after(self.lease.since))
    }

    fn program(&self) -> String {
        format!("{} (pid {})", quote(self.config.options.holder.job()), self.job)
    }

    /// What a loss means for the job.
    fn consequence(&self) -> String {
        let program = self.program();
        if self.config.stops_on_loss { format!("stopping {program}") } else { format!("{program} goes on") }
    }
}
