//! Remembers from one scan to the next which processes have had the termination signal. No input
//! or output.

use super::rules::Signalled;
use crate::child::process::Process;
use crate::clock::BootTime;
use std::collections::{HashMap, HashSet};

#[derive(Default)]
pub(super) struct SignalLedger {
    /// The processes of the last scan, in its order.
    entries: Vec<(Process, Signalled)>,
    /// What is assumed of an orphan that no earlier scan has seen.
    new_orphans: Signalled,
}

impl SignalLedger {
    /// Replaces the entries by those of a new scan, in which parents come before their children.
    /// `at_least` tells what is known about a process from a signal that others sent at `sent_at`.
    ///
    /// A child that was forked after its parent's signal counts as the parent does, because it is a
    /// part of the clean-up. The children of `leader` do not, because of `--signal-main`.
    pub(super) fn update(
        &mut self,
        processes: &[Process],
        leader: i32,
        sent_at: BootTime,
        at_least: impl Fn(&Process) -> Signalled,
    ) {
        let id = |process: &Process| (process.pid, process.start_ticks);
        let old: HashMap<_, _> =
            self.entries.iter().map(|(old, state)| (id(old), *state)).collect();
        // For each process, its state without and with `at_least`.
        let mut states = HashMap::new();
        let entry = |process: &Process| {
            let parent = states.get(&process.parent).filter(|_| process.parent != leader);
            let inherited = parent
                .map(|(without, with)| if process.is_newer_than(sent_at) { with } else { without });
            let remembered = *old.get(&id(process)).or(inherited).unwrap_or(&self.new_orphans);
            let state = remembered.max(at_least(process));
            states.insert(process.pid, (remembered, state));
            (*process, state)
        };
        self.entries = processes.iter().map(entry).collect();
    }

    /// The state of the process at `index` in the last scan.
    pub(super) fn get(&self, index: usize) -> Signalled {
        self.entries[index].1
    }

    pub(super) fn note_signal(&mut self, index: usize) {
        self.entries[index].1 = Signalled::Yes;
    }

    /// Raises the state of all processes to `state`, including those that no scan has seen yet.
    pub(super) fn raise_all(&mut self, state: Signalled) {
        self.new_orphans = self.new_orphans.max(state);
        for (_, known) in &mut self.entries {
            *known = state.max(*known);
        }
    }

    /// Notes that the process `pid` has exited, and was not killed. If it has had the signal, it
    /// may have forwarded the signal first.
    pub(super) fn note_exit(&mut self, pid: i32) {
        if !self.has_signal(pid) {
            return;
        }
        self.new_orphans = self.new_orphans.max(Signalled::Perhaps);
        let mut family = HashSet::from([pid]);
        for (process, state) in &mut self.entries {
            if family.contains(&process.parent) {
                family.insert(process.pid);
                *state = Signalled::Perhaps.max(*state);
            }
        }
    }

    pub(super) fn has_signal(&self, pid: i32) -> bool {
        self.entries.iter().any(|(known, state)| known.pid == pid && *state == Signalled::Yes)
    }

    pub(super) fn has_unsignalled_child(&self, pid: i32) -> bool {
        self.entries.iter().any(|(child, state)| child.parent == pid && *state == Signalled::No)
    }
}

#[cfg(test)]
mod tests {
    use super::Signalled::{No, Perhaps, Yes};
    use super::{BootTime, Process, SignalLedger, Signalled};

    const LEADER: i32 = 10;

    /// Scans processes, given as pid and parent. Those in `known` have had the signal.
    fn scan(ledger: &mut SignalLedger, family: &[(i32, i32)], known: &[i32]) -> Vec<Signalled> {
        let process = |&(pid, parent): &(i32, i32)| Process::for_test("sh", pid, parent, 1, 1);
        let processes: Vec<_> = family.iter().map(process).collect();
        ledger.update(&processes, LEADER, BootTime::NEVER, |it| {
            if known.contains(&it.pid) { Yes } else { No }
        });
        (0..family.len()).map(|index| ledger.get(index)).collect()
    }

    #[test]
    fn only_what_is_started_after_the_signal_is_a_clean_up() {
        let mut ledger = SignalLedger::default();
        assert_eq!(scan(&mut ledger, &[(10, 2), (20, 2), (21, 20)], &[10, 20]), [Yes, Yes, No]);
        let later = [(10, 2), (20, 2), (11, 10), (21, 20), (22, 20), (23, 22), (30, 2)];
        assert_eq!(scan(&mut ledger, &later, &[]), [Yes, Yes, No, No, Yes, Yes, No]);
    }

    #[test]
    fn a_signalled_process_that_exits_may_have_forwarded_the_signal() {
        let mut ledger = SignalLedger::default();
        scan(&mut ledger, &[(20, 2), (30, 2), (21, 20), (31, 30), (22, 21)], &[20]);
        ledger.note_exit(30);
        assert!(ledger.has_unsignalled_child(20) && ledger.has_unsignalled_child(30));
        ledger.note_exit(20);
        let later = [(21, 2), (31, 2), (40, 2), (22, 21)];
        assert_eq!(scan(&mut ledger, &later, &[]), [Perhaps, No, Perhaps, Perhaps]);
    }
}
