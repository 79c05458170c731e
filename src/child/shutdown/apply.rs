//! Applies `rules` to the processes of the last scan, and sends the signals that are due.

use super::positions::{JobLayout, positions};
use super::rules::{DueSignals, Ending, Signalled, due_signals};
use super::{SentKill, Shutdown};
use crate::child::end::KillReason;
use crate::child::message::Report;
use crate::child::process::Process;
use crate::child::sessions::attached_sessions;
use crate::child::shared_state::EndScope;
use crate::child::sys;
use crate::child::tree::TreeMember;
use crate::clock::BootTime;
use std::time::Duration;

/// How long the quick rounds of KILL go on. A process that survives them belongs to another user or
/// hangs in the kernel, and gets KILL again at each routine scan.
const QUICK_KILL_PERIOD: Duration = Duration::from_secs(3);

/// The processes of the last scan that must end, by their index in it.
type MustEnd = Vec<(usize, DueSignals)>;

impl Shutdown {
    /// Applies the rules to a new scan. Then reports the job's end, or plans the next scan.
    pub(super) fn apply_rules_and_wait(&mut self, send_report: &mut dyn FnMut(Report)) {
        let (ending, layout, must_end) = self.apply_rules(send_report);
        let now = BootTime::now();
        let process = |(index, _): &(usize, DueSignals)| self.tree.members()[*index].process;
        let remaining: Vec<_> = must_end.iter().map(process).collect();
        let may_have_missed = self.tree.lost_orphans(self.leader).any(|orphan| {
            ending.scope == EndScope::Tree
                || orphan.is_guard()
                || layout.has_workers_in(orphan.session)
        });
        if self.leader_end.is_some() && remaining.is_empty() && !may_have_missed {
            return self.report_scope_ended(ending.scope, send_report);
        }
        if self.sent_kill.is_some_and(|kill| now < kill.first_sent_at + QUICK_KILL_PERIOD) {
            self.pace.scan_for_next_kill(now);
        }
        if self.leader_end.is_none() && self.sent_kill.is_none() {
            return;
        }
        if may_have_missed {
            self.pace.scan_soon(now);
        }
        let times = must_end.iter().flat_map(|(_, due)| [due.signal_at, due.kill_at]);
        self.pace.scan_at(times.min().unwrap_or(BootTime::NEVER));
        self.pace.wait_for(remaining, now, self.tree.processes_on_host());
    }

    /// Sends the signals that are due. Returns the facts, and the living processes that must end,
    /// each with the times of the signals that it has yet to get.
    pub(super) fn apply_rules(
        &mut self,
        send_report: &mut dyn FnMut(Report),
    ) -> (Ending, JobLayout, MustEnd) {
        let now = BootTime::now();
        let ending = self.ending(now);
        let processes: Vec<_> = self.tree.members().iter().map(|member| member.process).collect();
        let layout = self.layout(ending.scope, &processes);
        self.update_ledger(ending.scope, &processes, &layout);
        let due = |(index, position)| {
            let is_held_back = self.holds_back_hang_up(ending.scope, &processes[index]);
            let signalled = if is_held_back { Signalled::Perhaps } else { self.ledger.get(index) };
            Some((index, due_signals(ending, position, signalled)?))
        };
        let positions = positions(&processes, &layout).into_iter().enumerate();
        let living = positions.filter(|(index, _)| !processes[*index].is_dead);
        let mut must_end: MustEnd = living.filter_map(due).collect();
        let to_signal = take_due(&mut must_end, now, |due| &mut due.signal_at);
        if !to_signal.is_empty() && ending.scope == EndScope::Workers {
            // The signal may reach a launcher such as su, which then ends only its own shell.
            let noted: Vec<_> = self.work_sessions.iter().copied().collect();
            let is_clean_up = |leader: &Process| self.ledger.has_signal(leader.pid);
            let found =
                attached_sessions(&processes, layout.parent, layout.session, &noted, is_clean_up);
            self.work_sessions.extend(found);
            self.pace.scan_soon(now);
        }
        self.send_termination_signal(ending, &to_signal);
        if now >= ending.kill_at && (ending.scope == EndScope::Tree || !must_end.is_empty()) {
            let to_kill = take_due(&mut must_end, now, |due| &mut due.kill_at);
            self.send_kill(now, &to_kill, send_report);
        }
        (ending, layout, must_end)
    }

    /// Sends the termination signal to the processes at `indices`. The leader's own group gets it
    /// as a whole, so that a process which was forked since the scan gets it too.
    fn send_termination_signal(&mut self, ending: Ending, indices: &[usize]) {
        if indices.is_empty() {
            return;
        }
        let policy = self.plan.policy;
        let signal_for_group = match self.leader_end.filter(|_| ending.scope == EndScope::Workers) {
            Some(end) => end.signal_for_group(self.plan.shared.last_signal(), policy),
            None => policy.term_signal,
        };
        let spares_workers = policy.signal_main && self.leader_end.is_none();
        let (group, members) = (self.job_group(), self.tree.members());
        // A process that holds back a HUP has had its group's signal, and needs another one.
        let is_in_group = |index: usize| {
            members[index].process.group == group && self.ledger.get(index) != Signalled::Yes
        };
        let indices: Vec<_> = indices.iter().map(|index| (*index, is_in_group(*index))).collect();
        let as_whole =
            !spares_workers && self.own_group().is_some() && indices.iter().any(|it| it.1);
        if as_whole {
            sys::send_signal(-group, signal_for_group);
            self.group_signalled = Signalled::Yes;
        }
        for (index, is_in_group) in indices {
            let member = &members[index];
            if self.ledger.get(index) == Signalled::Yes {
                self.signalled_after_hang_up.push(member.process.pid);
            }
            if !is_in_group {
                member.send_signal(policy.term_signal);
            } else if !as_whole {
                member.send_signal(signal_for_group);
            }
            if member.process.is_stopped {
                member.send_signal(libc::SIGCONT);
            }
            self.ledger.note_signal(index);
        }
        if ending.scope == EndScope::Tree && !spares_workers {
            self.ledger.raise_all(Signalled::Yes);
        }
    }

    /// Sends KILL to the leader's own group and to the processes at `indices`, and reports that.
    fn send_kill(&mut self, now: BootTime, indices: &[usize], send_report: &mut dyn FnMut(Report)) {
        let reason = self.triggers.kill_reason(now).unwrap_or(KillReason::Leftovers);
        let members = || indices.iter().map(|index| &self.tree.members()[*index]);
        let victim = members().find_map(TreeMember::as_victim);
        if let Some(group) = self.own_group() {
            sys::send_signal(-group, libc::SIGKILL);
        }
        members().for_each(|member| member.send_signal(libc::SIGKILL));
        if self.sent_kill.is_none_or(|kill| kill.reason != reason) {
            send_report(Report::KillSent(reason));
        }
        let first = SentKill { first_sent_at: now, reason, has_named_victim: false };
        let kill = self.sent_kill.get_or_insert(first);
        kill.reason = reason;
        if let Some(victim) = victim
            && !std::mem::replace(&mut kill.has_named_victim, true)
        {
            send_report(Report::Killed(victim, reason));
        }
    }
}

/// Returns the processes whose `time` has come, and sets that time to "never".
fn take_due(
    must_end: &mut MustEnd,
    now: BootTime,
    time: impl Fn(&mut DueSignals) -> &mut BootTime,
) -> Vec<usize> {
    let take = |(index, due): &mut (usize, DueSignals)| {
        let time = time(due);
        (now >= *time).then(|| {
            *time = BootTime::NEVER;
            *index
        })
    };
    must_end.iter_mut().filter_map(take).collect()
}
