//! The wrapper's main loop while the job runs.
//!
//! It forwards signals, stops the wrapper when the job is stopped, and reads the reports of the job's parent. The guard
//! ends the job when the lease ends. If the guard is late, the wrapper kills the job; if the guard dies, the wrapper
//! takes over its work. The loop neither talks to Redis nor prints: it returns a [`JobEvent`] to the caller.

mod takeover;

use super::backstop::Backstop;
use super::descriptors;
use super::end::{JobEnd, JobEndReason, Trigger};
use super::forward::Forwarder;
use super::job_state::{JobPhase, JobState, UNKILLABLE};
use super::launch::{Group, Plan};
use super::message::Report;
use super::parent::Parent;
use super::process::Process;
use super::shared_state::{Hold, MustEnd};
use super::signals::{Arrived, Signals};
use super::sys::{self, Alarm};
use super::terminal::Terminal;
use super::tree::{OtherChildren, Snapshot};
use crate::clock::BootTime;
use std::collections::VecDeque;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::mpsc::TryRecvError;
use std::time::Duration;

/// The wrapper keeps the caller's descriptors for this long, so that a short run does not pay for closing them.
const SHORT_RUN: Duration = Duration::from_millis(50);

pub struct Job {
    plan: Plan,
    parent: Parent,
    others: OtherChildren,
    alarm: Alarm,
    terminal: Option<Terminal>,
    forwarder: Forwarder,
    backstop: Backstop,
    cutoff_backstop: Backstop,
    /// When to report [`JobEvent::Survives`].
    survives_at: BootTime,
    snapshot: Snapshot,
    /// We have not released [`Hold::Wrapper`] yet, so the job cannot exec.
    holds: bool,
    /// When to let go of the caller's descriptors.
    lets_go_at: BootTime,
    state: JobState,
    /// The last signal that may have been a request to terminate, and when it arrived.
    last_request: Option<(i32, BootTime)>,
    events: VecDeque<JobEvent>,
}

/// Why [`Job::next`] returned.
#[derive(Clone, Copy, Debug)]
pub enum JobEvent {
    /// `event_fd` is readable, or the time `until` has been reached.
    Woken,
    /// The whole job must end, and has been sent TERM.
    Termed(Trigger),
    /// The job has survived the KILL of its time limit or of `stop --force`. The lock must be kept until it is over.
    Survives,
    /// The guard died, and we are ending the job.
    GuardDied,
    /// All processes that had to end have ended, or we gave up on them.
    Over(JobEnd),
}

impl Job {
    /// `early` holds the signals that arrived before the job existed.
    pub(super) fn new(
        plan: Plan,
        parent: Parent,
        others: OtherChildren,
        alarm: Alarm,
        terminal: Option<Terminal>,
        early: Vec<Arrived>,
    ) -> Self {
        Self {
            plan,
            parent,
            others,
            alarm,
            terminal,
            forwarder: Forwarder::new(plan, early),
            backstop: Backstop::default(),
            cutoff_backstop: Backstop::default(),
            survives_at: BootTime::NEVER,
            snapshot: Snapshot::default(),
            holds: plan.group == Group::Shared,
            lets_go_at: BootTime::now() + SHORT_RUN,
            state: JobState::default(),
            last_request: None,
            events: VecDeque::new(),
        }
    }

    /// Waits for the next event. Also returns when `event_fd` becomes readable, or at `until`.
    pub fn next(&mut self, signals: &mut Signals, event_fd: BorrowedFd<'_>, until: BootTime) -> JobEvent {
        loop {
            let next = self.listen();
            if let Some(event) = self.events.pop_front() {
                return event;
            }
            // Read signals before checking for the end: if ^C ended the leader, we got SIGINT too, and must wait for the
            // whole group.
            let child_changed = self.take_signals(signals);
            if child_changed && matches!(self.parent, Parent::Wrapper { .. }) {
                // The child may have exited or stopped after `listen`. We have consumed its SIGCHLD, so check again now.
                continue;
            }
            if let Some(end) = self.state.end(self.plan.shared) {
                if let Some(terminal) = self.terminal.as_ref().filter(|_| end.was_killed()) {
                    terminal.restore();
                }
                return JobEvent::Over(end);
            }
            if BootTime::now() >= self.survives_at {
                self.survives_at = BootTime::NEVER;
                return JobEvent::Survives;
            }
            let next = next.min(self.survives_at).min(self.let_go_of_descriptors());
            let next = next.min(self.check_deadline()).min(self.check_cutoff());
            let fds = [Some(event_fd), Some(signals.fd()), self.parent.channel().map(AsFd::as_fd)];
            if self.alarm.wait(next.min(until), fds) || BootTime::now() >= until {
                return JobEvent::Woken;
            }
        }
    }

    /// Ends the whole job within `grace`. Called when the lock is lost.
    pub fn lose(&self, grace: Duration) {
        self.plan.shared.stop_by(BootTime::now() + grace);
        self.parent.wake_guard();
    }

    /// Sends `signal` to the job and requires its whole group to end. Returns false if there is no job yet. Unlike a
    /// signal to the wrapper, this does not suggest that the host is going down, so it does not set
    /// [`JobEnd::wrapper_signalled`].
    pub fn stop(&mut self, signal: i32) -> bool {
        let leader = self.pid();
        let is_there = self.parent.may_signal(leader);
        if is_there {
            self.plan.shared.require_end(MustEnd::Group);
            self.forwarder.send(signal, leader);
            if Process::is_stopped(leader) {
                sys::send(leader, libc::SIGCONT);
            }
            self.parent.wake_guard();
        }
        is_there
    }

    /// Ends the whole job as at a time limit. Returns false if there is no job yet.
    pub fn force_end(&self) -> bool {
        let is_there = self.pid() != 0;
        if is_there {
            self.plan.shared.force_end();
            self.parent.wake_guard();
        }
        is_there
    }

    /// The job's first process; 0 while there is none.
    pub const fn pid(&self) -> i32 {
        self.state.pid()
    }

    pub fn left_behind(&self) -> usize {
        self.parent.tree(self.pid()).living_besides(self.pid())
    }

    /// Tells the guard to end. The caller can do something else before [`Self::wait_for_guard`].
    pub fn dismiss_guard(&self) {
        if let Parent::Guard(guard) = &self.parent {
            guard.dismiss();
        }
    }

    pub fn wait_for_guard(self) {
        if let Parent::Guard(guard) = self.parent {
            sys::wait_for(guard.pid);
        }
    }

    /// The job, or the guard for it, has had its own copies since its fork. Returns when to call it again.
    fn let_go_of_descriptors(&mut self) -> BootTime {
        if BootTime::now() >= self.lets_go_at {
            self.lets_go_at = BootTime::NEVER;
            if self.terminal.as_mut().is_none_or(Terminal::keep_open) {
                descriptors::let_go();
            }
        }
        self.lets_go_at
    }

    /// Reads the guard's reports or, without a guard, runs the shutdown step itself. Returns when to call it again.
    fn listen(&mut self) -> BootTime {
        self.receive_all();
        loop {
            let Parent::Wrapper { shutdown, .. } = &mut self.parent else { return BootTime::NEVER };
            let mut reports = Vec::new();
            let next = shutdown.step(&mut |report| reports.push(report));
            let must_end = self.plan.shared.must_end();
            // Read the channel first: the job's `Started` must be handled before an `Ended` in `reports`.
            self.receive_all();
            for report in reports {
                self.receive(report);
            }
            if self.plan.shared.must_end() == must_end {
                return next;
            }
        }
    }

    fn receive_all(&mut self) {
        while let Some(channel) = self.parent.channel() {
            match channel.receive() {
                Ok(report) => self.receive(report),
                Err(TryRecvError::Empty) => return,
                Err(TryRecvError::Disconnected) => match &mut self.parent {
                    Parent::Guard(guard) => {
                        sys::wait_for(guard.pid);
                        self.adopt();
                    }
                    // The job's end of the channel closes when it execs or dies.
                    Parent::Wrapper { job, .. } => *job = None,
                },
            }
        }
    }

    fn receive(&mut self, report: Report) {
        match (report, self.state.phase) {
            (Report::Started(pid), JobPhase::Starting) => self.state.phase = JobPhase::Running(pid),
            (Report::NotRun(reason), _) => self.state.phase = JobPhase::Failed(reason),
            (Report::Ended(_), JobPhase::Starting) if BootTime::now() >= self.plan.shared.term_at() => {
                self.state.phase = JobPhase::Failed(JobEndReason::NeverStarted);
            }
            // The pre-forked process was killed while it waited for the lock. It still had the guard's process name, so
            // report a killed guard.
            (Report::Ended(_), JobPhase::Starting) => {
                self.state.phase = JobPhase::Failed(JobEndReason::NoGuard);
            }
            (Report::Ended(status), JobPhase::Running(pid)) => {
                let now = BootTime::now();
                // If the lease ran out before the process could exec, the command never started.
                let was_waiting = now >= self.plan.shared.term_at() && self.plan.shared.forbid_start();
                self.state.phase = if was_waiting {
                    JobPhase::Failed(JobEndReason::NeverStarted)
                } else {
                    JobPhase::Ended(pid, status)
                };
                if self.last_request.is_some_and(|(signal, at)| status.may_come_of(signal, now.after(at))) {
                    self.end_was_asked_for();
                }
            }
            (Report::Stopped(signal), JobPhase::Running(pid)) => {
                if self.forwarder.follows_stop(signal) {
                    self.plan.shared.set_follows_stop(true);
                    // Do not stop if the job has already been resumed. If it is resumed later, the guard resumes us too.
                    if Process::is_stopped(pid) {
                        sys::stop_as(signal);
                    }
                    self.plan.shared.set_follows_stop(false);
                }
            }
            (Report::Termed(Trigger::Lease), _) => {
                if !std::mem::replace(&mut self.state.lease_ended_it, true)
                    && self.state.reason_at_adoption.is_none()
                {
                    self.events.push_back(JobEvent::Termed(Trigger::Lease));
                }
            }
            (Report::Termed(trigger), _) => {
                let is_first = !self.state.lease_ended_it && self.state.reason_at_adoption.is_none();
                if is_first && self.state.cut_off.replace(trigger).is_none() {
                    self.events.push_back(JobEvent::Termed(trigger));
                }
            }
            (Report::Killed(Trigger::TimeLimit | Trigger::Force), _) => {
                self.state.cut_down = true;
                self.survives_at = BootTime::now() + UNKILLABLE;
            }
            (Report::Killed(Trigger::Lease), _) => {
                self.state.lease_ended_it = true;
                self.state.killed_at.get_or_insert_with(BootTime::now);
            }
            (Report::LeftoversKilled, _) => self.state.killed_at = Some(BootTime::now()),
            (Report::AllEnded(must_end), _) => {
                self.state.has_ended = self.state.has_ended.max(Some(must_end));
            }
            (Report::Started(_) | Report::Ended(_) | Report::Stopped(_), _) => {}
        }
    }

    /// Handles all pending signals. Returns whether SIGCHLD was among them.
    fn take_signals(&mut self, signals: &mut Signals) -> bool {
        let mut arrived = signals.take_all();
        if let Parent::Guard(guard) = &self.parent {
            // A SIGCONT from the guard is meant for the wrapper only: do not forward it.
            arrived.retain(|arrived| (arrived.signal, arrived.sender) != (libc::SIGCONT, Some(guard.pid)));
        }
        if !self.holds {
            // Read reports after signals: if the job has still not started, it cannot have received these signals through
            // its process group.
            self.receive_all();
        }
        let (starting, leader) = (matches!(self.state.phase, JobPhase::Starting), self.pid());
        let child_changed = arrived.iter().any(|arrived| arrived.signal == libc::SIGCHLD);
        // The wait for the lock discards SIGCHLD, so at the start the guard may be stopped without our knowing.
        if child_changed || starting {
            self.parent.look_after_children(leader);
        }
        arrived.retain(|arrived| !arrived.is_about_a_child());
        let reachable = Some(leader).filter(|leader| self.parent.may_signal(*leader));
        let not_in_group = starting || self.holds;
        let requests = self.forwarder.forward(arrived, not_in_group, reachable, self.terminal.as_ref());
        if self.holds && !starting {
            // The job has joined our group and we have forwarded the earlier signals, so let it exec. It still blocks all
            // signals, so the kernel merges a standard signal that it received twice.
            self.holds = false;
            self.plan.shared.let_go(Hold::Wrapper);
        }
        for signal in requests {
            let hung_up = signal == libc::SIGHUP && self.terminal.as_ref().is_some_and(Terminal::is_hung_up);
            if signal == libc::SIGTERM || hung_up || matches!(self.state.phase, JobPhase::Ended(..)) {
                self.end_was_asked_for();
            } else {
                // The job may survive this signal: a daemon reloads on HUP, a prompt discards its line on INT. Decide
                // later, from the exit status.
                self.last_request = Some((signal, BootTime::now()));
            }
        }
        child_changed
    }

    /// Records that a signal asked the job to terminate. Its whole group must then end, not only the leader.
    fn end_was_asked_for(&mut self) {
        self.state.wrapper_signalled = true;
        self.plan.shared.require_end(MustEnd::Group);
        self.parent.wake_guard();
    }
}
