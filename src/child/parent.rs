//! The wrapper's view of the job's parent. That is the guard, or the wrapper itself with `--no-guard` or after the guard
//! has died.

use super::guard::Guard;
use super::message::{Order, ToParent};
use super::process::Process;
use super::shutdown::Shutdown;
use super::sys;
use super::tree::{OtherChildren, ProcessTree, Spare};
use crate::clock::BootTime;
use nix::unistd::getpid;
use std::time::Duration;

/// A guard that is this late is killed, even if some of the job's processes are still alive.
const HANGS: Duration = Duration::from_secs(1);

pub(super) enum Parent {
    Guard(Guard),
    Wrapper {
        shutdown: Box<Shutdown>,
        /// The channel on which the job reports its start or a failed exec. `None` once the job has closed it.
        job: Option<ToParent>,
    },
}

impl Parent {
    /// Where reports about the job arrive.
    pub(super) fn channel(&self) -> Option<&ToParent> {
        match self {
            Self::Guard(guard) => Some(&guard.channel),
            Self::Wrapper { job, .. } => job.as_ref(),
        }
    }

    /// The shared state has changed: the guard must read it now.
    pub(super) fn wake_guard(&self) {
        if let Self::Guard(guard) = self {
            guard.channel.send(Order::Reread);
        }
    }

    /// Whether `leader` is safe to signal, because its pid cannot have been reused. The guard does not reap it until
    /// dismissed. Without a guard, it must still be our child.
    pub(super) fn may_signal(&self, leader: i32) -> bool {
        let is_ours = || Process::read(leader).is_some_and(|process| process.parent == getpid().as_raw());
        leader > 1 && (matches!(self, Self::Guard(_)) || is_ours())
    }

    /// Continues a guard that was stopped, and reaps orphans that have become our children.
    pub(super) fn look_after_children(&self, leader: i32) {
        let Self::Guard(guard) = self else { return };
        if sys::stopped_by(guard.pid).is_some() {
            sys::send(guard.pid, libc::SIGCONT);
        }
        // Not these two: their deaths are noticed elsewhere, and the leader's status is still needed.
        sys::reap_zombies(&[guard.pid, leader]);
    }

    /// All processes of the job.
    pub(super) fn tree(&self, leader: i32) -> ProcessTree {
        match self {
            Self::Guard(guard) => ProcessTree::find(guard.pid, leader, &OtherChildren::default()),
            Self::Wrapper { shutdown, .. } => shutdown.tree(),
        }
    }

    /// Kills the job's processes because the guard is late. Kills the guard too if `guard_hangs`, or if only the leader
    /// is left. Killing it earlier would reparent its children to us, where they could be confused with unrelated orphans.
    pub(super) fn replace_guard(&self, leader: i32, guard_hangs: bool) {
        let Self::Guard(guard) = self else { return };
        let tree = self.tree(leader);
        tree.send(libc::SIGKILL, None, Spare::None);
        if guard_hangs || tree.living_besides(leader) == 0 {
            sys::send(guard.pid, libc::SIGKILL);
        }
    }
}

/// Tracks how late the guard is in killing the job.
#[derive(Default)]
pub(super) struct Backstop {
    /// When we first saw the job alive past its deadline.
    overdue_since: Option<BootTime>,
}

/// What the wrapper has to do about the deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
    /// The deadline has not been reached.
    Nothing,
    /// The deadline has just passed: kill the leader and the processes found earlier.
    KillKnown,
    /// Leave the rest to the guard.
    Wait,
    /// The guard is late: kill everything below it, and then the guard.
    KillTree { guard_hangs: bool },
}

impl Backstop {
    /// Decides the next action. The guard gets `half_margin` to finish killing the job before the wrapper takes over.
    pub(super) fn due(&mut self, now: BootTime, deadline: BootTime, half_margin: Duration) -> Due {
        if now < deadline {
            self.overdue_since = None;
            return Due::Nothing;
        }
        match self.overdue_since {
            None => {
                self.overdue_since = Some(now);
                Due::KillKnown
            }
            // Count from when we noticed, not from the deadline: wrapper and guard may both have just been resumed.
            Some(since) if now < since + half_margin => Due::Wait,
            Some(since) => Due::KillTree { guard_hangs: now >= since + HANGS },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Backstop, Due};
    use crate::clock::BootTime;
    use std::time::Duration;

    #[test]
    fn the_guard_gets_time_from_when_the_wrapper_sees_the_deadline() {
        let at = |millis: u64| BootTime::from_nanos(millis * 1_000_000);
        let (mut backstop, half_margin) = (Backstop::default(), Duration::from_millis(100));
        for (now, deadline, due) in [
            (900, 1000, Due::Nothing),
            // The lease was extended.
            (1000, 2000, Due::Nothing),
            // The wrapper was stopped for a while.
            (5000, 2000, Due::KillKnown),
            (5099, 2000, Due::Wait),
            (5100, 2000, Due::KillTree { guard_hangs: false }),
            (5999, 2000, Due::KillTree { guard_hangs: false }),
            (6000, 2000, Due::KillTree { guard_hangs: true }),
        ] {
            assert_eq!(backstop.due(at(now), at(deadline), half_margin), due, "{now}");
        }
    }
}
