//! Ends the processes that remain after the job's leader has ended.

use super::{FOR_GUARDS, KILL_DELAY, LOOK_DELAY, Shutdown};
use crate::child::end::JobStatus;
use crate::child::message::Report;
use crate::child::process::{self, Process};
use crate::child::shared_state::MustEnd;
use crate::child::sys;
use crate::child::tree::{OtherChildren, ProcessTree, Spare};
use crate::clock::BootTime;
use nix::unistd::{Pid, getpid, getsid};

impl Shutdown {
    /// After the leader has ended, checks on the other processes that must end, and kills the rest of the group after
    /// `--kill-after`. Returns when to call it again.
    pub(super) fn clear_up(&mut self, tell: &mut dyn FnMut(Report)) -> BootTime {
        let Some((ended_at, status)) = self.leader_ended else { return BootTime::NEVER };
        let (now, must_end) = (BootTime::now(), self.plan.shared.must_end());
        let (left, kill_at) = if must_end == MustEnd::Tree {
            if now >= self.kill_due() {
                // Past the deadline, `kill_tree` does this check.
                return BootTime::NEVER;
            }
            let has_more = self.tree_in_time().is_none_or(|tree| tree.may_have_more_than(self.leader));
            (has_more.then(Vec::new), BootTime::NEVER)
        } else {
            let Some(left) = self.left_in_group() else { return now };
            (Some(left).filter(|left| !left.is_empty()), ended_at + self.plan.policy.kill_after)
        };
        let Some(mut left) = left else {
            self.note_ended(must_end, tell);
            return BootTime::NEVER;
        };
        // A leader that handled the signal may have passed it on, and a second TERM could abort the clean-up.
        let was_killed = matches!(status, JobStatus::Killed(_));
        if was_killed || now >= ended_at + self.plan.policy.kill_after / 2 {
            self.terminate_other_groups(&left);
        }
        // While the lease is renewed, its end is not when they get KILL.
        let killed_at = kill_at.min(if self.termed { self.kill_due() } else { self.cutoff_deadline() });
        if self.rest_was_spared() && (was_killed || now >= ended_at + killed_at.after(ended_at) / 2) {
            match must_end {
                MustEnd::Tree => self.terminate(),
                MustEnd::Group | MustEnd::Leader => self.signal_rest_of_group(self.plan.policy.term_signal),
            }
        }
        if now >= kill_at {
            if !std::mem::replace(&mut self.leftovers_killed, true) {
                tell(Report::LeftoversKilled);
            }
            for guard in left.iter().filter(|process| process.is_guard && !process.dead) {
                let job = ProcessTree::find(guard.pid, 0, &OtherChildren::default());
                job.send(libc::SIGKILL, None, Spare::Guards);
            }
            left.retain(|process| !process.is_guard || now >= kill_at + FOR_GUARDS);
            self.send_to_group(&left, libc::SIGKILL);
            return now + KILL_DELAY.1;
        }
        self.look_delay = (self.look_delay * 2).min(LOOK_DELAY.1);
        (now + self.look_delay).min(kill_at)
    }

    /// Whether `--signal-main` has kept a request to end from the other processes, and they have had none since.
    pub(super) fn rest_was_spared(&self) -> bool {
        self.plan.policy.leader_only && self.plan.shared.only_leader_got().is_some() && !self.rest_termed
    }

    pub(super) fn signal_rest_of_group(&mut self, signal: i32) {
        self.rest_termed = true;
        let mut left = self.left_in_group().unwrap_or_default();
        left.retain(|process| process.group == self.group());
        self.send_to_group(&left, signal);
        if left.iter().any(|process| process.stopped) {
            self.send_to_group(&left, libc::SIGCONT);
        }
    }

    /// The other processes in the leader's group, and the job's orphans in its session. Includes exiting processes and
    /// the zombies that this call reaps, because their children may have been reparented to us since the scan.
    fn left_in_group(&self) -> Option<Vec<Process>> {
        let (me, mut left) = (getpid().as_raw(), process::all_before(self.kill_due())?);
        let (group, session) = (self.group(), |pid| getsid(Some(Pid::from_raw(pid))));
        left.retain(|process| {
            let mine = process.parent == me && self.others.is_of_the_job(process, self.leader);
            let counts = if process.group == group {
                mine || group == self.leader
            } else {
                // An orphaned guard is still ending the job of a nested run.
                mine && (process.is_guard || session(process.pid) == session(self.leader))
            };
            if mine && process.dead && process.pid != self.leader {
                sys::reap_zombie(process.pid);
                return counts;
            }
            counts && !process.dead && process.pid != self.leader
        });
        Some(left)
    }

    /// Sends TERM, once, to the orphans outside the leader's group, which no forwarded signal has reached.
    fn terminate_other_groups(&mut self, left: &[Process]) {
        let group = self.group();
        for process in left.iter().filter(|it| it.group != group && !it.dead && !it.is_guard) {
            let target = if process.group == process.pid { -process.pid } else { process.pid };
            if !self.signalled.contains(&target) && !self.signalled.contains(&-process.group) {
                self.signalled.push(target);
                sys::send(target, self.plan.policy.term_signal);
                sys::send(target, libc::SIGCONT);
            }
        }
    }

    fn send_to_group(&self, left: &[Process], signal: i32) {
        if self.has_group() {
            sys::send(-self.leader, signal);
        }
        // The rest are children of this process, so their pids are not reused. The dead ones were reaped just now.
        for process in left.iter().filter(|process| process.group != self.leader && !process.dead) {
            sys::send(process.pid, signal);
        }
    }

    fn group(&self) -> i32 {
        if self.has_group() { self.leader } else { self.plan.wrapper_group.as_raw() }
    }
}
