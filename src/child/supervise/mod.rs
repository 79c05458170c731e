//! The wrapper's main loop while the job runs.
//!
//! It forwards signals, stops the wrapper when the job is stopped, and reads the reports of the
//! job's parent. The guard ends the job when the lease ends. If the guard is late, the wrapper
//! kills the job; if the guard dies, the wrapper takes over its work. The loop neither talks to
//! Redis nor prints: it returns a [`JobEvent`] to the caller.

mod takeover;

use super::backstop::Backstop;
use super::descriptors;
use super::end::{JobEnd, JobEndReason, Trigger};
use super::forward::Forwarder;
use super::job_state::{JobPhase, JobState, UNKILLABLE_TIMEOUT};
use super::launch::{JobGroup, JobPlan};
use super::message::Report;
use super::parent::Parent;
use super::process::Process;
use super::shared_state::{EndScope, StartHold};
use super::signals::{ReceivedSignal, Signals};
use super::sys::{self, Alarm};
use super::terminal::Terminal;
use super::tree::{OtherChildren, TreeSnapshot};
use crate::clock::BootTime;
use std::collections::VecDeque;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::mpsc::TryRecvError;
use std::time::Duration;

/// The wrapper keeps the caller's descriptors for this long, so that a short run does not pay for
/// closing them.
const DESCRIPTOR_RELEASE_DELAY: Duration = Duration::from_millis(50);

/// A signal that may have been a request to terminate.
#[derive(Clone, Copy)]
struct TerminationRequest {
    signal: i32,
    arrived_at: BootTime,
}

pub struct Job {
    plan: JobPlan,
    parent: Parent,
    other_children: OtherChildren,
    alarm: Alarm,
    terminal: Option<Terminal>,
    forwarder: Forwarder,
    backstop: Backstop,
    cutoff_backstop: Backstop,
    /// When to report [`JobEvent::SurvivedKill`].
    report_survival_at: BootTime,
    snapshot: TreeSnapshot,
    /// We have not released [`StartHold::Wrapper`] yet, so the job cannot exec.
    holds_start: bool,
    /// When to release the caller's descriptors.
    release_descriptors_at: BootTime,
    state: JobState,
    last_termination_request: Option<TerminationRequest>,
    events: VecDeque<JobEvent>,
}

/// Why [`Job::next`] returned.
#[derive(Clone, Copy, Debug)]
pub enum JobEvent {
    /// `event_fd` is readable, or the time `until` has been reached.
    Woken,
    /// The whole job must end, and has been sent TERM.
    TermSent(Trigger),
    /// The job has survived the KILL of its time limit or of `stop --force`. The lock must be kept
    /// until the job is over.
    SurvivedKill,
    /// The guard died, and we are ending the job.
    GuardDied,
    /// All processes that had to end have ended, or we gave up on them.
    Over(JobEnd),
}

impl Job {
    /// `early` holds the signals that arrived before the job existed.
    pub(super) fn new(
        plan: JobPlan,
        parent: Parent,
        other_children: OtherChildren,
        alarm: Alarm,
        terminal: Option<Terminal>,
        early: Vec<ReceivedSignal>,
    ) -> Self {
        Self {
            plan,
            parent,
            other_children,
            alarm,
            terminal,
            forwarder: Forwarder::new(plan, early),
            backstop: Backstop::default(),
            cutoff_backstop: Backstop::default(),
            report_survival_at: BootTime::NEVER,
            snapshot: TreeSnapshot::default(),
            holds_start: plan.group == JobGroup::Shared,
            release_descriptors_at: BootTime::now() + DESCRIPTOR_RELEASE_DELAY,
            state: JobState::default(),
            last_termination_request: None,
            events: VecDeque::new(),
        }
    }

    /// Waits for the next event. Also returns when `event_fd` becomes readable, or at `until`.
    pub fn next(
        &mut self,
        signals: &mut Signals,
        event_fd: BorrowedFd<'_>,
        until: BootTime,
    ) -> JobEvent {
        loop {
            let next = self.process_reports();
            if let Some(event) = self.events.pop_front() {
                return event;
            }
            // Read signals before checking for the end: if ^C ended the leader, we got SIGINT too,
            // and must wait for the whole group.
            let child_changed = self.handle_signals(signals);
            if child_changed && matches!(self.parent, Parent::Wrapper { .. }) {
                // The child may have exited or stopped after `process_reports`. We have consumed
                // its SIGCHLD, so check again now.
                continue;
            }
            if let Some(end) = self.state.end_if_over(self.plan.shared) {
                if let Some(terminal) = self.terminal.as_ref().filter(|_| end.was_killed()) {
                    terminal.restore_modes();
                }
                return JobEvent::Over(end);
            }
            if BootTime::now() >= self.report_survival_at {
                self.report_survival_at = BootTime::NEVER;
                return JobEvent::SurvivedKill;
            }
            let next = next.min(self.report_survival_at).min(self.release_descriptors_if_due());
            let next = next.min(self.enforce_lease_deadline()).min(self.enforce_cutoff());
            let fds = [Some(event_fd), Some(signals.fd()), self.parent.channel().map(AsFd::as_fd)];
            if self.alarm.wait(next.min(until), fds) || BootTime::now() >= until {
                return JobEvent::Woken;
            }
        }
    }

    /// Ends the whole job within `grace`. Called when the lock is lost.
    pub fn end_for_lost_lock(&self, grace: Duration) {
        self.plan.shared.stop_by(BootTime::now() + grace);
        self.parent.wake_guard();
    }

    /// Sends `signal` to the job and requires its whole group to end. Returns false if there is no
    /// job yet. Unlike a signal to the wrapper, this does not suggest that the host is going down,
    /// so it does not set [`JobEnd::wrapper_signalled`].
    pub fn stop(&mut self, signal: i32) -> bool {
        let leader = self.pid();
        let has_job = self.parent.may_signal(leader);
        if has_job {
            self.plan.shared.require_end(EndScope::Group);
            self.forwarder.send_signal(signal, leader);
            if Process::is_stopped(leader) {
                sys::send_signal(leader, libc::SIGCONT);
            }
            self.parent.wake_guard();
        }
        has_job
    }

    /// Ends the whole job as at a time limit. Returns false if there is no job yet.
    pub fn force_end(&self) -> bool {
        let has_job = self.pid() != 0;
        if has_job {
            self.plan.shared.force_end();
            self.parent.wake_guard();
        }
        has_job
    }

    /// Returns the pid of the job's first process, or 0 while there is none.
    pub const fn pid(&self) -> i32 {
        self.state.pid()
    }

    pub fn count_leftover_processes(&self) -> usize {
        self.parent.tree(self.pid()).count_living_except(self.pid())
    }

    /// Tells the guard to end. The caller can do something else before [`Self::wait_for_guard`].
    pub fn dismiss_guard(&self) {
        if let Parent::Guard(guard) = &self.parent {
            guard.dismiss();
        }
    }

    pub fn wait_for_guard(self) {
        if let Parent::Guard(guard) = self.parent {
            sys::wait_for_child(guard.pid);
        }
    }

    /// Releases the caller's descriptors once that is due. The job, or the guard on its behalf, has
    /// had its own copies since its fork. Returns when to call it again.
    fn release_descriptors_if_due(&mut self) -> BootTime {
        if BootTime::now() >= self.release_descriptors_at {
            self.release_descriptors_at = BootTime::NEVER;
            if self.terminal.as_mut().is_none_or(Terminal::duplicate_descriptor) {
                descriptors::release_inherited();
            }
        }
        self.release_descriptors_at
    }

    /// Reads the guard's reports or, without a guard, runs the shutdown step itself. Returns when
    /// to call it again.
    fn process_reports(&mut self) -> BootTime {
        self.receive_reports();
        loop {
            let Parent::Wrapper { shutdown, .. } = &mut self.parent else { return BootTime::NEVER };
            let mut reports = Vec::new();
            let next = shutdown.step(&mut |report| reports.push(report));
            let must_end = self.plan.shared.must_end();
            // Read the channel first: the job's `Started` must be handled before an `Ended` in
            // `reports`.
            self.receive_reports();
            for report in reports {
                self.handle_report(report);
            }
            if self.plan.shared.must_end() == must_end {
                return next;
            }
        }
    }

    fn receive_reports(&mut self) {
        while let Some(channel) = self.parent.channel() {
            match channel.receive() {
                Ok(report) => self.handle_report(report),
                Err(TryRecvError::Empty) => return,
                Err(TryRecvError::Disconnected) => match &mut self.parent {
                    Parent::Guard(guard) => {
                        sys::wait_for_child(guard.pid);
                        self.take_over_from_dead_guard();
                    }
                    // The job's end of the channel closes when it execs or dies.
                    Parent::Wrapper { job, .. } => *job = None,
                },
            }
        }
    }

    fn handle_report(&mut self, report: Report) {
        match (report, self.state.phase) {
            (Report::Started(pid), JobPhase::Starting) => self.state.phase = JobPhase::Running(pid),
            (Report::NotRun(reason), _) => self.state.phase = JobPhase::Failed(reason),
            (Report::Ended(_), JobPhase::Starting)
                if BootTime::now() >= self.plan.shared.term_at() =>
            {
                self.state.phase = JobPhase::Failed(JobEndReason::NeverStarted);
            }
            // The pre-forked process was killed while it waited for the lock. It still had the
            // guard's process name, so report a killed guard.
            (Report::Ended(_), JobPhase::Starting) => {
                self.state.phase = JobPhase::Failed(JobEndReason::NoGuard);
            }
            (Report::Ended(status), JobPhase::Running(pid)) => {
                let now = BootTime::now();
                // If the lease ran out before the process could exec, the command never started.
                let was_waiting =
                    now >= self.plan.shared.term_at() && self.plan.shared.forbid_start();
                self.state.phase = if was_waiting {
                    JobPhase::Failed(JobEndReason::NeverStarted)
                } else {
                    JobPhase::Ended(pid, status)
                };
                if self.last_termination_request.is_some_and(|request| {
                    status.may_be_caused_by(request.signal, now.after(request.arrived_at))
                }) {
                    self.record_termination_request();
                }
            }
            (Report::Stopped(signal), JobPhase::Running(pid)) => {
                if self.forwarder.should_stop_with_job(signal) {
                    self.plan.shared.set_wrapper_stops_with_job(true);
                    // Do not stop if the job has already been resumed. If it is resumed later, the
                    // guard resumes us too.
                    if Process::is_stopped(pid) {
                        sys::stop_with_signal(signal);
                    }
                    self.plan.shared.set_wrapper_stops_with_job(false);
                }
            }
            (Report::TermSent(Trigger::Lease), _) => {
                if !std::mem::replace(&mut self.state.was_ended_by_lease, true)
                    && self.state.reason_at_guard_death.is_none()
                {
                    self.events.push_back(JobEvent::TermSent(Trigger::Lease));
                }
            }
            (Report::TermSent(trigger), _) => {
                let is_first =
                    !self.state.was_ended_by_lease && self.state.reason_at_guard_death.is_none();
                if is_first && self.state.cutoff_trigger.replace(trigger).is_none() {
                    self.events.push_back(JobEvent::TermSent(trigger));
                }
            }
            (Report::KillSent(Trigger::TimeLimit | Trigger::Force), _) => {
                self.state.was_killed_at_cutoff = true;
                self.report_survival_at = BootTime::now() + UNKILLABLE_TIMEOUT;
            }
            (Report::KillSent(Trigger::Lease), _) => {
                self.state.was_ended_by_lease = true;
                self.state.killed_at.get_or_insert_with(BootTime::now);
            }
            (Report::LeftoversKilled, _) => self.state.killed_at = Some(BootTime::now()),
            (Report::AllEnded(must_end), _) => {
                self.state.ended_scope = self.state.ended_scope.max(Some(must_end));
            }
            (Report::Started(_) | Report::Ended(_) | Report::Stopped(_), _) => {}
        }
    }

    /// Handles all pending signals. Returns whether SIGCHLD was among them.
    fn handle_signals(&mut self, signals: &mut Signals) -> bool {
        let mut arrived = signals.take_all();
        if let Parent::Guard(guard) = &self.parent {
            // A SIGCONT from the guard is meant for the wrapper only: do not forward it.
            arrived.retain(|arrived| {
                (arrived.signal, arrived.sender) != (libc::SIGCONT, Some(guard.pid))
            });
        }
        if !self.holds_start {
            // Read reports after signals: if the job has still not started, it cannot have received
            // these signals through its process group.
            self.receive_reports();
        }
        let starting = matches!(self.state.phase, JobPhase::Starting);
        let leader = self.pid();
        let child_changed = arrived.iter().any(|arrived| arrived.signal == libc::SIGCHLD);
        // The wait for the lock discards SIGCHLD, so at the start the guard may be stopped without
        // our knowing.
        if child_changed || starting {
            self.parent.resume_guard_and_reap_orphans(leader);
        }
        arrived.retain(|arrived| !arrived.is_about_a_child());
        let reachable = Some(leader).filter(|leader| self.parent.may_signal(*leader));
        let not_in_group = starting || self.holds_start;
        let requests =
            self.forwarder.forward(arrived, not_in_group, reachable, self.terminal.as_ref());
        if self.holds_start && !starting {
            // The job has joined our group and we have forwarded the earlier signals, so let it
            // exec. It still blocks all signals, so the kernel merges a standard signal that it
            // received twice.
            self.holds_start = false;
            self.plan.shared.release_hold(StartHold::Wrapper);
        }
        for signal in requests {
            let hung_up =
                signal == libc::SIGHUP && self.terminal.as_ref().is_some_and(Terminal::is_hung_up);
            if signal == libc::SIGTERM || hung_up || matches!(self.state.phase, JobPhase::Ended(..))
            {
                self.record_termination_request();
            } else {
                // The job may survive this signal: a daemon reloads on HUP, a prompt discards its
                // line on INT. Decide later, from the exit status.
                self.last_termination_request =
                    Some(TerminationRequest { signal, arrived_at: BootTime::now() });
            }
        }
        child_changed
    }

    /// Records that a signal asked the job to terminate. Its whole group must then end, not only
    /// the leader.
    fn record_termination_request(&mut self) {
        self.state.wrapper_signalled = true;
        self.plan.shared.require_end(EndScope::Group);
        self.parent.wake_guard();
    }
}
