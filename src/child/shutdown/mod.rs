//! Ends a job: finds out which of its processes live, and which of them must get TERM or KILL now.
//!
//! The job's parent does this: the guard, or the wrapper (`--no-guard`, or when the guard died).
//! [`Shutdown::step`] makes all decisions from the shared state and the clock; it never waits.
//!
//! | [`Trigger`] | TERM to every process | KILL |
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

use super::end::{JobStatus, Trigger};
use super::launch::JobPlan;
use super::leftovers::{RestOfGroup, rest_of_group};
use super::message::Report;
use super::shared_state::{Cutoff, EndScope};
use super::sys;
use super::tree::{OtherChildren, ProcessTree, SparedProcesses, TreeSnapshot};
use crate::clock::BootTime;
use nix::unistd::getpid;
use std::time::Duration;

/// The initial delay between rounds of KILL. Each round catches the processes that were forked
/// since the last round.
const INITIAL_KILL_DELAY: Duration = Duration::from_millis(2);

/// The maximum delay between rounds of KILL.
const MAX_KILL_DELAY: Duration = Duration::from_millis(20);

/// A job that has survived KILL for this long, while its lock is kept, gets KILL again at this
/// interval.
const SURVIVOR_KILL_INTERVAL: Duration = Duration::from_secs(1);

/// The initial polling interval while the group is cleaning up.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The maximum polling interval while the group is cleaning up.
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// If the job is killed before its lease ends, the guards of nested runs get this long to release
/// their own locks.
const NESTED_GUARD_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// When and how the leader has ended.
#[derive(Clone, Copy)]
struct LeaderEnd {
    at: BootTime,
    status: JobStatus,
}

/// What is known of the KILL signals that the whole job has been sent.
#[derive(Clone, Copy, PartialEq, Eq)]
struct KillRecord {
    first_sent_at: BootTime,
    last_reported_trigger: Trigger,
}

pub(super) struct Shutdown {
    plan: JobPlan,
    /// The job's first process, which is not reaped until this value is dropped.
    leader: i32,
    other_children: OtherChildren,
    leader_end: Option<LeaderEnd>,
    ended_scope: Option<EndScope>,
    /// The job has been told to end because of its lease.
    lease_term_sent: bool,
    /// When and why the job was told to end while it still had its lock.
    cutoff: Option<Cutoff>,
    kill_record: Option<KillRecord>,
    leftovers_killed: bool,
    /// The processes besides the leader have been sent TERM by us.
    rest_was_signalled: bool,
    /// The processes (pid) and groups (negative id) that [`Self::terminate_other_groups`] has
    /// signalled.
    signalled_targets: Vec<i32>,
    /// The wrapper or the guard is dead: the job ends with its lease, whatever `--on-lost` says.
    is_abandoned: bool,
    poll_interval: Duration,
    kill_delay: Duration,
    snapshot: TreeSnapshot,
}

impl Shutdown {
    pub(super) fn new(plan: JobPlan, leader: i32, other_children: OtherChildren) -> Self {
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
            poll_interval: INITIAL_POLL_INTERVAL,
            kill_delay: INITIAL_KILL_DELAY,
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
        if !by_itself || self.plan.shared.must_end() != EndScope::Leader {
            self.plan.shared.stop_by(BootTime::now() + self.plan.policy.grace);
        }
        self.is_abandoned = true;
    }

    /// Called when the guard has died, which kills the leader. Makes the next step kill the rest of
    /// the job.
    pub(super) fn handle_guard_death(&mut self) {
        self.plan.shared.stop_by(BootTime::now());
        self.lease_term_sent = true;
        self.is_abandoned = true;
    }

    /// Whether all processes that must end have ended. Checks only the leader; [`Self::step`]
    /// checks the others.
    pub(super) fn is_over(&mut self, send_report: &mut dyn FnMut(Report)) -> bool {
        self.check_leader_and_reap(send_report);
        if self.leader_end.is_some() && self.plan.shared.must_end() == EndScope::Leader {
            self.report_scope_ended(EndScope::Leader, send_report);
        }
        self.all_ended()
    }

    fn all_ended(&self) -> bool {
        self.ended_scope >= Some(self.plan.shared.must_end())
    }

    fn report_scope_ended(&mut self, what: EndScope, send_report: &mut dyn FnMut(Report)) {
        if self.ended_scope < Some(what) {
            self.ended_scope = Some(what);
            send_report(Report::AllEnded(what));
        }
    }

    /// Reaps processes and sends any signals that are due. Returns when to call it again.
    pub(super) fn step(&mut self, send_report: &mut dyn FnMut(Report)) -> BootTime {
        if self.is_over(send_report) {
            return BootTime::NEVER;
        }
        let next = self.enforce_deadlines(send_report);
        let again = self.end_remaining_processes(send_report);
        if self.all_ended() { BootTime::NEVER } else { next.min(again) }
    }

    /// Sends TERM and later KILL to the whole job, as the module's table says. Returns when to call
    /// it again.
    fn enforce_deadlines(&mut self, send_report: &mut dyn FnMut(Report)) -> BootTime {
        let now = BootTime::now();
        let deadline = self.lease_deadline();
        let next = self
            .terminate_if_lease_ends(now, deadline, send_report)
            .min(self.terminate_if_cut_off(now, send_report));
        if now >= deadline {
            return self.kill_tree(Trigger::Lease, send_report);
        }
        let due = deadline.min(self.cutoff_deadline());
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
        send_report(Report::TermSent(Trigger::Lease));
        // Once the job has been sent TERM it must end, even if a renewal in flight succeeds.
        self.plan.shared.stop_by(deadline);
        // A second TERM could abort the clean-up.
        if self.cutoff.is_none() {
            self.terminate();
        }
        BootTime::NEVER
    }

    /// Sends TERM at the time limit, or after `stop --force`. Returns when to call it again.
    fn terminate_if_cut_off(
        &mut self,
        now: BootTime,
        send_report: &mut dyn FnMut(Report),
    ) -> BootTime {
        if self.cutoff.is_some() {
            return BootTime::NEVER;
        }
        let Some(Cutoff { at, trigger }) = self.plan.shared.cutoff() else {
            // The job sets its time limit when it starts, and it has not started yet.
            return self.plan.policy.time_limit.map_or(BootTime::NEVER, |limit| now + limit);
        };
        if now < at {
            return at;
        }
        // A command that has ended in time has not timed out, and `end_remaining_processes` ends
        // the processes that it has left behind.
        if trigger == Trigger::Force || self.leader_end.is_none() {
            self.cutoff = Some(Cutoff { at, trigger });
            self.plan.shared.require_end(EndScope::Tree);
            send_report(Report::TermSent(trigger));
            if !self.lease_term_sent {
                self.terminate();
            }
        }
        BootTime::NEVER
    }

    /// Sends TERM, and CONT so that stopped processes can act on it. With `--signal-main`, a living
    /// leader is the only one to get TERM.
    fn terminate(&mut self) {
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

    /// Signals the group, and, unless KILL is due first, the processes that have left the group.
    fn signal_all_processes(&self, signals: &[i32]) {
        let group = self.has_own_group().then_some(self.leader);
        let tree = self.tree_before_kill_deadline();
        for &signal in signals {
            if let Some(group) = group {
                sys::send_signal(-group, signal);
            }
            if let Some(tree) = &tree {
                // The wrapper of a nested run cannot pass KILL or STOP on, and its job may need
                // CONT even if that wrapper was not stopped.
                let is_direct = matches!(signal, libc::SIGKILL | libc::SIGSTOP | libc::SIGCONT);
                tree.send_signal(
                    signal,
                    group,
                    if is_direct { SparedProcesses::Guards } else { SparedProcesses::NestedJobs },
                );
            }
        }
    }

    /// Sends KILL to the whole tree. The group and the snapshot come first, so that they cannot
    /// fork during the scan for the remaining processes.
    fn kill_tree(&mut self, trigger: Trigger, send_report: &mut dyn FnMut(Report)) -> BootTime {
        let now = BootTime::now();
        let killed_at = self.kill_record.map_or(now, |record| record.first_sent_at);
        let record = KillRecord { first_sent_at: killed_at, last_reported_trigger: trigger };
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
        let tree = self.tree();
        tree.send_signal(libc::SIGKILL, None, spare);
        if self.leader_end.is_some() && !tree.may_have_processes_besides(self.leader) {
            self.report_scope_ended(EndScope::Tree, send_report);
        }
        self.kill_delay = (self.kill_delay * 2).min(MAX_KILL_DELAY);
        let survives = trigger != Trigger::Lease
            && now >= killed_at + NESTED_GUARD_GRACE_PERIOD + SURVIVOR_KILL_INTERVAL;
        let delay = if survives { SURVIVOR_KILL_INTERVAL } else { self.kill_delay };
        BootTime::now() + delay
    }

    /// Returns when the job gets KILL. A scan of `/proc` must give up at that time, because on a
    /// busy machine a scan can outlast the lease.
    fn kill_deadline(&self) -> BootTime {
        self.lease_deadline().min(self.cutoff_deadline())
    }

    fn cutoff_deadline(&self) -> BootTime {
        self.cutoff.map_or(BootTime::NEVER, |cutoff| cutoff.at + self.plan.policy.kill_after)
    }

    fn lease_deadline(&self) -> BootTime {
        let is_enforced = self.plan.policy.stops_on_loss || self.is_abandoned;
        if is_enforced { self.plan.shared.deadline() } else { BootTime::NEVER }
    }

    fn tree_before_kill_deadline(&self) -> Option<ProcessTree> {
        ProcessTree::find_before(
            self.kill_deadline(),
            getpid().as_raw(),
            self.leader,
            &self.other_children,
        )
    }

    /// All processes of the job.
    pub(super) fn tree(&self) -> ProcessTree {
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
        let rest = rest_of_group(
            status,
            self.plan.shared.leader_only_signal(),
            self.plan.shared.must_end(),
        );
        if rest != RestOfGroup::MayLive {
            self.plan.shared.require_end(EndScope::Group);
        }
        // `end_remaining_processes` signals the processes that `--signal-main` has spared, also
        // those outside the group.
        if let RestOfGroup::GetsSignal(signal) = rest
            && !self.rest_was_spared()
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
