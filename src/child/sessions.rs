//! Tells the sessions in which a job works from those of its daemons.
//!
//! A daemon in its own session survives when the job is asked to end. But `su -c` also creates a
//! session, and then ends only that session's leader. Afterwards the rest looks just like a daemon.
//! So the sessions that still descend from the command are noted *before* the signal is sent. If
//! the leader of such a *work session* dies, the rest of the session must end too.

use super::process::{self, Process};
use super::shared_state::{SharedState, WorkSessions};
use crate::clock::BootTime;
use nix::unistd::{Pid, getsid};
use std::collections::HashMap;
use std::time::Duration;

/// How much later than the job a busy machine may let us act on a signal from the terminal.
const TERMINAL_SIGNAL_DELAY: Duration = Duration::from_secs(1);

/// The session of the process `pid`, or 0 if that is not known.
pub(super) fn session_of(pid: i32) -> i32 {
    getsid(Some(Pid::from_raw(pid))).map_or(0, Pid::as_raw)
}

/// Adds the present work sessions of the job of `leader` to the shared state. `parent` is the job's
/// parent. `may_have_signal` means that the terminal has signalled the job already. Gives up at `limit`.
///
/// A signal waits for this function. So it reads only the leaders of sessions and their ancestors,
/// which is some ten times quicker than a scan of all processes.
pub(super) fn note_work_sessions(
    shared: SharedState,
    parent: i32,
    leader: i32,
    may_have_signal: bool,
    limit: BootTime,
) {
    let WorkSessions::Listed(noted) = shared.work_sessions() else { return };
    let Some(leader) = Process::read(leader) else { return };
    let mut young = HashMap::new();
    for mut pid in process::pids().filter(|pid| session_of(*pid) == *pid) {
        if BootTime::now() >= limit {
            return;
        }
        while !young.contains_key(&pid)
            && let Some(process) = Process::read(pid)
            && process.start_ticks >= leader.start_ticks
        {
            young.insert(pid, process);
            pid = process.parent;
        }
    }
    let processes: Vec<_> = young.into_values().collect();
    let recently = BootTime::now() - TERMINAL_SIGNAL_DELAY;
    let is_new = |it: &Process| may_have_signal && !it.is_dead && it.is_newer_than(recently);
    shared.set_work_sessions(&attached_sessions(
        &processes,
        parent,
        leader.session,
        &noted,
        is_new,
    ));
}

/// Returns `noted`, and behind it the sessions whose leaders still descend from the job: from a child
/// of `parent` that is in the job's session or in a work session.
///
/// A dead leader counts too, because Ctrl-C reaches su as early as it reaches us. But one that has
/// exited with 0 is the first half of a double fork, which its parent has not reaped. A leader for
/// which `is_new` holds may be the first half of a service that a trap is starting again.
pub(super) fn attached_sessions(
    processes: &[Process],
    parent: i32,
    job_session: i32,
    noted: &[i32],
    is_new: impl Fn(&Process) -> bool,
) -> Vec<i32> {
    let by_pid: HashMap<_, _> = processes.iter().map(|process| (process.pid, process)).collect();
    let with_root = |leader: &Process| {
        // The limit guards against a cycle, which a pid that was reused during the scan could form.
        std::iter::successors(Some(leader), |process| by_pid.get(&process.parent).copied())
            .take(processes.len())
            .find(|ancestor| ancestor.parent == parent)
            .map(|root| (leader.session, root.session))
    };
    let leads_other = |it: &&Process| it.session == it.pid && it.session != job_session;
    let leaders = processes
        .iter()
        .filter(leads_other)
        .filter(|leader| !leader.has_succeeded && !is_new(leader));
    let mut pending: Vec<_> = leaders.filter_map(with_root).collect();
    pending.retain(|(session, _)| !noted.contains(session));
    let mut sessions = noted.to_vec();
    while let Some(next) =
        pending.iter().position(|(_, root)| *root == job_session || sessions.contains(root))
    {
        sessions.push(pending.swap_remove(next).0);
    }
    sessions
}

/// Returns the sessions that have orphans, none of which is in the session's first process group or
/// leads a group. A daemon hardly ever looks like that, but the work behind sudo with `use_pty`
/// does. sudo sees a Ctrl-C or a hang-up before we do, so its session cannot be noted in time.
pub(super) fn sessions_of_closed_terminals(
    processes: &[Process],
    parent: i32,
) -> impl Iterator<Item = i32> {
    let mut has_daemon = HashMap::new();
    for orphan in processes.iter().filter(|process| process.parent == parent && !process.is_dead) {
        *has_daemon.entry(orphan.session).or_insert(false) |=
            orphan.group == orphan.session || orphan.group == orphan.pid;
    }
    has_daemon.into_iter().filter_map(|(session, has_daemon)| (!has_daemon).then_some(session))
}

#[cfg(test)]
mod tests {
    use super::{Process, attached_sessions, sessions_of_closed_terminals};

    #[test]
    fn a_session_counts_while_its_leader_descends_from_the_job() {
        let process =
            |name, pid, parent, session| Process::for_test(name, pid, parent, pid, session);
        let dead = |has_succeeded, process| Process { is_dead: true, has_succeeded, ..process };
        let processes = [
            process("sh", 10, 2, 1),
            // Ctrl-C has made su kill its shell, whose child is another su.
            process("su", 11, 10, 1),
            dead(false, process("sh", 12, 11, 12)),
            process("su", 13, 2, 12),
            process("sh", 14, 13, 14),
            // A double fork, and a daemon that has started a session of its own.
            dead(true, process("nginx", 20, 10, 20)),
            process("nginx", 21, 2, 20),
            process("cron", 30, 2, 30),
            process("sh", 31, 30, 31),
            process("restarted", 50, 10, 50),
            // A session that does not belong to the job.
            process("sshd", 40, 1, 40),
        ];
        assert_eq!(
            attached_sessions(&processes, 2, 1, &[7], |leader| leader.pid == 50),
            [7, 12, 14]
        );
    }

    #[test]
    fn an_orphan_in_another_ones_group_is_no_daemon_unless_a_daemon_has_started_it() {
        let processes = [
            Process::for_test("behind sudo", 12, 2, 11, 10),
            Process::for_test("double fork", 21, 2, 20, 20),
            Process::for_test("its service", 23, 2, 22, 20),
            Process::for_test("own group", 31, 2, 31, 30),
        ];
        assert_eq!(sessions_of_closed_terminals(&processes, 2).collect::<Vec<_>>(), [10]);
    }
}
