//! The rules that each cell of the table must keep, and the reasons that excuse a cell.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::cell::{History, Way};

/// A shorter stall cannot explain a fault: the worker has half a second to spare between its
/// clean-up and the next signal.
const HARMFUL_STALL: Duration = Duration::from_millis(400);

/// A broken rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The worker or its child was alive when the lock was free.
    OutlivesLock,
    /// The worker or its child was killed without having had a signal.
    NoSignal,
    /// The worker got the same signal twice.
    SignalRepeated,
    /// The worker's child did, in the whole time until its KILL.
    SignalRepeatedLater,
    /// The worker was killed during its clean-up.
    CleanUpAborted,
    /// The child got KILL, and the run did not say so.
    KillNotReported,
    /// The child may not be signalled, and the run did not name it or claimed to have killed it.
    SurvivorMisreported,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excuse {
    /// The launcher does the same without redlock-run. Each row with this excuse checks that.
    SameWithoutUs,
    /// The worker belongs to a user whom redlock-run may not signal.
    AnotherUser,
    /// redlock-run cannot know whether sudo has forwarded the signal, and so sends it halfway to
    /// the KILL. Guarantees names that limit.
    HalfwaySignal,
}

#[derive(Debug)]
pub(super) struct Cell {
    faults: Vec<(Fault, Option<Excuse>)>,
    #[allow(dead_code, reason = "a failing test prints it")]
    story: String,
}

impl Cell {
    pub(super) fn has_failed(&self) -> bool {
        self.faults.iter().any(|(_, excuse)| excuse.is_none())
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |(fault, excuse): &(Fault, Option<Excuse>)| match excuse {
            Some(excuse) => format!("{fault:?} (excused: {excuse:?})"),
            None => format!("{fault:?}"),
        };
        let faults: Vec<_> = self.faults.iter().map(describe).collect();
        out.write_str(&if faults.is_empty() { "ok".to_owned() } else { faults.join(", ") })
    }
}

/// Returns `None` if a stall of the machine may explain the faults. Nothing explains a job without
/// its lock.
pub(super) fn judge(history: &History, excuses: &[(Fault, Excuse)]) -> Option<Cell> {
    let excuse = |fault| excuses.iter().find(|(excused, _)| *excused == fault).map(|found| found.1);
    let faults = faults(history).into_iter().map(|fault| (fault, excuse(fault))).collect();
    let cell = Cell { faults, story: format!("{}\n{}", history.log, history.stderr) };
    let may_be_late = !history.outlived_lock && history.longest_stall >= HARMFUL_STALL;
    (!cell.has_failed() || !may_be_late).then_some(cell)
}

fn faults(history: &History) -> Vec<Fault> {
    if history.outlived_lock {
        return vec![Fault::OutlivesLock];
    }
    let signals: Vec<_> = history.log.lines().filter_map(|line| line.split_once(" got ")).collect();
    let has_signal = |name| signals.iter().any(|(receiver, _)| *receiver == name);
    let is_repeated = |name| {
        let mut seen = BTreeSet::new();
        signals.iter().any(|(receiver, signal)| *receiver == name && !seen.insert(signal))
    };
    // A run that was killed cannot report anything.
    let is_reported = history.way == Way::Kill || history.stderr.contains("sent SIGKILL to '");
    let names_survivor = history.stderr.contains("redlock-run: 'worker' (pid ")
        && !history.stderr.contains("sent SIGKILL to 'worker'");
    [
        (Fault::NoSignal, !has_signal("worker") || !has_signal("child")),
        (Fault::SignalRepeated, is_repeated("worker")),
        (Fault::SignalRepeatedLater, is_repeated("child")),
        (Fault::CleanUpAborted, has_signal("worker") && !history.log.contains("has finished")),
        (Fault::KillNotReported, history.may_signal && !is_reported),
        (Fault::SurvivorMisreported, !history.may_signal && !names_survivor),
    ]
    .into_iter()
    .filter_map(|(fault, is_present)| is_present.then_some(fault))
    .collect()
}
