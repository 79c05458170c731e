//! Collects the facts that `rules` needs, from the shared state, the last scan and `/proc`.

use super::Shutdown;
use super::positions::JobLayout;
use super::rules::{Ending, Signalled};
use crate::child::launch::JobGroup;
use crate::child::process::{self, Process};
use crate::child::sessions::{session_of, sessions_of_closed_terminals};
use crate::child::shared_state::{EndScope, SentSignal, WorkSessions};
use crate::clock::BootTime;
use nix::unistd::getpid;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the guards of nested runs are spared from KILL, so that they can release their own
/// locks. This applies only while our own lease lasts.
const NESTED_GUARD_GRACE_PERIOD: Duration = Duration::from_secs(2);

impl Shutdown {
    pub(super) fn ending(&self, now: BootTime) -> Ending {
        let leader_ended_at = self.leader_end.map(|end| end.at);
        let (scope, kill_at) = if self.triggers.have_fired() {
            (EndScope::Tree, self.triggers.kill_at())
        } else {
            let kill_at = leader_ended_at.map(|at| at + self.plan.policy.kill_after);
            let scope = self.plan.shared.scope_that_must_end().min(EndScope::Workers);
            (scope, kill_at.unwrap_or(BootTime::NEVER))
        };
        let first_kill = self.sent_kill.map_or(now.max(kill_at), |kill| kill.first_sent_at);
        let spared_until = self.plan.shared.kill_at().min(first_kill + NESTED_GUARD_GRACE_PERIOD);
        let signal_main = self.plan.policy.signal_main;
        Ending {
            scope,
            leader_ended_at,
            signal_main,
            kill_at,
            kill_guards_at: kill_at.max(spared_until),
        }
    }

    pub(super) fn layout(&mut self, scope: EndScope, processes: &[Process]) -> JobLayout {
        let parent = getpid().as_raw();
        // Sessions make a difference only while the job's daemons may live.
        let leaderless_sessions = if scope == EndScope::Workers {
            self.leaderless_sessions(processes, parent)
        } else {
            Vec::new()
        };
        JobLayout {
            parent,
            leader: self.leader,
            session: session_of(self.leader),
            shared_group: self.plan.wrapper_group.as_raw(),
            leaderless_sessions,
        }
    }

    /// The work sessions whose leaders have died.
    fn leaderless_sessions(&mut self, processes: &[Process], parent: i32) -> Vec<i32> {
        if self.plan.group == JobGroup::Shared {
            self.work_sessions.extend(sessions_of_closed_terminals(processes, parent));
        }
        // A signal that went straight to su has killed su's shell, unseen by the wrapper.
        let is_killed_leader = |it: &&Process| {
            it.parent == parent && it.pid == it.session && process::is_dying(it.pid)
        };
        self.work_sessions.extend(processes.iter().filter(is_killed_leader).map(|it| it.session));
        // What the wrapper has noted for a signal that the job has survived is out of date.
        let shared = self.plan.shared;
        let is_current =
            self.leader_end.is_none_or(|end| end.may_follow_from(shared.last_signal()));
        let noted =
            if is_current { shared.work_sessions() } else { WorkSessions::Listed(Vec::new()) };
        let is_noted =
            |session: &i32| noted.contains(*session) || self.work_sessions.contains(session);
        // A launcher may exit without waiting for the session's leader, which it has just killed.
        let has_leader = |session: &i32| {
            processes.iter().any(|process| process.pid == *session && !process.is_dead)
                && !process::is_dying(*session)
        };
        let all = processes.iter().chain(self.tree.lost_orphans(self.leader));
        let sessions: BTreeSet<_> = all.map(|process| process.session).collect();
        sessions.into_iter().filter(|session| is_noted(session) && !has_leader(session)).collect()
    }

    /// Adds what is known about signals that the processes have had from others.
    pub(super) fn update_ledger(
        &mut self,
        scope: EndScope,
        processes: &[Process],
        layout: &JobLayout,
    ) {
        let Some(end) = self.leader_end.filter(|_| scope == EndScope::Workers) else {
            return self.ledger.update(processes, self.leader, BootTime::NEVER, |_| Signalled::No);
        };
        let known = end.group_is_signalled(self.plan.shared.last_signal());
        self.group_signalled = self.group_signalled.max(known);
        let group = self.job_group();
        let sent_at = if known == Signalled::Yes {
            self.plan.shared.last_signal_at()
        } else {
            BootTime::NEVER
        };
        self.ledger.update(processes, self.leader, sent_at, |process| {
            if process.group == group {
                self.group_signalled
            } else if process.session != layout.session && process.group != process.session {
                // sudo gives its command a process group of its own, to forward signals to it.
                Signalled::Perhaps
            } else {
                Signalled::No
            }
        });
    }

    /// Whether `process` keeps the HUP that has ended the job blocked, as su does, and has had no
    /// other signal yet. KILL for su would leave its whole session running.
    pub(super) fn holds_back_hang_up(&self, scope: EndScope, process: &Process) -> bool {
        use SentSignal::{ToGroup, ToLeader};
        scope == EndScope::Workers
            && matches!(
                self.plan.shared.last_signal(),
                Some(ToGroup(libc::SIGHUP) | ToLeader(libc::SIGHUP))
            )
            && !self.signalled_after_hang_up.contains(&process.pid)
            && process::holds_back(process.pid, libc::SIGHUP)
    }

    /// The leader's process group, whether the job shares it with the wrapper or not.
    pub(super) fn job_group(&self) -> i32 {
        self.own_group().unwrap_or(self.plan.wrapper_group.as_raw())
    }
}
