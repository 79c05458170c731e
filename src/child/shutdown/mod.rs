//! Ends a job: finds out which of its processes live, and which of them must get TERM or KILL now.
//!
//! The job's parent does this: the guard, or the wrapper (`--no-guard`, or when the guard died).
//! [`Shutdown::reap_and_send_due_signals`] makes all decisions from the shared state and the clock;
//! it never waits.
//!
//! | [`TerminationTrigger`] | TERM to every process | KILL |
//! |---|---|---|
//! | the lease runs out | its grace before the deadline | at the deadline |
//! | the lock is lost, the wrapper has died | at once | after that grace |
//! | the time limit, `stop --force` | then | after `--kill-after` |
//!
//! If several apply, TERM is sent once and the first KILL wins. Otherwise the leader's end decides:
//! see `leftovers`.
//!
//! With `--signal-main`, only the leader gets that TERM. The others get theirs after the leader has
//! ended: at once if a signal killed it, and otherwise halfway to their KILL. The times of KILL do
//! not change.

mod clear_up;

use super::end::{JobStatus, TerminationTrigger};
use super::launch::JobPlan;
use super::leftovers::{RestOfGroupAction, action_for_rest_of_group};
use super::message::Report;
use super::shared_state::{Cutoff, EndScope};
use super::sys;
use super::tree::{NonJobChildren, ProcessTree, SparedProcesses, TreeSnapshot};
use crate::clock::BootTime;
use nix::unistd::getpid;
use std::time::Duration;

/// The initial delay between rounds of KILL. Each round catches the processes that were forked
/// since the last round.
const INITIAL_KILL_RETRY_DELAY: Duration = Duration::from_millis(2);

/// The maximum delay between rounds of KILL.
const MAX_KILL_RETRY_DELAY: Duration = Duration::from_millis(20);

/// The interval at which KILL is repeated for a job that keeps surviving it while the lock is still
/// held. The quicker rounds of KILL end once the job has survived for this long after the grace
/// period of nested guards.
const SURVIVOR_KILL_INTERVAL: Duration = Duration::from_secs(1);

/// The first interval between checks for processes that remain after the leader has ended.
const INITIAL_LEFTOVER_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The longest interval between checks for processes that remain after the leader has ended.
const MAX_LEFTOVER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long the guards of nested runs are spared from KILL, so that they can release their own
/// locks. This applies only while our own lease lasts.
const NESTED_GUARD_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// When and how the leader has ended.
#[derive(Clone, Copy)]
struct LeaderEnd {
    at: BootTime,
    status: JobStatus,
}

/// When the whole job was first sent KILL, and the reason that was last reported for it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct SentKillState {
    first_sent_at: BootTime,
    last_reported_trigger: TerminationTrigger,
}

pub(super) struct Shutdown {
    plan: JobPlan,
    /// The job's first process, which is not reaped until this value is dropped.
    leader: i32,
    other_children: NonJobChildren,
    leader_end: Option<LeaderEnd>,
    ended_scope: Option<EndScope>,
    /// The job has been told to end because of its lease.
    lease_term_sent: bool,
    /// When and why the job was told to end while it still had its lock.
    cutoff: Option<Cutoff>,
    kill_record: Option<SentKillState>,
    leftovers_killed: bool,
    /// The processes besides the leader have been sent TERM by us.
    rest_was_signalled: bool,
    /// The processes (pid) and groups (negative id) that [`Self::terminate_other_groups`] has
    /// signalled.
    signalled_targets: Vec<i32>,
    /// Whether the wrapper or the guard has died. The job is then ended when its lease ends, even
    /// with `--on-lost warn`.
    is_abandoned: bool,
    poll_interval: Duration,
    kill_delay: Duration,
    snapshot: TreeSnapshot,
}

impl Shutdown {
    pub(super) fn new(plan: JobPlan, leader: i32, other_children: NonJobChildren) -> Self {
        Self {
            plan,
            leader,
            other_children,
            leader_end: None,
            ended_scope: None,
            lease_term_sent: false,
            cutoff: None,
            kill_record: None,
            leftovers_killed: false,
            rest_was_signalled: false,
            signalled_targets: Vec::new(),
            is_abandoned: false,
            poll_interval: INITIAL_LEFTOVER_POLL_INTERVAL,
            kill_delay: INITIAL_KILL_RETRY_DELAY,
            snapshot: TreeSnapshot::default(),
        }
    }

    /// Called when the wrapper has died. Ends the job if it is still running, since the lease is no
    /// longer renewed and the guard will release the lock.
    pub(super) fn handle_wrapper_death(&mut self, send_report: &mut dyn FnMut(Report)) {
        self.check_leader_and_reap(send_report);
        // If the leader was killed along with the wrapper (`kill -9 %1`), the rest of the job must
        // end too.
        let by_itself =
            matches!(self.leader_end, Some(LeaderEnd { status: JobStatus::Exited(_), .. }));
        if !by_itself || self.plan.shared.scope_that_must_end() != EndScope::Leader {
            self.plan.shared.require_job_dead_by(BootTime::now() + self.plan.policy.grace);
        }
        self.is_abandoned = true;
    }

    /// Called when the guard has died, which kills the leader. Makes the next step kill the rest of
    /// the job.
    pub(super) fn handle_guard_death(&mut self) {
        self.plan.shared.require_job_dead_by(BootTime::now());
        self.lease_term_sent = true;
        self.is_abandoned = true;
    }

    /// Whether all processes that must end have ended. Checks only the leader;
    /// [`Self::reap_and_send_due_signals`] checks the others.
    pub(super) fn check_whether_job_is_over(
        &mut self,
        send_report: &mut dyn FnMut(Report),
    ) -> bool {
        self.check_leader_and_reap(send_report);
        if self.leader_end.is_some() && self.plan.shared.scope_that_must_end() == EndScope::Leader {
            self.report_scope_ended(EndScope::Leader, send_report);
        }
        self.all_ended()
    }

    fn all_ended(&self) -> bool {
        self.ended_scope >= Some(self.plan.shared.scope_that_must_end())
    }

    fn report_scope_ended(&mut self, what: EndScope, send_report: &mut dyn FnMut(Report)) {
        if self.ended_scope < Some(what) {
            self.ended_scope = Some(what);
            send_report(Report::AllEnded(what));
        }
    }

    /// Reaps processes and sends any signals that are due. Returns when to call it again.
    pub(super) fn reap_and_send_due_signals(
        &mut self,
        send_report: &mut dyn FnMut(Report),
    ) -> BootTime {
        if self.check_whether_job_is_over(send_report) {
            return BootTime::NEVER;
        }
        let next = self.enforce_deadlines(send_report);
        let again = self.end_remaining_processes(send_report);
        if self.all_ended() { BootTime::NEVER } else { next.min(again) }
    }

    /// Sends TERM to the whole job when its lease runs out, at its time limit, or after
    /// `stop --force`, and later sends KILL. Returns the time of the next call.
    fn enforce_deadlines(&mut self, send_report: &mut dyn FnMut(Report)) -> BootTime {
        let now = BootTime::now();
        let deadline = self.lease_deadline();
        let next = self
            .terminate_if_lease_ends(now, deadline, send_report)
            .min(self.terminate_if_timed_out_or_forced(now, send_report));
        if now >= deadline {
            return self.kill_tree(TerminationTrigger::Lease, send_report);
        }
        let due = deadline.min(self.kill_time_after_cutoff());
        match self.cutoff {
            Some(Cutoff { trigger, .. }) if now >= due => {
                self.kill_tree(trigger, send_report).min(next).min(deadline)
            }
            _ if due == BootTime::NEVER => next,
            _ => self
                .snapshot
                .scan_if_due(due, getpid().as_raw(), self.leader, &self.other_children)
                .min(next),
        }
    }

    /// Sends TERM when the lease runs out or is lost. Returns when to call it again.
    fn terminate_if_lease_ends(
        &mut self,
        now: BootTime,
        deadline: BootTime,
        send_report: &mut dyn FnMut(Report),
    ) -> BootTime {
        if self.lease_term_sent || deadline == BootTime::NEVER {
            return BootTime::NEVER;
        }
        let term_at = self.plan.shared.term_at();
        if now < term_at.min(deadline) && !self.plan.shared.is_losing_lock() {
            return term_at;
        }
        self.lease_term_sent = true;
        send_report(Report::TermSent(TerminationTrigger::Lease));
        // Once the job has been sent TERM it must end, even if a renewal in flight succeeds.
        self.plan.shared.require_job_dead_by(deadline);
        // Skip TERM if the time limit or `stop --force` has already sent one, because a second TERM
        // could abort the job's clean-up.
        if self.cutoff.is_none() {
            self.send_termination_signal();
        }
        BootTime::NEVER
    }

    /// Sends TERM at the time limit, or after `stop --force`. Returns when to call it again.
    fn terminate_if_timed_out_or_forced(
        &mut self,
        now: BootTime,
        send_report: &mut dyn FnMut(Report),
    ) -> BootTime {
        if self.cutoff.is_some() {
            return BootTime::NEVER;
        }
        let Some(Cutoff { at, trigger }) = self.plan.shared.cutoff() else {
            // The job stores its time limit when it starts, and it has not started yet. So the
            // limit cannot be reached before its full length has passed from now.
            return self.plan.policy.time_limit.map_or(BootTime::NEVER, |limit| now + limit);
        };
        if now < at {
            return at;
        }
        // The time limit does not apply if the command's first process has already ended.
        // `end_remaining_processes` then ends the processes that the command has left behind.
        if trigger == TerminationTrigger::Force || self.leader_end.is_none() {
            self.cutoff = Some(Cutoff { at, trigger });
            self.plan.shared.require_end(EndScope::Tree);
            send_report(Report::TermSent(trigger));
            if !self.lease_term_sent {
                self.send_termination_signal();
            }
        }
        BootTime::NEVER
    }

    /// Sends TERM, and CONT so that stopped processes can act on it. With `--signal-main`, a living
    /// leader is the only one to get TERM.
    fn send_termination_signal(&mut self) {
        let signal = self.plan.policy.term_signal;
        if self.plan.policy.leader_only && self.leader_end.is_none() {
            self.plan.shared.set_leader_only_signal(signal);
            sys::send_signal(self.leader, signal);
            self.signal_all_processes(&[libc::SIGCONT]);
        } else {
            self.rest_was_signalled = true;
            self.signal_all_processes(&[signal, libc::SIGCONT]);
        }
    }

    /// Sends each of `signals` to the job's process group, and to the job's processes outside that
    /// group. The latter are skipped if the scan for them lasts until KILL is due.
    fn signal_all_processes(&self, signals: &[i32]) {
        let group = self.has_own_group().then_some(self.leader);
        let tree = self.scan_tree_until_kill_deadline();
        for &signal in signals {
            if let Some(group) = group {
                sys::send_signal(-group, signal);
            }
            if let Some(tree) = &tree {
                // The job of a nested run normally gets the signal from its own wrapper, so it is
                // skipped here. Three signals go to it directly: KILL and STOP, which a wrapper
                // cannot forward, and CONT, which the job may need even if its wrapper was not
                // stopped.
                let is_direct = matches!(signal, libc::SIGKILL | libc::SIGSTOP | libc::SIGCONT);
                tree.send_signal(
                    signal,
                    group,
                    if is_direct { SparedProcesses::Guards } else { SparedProcesses::NestedJobs },
                );
            }
        }
    }

    /// Sends KILL to all processes of the job, and returns when to repeat that. The process group
    /// and the processes from the earlier scan are killed first, so that they cannot fork during
    /// the scan for the remaining processes.
    fn kill_tree(
        &mut self,
        trigger: TerminationTrigger,
        send_report: &mut dyn FnMut(Report),
    ) -> BootTime {
        let now = BootTime::now();
        let killed_at = self.kill_record.map_or(now, |record| record.first_sent_at);
        let record = SentKillState { first_sent_at: killed_at, last_reported_trigger: trigger };
        if self.kill_record.replace(record) != Some(record) {
            send_report(Report::KillSent(trigger));
        }
        let spares_guards =
            now < self.plan.shared.kill_at().min(killed_at + NESTED_GUARD_GRACE_PERIOD);
        let spare = if spares_guards { SparedProcesses::Guards } else { SparedProcesses::None };
        if self.has_own_group() {
            sys::send_signal(-self.leader, libc::SIGKILL);
        }
        self.snapshot.kill(spare);
        let tree = self.scan_process_tree();
        tree.send_signal(libc::SIGKILL, None, spare);
        if self.leader_end.is_some() && !tree.may_have_processes_besides(self.leader) {
            self.report_scope_ended(EndScope::Tree, send_report);
        }
        self.kill_delay = (self.kill_delay * 2).min(MAX_KILL_RETRY_DELAY);
        let survives = trigger != TerminationTrigger::Lease
            && now >= killed_at + NESTED_GUARD_GRACE_PERIOD + SURVIVOR_KILL_INTERVAL;
        let delay = if survives { SURVIVOR_KILL_INTERVAL } else { self.kill_delay };
        BootTime::now() + delay
    }

    /// Returns when the job gets KILL. A scan of `/proc` must give up at that time, because on a
    /// busy machine a scan can outlast the lease.
    fn kill_deadline(&self) -> BootTime {
        self.lease_deadline().min(self.kill_time_after_cutoff())
    }

    fn kill_time_after_cutoff(&self) -> BootTime {
        self.cutoff.map_or(BootTime::NEVER, |cutoff| cutoff.at + self.plan.policy.kill_after)
    }

    fn lease_deadline(&self) -> BootTime {
        let is_enforced = self.plan.policy.stops_on_loss || self.is_abandoned;
        if is_enforced { self.plan.shared.job_kill_deadline() } else { BootTime::NEVER }
    }

    fn scan_tree_until_kill_deadline(&self) -> Option<ProcessTree> {
        ProcessTree::find_before(
            self.kill_deadline(),
            getpid().as_raw(),
            self.leader,
            &self.other_children,
        )
    }

    /// Scans `/proc` and returns all processes of the job.
    pub(super) fn scan_process_tree(&self) -> ProcessTree {
        ProcessTree::find(getpid().as_raw(), self.leader, &self.other_children)
    }

    /// Reports whether the leader has stopped or ended, without reaping it. Reaps dead orphans.
    fn check_leader_and_reap(&mut self, send_report: &mut dyn FnMut(Report)) {
        if self.leader_end.is_some() {
            return;
        }
        while let Some(signal) = sys::take_stop_signal(self.leader) {
            send_report(Report::Stopped(signal));
        }
        let Some(status) = sys::peek_exit_status(self.leader) else {
            return sys::reap_zombies(&[self.leader]);
        };
        self.leader_end = Some(LeaderEnd { at: BootTime::now(), status });
        let rest = action_for_rest_of_group(
            status,
            self.plan.shared.leader_only_signal(),
            self.plan.shared.scope_that_must_end(),
        );
        if rest != RestOfGroupAction::MayLive {
            self.plan.shared.require_end(EndScope::Group);
        }
        // If `--signal-main` has kept the signal from the other processes, do not signal them here.
        // `end_remaining_processes` does that, and also reaches those outside the group.
        if let RestOfGroupAction::GetsSignal(signal) = rest
            && !self.only_leader_was_signalled()
        {
            self.signal_rest_of_group(signal);
        }
        send_report(Report::Ended(status));
    }

    fn has_own_group(&self) -> bool {
        self.plan.has_own_group(self.leader)
    }
}

impl Drop for Shutdown {
    /// Reaps the leader, which allows its pid and group id to be reused.
    fn drop(&mut self) {
        sys::reap_zombie(self.leader);
    }
}
