//! The calls that must leave the key `job` alone, each with the exit codes that it may have.

use super::states::{Occupant, State};
use crate::support::snapshot::{Change, Effect};

type Row = (&'static str, &'static [i32]);

/// One name is a prefix of `job`, and `job` is a prefix of the other. The states use them in
/// turn, because their calls are the slowest.
pub(super) const NEIGHBOURS: [&str; 2] = ["jo", "job2"];

/// These leave no change at all. `check` deletes its trial locks.
const READS: &[Row] = &[
    ("status", &[0]),
    ("status job", &[0, 1]),
    ("status --json job", &[0, 1]),
    ("status --history job", &[0, 1]),
    ("status --failed --overdue --max-age 1h job", &[0, 1]),
    ("status --metrics", &[0]),
    ("status j*", &[0, 1]),
    ("check --json", &[0, 1]),
    ("check job", &[0, 1]),
    ("--dry-run -k job true", &[0]),
    ("--dry-run -s -k job true", &[0]),
    ("--dry-run --slots 2 -k job true", &[0]),
    ("--dry-run --schedule @hourly -k job true", &[0]),
    ("--dry-run --once-per 1h -k job true", &[0]),
    ("--dry-run --newest 9 -k job true", &[0]),
    ("complete status j", &[0]),
];

/// These do not contact Redis, so one state is enough for them.
const OFFLINE: &[Row] = &[
    ("convert-crontab --name shop jobs", &[0]),
    ("check-crontab jobs", &[0]),
    ("completions bash", &[0]),
    ("man", &[0]),
];

const WRONG_TOKEN: &[Row] = &[
    ("release --token 2e7b859f-f168-8544-b699-01a2d4741917 job", &[79]),
    ("--token 2e7b859f-f168-8544-b699-01a2d4741917 -k job true", &[79]),
];

/// Their TTLs are shorter than any holder's.
const REFUSED_IF_BUSY: &[Row] = &[
    ("-n -k job true", &[75]),
    ("-w 0.2 --ttl 25s -k job true", &[75]),
    ("-n --newest 9 -k job true", &[75]),
    ("acquire -n --ttl 25s job", &[75]),
    ("forget job", &[1, 75]),
];

/// A lock's whole life, in this order. KEY stands for a neighbour.
const OF_A_NEIGHBOUR: &[Row] = &[
    ("-k KEY true", &[0]),
    ("rerun KEY", &[0]),
    ("check KEY", &[0, 1]),
    ("pause KEY", &[0]),
    ("resume KEY", &[0]),
    ("acquire --ttl 1h KEY", &[0]),
    ("stop KEY", &[1]),
    ("release --force KEY", &[0]),
    ("forget KEY", &[0]),
];

pub(super) struct Call {
    pub(super) line: String,
    codes: &'static [i32],
    /// Whether the call asks for the lock `job`, and is refused.
    is_refused: bool,
    /// The lock whose keys the call may change.
    own_lock: Option<&'static str>,
}

impl Call {
    fn read(&(line, codes): &Row) -> Self {
        Self { line: line.into(), codes, is_refused: false, own_lock: None }
    }

    fn refused(row: &Row) -> Self {
        Self { is_refused: true, ..Self::read(row) }
    }

    fn of_neighbour(key: &'static str, &(line, codes): &Row) -> Self {
        Self { line: line.replace("KEY", key), codes, is_refused: false, own_lock: Some(key) }
    }

    pub(super) fn may_exit_with(&self, code: i32, state: &State) -> bool {
        const NOT_A_LOCK: i32 = 76;
        self.codes.contains(&code) || state.occupant == Occupant::Data && code == NOT_A_LOCK
    }

    pub(super) fn may_make(&self, change: &Change) -> bool {
        let lock = change.key.split(':').next();
        lock == self.own_lock || self.is_refused && is_trace_of_attempt(change)
    }
}

/// An attempt may use the wait queue and the wake lists. It also keeps the fencing counter alive,
/// to notice when Redis loses data.
fn is_trace_of_attempt(change: &Change) -> bool {
    let has = |suffix| change.key.contains(suffix);
    has(":intent")
        || has(":wake")
        || has(":fence") && matches!(change.effect, Effect::Created | Effect::Extended)
}

pub(super) fn in_state(state: &State, neighbour: &'static str) -> Vec<Call> {
    let mut calls: Vec<_> = READS.iter().map(Call::read).collect();
    calls.extend(WRONG_TOKEN.iter().map(Call::refused));
    if state.occupant != Occupant::Pause {
        calls.push(Call::refused(&("resume job", &[0])));
    }
    if state.occupant == Occupant::Nobody {
        calls.extend(OFFLINE.iter().map(Call::read));
    } else {
        calls.extend(refused_by(state.occupant));
    }
    calls.extend(OF_A_NEIGHBOUR.iter().map(|row| Call::of_neighbour(neighbour, row)));
    calls
}

fn refused_by(occupant: Occupant) -> Vec<Call> {
    let mut calls: Vec<_> = REFUSED_IF_BUSY.iter().map(Call::refused).collect();
    if occupant != Occupant::Pause {
        calls.push(Call::refused(&("pause --for 25s -w 0.2 job", &[75])));
    }
    if occupant != Occupant::Readers {
        calls.push(Call::refused(&("-s -n -k job true", &[75])));
    }
    let both = Call::refused(&("acquire -n --ttl 25s job2 job", &[75]));
    calls.push(Call { own_lock: Some("job2"), ..both });
    calls
}
