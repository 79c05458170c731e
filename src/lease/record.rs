//! Records of completed runs.

use super::Holder;
use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};

/// A completed run, as stored at `K:last` and `K:runs`. Only the verbs read it; a run does not depend on it.
///
/// `records` in `src/run/mod.rs` builds it. For a killed run, `release.lua` builds it from the lock's value, so fields
/// that both cases need belong in [`Holder`].
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Record {
    /// The fencing token, which keeps an earlier run from overwriting a later run's record. Scripts expect this field
    /// first.
    pub fencing: u64,
    /// When it ended, in milliseconds since 1970.
    pub ended: u64,
    #[serde(flatten)]
    pub end: RunEnd,
    #[serde(flatten)]
    pub holder: Holder,
    /// For a failed run: when the last successful run ended, in milliseconds since 1970. `release.lua` adds this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub succeeded: Option<u64>,
}

/// The newest run that was started with `--newest`.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Newest {
    /// Scripts expect this field first.
    #[serde(rename = "newest")]
    pub number: u64,
    #[serde(flatten)]
    pub holder: Holder,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum RunEnd {
    /// The command exited with this status.
    Status(u8),
    /// This signal killed it.
    Signal(String),
    /// The lock was lost, or its lease ran out.
    Lost(bool),
    /// redlock-run itself was killed, and its guard ended the command.
    Killed(bool),
}

/// Converts milliseconds since 1970, capped at the end of the year 9999 so that the time can be formatted.
pub fn moment(ms: u64) -> SystemTime {
    const END_OF_9999: u64 = 253_402_300_799_000;
    SystemTime::UNIX_EPOCH + Duration::from_millis(ms.min(END_OF_9999))
}

impl Record {
    /// How long it took; `None` when the clocks disagree.
    pub fn took(&self) -> Option<Duration> {
        self.holder.held_for(self.ended_at())
    }

    pub fn ended_at(&self) -> SystemTime {
        moment(self.ended)
    }

    /// When the last successful run (this or an earlier one) ended, in milliseconds since 1970.
    pub fn last_success(&self) -> Option<u64> {
        self.succeeded.max((self.end == RunEnd::Status(0)).then_some(self.ended))
    }

    /// Merges records from several nodes or slots: one for each run, the newest first.
    pub fn merged(mut records: Vec<Self>) -> Vec<Self> {
        // Prefer the record that says "lost": other nodes may have only the exit status of the same run.
        records.sort_by_key(|record| record.end != RunEnd::Lost(true));
        let mut merged: Vec<Self> = Vec::new();
        for record in records {
            // Compare only the holder: each node stamps the end of a killed run with its own clock.
            if merged.iter().all(|known| known.holder != record.holder) {
                merged.push(record);
            }
        }
        merged.sort_by_key(|record| std::cmp::Reverse(record.ended));
        merged
    }
}

#[cfg(test)]
mod tests {
    use super::{Record, RunEnd};
    use crate::lease::Holder;

    #[test]
    fn a_record_begins_with_its_fencing_token_and_is_read_back() {
        let holder = Holder::new("root", "web1", 7, "report", None);
        for end in
            [RunEnd::Status(3), RunEnd::Signal("SIGKILL".into()), RunEnd::Lost(true), RunEnd::Killed(true)]
        {
            let record = Record { fencing: 12, ended: 5000, end, holder: holder.clone(), succeeded: None };
            let text = serde_json::to_string(&record).unwrap();
            assert!(text.starts_with(r#"{"fencing":12,"ended":5000,""#), "{text}");
            assert_eq!(serde_json::from_str::<Record>(&text).unwrap(), record);
        }
        let composed =
            r#"{"fencing":1,"ended":2,"killed":true,"holder":"root@web1","pid":7,"program":"x","since":""}"#;
        assert_eq!(serde_json::from_str::<Record>(composed).unwrap().end, RunEnd::Killed(true));
    }

    #[test]
    fn differing_records_of_one_run_are_merged() {
        let run = |pid: u32, ended: u64, end: RunEnd| {
            let holder = Holder::new("root", "web1", pid, "report", None);
            Record { fencing: 1, ended, end, holder, succeeded: None }
        };
        let first = [run(1, 10, RunEnd::Status(0)), run(3, 31, RunEnd::Killed(true))];
        let second = [run(3, 30, RunEnd::Killed(true)), run(1, 10, RunEnd::Lost(true))];
        let merged = Record::merged([&first[..], &second, &[run(2, 20, RunEnd::Status(3))]].concat());
        let seen: Vec<_> = merged.iter().map(|record| (record.holder.pid, &record.end)).collect();
        let expected = [(3, &RunEnd::Killed(true)), (2, &RunEnd::Status(3)), (1, &RunEnd::Lost(true))];
        assert_eq!(seen, expected);
    }
}
