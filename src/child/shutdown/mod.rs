//! Ends a job: finds out which of its processes live, and which of them must get TERM or KILL now.
//!
//! The job's parent does this: the guard, or the wrapper (`--no-guard`, or when the guard died). [`Shutdown::step`] makes
//! all decisions from the shared state and the clock; it never waits.
//!
//! | [`Trigger`] | TERM to every process | KILL |
//! |---|---|---|
//! | the lease runs out | its grace before the deadline | at the deadline |
//! | the lock is lost, the wrapper has died | at once | after that grace |
//! | the time limit, `stop --force` | then | after `--kill-after` |
//!
//! If several apply, TERM is sent once and the first KILL wins. Otherwise the leader's end decides: see `leftovers`.
//!
//! With `--signal-main`, only the leader gets that TERM. The others get theirs after the leader has ended: at once if a
//! signal killed it, and otherwise halfway to their KILL. The times of KILL do not change.

mod clear_up;

use super::end::{JobStatus, Trigger};
use super::launch::Plan;
use super::leftovers::{Rest, rest_of_group};
use super::message::Report;
use super::shared_state::MustEnd;
use super::sys;
use super::tree::{OtherChildren, ProcessTree, Snapshot, Spare};
use crate::clock::BootTime;
use nix::unistd::getpid;
use std::time::Duration;

/// Initial and maximum delay between rounds of KILL. Each round catches processes forked since the last one.
const KILL_DELAY: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(20));

/// A job that has survived KILL for this long, while its lock is kept, gets it again at this interval.
const SURVIVOR_DELAY: Duration = Duration::from_secs(1);

/// Initial and maximum polling interval while the group is cleaning up.
const LOOK_DELAY: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(50));

/// If the job is killed before its lease ends, the guards of nested runs get this long to release their own locks.
const FOR_GUARDS: Duration = Duration::from_secs(2);

pub(super) struct Shutdown {
    plan: Plan,
    /// The job's first process; unreaped until this is dropped.
    leader: i32,
    others: OtherChildren,
    /// When and how the leader has ended.
    leader_ended: Option<(BootTime, JobStatus)>,
    has_ended: Option<MustEnd>,
    /// The job has been told to end because of its lease.
    termed: bool,
    /// When and why it was told to end under its lock.
    cut_off: Option<(BootTime, Trigger)>,
    /// When the first KILL was sent, and the last reason that was reported for it.
    killed: Option<(BootTime, Trigger)>,
    leftovers_killed: bool,
    /// The processes besides the leader have been sent TERM by us.
    rest_termed: bool,
    /// The processes (pid) and groups (negative id) that [`Self::terminate_other_groups`] has signalled.
    signalled: Vec<i32>,
    /// The wrapper or the guard is dead: the job ends with its lease, whatever `--on-lost` says.
    abandoned: bool,
    look_delay: Duration,
    kill_delay: Duration,
    snapshot: Snapshot,
}

impl Shutdown {
    pub(super) fn new(plan: Plan, leader: i32, others: OtherChildren) -> Self {
        Self {
            plan,
            leader,
            others,
            leader_ended: None,
            has_ended: None,
            termed: false,
            cut_off: None,
            killed: None,
            leftovers_killed: false,
            rest_termed: false,
            signalled: Vec::new(),
            abandoned: false,
            look_delay: LOOK_DELAY.0,
            kill_delay: KILL_DELAY.0,
            snapshot: Snapshot::default(),
        }
    }

    /// Called when the wrapper has died. Ends the job if it is still running, since the lease is no longer renewed and
    /// the guard will release the lock.
    pub(super) fn abandon(&mut self, tell: &mut dyn FnMut(Report)) {
        self.reap(tell);
        // If the leader was killed along with the wrapper (`kill -9 %1`), the rest of the job must end too.
        let by_itself = matches!(self.leader_ended, Some((_, JobStatus::Exited(_))));
        if !by_itself || self.plan.shared.must_end() != MustEnd::Leader {
            self.plan.shared.stop_by(BootTime::now() + self.plan.policy.grace);
        }
        self.abandoned = true;
    }

    /// Called when the guard has died, which kills the leader. Makes the next step kill the rest of the job.
    pub(super) fn end_now(&mut self) {
        self.plan.shared.stop_by(BootTime::now());
        self.termed = true;
        self.abandoned = true;
    }

    /// Whether all processes that must end have ended. Checks only the leader; [`Self::step`] checks the others.
    pub(super) fn is_over(&mut self, tell: &mut dyn FnMut(Report)) -> bool {
        self.reap(tell);
        if self.leader_ended.is_some() && self.plan.shared.must_end() == MustEnd::Leader {
            self.note_ended(MustEnd::Leader, tell);
        }
        self.all_ended()
    }

    fn all_ended(&self) -> bool {
        self.has_ended >= Some(self.plan.shared.must_end())
    }

    fn note_ended(&mut self, what: MustEnd, tell: &mut dyn FnMut(Report)) {
        if self.has_ended < Some(what) {
            self.has_ended = Some(what);
            tell(Report::AllEnded(what));
        }
    }

    /// Reaps processes and sends any signals that are due. Returns when to call it again.
    pub(super) fn step(&mut self, tell: &mut dyn FnMut(Report)) -> BootTime {
        if self.is_over(tell) {
            return BootTime::NEVER;
        }
        let next = self.enforce_deadlines(tell);
        let again = self.clear_up(tell);
        if self.all_ended() { BootTime::NEVER } else { next.min(again) }
    }

    /// Sends TERM and later KILL to the whole job, as the module's table says. Returns when to call it again.
    fn enforce_deadlines(&mut self, tell: &mut dyn FnMut(Report)) -> BootTime {
        let (now, deadline) = (BootTime::now(), self.lease_deadline());
        let next = self.watch_lease(now, deadline, tell).min(self.watch_cutoff(now, tell));
        if now >= deadline {
            return self.kill_tree(Trigger::Lease, tell);
        }
        let due = deadline.min(self.cutoff_deadline());
        match self.cut_off {
            Some((_, trigger)) if now >= due => self.kill_tree(trigger, tell).min(next).min(deadline),
            _ if due == BootTime::NEVER => next,
            _ => self.snapshot.read(due, getpid().as_raw(), self.leader, &self.others).min(next),
        }
    }

    /// Sends TERM when the lease runs out or is lost. Returns when to call it again.
    fn watch_lease(&mut self, now: BootTime, deadline: BootTime, tell: &mut dyn FnMut(Report)) -> BootTime {
        if self.termed || deadline == BootTime::NEVER {
            return BootTime::NEVER;
        }
        let term_at = self.plan.shared.term_at();
        if now < term_at.min(deadline) && !self.plan.shared.is_losing_lock() {
            return term_at;
        }
        self.termed = true;
        tell(Report::Termed(Trigger::Lease));
        // Once the job has been sent TERM it must end, even if a renewal in flight succeeds.
        self.plan.shared.stop_by(deadline);
        // A second TERM could abort the clean-up.
        if self.cut_off.is_none() {
            self.terminate();
        }
        BootTime::NEVER
    }

    /// Sends TERM at the time limit, or after `stop --force`. Returns when to call it again.
    fn watch_cutoff(&mut self, now: BootTime, tell: &mut dyn FnMut(Report)) -> BootTime {
        if self.cut_off.is_some() {
            return BootTime::NEVER;
        }
        let Some((at, trigger)) = self.plan.shared.cutoff() else {
            // The job sets its limit as it starts, which it has not done yet.
            return self.plan.policy.time_limit.map_or(BootTime::NEVER, |limit| now + limit);
        };
        if now < at {
            return at;
        }
        // A command that has ended in time has not timed out, and `clear_up` ends what it has left.
        if trigger == Trigger::Force || self.leader_ended.is_none() {
            self.cut_off = Some((at, trigger));
            self.plan.shared.require_end(MustEnd::Tree);
            tell(Report::Termed(trigger));
            if !self.termed {
                self.terminate();
            }
        }
        BootTime::NEVER
    }

    /// Sends TERM, and CONT so that stopped processes can act on it. With `--signal-main`, a living leader is the only one
    /// to get TERM.
    fn terminate(&mut self) {
        let signal = self.plan.policy.term_signal;
        if self.plan.policy.leader_only && self.leader_ended.is_none() {
            self.plan.shared.set_only_leader_got(signal);
            sys::send(self.leader, signal);
            self.send_to_all(&[libc::SIGCONT]);
        } else {
            self.rest_termed = true;
            self.send_to_all(&[signal, libc::SIGCONT]);
        }
    }

    /// Signals the group, and, unless KILL is due first, the processes that have left the group.
    fn send_to_all(&self, signals: &[i32]) {
        let group = self.has_group().then_some(self.leader);
        let tree = self.tree_in_time();
        for &signal in signals {
            if let Some(group) = group {
                sys::send(-group, signal);
            }
            if let Some(tree) = &tree {
                // A wrapper cannot pass KILL or STOP on, and the job of one that was not stopped may need CONT.
                let is_direct = matches!(signal, libc::SIGKILL | libc::SIGSTOP | libc::SIGCONT);
                tree.send(signal, group, if is_direct { Spare::Guards } else { Spare::NestedJobs });
            }
        }
    }

    /// Sends KILL to the whole tree. The group and the snapshot come first, so that they cannot fork during the scan for
    /// the remaining processes.
    fn kill_tree(&mut self, trigger: Trigger, tell: &mut dyn FnMut(Report)) -> BootTime {
        let now = BootTime::now();
        let killed_at = self.killed.map_or(now, |(at, _)| at);
        if self.killed.replace((killed_at, trigger)) != Some((killed_at, trigger)) {
            tell(Report::Killed(trigger));
        }
        let spares_guards = now < self.plan.shared.kill_at().min(killed_at + FOR_GUARDS);
        let spare = if spares_guards { Spare::Guards } else { Spare::None };
        if self.has_group() {
            sys::send(-self.leader, libc::SIGKILL);
        }
        self.snapshot.kill(spare);
        let tree = self.tree();
        tree.send(libc::SIGKILL, None, spare);
        if self.leader_ended.is_some() && !tree.may_have_more_than(self.leader) {
            self.note_ended(MustEnd::Tree, tell);
        }
        self.kill_delay = (self.kill_delay * 2).min(KILL_DELAY.1);
        let survives = trigger != Trigger::Lease && now >= killed_at + FOR_GUARDS + SURVIVOR_DELAY;
        BootTime::now() + if survives { SURVIVOR_DELAY } else { self.kill_delay }
    }

    /// When the job gets KILL. A scan of `/proc` must give up then: on a busy machine it can outlast the lease.
    fn kill_due(&self) -> BootTime {
        self.lease_deadline().min(self.cutoff_deadline())
    }

    fn cutoff_deadline(&self) -> BootTime {
        self.cut_off.map_or(BootTime::NEVER, |(at, _)| at + self.plan.policy.kill_after)
    }

    fn lease_deadline(&self) -> BootTime {
        let is_enforced = self.plan.policy.stops_on_loss || self.abandoned;
        if is_enforced { self.plan.shared.deadline() } else { BootTime::NEVER }
    }

    fn tree_in_time(&self) -> Option<ProcessTree> {
        ProcessTree::find_before(self.kill_due(), getpid().as_raw(), self.leader, &self.others)
    }

    /// All processes of the job.
    pub(super) fn tree(&self) -> ProcessTree {
        ProcessTree::find(getpid().as_raw(), self.leader, &self.others)
    }

    /// Reports whether the leader has stopped or ended, without reaping it. Reaps dead orphans.
    fn reap(&mut self, tell: &mut dyn FnMut(Report)) {
        if self.leader_ended.is_some() {
            return;
        }
        while let Some(signal) = sys::stopped_by(self.leader) {
            tell(Report::Stopped(signal));
        }
        let Some(status) = sys::ended(self.leader) else { return sys::reap_zombies(&[self.leader]) };
        self.leader_ended = Some((BootTime::now(), status));
        let rest = rest_of_group(status, self.plan.shared.only_leader_got(), self.plan.shared.must_end());
        if rest != Rest::MayLive {
            self.plan.shared.require_end(MustEnd::Group);
        }
        // `clear_up` signals the processes that `--signal-main` has spared, also those outside the group.
        if let Rest::Gets(signal) = rest
            && !self.rest_was_spared()
        {
            self.signal_rest_of_group(signal);
        }
        tell(Report::Ended(status));
    }

    fn has_group(&self) -> bool {
        self.plan.has_own_group(self.leader)
    }
}

impl Drop for Shutdown {
    /// Reaps the leader, which allows its pid and group id to be reused.
    fn drop(&mut self) {
        sys::reap_zombie(self.leader);
    }
}
