//! Decides whether the job's end must wait for sudo's monitors. Does no I/O.
//!
//! With `use_pty`, sudo runs its command below a *monitor*, which leads a new session. The monitor
//! reports the command's end and then exits, but sudo does not wait for that. In between, the
//! session looks like a daemon's, so the lock would be released while the command's children run.

use crate::child::process::Process;
use crate::clock::BootTime;
use std::collections::BTreeMap;
use std::time::Duration;

/// On a busy machine, how long a monitor may take to exit. After that, it counts as a daemon.
const MONITOR_EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// When the wait for each monitor ends, by its pid and start time.
#[derive(Default)]
pub(super) struct MonitorDeadlines(BTreeMap<(i32, u64), BootTime>);

impl MonitorDeadlines {
    /// Returns the monitors to wait for, each with its deadline. `parent` is the job's parent.
    pub(super) fn pending(
        &mut self,
        processes: &[Process],
        parent: i32,
        now: BootTime,
    ) -> Vec<(Process, BootTime)> {
        let monitors = processes.iter().filter(|it| is_exiting_monitor(it, processes, parent));
        monitors
            .map(|monitor| (*monitor, self.deadline_of(monitor, now)))
            .filter(|(_, deadline)| now < *deadline)
            .collect()
    }

    fn deadline_of(&mut self, monitor: &Process, now: BootTime) -> BootTime {
        *self.0.entry((monitor.pid, monitor.start_ticks)).or_insert(now + MONITOR_EXIT_TIMEOUT)
    }
}

/// Whether `process` is a monitor that has outlived both sudo and the command, and has other
/// processes in its session. Dead ones count, because the scan may have missed their children.
fn is_exiting_monitor(process: &Process, processes: &[Process], parent: i32) -> bool {
    let pid = process.pid;
    !process.is_dead
        && (process.parent, process.session) == (parent, pid)
        // The prefix also matches sudo-rs.
        && process.name.as_bytes().starts_with(b"sudo")
        && processes.iter().any(|it| it.session == pid && it.pid != pid)
        && !processes.iter().any(|it| it.parent == pid && !it.is_dead)
}

#[cfg(test)]
mod tests {
    use super::{BootTime, Duration, MonitorDeadlines, Process, is_exiting_monitor};

    const PARENT: i32 = 2;

    fn orphan(name: &str, pid: i32, session: i32) -> Process {
        Process::for_test(name, pid, PARENT, pid, session)
    }

    #[test]
    fn only_an_orphaned_sudo_that_leads_a_session_without_its_command_is_exiting() {
        let (monitor, work) = (orphan("sudo", 10, 10), orphan("tar", 12, 10));
        let command = Process { parent: 10, ..orphan("sh", 11, 10) };
        let dead = |process| Process { is_dead: true, ..process };
        for (case, processes, expected) in [
            ("work remains", vec![monitor, work], true),
            ("sudo-rs", vec![orphan("sudo-rs", 10, 10), work], true),
            ("unreaped command", vec![monitor, dead(command), work], true),
            ("work may have forked", vec![monitor, dead(work)], true),
            ("empty session", vec![monitor, orphan("tar", 21, 20)], false),
            ("sudo -b", vec![monitor, command, work], false),
            ("sudo is alive", vec![Process { parent: 9, ..monitor }, work], false),
            ("dead monitor", vec![dead(monitor), work], false),
            ("another daemon", vec![orphan("nginx", 10, 10), work], false),
        ] {
            assert_eq!(is_exiting_monitor(&processes[0], &processes, PARENT), expected, "{case}");
        }
    }

    #[test]
    fn each_monitor_gets_one_second_from_when_it_is_first_seen() {
        let at = |millis| BootTime::from_nanos(0) + Duration::from_millis(millis);
        let session = |pid| [orphan("sudo", pid, pid), orphan("tar", pid + 1, pid)];
        let mut deadlines = MonitorDeadlines::default();
        for (now, monitors, expected) in [
            (0, vec![10], vec![(10, at(1000))]),
            (900, vec![10, 20], vec![(10, at(1000)), (20, at(1900))]),
            (1000, vec![10, 20], vec![(20, at(1900))]),
            (1900, vec![10, 20], vec![]),
        ] {
            let processes: Vec<_> = monitors.into_iter().flat_map(session).collect();
            let pending = deadlines.pending(&processes, PARENT, at(now));
            let found: Vec<_> = pending.iter().map(|(it, deadline)| (it.pid, *deadline)).collect();
            assert_eq!(found, expected, "after {now} ms");
        }
    }
}
