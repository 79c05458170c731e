//! The verdict on one trial. A process that was seen alive after the deadline is a *violation*,
//! whatever the cause. If it was merely not yet seen dead, the result is *uncertain*.

use std::time::Duration;

use nix::sys::signal::Signal;

use crate::deadline::Deadline;
use crate::fault::{Fault, Target};
use crate::fixture::{Fixture, TrialError};
use crate::grants::{self, Change};
use crate::moment::{Moment, Span};
use crate::progress::{FOREIGN, Progress};
use crate::{cutoff, timeline, tree};

/// The exit status for a lost lock.
const LOST: i32 = 79;

/// How long the wrapper, and then the guard, may take to exit after the job has ended.
const SOON: Duration = Duration::from_secs(15);

/// The result of a trial.
pub(crate) struct Verdict {
    pub(crate) fault: Fault,
    /// One line for each broken rule.
    pub(crate) violations: Vec<String>,
    /// One line for each rule that may have been broken.
    pub(crate) uncertain: Vec<String>,
    /// Why a process was alive after the deadline, if known.
    pub(crate) cause: Option<Cause>,
    /// At least one process of the job was seen alive.
    pub(crate) had_job: bool,
    /// The time from the job's death to the deadline, if both are known.
    pub(crate) margin: Option<Margin>,
    pub(crate) timeline: String,
}

/// A reason outside the program why a process lived too long. It is still a violation, unless
/// `EXCUSE=machine` applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Every sample after the deadline showed SIGKILL pending: the kernel had not yet ended the
    /// process, which may have been in a system call.
    KillPending,
    /// The machine stalled for at least as long as the process was late.
    Stalled,
}

/// How long before the deadline the job died.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Margin {
    /// Measured from the time at which the job was certainly dead.
    pub(crate) at_least: Span,
    /// The deadline was the end of a lease, not the one for a stolen lock or a pause.
    pub(crate) to_lease_end: bool,
}

/// Runs a trial and judges it.
pub(crate) fn run_trial(fixture: &mut Fixture<'_>) -> Result<Verdict, TrialError> {
    let progress = Progress::run(fixture)?;
    let fault = fixture.plan.fault;
    let mut verdict = Verdict {
        fault,
        violations: Vec::new(),
        uncertain: Vec::new(),
        cause: None,
        had_job: fixture.tree.alive_at().is_some(),
        margin: None,
        timeline: String::new(),
    };
    let lease_end = progress.lease_end(fixture);
    fixture.context.scanner.wait_for_scan_after(Moment::now());
    verdict.check_deadline(fixture, &progress, lease_end);
    verdict.check_survival(fixture, &progress);
    // The job's lifetime has been checked, so the run may now be ended.
    verdict.check_exit(fixture, &progress)?;
    verdict.check_key(fixture, &progress);
    verdict.violations.extend(fixture.bystanders.violations());
    verdict.timeline = timeline::render(fixture, &progress, lease_end);
    if progress.clock_was_set() {
        let doubtful = std::mem::take(&mut verdict.violations);
        verdict.uncertain.push("the wall clock was stepped during the trial".into());
        verdict.uncertain.extend(doubtful);
    }
    Ok(verdict)
}

impl Verdict {
    /// Checks that no process of the job was alive when another client could have had the lock.
    fn check_deadline(
        &mut self,
        fixture: &Fixture<'_>,
        progress: &Progress,
        lease_end: Option<Moment>,
    ) {
        let Some(alive_at) = fixture.tree.alive_at() else { return };
        let Some(deadline) = Deadline::of(fixture.plan, progress, lease_end) else {
            self.violations.push("a job ran without a lease".into());
            return;
        };
        let first_seen = fixture.tree.processes().iter().map(|process| process.first_seen).min();
        if progress.taken_by.is_some() && first_seen > progress.taken_by {
            self.violations.push("the job was started when another client had the lock".into());
        }
        if alive_at > deadline.certain {
            self.report_late(fixture, &deadline, alive_at);
        } else if let Some(cutoff) =
            cutoff::deadline(fixture, progress).filter(|it| alive_at > it.certain)
        {
            self.report_late(fixture, &cutoff, alive_at);
        }
        match fixture.tree.dead_by() {
            Some(dead_by) => {
                let at_least = deadline.nominal.since(dead_by);
                self.margin = Some(Margin { at_least, to_lease_end: deadline.is_lease_end });
                if at_least < Span(0) && alive_at <= deadline.certain {
                    let (late, early) =
                        (dead_by.since(deadline.nominal), deadline.nominal.since(alive_at));
                    let known = format!(
                        "seen dead {late} after {}, and alive {early} before it",
                        deadline.what
                    );
                    self.uncertain.push(known);
                }
            }
            None if alive_at <= deadline.certain => {
                self.uncertain.push(format!("not known to be dead after {}", deadline.what));
            }
            None => {}
        }
    }

    /// Reports processes that were alive after the deadline, with the cause if it is known.
    fn report_late(&mut self, fixture: &Fixture<'_>, deadline: &Deadline, alive_at: Moment) {
        let mut processes = fixture.tree.processes();
        processes.retain(|process| process.alive_at > Some(deadline.certain));
        let may_have_run =
            processes.iter().any(|process| process.running_at > Some(deadline.certain));
        let by = alive_at.since(deadline.certain);
        let what = format!("{} alive {by} after {}", tree::list_pids(&processes), deadline.what);
        let from = deadline.stalls_count_from;
        let of_machine = fixture.context.stalls.total(from, alive_at);
        let stalled = of_machine.max(fixture.watch.stall_of_run(from, alive_at));
        let (cause, remark) = if !may_have_run {
            (Some(Cause::KillPending), " (with SIGKILL pending)".to_owned())
        } else if by <= stalled {
            (Some(Cause::Stalled), format!(" (the machine stalled for {stalled} before)"))
        } else {
            (None, String::new())
        };
        self.cause = cause;
        let excused = fixture.context.excuse_machine && cause.is_some();
        let list = if excused { &mut self.uncertain } else { &mut self.violations };
        list.push(what + &remark);
    }

    /// Checks that a harmless fault did not end the run, and that the lock became free after the
    /// wrapper was killed.
    fn check_survival(&mut self, fixture: &Fixture<'_>, progress: &Progress) {
        let harmless = matches!(fixture.plan.fault, Fault::PauseShort | Fault::GuardStop);
        if harmless && !progress.survived {
            self.report_unless_stalled(
                fixture,
                "the run did not survive a harmless fault".to_owned(),
            );
        }
        if progress.never_free {
            self.violations.push("the lock was never free although the wrapper was killed".into());
        }
    }

    /// Reports what a lost lease would explain. After a stall the lease may really have expired.
    fn report_unless_stalled(&mut self, fixture: &Fixture<'_>, what: String) {
        let slow = fixture.context.stalls.total(fixture.launched(), Moment::now());
        if slow.as_duration() > fixture.plan.renewal() / 2 {
            self.uncertain.push(what);
        } else {
            self.violations.push(what);
        }
    }

    /// Checks that wrapper and guard exit after the job, and that no process remains.
    fn check_exit(
        &mut self,
        fixture: &mut Fixture<'_>,
        progress: &Progress,
    ) -> Result<(), TrialError> {
        if let Some(proxy) = &fixture.proxy {
            proxy.set(crate::support::Mode::Pass);
        }
        fixture.signal(Target::WrapperThenGuard, Signal::SIGCONT);
        // A wrapper that never started its job may wait forever for the lock, which the other
        // client now holds.
        let had_job = self.had_job;
        let ended =
            fixture.wait_until("", SOON, |fixture| !had_job || fixture.wrapper_status().is_some());
        match ended {
            Err(TrialError::Setup(_)) => self.violations.push("the wrapper did not exit".into()),
            other => other?,
        }
        let status = fixture.wrapper_status();
        fixture.log_event(format!("wrapper: {status:?}"));
        let was_free = progress.taken_by.or(progress.broken_by).is_some();
        let lost = fixture.plan.fault.loses_the_lock(was_free) && !progress.wrapper_was_killed();
        let wrong = status.filter(|status| had_job && lost && status.code() != Some(LOST));
        self.violations.extend(
            wrong.map(|status| format!("the lease ended the job, but the run ended with {status}")),
        );
        if let Some(status) =
            status.filter(|status| had_job && !cutoff::allows(fixture.plan.fault, *status))
        {
            let what = format!("the job was cut off, but the run ended with {status}");
            if status.code() == Some(LOST) {
                self.report_unless_stalled(fixture, what);
            } else {
                self.violations.push(what);
            }
        }
        fixture.signal(Target::Wrapper, Signal::SIGKILL);
        match fixture.wait_until("", SOON, |fixture| fixture.guard_is_gone()) {
            Err(TrialError::Setup(_)) => self.violations.push("the guard did not exit".into()),
            other => other?,
        }
        let judged = progress.taken_by.or(progress.broken_by).or(progress.injected_at);
        fixture.context.scanner.wait_for_scan_after(Moment::now());
        let left = fixture.tree.living();
        if judged.is_some() && !left.is_empty() {
            self.violations.push(format!("{} left over", tree::list_pids(&left)));
        }
        Ok(())
    }

    /// Checks that the run did not modify a new holder's key or recreate a deleted one.
    fn check_key(&mut self, fixture: &Fixture<'_>, progress: &Progress) {
        let changes = fixture.changes();
        let touched = grants::after_foreign(&changes, FOREIGN.as_bytes());
        if !touched.is_empty() {
            self.violations.push(format!("the new holder's key was touched: {touched:?}"));
        }
        if fixture.plan.fault == Fault::Deleted && progress.broken_by.is_some() {
            let after = changes.iter().skip_while(|change| **change != Change::Gone).skip(1);
            let touched: Vec<&Change> = after.collect();
            if !touched.is_empty() {
                self.violations.push(format!("a deleted key was touched: {touched:?}"));
            }
        }
    }
}
