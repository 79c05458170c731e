//! The state of a lock. `--json` prints these types, so members may be added but never changed or removed.

use crate::calendar::in_utc;
use crate::duration::millis;
use crate::escape::reorders;
use crate::lease::{Holder, Key, Occupant, Record, RunEnd, TickRecord, moment};
use crate::node::KeyState;
use serde::Serialize;
use std::fmt::Write as _;
use std::time::SystemTime;

/// A lock and its slots (at least one).
pub(super) struct Lock {
    pub(super) key: Key,
    pub(super) slots: Vec<State>,
    /// The user gave this exact key, and so expects the lock to have runs.
    pub(super) is_named: bool,
}

/// The state of one slot. A lock without `--slots` has exactly one.
#[derive(Serialize)]
pub(super) struct State {
    #[serde(rename = "key")]
    shown_key: String,
    pub(super) state: Standing,
    /// Absent for a lock of another tool.
    #[serde(flatten)]
    pub(super) holder: Option<Holder>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) held_for_ms: Option<u64>,
    /// Absent if the key does not exist; null if it has no expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expires_in_ms: Option<serde_json::Value>,
    /// The Redis type of a key that is not a lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) r#type: Option<String>,
    /// Null if no run is recorded.
    pub(super) last_run: Option<Run>,
    /// Null if no success is recorded.
    last_success_at: Option<String>,
    #[serde(skip)]
    pub(super) key: Key,
    #[serde(skip)]
    pub(super) last_success: Option<SystemTime>,
    /// The newest first.
    #[serde(skip)]
    pub(super) runs: Vec<Record>,
    #[serde(skip)]
    pub(super) tick: Option<TickRecord>,
}

/// A finished run: its record from Redis, plus derived members that have the same form however the run ended.
#[derive(Serialize)]
pub(super) struct Run {
    result: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<u8>,
    started_at: String,
    ended_at: String,
    #[serde(flatten)]
    pub(super) record: Record,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) took_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Standing {
    Held,
    Free,
    NotALock,
}

impl Lock {
    /// The recorded runs of all slots, newest first.
    pub(super) fn runs(&self) -> impl Iterator<Item = Run> {
        let records = self.slots.iter().flat_map(|slot| slot.runs.iter().cloned());
        Record::merged(records.collect()).into_iter().map(Run::new)
    }

    /// One line of JSON per recorded run.
    pub(super) fn history(&self) -> serde_json::Result<String> {
        #[derive(Serialize)]
        struct Line<'a> {
            key: &'a str,
            #[serde(flatten)]
            run: Run,
        }
        let key = &*String::from_utf8_lossy(self.key.as_bytes());
        self.runs().map(|run| json(&Line { key, run })).collect()
    }
}

impl State {
    pub(super) fn new(key: Key, found: KeyState) -> Self {
        let last_success = found.last.as_ref().and_then(Record::last_success).map(moment);
        let free = Self {
            shown_key: String::from_utf8_lossy(key.as_bytes()).into_owned(),
            state: Standing::Free,
            holder: None,
            held_for_ms: None,
            expires_in_ms: None,
            r#type: None,
            last_run: found.last.map(Run::new),
            last_success_at: last_success.map(in_utc),
            key,
            last_success,
            runs: found.runs,
            tick: found.tick,
        };
        if found.busy.occupant == Occupant::Nobody {
            return free;
        }
        let expires_in = found.busy.expires_in.map(millis);
        let there =
            Self { state: Standing::Held, expires_in_ms: Some(serde_json::json!(expires_in)), ..free };
        match found.busy.occupant {
            Occupant::Data(kind) => Self { state: Standing::NotALock, r#type: Some(kind), ..there },
            Occupant::Nobody | Occupant::OtherTool | Occupant::Redisson => there,
            Occupant::Run(holder) | Occupant::Acquire(holder) => {
                let held_for_ms = holder.held_for(SystemTime::now()).map(millis);
                Self { holder: Some(holder.in_whole_seconds()), held_for_ms, ..there }
            }
        }
    }

    /// Whether redlock-run holds this slot or has recorded a run in it.
    pub(super) const fn is_known(&self) -> bool {
        self.holder.is_some() || self.last_run.is_some()
    }
}

impl Run {
    pub(super) fn new(record: Record) -> Self {
        let took_ms = record.took().map(millis);
        // Drop `succeeded`: the last success is reported per lock, in `last_success_at`.
        let record = Record { holder: record.holder.in_whole_seconds(), succeeded: None, ..record };
        let (result, code) = match record.end {
            RunEnd::Status(0) => ("ok", Some(0)),
            RunEnd::Status(code) => ("failed", Some(code)),
            RunEnd::Signal(_) => ("signal", None),
            RunEnd::Lost(_) => ("lost", None),
            RunEnd::Killed(_) => ("killed", None),
        };
        let (started_at, ended_at) = (record.holder.since.clone(), in_utc(record.ended_at()));
        Self { result, code, started_at, ended_at, record, took_ms }
    }

    pub(super) fn went_well(&self) -> bool {
        self.record.end == RunEnd::Status(0)
    }
}

/// Serialises `value` as one line. Also escapes the control characters that serde leaves raw, since a terminal would
/// interpret them.
pub(super) fn json(value: &impl Serialize) -> serde_json::Result<String> {
    let mut text = String::new();
    for c in serde_json::to_string(value)?.chars() {
        if c.is_control() || reorders(c) {
            let _ = write!(text, "\\u{:04x}", c as u32);
        } else {
            text.push(c);
        }
    }
    Ok(text + "\n")
}
