//! The wrapper's view of the job's parent. That is the guard, or the wrapper itself with `--no-guard` or after the guard
//! has died.

use super::guard::Guard;
use super::message::{Order, ToParent};
use super::process::Process;
use super::shutdown::Shutdown;
use super::sys;
use super::tree::{OtherChildren, ProcessTree, Spare};
use nix::unistd::getpid;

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
