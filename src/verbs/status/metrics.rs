//! `status --metrics`: the locks in the Prometheus text format.

use super::state::{Standing, State};
use crate::child::signal_number;
use crate::escape::reorders;
use crate::exit_status::ExitStatus;
use crate::lease::RunEnd;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::{Duration, SystemTime};

/// Name, help text, and a function that returns the value if it is known.
type Gauge = (&'static str, &'static str, fn(&State) -> Option<f64>);

const GAUGES: [Gauge; 6] = [
    ("held", "Whether somebody has the lock.", |lock| match lock.state {
        Standing::Held => Some(1.0),
        Standing::Free => Some(0.0),
        Standing::NotALock => None,
    }),
    ("held_since_timestamp_seconds", "When its holder got it.", |lock| {
        seconds(lock.holder.as_ref()?.since()?)
    }),
    ("last_run_timestamp_seconds", "When its last run ended.", |lock| {
        seconds(lock.last_run.as_ref()?.record.ended_at())
    }),
    ("last_run_duration_seconds", "How long its last run took.", |lock| {
        Some(Duration::from_millis(lock.last_run.as_ref()?.took_ms?).as_secs_f64())
    }),
    (
        "last_run_exit_status",
        "How its last run ended: 0 success, 128+N signal N, 79 the lock was lost, 137 redlock-run was killed.",
        |lock| exit_status(&lock.last_run.as_ref()?.record.end).map(f64::from),
    ),
    ("last_success_timestamp_seconds", "When its last successful run ended.", |lock| {
        seconds(lock.last_success?)
    }),
];

/// Unknown values are omitted.
pub(super) fn text<'a>(locks: impl Iterator<Item = &'a State>) -> String {
    let mut known = BTreeSet::new();
    let locks: Vec<_> = locks.filter(|lock| known.insert(&lock.key)).collect();
    let mut text = String::new();
    for (name, help, value) in GAUGES {
        let samples: Vec<_> = locks.iter().filter_map(|lock| Some((lock, value(lock)?))).collect();
        if !samples.is_empty() {
            let _ = writeln!(text, "# HELP redlock_run_{name} {help}\n# TYPE redlock_run_{name} gauge");
        }
        for (lock, value) in samples {
            let _ = writeln!(text, "redlock_run_{name}{{lock=\"{}\"}} {value}", label(lock.key.as_bytes()));
        }
    }
    text
}

fn seconds(time: SystemTime) -> Option<f64> {
    time.duration_since(SystemTime::UNIX_EPOCH).ok().map(|since| since.as_secs_f64())
}

/// The status as a shell would report it.
fn exit_status(end: &RunEnd) -> Option<i32> {
    match end {
        RunEnd::Status(code) => Some((*code).into()),
        RunEnd::Signal(name) => signal_number(name).map(|signal| 128 + signal),
        RunEnd::Lost(_) => Some(ExitStatus::LockLost as i32),
        RunEnd::Killed(_) => Some(137),
    }
}

/// Escapes a key as a label value. Printable text is kept, and other bytes become `\xff`. Prometheus rejects the whole
/// file if two keys get the same label, so a key with such bytes or a literal `\x` also has its backslashes doubled.
fn label(key: &[u8]) -> String {
    let is_plain = |c: char| !c.is_control() && !reorders(c);
    let is_text = std::str::from_utf8(key).is_ok_and(|key| key.chars().all(is_plain) && !key.contains("\\x"));
    let mut value = String::new();
    for chunk in key.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' => value.push_str("\\\""),
                '\\' if is_text => value.push_str("\\\\"),
                '\\' => value.push_str("\\\\\\\\"),
                c if is_plain(c) => value.push(c),
                c => c.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| push(&mut value, byte)),
            }
        }
        chunk.invalid().iter().for_each(|byte| push(&mut value, *byte));
    }
    value
}

fn push(value: &mut String, byte: u8) {
    let _ = write!(value, "\\\\x{byte:02x}");
}

#[cfg(test)]
mod tests {
    use super::label;
    use std::collections::BTreeSet;

    #[test]
    fn no_two_keys_have_the_same_label() {
        assert_eq!(label(b"CORP\\job \"x\" \xc3\xa4"), "CORP\\\\job \\\"x\\\" ä");
        assert_eq!(label(b"a\xff\n"), "a\\\\xff\\\\x0a");
        let keys =
            [&b"\xff"[..], b"\\xff", b"\\\\xff", b"\\\xff", b"\\\\\xff", "\u{85}".as_bytes(), b"\\xc2\\x85"];
        assert_eq!(keys.map(label).into_iter().collect::<BTreeSet<_>>().len(), keys.len());
    }
}
