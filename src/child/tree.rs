//! The job's processes, as `/proc` shows them, each held by a pidfd so that a signal cannot reach
//! another process.
//!
//! Scanning `/proc` takes 30 µs per process: 5 ms on a small host, 150 ms on a large one. So a
//! single scan finds all descendants, and it runs *before* they have to be killed.
//!
//! A pid may be reused right after the scan. So we open a pidfd and then read the process again.
//! The process belongs to the job if its parent is the job's parent, or a live process of the job
//! for which we hold a pidfd.

use super::process::{self, Process};
use super::sys::{self, PidFd};
use crate::clock::BootTime;
use std::collections::HashMap;
use std::ffi::CString;
use std::time::Duration;

/// How long before the job's KILL deadline `/proc` is scanned for the job's processes. On a busy
/// machine the scan has taken 60 ms.
const SCAN_TIME_BEFORE_KILL: Duration = Duration::from_millis(250);

struct TreeMember {
    process: Process,
    /// The pidfd through which the process is signalled. It is `None` if the system has no pidfds,
    /// or no more descriptors. The process can then be signalled only if it is our direct child.
    pidfd: Option<PidFd>,
}

/// All processes of the job.
#[derive(Default)]
pub(super) struct ProcessTree {
    parent: i32,
    members: Vec<TreeMember>,
    /// A zombie was reaped. Its children may have been reparented to `parent` since the scan.
    has_reaped_zombie: bool,
}

/// Which processes of the job get no signal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SparedProcesses {
    None,
    /// The guards of runs inside the job, which have a lock to release when their own job is dead.
    Guards,
    /// The guards of nested runs, and the processes to which the wrappers of those runs forward a
    /// signal. A second signal could abort their clean-up.
    NestedJobs,
}

impl ProcessTree {
    /// Finds the children of `parent` that are not among the `other_children`, and all their
    /// descendants. `parent` is this process or an unreaped child of it. Reaps zombies among this
    /// process's children, except `leader`.
    pub(super) fn find(parent: i32, leader: i32, other_children: &NonJobChildren) -> Self {
        Self::find_before(BootTime::NEVER, parent, leader, other_children).unwrap_or_default()
    }

    /// Like [`Self::find`], but gives up at `limit` and returns `None`.
    pub(super) fn find_before(
        limit: BootTime,
        parent: i32,
        leader: i32,
        other_children: &NonJobChildren,
    ) -> Option<Self> {
        let mut children: HashMap<i32, Vec<Process>> = HashMap::new();
        for process in process::list_processes_before_deadline(limit)? {
            children.entry(process.parent).or_default().push(process);
        }
        let mut tree = Self { parent, members: Vec::new(), has_reaped_zombie: false };
        for child in children.get(&parent).into_iter().flatten() {
            if !other_children.belongs_to_job(child, leader) {
                continue;
            }
            if child.is_dead && child.pid != leader {
                sys::reap_zombie(child.pid);
                tree.has_reaped_zombie = true;
            } else {
                tree.add_member(*child, None);
            }
        }
        // Parents come before their children, so one pass finds every generation.
        let mut next = 0;
        while let Some(parent) = tree.members.get(next).map(|member| member.process.pid) {
            for child in children.get(&parent).into_iter().flatten() {
                tree.add_member(*child, Some(next));
            }
            next += 1;
        }
        Some(tree)
    }

    /// Opens a pidfd for the process `found`, and adds the process to the tree. The process is read
    /// again and skipped unless its parent still belongs to the job, because its pid may have been
    /// reused since the scan.
    fn add_member(&mut self, found: Process, parent: Option<usize>) {
        let pidfd = PidFd::new(found.pid);
        let Some(process) = Process::read(found.pid) else { return };
        let has_parent = parent.is_some_and(|parent| {
            let parent = &self.members[parent];
            process.parent == parent.process.pid
                && parent.pidfd.as_ref().is_some_and(PidFd::is_alive)
        });
        // Also accept a process whose parent has died since the scan: it has then become a child of
        // `self.parent`, the subreaper.
        if has_parent || process.parent == self.parent {
            self.members.push(TreeMember { process, pidfd });
        }
    }

    /// Whether the job may still have a process other than `leader`. A zombie that was reaped
    /// during the scan also gives true, because the scan may have missed its children.
    pub(super) fn may_have_processes_besides(&self, leader: i32) -> bool {
        self.has_reaped_zombie || self.count_living_except(leader) > 0
    }

    pub(super) fn count_living_except(&self, leader: i32) -> usize {
        self.members
            .iter()
            .filter(|member| !member.process.is_dead && member.process.pid != leader)
            .count()
    }

    /// Sends `signal` to all processes, except those that `spare` names and the members of
    /// `except_group`, which has already got the signal.
    pub(super) fn send_signal(
        &self,
        signal: i32,
        except_group: Option<i32>,
        spare: SparedProcesses,
    ) {
        let leaders = if spare == SparedProcesses::NestedJobs {
            self.leader_pids_of_nested_jobs()
        } else {
            Vec::new()
        };
        for TreeMember { process, pidfd } in &self.members {
            let is_passed_on = leaders.contains(&process.pid) || leaders.contains(&process.group);
            if Some(process.group) == except_group
                || spare != SparedProcesses::None && process.is_guard
                || is_passed_on
            {
                continue;
            }
            match pidfd {
                Some(pidfd) => pidfd.send_signal(signal),
                None if process.parent == std::process::id().cast_signed() && !process.is_dead => {
                    sys::send_signal(process.pid, signal);
                }
                None => {}
            }
        }
    }

    /// Returns the living leaders of the jobs of nested runs. Each leader is its guard's oldest
    /// child; the guard's other children are orphans.
    fn leader_pids_of_nested_jobs(&self) -> Vec<i32> {
        let all = || self.members.iter().map(|member| &member.process);
        let leader = |guard: &Process| {
            all()
                .filter(|child| child.parent == guard.pid)
                .min_by_key(|child| (child.start_ticks, child.pid))
        };
        let leaders = all().filter(|process| process.is_guard).filter_map(leader);
        leaders.filter(|leader| !leader.is_dead).map(|leader| leader.pid).collect()
    }
}

/// The job's processes, scanned shortly before they have to be killed. Later scans find any that
/// were forked since.
#[derive(Default)]
pub(super) struct TreeSnapshot {
    deadline: Option<BootTime>,
    tree: Option<ProcessTree>,
}

impl TreeSnapshot {
    /// Takes the snapshot if `deadline` is near. Gives up at `deadline`, so as not to delay the
    /// KILL. Returns when to call it again.
    pub(super) fn scan_if_due(
        &mut self,
        deadline: BootTime,
        parent: i32,
        leader: i32,
        other_children: &NonJobChildren,
    ) -> BootTime {
        let begin = deadline - SCAN_TIME_BEFORE_KILL;
        if self.deadline != Some(deadline) {
            if BootTime::now() < begin {
                return begin;
            }
            let tree = ProcessTree::find_before(deadline, parent, leader, other_children);
            *self = Self { deadline: Some(deadline), tree };
        }
        deadline
    }

    /// Sends KILL to the processes in the snapshot.
    pub(super) fn kill(&mut self, spare: SparedProcesses) {
        if let Some(tree) = self.tree.take() {
            tree.send_signal(libc::SIGKILL, None, spare);
        }
    }
}

/// Children of this process that do not belong to the job.
#[derive(Clone, Default)]
pub(super) struct NonJobChildren {
    /// Children that this process had before the job. We never touch them.
    pub(super) inherited_pids: Vec<i32>,
    /// An environment entry that identifies the job's processes. Set only if unrelated orphans can
    /// be reparented to us: when we inherited children, or are a container's init.
    pub(super) marker: Option<CString>,
}

impl NonJobChildren {
    /// Whether `process`, a child of this one, belongs to the job of `leader`.
    pub(super) fn belongs_to_job(&self, process: &Process, leader: i32) -> bool {
        let has_marker =
            |marker: &CString| process::has_environment_entry(process.pid, marker.as_bytes());
        process.pid == leader
            || !self.inherited_pids.contains(&process.pid)
                && (process.group == leader || self.marker.as_ref().is_none_or(has_marker))
    }
}
