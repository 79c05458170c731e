//! What the wrapper does when the guard is late or dead.

use super::{Job, JobEvent};
use crate::child::backstop::BackstopStep;
use crate::child::end::{JobEndReason, Trigger};
use crate::child::job_state::JobPhase;
use crate::child::launch::Group;
use crate::child::message::Report;
use crate::child::parent::Parent;
use crate::child::shutdown::Shutdown;
use crate::child::sys;
use crate::child::tree::{OtherChildren, Spare};
use crate::clock::BootTime;

impl Job {
    /// Enforces the end of the lease, in case the guard fails to. Returns when to call it again.
    pub(super) fn check_deadline(&mut self) -> BootTime {
        let gives_up = self.state.gives_up_at();
        let Parent::Guard(guard) = &self.parent else { return gives_up };
        let (shared, again) = (self.plan.shared, self.plan.policy.half_margin);
        let (now, term_at) = (BootTime::now(), shared.term_at());
        if matches!(self.state.phase, JobPhase::Starting) {
            // The lease can run out before the job starts if the wrapper or the guard was stopped.
            if now >= term_at && shared.forbid_start() {
                self.state.phase = JobPhase::Failed(JobEndReason::NeverStarted);
                return now;
            }
            return term_at.max(now + again);
        }
        if !self.plan.policy.stops_on_loss || self.state.only_leftovers_live(self.plan.shared) {
            return gives_up;
        }
        let (deadline, guard, leader) = (shared.deadline(), guard.pid, self.pid());
        match self.backstop.due(now, deadline, again) {
            BackstopStep::Nothing => {
                let others = OtherChildren::default();
                let next = self.snapshot.read(deadline, guard, leader, &others).min(gives_up);
                if now < term_at {
                    return next.min(term_at);
                }
                if !self.state.lease_ended_it {
                    self.parent.wake_guard();
                }
                return next;
            }
            BackstopStep::KillKnown => {
                // Make the decision final, even if a renewal succeeds now.
                shared.stop_by(now);
                self.receive(Report::Termed(Trigger::Lease));
                self.receive(Report::Killed(Trigger::Lease));
                // The leader's pid and group id cannot have been reused: the guard is alive and has not reaped it.
                if matches!(self.state.phase, JobPhase::Running(_)) {
                    if self.plan.group == Group::Own {
                        sys::send(-leader, libc::SIGKILL);
                    }
                    sys::send(leader, libc::SIGKILL);
                }
                self.snapshot.kill(Spare::None);
                self.parent.wake_guard();
            }
            BackstopStep::Wait => {}
            BackstopStep::KillTree { guard_hangs } => self.parent.replace_guard(leader, guard_hangs),
        }
        now + again
    }

    /// Enforces the time limit and `stop --force`, in case the guard hangs. Returns when to call it again.
    pub(super) fn check_cutoff(&mut self) -> BootTime {
        if !matches!(self.parent, Parent::Guard(_)) || self.state.cut_down {
            return BootTime::NEVER;
        }
        let Some((at, trigger)) = self.plan.shared.cutoff() else {
            return self.plan.policy.time_limit.map_or(BootTime::NEVER, |limit| BootTime::now() + limit);
        };
        let (now, deadline, again) =
            (BootTime::now(), at + self.plan.policy.kill_after, self.plan.policy.half_margin);
        match self.cutoff_backstop.due(now, deadline, again) {
            BackstopStep::Nothing => return deadline,
            // The lock is safe, so there is time to be sure. Leftovers alone are the guard's to end.
            BackstopStep::KillTree { guard_hangs: true }
                if !matches!(self.state.phase, JobPhase::Ended(..)) || self.state.cut_off.is_some() =>
            {
                self.receive(Report::Termed(trigger));
                self.parent.replace_guard(self.pid(), true);
            }
            _ => {}
        }
        now + again
    }

    /// Takes over after the guard has died. The kernel has killed the leader and reparented the job's other processes to
    /// the wrapper, which must now end them.
    pub(super) fn adopt(&mut self) {
        self.state.note_guard_death(self.plan.shared);
        let mut shutdown = Shutdown::new(self.plan, self.pid(), self.others.clone());
        if !self.state.only_leftovers_live(self.plan.shared) {
            shutdown.end_now();
            if !self.state.lease_ended_it && self.pid() != 0 {
                self.events.push_back(JobEvent::GuardDied);
            }
        }
        self.parent = Parent::Wrapper { shutdown: Box::new(shutdown), job: None };
    }
}
