//! The wrapper's main thread while there is a job.
//!
//! It passes signals on, stops when the job is stopped, and hears from the job's parent what the job does. The guard ends
//! the job when the lease ends. If the guard is late, this process kills the job; if the guard is dead, it takes the
//! guard's place. It talks to no server and prints nothing: a [`JobEvent`] tells the caller what has happened.

use super::end::{End, EndReason, JobStatus};
use super::forward::Forwarder;
use super::launch::{Group, Plan};
use super::message::Report;
use super::parent::{Backstop, Due, Parent};
use super::process::Process;
use super::shared_state::{Hold, MustEnd};
use super::shutdown::Shutdown;
use super::signals::{Arrived, Signals};
use super::sys::{self, Alarm};
use super::terminal::Terminal;
use super::tree::{OtherChildren, Snapshot, Spare};
use crate::clock::BootTime;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::mpsc::TryRecvError;
use std::time::Duration;

/// How long after its KILL a job may take to disappear. That is longer than guards of runs inside it are spared.
const UNKILLABLE: Duration = Duration::from_secs(3);

/// A job that was started.
pub struct Job {
    plan: Plan,
    parent: Parent,
    others: OtherChildren,
    alarm: Alarm,
    terminal: Option<Terminal>,
    forwarder: Forwarder,
    backstop: Backstop,
    snapshot: Snapshot,
    /// The job waits for [`Hold::Wrapper`].
    holds: bool,
    phase: Phase,
    /// A signal has asked the job to end, and that is why it ends or has ended.
    stop_requested: bool,
    /// The last signal that may have asked for it, and when it came.
    last_request: Option<(i32, BootTime)>,
    has_ended: Option<MustEnd>,
    /// The job was told to end because its lease ends or is lost.
    lease_ended_it: bool,
    /// When we heard that a process of the job was sent KILL.
    killed_at: Option<BootTime>,
    /// Why the job ends or has ended, as it was known when the guard died. `None` while the guard lives.
    reason_at_adoption: Option<EndReason>,
    event: Option<JobEvent>,
}

/// How far the job is, as its parent has reported.
#[derive(Clone, Copy, Debug)]
enum Phase {
    /// Its parent was told to start it.
    Starting,
    /// Its first process has this pid.
    Running(i32),
    /// The first process has ended; others may be cleaning up.
    Ended(i32, JobStatus),
    /// It never ran.
    Failed(EndReason),
}

/// What [`Job::next`] came back for.
#[derive(Clone, Copy, Debug)]
pub enum JobEvent {
    /// `event_fd` is readable, or it is `until`.
    Woken,
    /// The lease runs out or the lock is lost: the job was just told to end.
    Termed,
    /// The guard died, and we are ending the job.
    GuardDied,
    /// Nothing is left of the job that had to end.
    Over(End),
}

impl Job {
    /// A job that is being started. `early` came before there was a job.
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
            snapshot: Snapshot::default(),
            holds: plan.group == Group::Shared,
            phase: Phase::Starting,
            stop_requested: false,
            last_request: None,
            has_ended: None,
            lease_ended_it: false,
            killed_at: None,
            reason_at_adoption: None,
            event: None,
        }
    }

    /// Waits for the next event. `event_fd` and `until` are the caller's: they end the wait, too.
    pub fn next(&mut self, signals: &mut Signals, event_fd: BorrowedFd<'_>, until: BootTime) -> JobEvent {
        loop {
            let next = self.listen();
            if let Some(event) = self.event.take() {
                return event;
            }
            // First: the job may have ended by a key (^C) whose signal we get as well, and then its whole group has to end.
            let child_changed = self.take_signals(signals);
            if child_changed && matches!(self.parent, Parent::Wrapper { .. }) {
                // The child may have changed after `listen`, and no second signal will wake us for it.
                continue;
            }
            if let Some(end) = self.end() {
                if let Some(terminal) = self.terminal.as_ref().filter(|_| end.was_killed()) {
                    terminal.restore();
                }
                return JobEvent::Over(end);
            }
            let next = next.min(self.check_deadline());
            let fds = [Some(event_fd), Some(signals.fd()), self.parent.channel().map(AsFd::as_fd)];
            if self.alarm.wait(next.min(until), fds) || BootTime::now() >= until {
                return JobEvent::Woken;
            }
        }
    }

    /// The lock is lost: all of the job has to end, after `grace` at the latest.
    pub fn lose(&self, grace: Duration) {
        self.plan.shared.stop_by(BootTime::now() + grace);
        self.parent.wake_guard();
    }

    /// Sends the job `signal`, and waits for the end of its whole group. Unlike a signal to this process, that says nothing
    /// about this host: it was the job's run. False: there is no job yet.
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

    /// The job's first process; 0 while there is none.
    pub const fn pid(&self) -> i32 {
        match self.phase {
            Phase::Running(pid) | Phase::Ended(pid, _) => pid,
            Phase::Starting | Phase::Failed(_) => 0,
        }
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

    /// Reads what the job's parent reports, or does the parent's work. Gives the moment of the next look.
    fn listen(&mut self) -> BootTime {
        self.receive_all();
        loop {
            let Parent::Wrapper { shutdown, .. } = &mut self.parent else { return BootTime::NEVER };
            let mut reports = Vec::new();
            let next = shutdown.step(&mut |report| reports.push(report));
            let must_end = self.plan.shared.must_end();
            // A job that has ended meanwhile has reported its start before that.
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
                    // The job was executed, or is dead.
                    Parent::Wrapper { job, .. } => *job = None,
                },
            }
        }
    }

    fn receive(&mut self, report: Report) {
        match (report, self.phase) {
            (Report::Started(pid), Phase::Starting) => self.phase = Phase::Running(pid),
            (Report::NotRun(reason), _) => self.phase = Phase::Failed(reason),
            // The job's process was killed while it waited for the lock, when it still had the guard's name.
            (Report::Ended(_), Phase::Starting) => self.phase = Phase::Failed(EndReason::NoGuard),
            (Report::Ended(status), Phase::Running(pid)) => {
                let now = BootTime::now();
                // It was killed with its lease while it waited to be executed.
                let was_waiting = now >= self.plan.shared.term_at() && self.plan.shared.forbid_start();
                self.phase = Phase::Ended(pid, status);
                if was_waiting {
                    self.phase = Phase::Failed(EndReason::NeverStarted);
                }
                if self.last_request.is_some_and(|(signal, at)| status.may_come_of(signal, now.after(at))) {
                    self.end_was_asked_for();
                }
            }
            (Report::Stopped(signal), Phase::Running(pid)) => {
                if self.forwarder.follows_stop(signal) {
                    self.plan.shared.set_follows_stop(true);
                    // The job may have been continued since. If that happens later, the guard continues this process.
                    if Process::is_stopped(pid) {
                        sys::stop_as(signal);
                    }
                    self.plan.shared.set_follows_stop(false);
                }
            }
            (Report::Termed, _) => {
                if !std::mem::replace(&mut self.lease_ended_it, true) && self.reason_at_adoption.is_none() {
                    self.event = Some(JobEvent::Termed);
                }
            }
            (Report::Killed, _) => {
                self.lease_ended_it = true;
                self.killed_at.get_or_insert_with(BootTime::now);
            }
            (Report::LeftoversKilled, _) => self.killed_at = Some(BootTime::now()),
            (Report::AllEnded(must_end), _) => self.has_ended = self.has_ended.max(Some(must_end)),
            (Report::Started(_) | Report::Ended(_) | Report::Stopped(_), _) => {}
        }
    }

    /// Acts on all signals that have come. True: a child has changed.
    fn take_signals(&mut self, signals: &mut Signals) -> bool {
        let mut arrived = signals.take_all();
        if let Parent::Guard(guard) = &self.parent {
            // The guard continues us, not the job.
            arrived.retain(|arrived| (arrived.signal, arrived.sender) != (libc::SIGCONT, Some(guard.pid)));
        }
        if !self.holds {
            // After the signals were read: if there is still no job, it cannot have got them with its group.
            self.receive_all();
        }
        let (starting, leader) = (matches!(self.phase, Phase::Starting), self.pid());
        let child_changed = arrived.iter().any(|arrived| arrived.signal == libc::SIGCHLD);
        // While there was no job, the wait for the lock has read SIGCHLD: the guard may have been stopped since then.
        if child_changed || starting {
            self.parent.look_after_children(leader);
        }
        arrived.retain(|arrived| arrived.signal != libc::SIGCHLD);
        let reachable = Some(leader).filter(|leader| self.parent.may_signal(*leader));
        let not_in_group = starting || self.holds;
        let requests = self.forwarder.pass_on(arrived, not_in_group, reachable, self.terminal.as_ref());
        if self.holds && !starting {
            // The job is in our group by now, and has just got the signals that came before. It has handled none yet, so one
            // that it got twice counts once.
            self.holds = false;
            self.plan.shared.let_go(Hold::Wrapper);
        }
        for signal in requests {
            let hung_up = signal == libc::SIGHUP && self.terminal.as_ref().is_some_and(Terminal::is_hung_up);
            if signal == libc::SIGTERM || hung_up || matches!(self.phase, Phase::Ended(..)) {
                self.end_was_asked_for();
            } else {
                // A daemon may only read its settings again, and a prompt drop a line. How the job ends will tell.
                self.last_request = Some((signal, BootTime::now()));
            }
        }
        child_changed
    }

    /// The job's whole group has to end, not the leader alone.
    fn end_was_asked_for(&mut self) {
        self.stop_requested = true;
        self.plan.shared.require_end(MustEnd::Group);
        self.parent.wake_guard();
    }

    /// What this process does itself when the lease ends, besides the guard. Gives the moment of the next look.
    fn check_deadline(&mut self) -> BootTime {
        let gives_up = self.killed_at.map_or(BootTime::NEVER, |at| at + UNKILLABLE);
        let Parent::Guard(guard) = &self.parent else { return gives_up };
        let (shared, again) = (self.plan.shared, self.plan.policy.half_margin);
        let (now, term_at) = (BootTime::now(), shared.term_at());
        if matches!(self.phase, Phase::Starting) {
            // Wrapper or guard may have been stopped before the guard forked the job.
            if now >= term_at && shared.forbid_start() {
                self.phase = Phase::Failed(EndReason::NeverStarted);
                return now;
            }
            return term_at.max(now + again);
        }
        if !self.plan.policy.stops_on_loss || self.only_leftovers_live() {
            return gives_up;
        }
        let (deadline, guard, leader) = (shared.deadline(), guard.pid, self.pid());
        match self.backstop.due(now, deadline, again) {
            Due::Nothing => {
                let others = OtherChildren::default();
                let next = self.snapshot.read(deadline, guard, leader, &others).min(gives_up);
                if now < term_at {
                    return next.min(term_at);
                }
                if !self.lease_ended_it {
                    self.parent.wake_guard();
                }
                return next;
            }
            Due::KillKnown => {
                // Also if the lease is extended now.
                shared.stop_by(now);
                self.receive(Report::Termed);
                self.receive(Report::Killed);
                // No other process can have the leader's pid and group: the guard lives, and has not reaped it.
                if matches!(self.phase, Phase::Running(_)) {
                    if self.plan.group == Group::Own {
                        sys::send(-leader, libc::SIGKILL);
                    }
                    sys::send(leader, libc::SIGKILL);
                }
                self.snapshot.kill(Spare::None);
                self.parent.wake_guard();
            }
            Due::Wait => {}
            Due::KillTree { guard_hangs } => self.parent.replace_guard(leader, guard_hangs),
        }
        now + again
    }

    /// Whether the leader has ended, and what it has left behind may live on.
    fn only_leftovers_live(&self) -> bool {
        matches!(self.phase, Phase::Ended(..)) && self.plan.shared.must_end() == MustEnd::Leader
    }

    /// The guard is dead. The kernel has sent KILL to the leader, and this process has got the others as its children: ends
    /// them.
    fn adopt(&mut self) {
        if matches!(self.phase, Phase::Starting | Phase::Running(_)) && self.plan.shared.forbid_start() {
            // If the guard had forked the job, that process has died before it was executed.
            self.phase = Phase::Failed(EndReason::NoGuard);
        }
        self.reason_at_adoption = Some(match self.phase {
            _ if self.lease_ended_it => EndReason::Lease,
            Phase::Ended(..) => EndReason::Itself,
            _ => EndReason::GuardKilled,
        });
        let mut shutdown = Shutdown::new(self.plan, self.pid(), self.others.clone());
        if !self.only_leftovers_live() {
            shutdown.end_now();
            if !self.lease_ended_it && self.pid() != 0 {
                self.event = Some(JobEvent::GuardDied);
            }
        }
        self.parent = Parent::Wrapper { shutdown: Box::new(shutdown), job: None };
    }

    /// How the job ended, once it has.
    fn end(&self) -> Option<End> {
        let status = if let Phase::Ended(_, status) = self.phase { Some(status) } else { None };
        let reason = match self.phase {
            Phase::Failed(reason) => reason,
            Phase::Ended(_, status) if self.has_ended >= Some(self.plan.shared.must_end()) => {
                status.reason(self.lease_ended_it, self.reason_at_adoption)
            }
            _ if self.killed_at.is_some_and(|at| BootTime::now() >= at + UNKILLABLE) => {
                if sys::may_signal(self.pid()) { EndReason::Unkillable } else { EndReason::AnotherUser }
            }
            _ => return None,
        };
        Some(End { reason, status, stop_requested: self.stop_requested })
    }
}
