//! Ends the processes that remain after the job's leader has ended.

use super::{
    LeaderEnd, MAX_KILL_RETRY_DELAY, MAX_LEFTOVER_POLL_INTERVAL, NESTED_GUARD_GRACE_PERIOD,
    Shutdown,
};
use crate::child::end::JobStatus;
use crate::child::message::Report;
use crate::child::process::{self, Process};
use crate::child::shared_state::EndScope;
use crate::child::sys;
use crate::child::tree::{NonJobChildren, ProcessTree, SparedProcesses};
use crate::clock::BootTime;
use nix::unistd::{Pid, getpid, getsid};

impl Shutdown {
    /// After the leader has ended, checks on the other processes that must end, and kills the rest
    /// of the group after `--kill-after`. Returns when to call it again.
    pub(super) fn end_remaining_processes(
        &mut self,
        send_report: &mut dyn FnMut(Report),
    ) -> BootTime {
        let Some(LeaderEnd { at: ended_at, status }) = self.leader_end else {
            return BootTime::NEVER;
        };
        let now = BootTime::now();
        let must_end = self.plan.shared.scope_that_must_end();
        let (remaining, kill_at) = if must_end == EndScope::Tree {
            if now >= self.kill_deadline() {
                // After the deadline, `kill_tree` checks whether processes remain, so there is
                // nothing to do here.
                return BootTime::NEVER;
            }
            let has_more = self
                .scan_tree_until_kill_deadline()
                .is_none_or(|tree| tree.may_have_processes_besides(self.leader));
            (has_more.then(Vec::new), BootTime::NEVER)
        } else {
            let Some(remaining) = self.scan_remaining_group_processes() else { return now };
            (
                Some(remaining).filter(|remaining| !remaining.is_empty()),
                ended_at + self.plan.policy.kill_after,
            )
        };
        let Some(mut remaining) = remaining else {
            self.report_scope_ended(must_end, send_report);
            return BootTime::NEVER;
        };
        // If a signal killed the leader, send TERM to the job's other process groups at once.
        // Otherwise wait for half of `--kill-after`: the leader may have passed the signal on
        // itself, and a second TERM could abort their clean-up.
        let was_killed = matches!(status, JobStatus::Killed(_));
        if was_killed || now >= ended_at + self.plan.policy.kill_after / 2 {
            self.terminate_other_groups(&remaining);
        }
        // Work out when the remaining processes will get KILL. The end of the lease counts only
        // once it has caused a TERM, because until then renewals keep moving it.
        let killed_at = kill_at.min(if self.lease_term_sent {
            self.kill_deadline()
        } else {
            self.kill_time_after_cutoff()
        });
        if self.only_leader_was_signalled()
            && (was_killed || now >= ended_at + killed_at.saturating_duration_since(ended_at) / 2)
        {
            match must_end {
                EndScope::Tree => self.send_termination_signal(),
                EndScope::Group | EndScope::Leader => {
                    self.signal_rest_of_group(self.plan.policy.term_signal);
                }
            }
        }
        if now >= kill_at {
            if !std::mem::replace(&mut self.leftovers_killed, true) {
                send_report(Report::LeftoversKilled);
            }
            for guard in remaining.iter().filter(|process| process.is_guard && !process.is_dead) {
                let job = ProcessTree::find(guard.pid, 0, &NonJobChildren::default());
                job.send_signal(libc::SIGKILL, None, SparedProcesses::Guards);
            }
            remaining
                .retain(|process| !process.is_guard || now >= kill_at + NESTED_GUARD_GRACE_PERIOD);
            self.signal_group(&remaining, libc::SIGKILL);
            return now + MAX_KILL_RETRY_DELAY;
        }
        self.poll_interval = (self.poll_interval * 2).min(MAX_LEFTOVER_POLL_INTERVAL);
        (now + self.poll_interval).min(kill_at)
    }

    /// Whether the processes besides the leader have yet to be asked to terminate. That is the case
    /// if `--signal-main` has sent the signal only to the leader, and the others have got none
    /// since.
    pub(super) fn only_leader_was_signalled(&self) -> bool {
        self.plan.policy.leader_only
            && self.plan.shared.leader_only_signal().is_some()
            && !self.rest_was_signalled
    }

    pub(super) fn signal_rest_of_group(&mut self, signal: i32) {
        self.rest_was_signalled = true;
        let mut remaining = self.scan_remaining_group_processes().unwrap_or_default();
        remaining.retain(|process| process.group == self.job_group());
        self.signal_group(&remaining, signal);
        if remaining.iter().any(|process| process.is_stopped) {
            self.signal_group(&remaining, libc::SIGCONT);
        }
    }

    /// Returns the other processes in the leader's group, and the job's orphans in the leader's
    /// session. Returns `None` if the scan lasts until KILL is due.
    ///
    /// The result includes exiting processes and the zombies that this call reaps, because their
    /// children may have been reparented to us since the scan.
    fn scan_remaining_group_processes(&self) -> Option<Vec<Process>> {
        let me = getpid().as_raw();
        let mut remaining = process::list_processes_before_deadline(self.kill_deadline())?;
        let group = self.job_group();
        let session = |pid| getsid(Some(Pid::from_raw(pid)));
        remaining.retain(|process| {
            let mine =
                process.parent == me && self.other_children.belongs_to_job(process, self.leader);
            let counts = if process.group == group {
                mine || group == self.leader
            } else {
                // A process outside the group counts if it is our child in the leader's session.
                // The orphaned guard of a nested run counts in any session, because it is still
                // ending that run's job.
                mine && (process.is_guard || session(process.pid) == session(self.leader))
            };
            if mine && process.is_dead && process.pid != self.leader {
                sys::reap_zombie(process.pid);
                return counts;
            }
            counts && !process.is_dead && process.pid != self.leader
        });
        Some(remaining)
    }

    /// Sends TERM, once, to the orphans outside the leader's group, which no forwarded signal has
    /// reached.
    fn terminate_other_groups(&mut self, remaining: &[Process]) {
        let group = self.job_group();
        for process in remaining
            .iter()
            .filter(|process| process.group != group && !process.is_dead && !process.is_guard)
        {
            let target = if process.group == process.pid { -process.pid } else { process.pid };
            if !self.signalled_targets.contains(&target)
                && !self.signalled_targets.contains(&-process.group)
            {
                self.signalled_targets.push(target);
                sys::send_signal(target, self.plan.policy.term_signal);
                sys::send_signal(target, libc::SIGCONT);
            }
        }
    }

    fn signal_group(&self, remaining: &[Process], signal: i32) {
        if self.has_own_group() {
            sys::send_signal(-self.leader, signal);
        }
        // Signal the processes outside the leader's group one by one. They are our children, so
        // their pids cannot have been reused. Skip the dead ones, which have just been reaped.
        for process in
            remaining.iter().filter(|process| process.group != self.leader && !process.is_dead)
        {
            sys::send_signal(process.pid, signal);
        }
    }

    fn job_group(&self) -> i32 {
        if self.has_own_group() { self.leader } else { self.plan.wrapper_group.as_raw() }
    }
}
