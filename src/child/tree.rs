//! The job's processes, as `/proc` shows them, each held by a pidfd so that a signal cannot reach another process.
//!
//! Scanning `/proc` takes 30 µs per process: 5 ms on a small host, 150 ms on a large one. So a single scan finds all
//! descendants, and it runs *before* they have to be killed.
//!
//! A pid may be reused right after the scan. So we open a pidfd and then read the process again. It belongs to the job if
//! its parent is the job's parent, or a live process of the job for which we hold a pidfd.

use super::process::{self, Process};
use super::sys::{self, PidFd};
use crate::clock::BootTime;
use std::collections::HashMap;
use std::ffi::CString;
use std::time::Duration;

/// How long before the deadline the scan starts. On a busy machine it has taken 60 ms.
const AHEAD: Duration = Duration::from_millis(250);

struct Member {
    process: Process,
    /// `None` where the system has no pidfds, or no more descriptors: then only a direct child can be signalled.
    pidfd: Option<PidFd>,
}

/// All processes of the job.
#[derive(Default)]
pub(super) struct ProcessTree {
    parent: i32,
    members: Vec<Member>,
    /// A zombie was reaped. Its children may have been reparented to `parent` since the scan.
    reaped: bool,
}

/// Which processes of the job get no signal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Spare {
    None,
    /// The guards of runs inside the job, which have a lock to release when their own job is dead.
    Guards,
    /// Those guards, and the processes to which their wrappers pass a signal on: a second one could abort a clean-up.
    NestedJobs,
}

impl ProcessTree {
    /// Finds the children of `parent` that are not among the `others`, and all their descendants. `parent` is this process
    /// or an unreaped child of it. Reaps zombies among this process's children, except `leader`.
    pub(super) fn find(parent: i32, leader: i32, others: &OtherChildren) -> Self {
        Self::find_before(BootTime::NEVER, parent, leader, others).unwrap_or_default()
    }

    /// Like [`Self::find`], but gives up at `limit` and returns `None`.
    pub(super) fn find_before(
        limit: BootTime,
        parent: i32,
        leader: i32,
        others: &OtherChildren,
    ) -> Option<Self> {
        let mut children: HashMap<i32, Vec<Process>> = HashMap::new();
        for process in process::all_before(limit)? {
            children.entry(process.parent).or_default().push(process);
        }
        let mut tree = Self { parent, members: Vec::new(), reaped: false };
        for child in children.get(&parent).into_iter().flatten() {
            if !others.is_of_the_job(child, leader) {
                continue;
            }
            if child.dead && child.pid != leader {
                sys::reap_zombie(child.pid);
                tree.reaped = true;
            } else {
                tree.add(*child, None);
            }
        }
        // Parents come before their children, so one pass finds every generation.
        let mut next = 0;
        while let Some(parent) = tree.members.get(next).map(|member| member.process.pid) {
            for child in children.get(&parent).into_iter().flatten() {
                tree.add(*child, Some(next));
            }
            next += 1;
        }
        Some(tree)
    }

    /// Opens a pidfd for a process and adds it, if it still has the parent that was read.
    fn add(&mut self, found: Process, parent: Option<usize>) {
        let pidfd = PidFd::new(found.pid);
        let Some(process) = Process::read(found.pid) else { return };
        let has_parent = parent.is_some_and(|parent| {
            let parent = &self.members[parent];
            process.parent == parent.process.pid && parent.pidfd.as_ref().is_some_and(PidFd::lives)
        });
        // The job's orphans become children of `self.parent`.
        if has_parent || process.parent == self.parent {
            self.members.push(Member { process, pidfd });
        }
    }

    /// Whether a process other than `leader` may remain. One that has just exited counts, since the scan may have missed
    /// its children.
    pub(super) fn may_have_more_than(&self, leader: i32) -> bool {
        self.reaped || self.living_besides(leader) > 0
    }

    pub(super) fn living_besides(&self, leader: i32) -> usize {
        self.members.iter().filter(|member| !member.process.dead && member.process.pid != leader).count()
    }

    /// Sends `signal` to all, except to the members of a group that has got it already.
    pub(super) fn send(&self, signal: i32, except_group: Option<i32>, spare: Spare) {
        let leaders = if spare == Spare::NestedJobs { self.nested_leaders() } else { Vec::new() };
        for Member { process, pidfd } in &self.members {
            let is_passed_on = leaders.contains(&process.pid) || leaders.contains(&process.group);
            if Some(process.group) == except_group || spare != Spare::None && process.is_guard || is_passed_on
            {
                continue;
            }
            match pidfd {
                Some(pidfd) => pidfd.send(signal),
                None if process.parent == std::process::id().cast_signed() && !process.dead => {
                    sys::send(process.pid, signal);
                }
                None => {}
            }
        }
    }

    /// The living leaders of the jobs of nested runs. Each is its guard's oldest child; the others are orphans.
    fn nested_leaders(&self) -> Vec<i32> {
        let all = || self.members.iter().map(|member| &member.process);
        let leader = |guard: &Process| {
            all().filter(|child| child.parent == guard.pid).min_by_key(|child| (child.started, child.pid))
        };
        all().filter(|it| it.is_guard).filter_map(leader).filter(|it| !it.dead).map(|it| it.pid).collect()
    }
}

/// The job's processes, scanned shortly before they have to be killed. Later scans find any that were forked since.
#[derive(Default)]
pub(super) struct Snapshot {
    deadline: Option<BootTime>,
    tree: Option<ProcessTree>,
}

impl Snapshot {
    /// Takes the snapshot if `deadline` is near. Gives up at `deadline`, so as not to delay the KILL. Returns when to
    /// call it again.
    pub(super) fn read(
        &mut self,
        deadline: BootTime,
        parent: i32,
        leader: i32,
        others: &OtherChildren,
    ) -> BootTime {
        let begin = deadline - AHEAD;
        if self.deadline != Some(deadline) {
            if BootTime::now() < begin {
                return begin;
            }
            let tree = ProcessTree::find_before(deadline, parent, leader, others);
            *self = Self { deadline: Some(deadline), tree };
        }
        deadline
    }

    /// Sends KILL to the processes in the snapshot.
    pub(super) fn kill(&mut self, spare: Spare) {
        if let Some(tree) = self.tree.take() {
            tree.send(libc::SIGKILL, None, spare);
        }
    }
}

/// Children of this process that do not belong to the job.
#[derive(Clone, Default)]
pub(super) struct OtherChildren {
    /// Children that this process had before the job: never touched.
    pub(super) before: Vec<i32>,
    /// An environment entry that identifies the job's processes. Set only if unrelated orphans can be reparented to us:
    /// when we inherited children, or are a container's init.
    pub(super) marker: Option<CString>,
}

impl OtherChildren {
    /// Whether `process`, a child of this one, belongs to the job of `leader`.
    pub(super) fn is_of_the_job(&self, process: &Process, leader: i32) -> bool {
        let has = |marker: &CString| process::has_environment(process.pid, marker.as_bytes());
        process.pid == leader
            || !self.before.contains(&process.pid)
                && (process.group == leader || self.marker.as_ref().is_none_or(has))
    }
}
