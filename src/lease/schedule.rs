//! The record of a completed tick. Other runs of the same tick use it to skip the command, and monitoring uses it to
//! detect a missed tick.
//!
//! `--once-per` gives the shortest time between two ticks, but many schedules also pause at night or at weekends. The
//! record therefore keeps the recent pauses, and a pause is expected again a day or a week later.

use super::tick::since;
use super::{Fingerprint, Holder, Period, Tick};
use crate::duration::millis;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How many pauses a record keeps: two a day for a week.
const MOST_PAUSES: usize = 14;

/// How many bytes of a tick record the scripts read.
const LONGEST_RECORD: usize = 1100;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// The last completed tick, as stored at `K:tick`.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct TickRecord {
    #[serde(flatten)]
    pub tick: Tick,
    #[serde(flatten)]
    pub command: Fingerprint,
    #[serde(flatten)]
    pub holder: Holder,
    #[serde(flatten)]
    pub schedule: LearnedSchedule,
}

impl TickRecord {
    /// The JSON to store. Drops the oldest pauses until scripts can read all of it.
    pub fn text(mut self) -> String {
        loop {
            let text = serde_json::to_string(&self).unwrap_or_default();
            if text.len() <= LONGEST_RECORD || self.schedule.pauses.pop().is_none() {
                return text;
            }
        }
    }
}

/// How often a scheduled command runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct LearnedSchedule {
    /// The period in milliseconds. Missing in records written by the second version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    period: Option<u64>,
    /// Gaps longer than the period, the newest first: (request time of the run before the gap, in seconds since 1970;
    /// length in seconds).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pauses: Vec<(u64, u64)>,
}

impl LearnedSchedule {
    /// The tick and the schedule to store for a run requested at `requested_at`. `before` is the previous tick record.
    pub fn after(before: Option<&TickRecord>, period: Period, requested_at: u64) -> (Tick, Self) {
        let mut pauses = Vec::new();
        if let Some(before) = before {
            let gap = Duration::from_millis(requested_at.saturating_sub(before.tick.requested_at));
            if gap > period.length() + period.apart() {
                pauses.push((before.tick.requested_at / 1000, gap.as_secs()));
            }
            pauses.extend(&before.schedule.pauses);
            pauses.truncate(MOST_PAUSES);
        }
        let schedule = Self { period: Some(millis(period.length())), pauses };
        let mut tick = period.tick(requested_at, before.map(|before| &before.tick));
        if before.is_some_and(|before| !period.knows_phase(&before.tick))
            && let Some(begin) = schedule.next_usual_tick(period, requested_at)
        {
            tick.phase = tick.phase.min(Some(begin));
        }
        (tick, schedule)
    }

    /// Predicts when the next tick begins from the times of day (or minutes of the hour) at which at least two pauses
    /// began or ended. A line such as `0 8,12,18 * * *` has uneven gaps, so without this a late run could cause the
    /// next tick to be skipped.
    fn next_usual_tick(&self, period: Period, requested_at: u64) -> Option<u64> {
        let cycle = [HOUR, DAY].into_iter().find(|cycle| period.length().as_secs() < *cycle)? * 1000;
        let apart = millis(period.apart());
        let ends = || self.pauses.iter().flat_map(|(from, gap)| [*from, from.saturating_add(*gap)]);
        let ends = || ends().map(|end| end.min(requested_at / 1000) * 1000);
        let recurs = |end: &u64| {
            ends().any(|other| other > end + apart && since(*end, other + apart / 8, cycle) <= apart / 4)
        };
        // If one of these times is close to `requested_at`, it is this run's own tick, shifted by a clock difference or by
        // daylight saving time.
        let from = requested_at.saturating_sub(apart / 2);
        let next = from + ends().filter(recurs).map(|end| since(from, end, cycle)).min()?;
        (next > requested_at + apart * 5 / 4).then(|| next - apart)
    }

    /// The shortest time between two ticks, if the record has it.
    pub fn period(&self) -> Option<Period> {
        self.period.filter(|period| *period > 0).map(|period| Period::new(Duration::from_millis(period)))
    }

    /// When the next tick is due after the one requested at `requested_at`, in milliseconds since 1970. `began` is the
    /// start of the lock's latest run, which may be a manual run that wrote no tick record.
    pub fn due(&self, period: Period, requested_at: u64, began: u64) -> u64 {
        let [length, apart] = [period.length(), period.apart()].map(millis);
        let pause = |days: u64| {
            let before = |from: u64| from.saturating_add(days * DAY).saturating_mul(1000);
            self.pauses.iter().find(|(from, _)| requested_at.abs_diff(before(*from)) <= apart + 1000)
        };
        // For periods over a week, use the longest known gap, because months differ in length.
        let longest = || {
            let is_rare = period.length().as_secs() > 7 * DAY;
            self.pauses.iter().filter(|_| is_rare).max_by_key(|(_, length)| *length)
        };
        let pause = pause(7).or_else(|| pause(1)).or_else(longest);
        let gap = pause.map_or(length, |(_, seconds)| seconds.saturating_mul(1000).max(length));
        let due = requested_at.saturating_add(gap);
        match began.saturating_add(apart).checked_sub(due) {
            Some(later) => due.saturating_add((later / length + 1).saturating_mul(length)),
            None => due,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DAY, Fingerprint, HOUR, LONGEST_RECORD, LearnedSchedule, TickRecord, millis};
    use crate::lease::{Holder, Period, Tick};
    use std::time::Duration;

    /// Simulates six weeks of runs at `times` (seconds after midnight) on the days that `runs` selects. Returns the
    /// days on which a tick was wrongly considered overdue.
    fn false_alarms(period: u64, times: &[u64], runs: fn(u64) -> bool) -> Vec<u64> {
        let period = Period::new(Duration::from_secs(period));
        let (mut last, mut alarms): (Option<TickRecord>, _) = (None, Vec::new());
        // Day 4 after 1970 was a Monday.
        for day in (0..42).filter(|day| runs(*day)) {
            for time in times {
                let requested_at = ((4 + day) * DAY + time) * 1000;
                if let Some(last) = &last {
                    let due = last.schedule.due(period, last.tick.requested_at, last.tick.requested_at);
                    if requested_at > due + millis(period.apart()) {
                        alarms.push(day);
                    }
                }
                let (tick, schedule) = LearnedSchedule::after(last.as_ref(), period, requested_at);
                let holder = Holder::new("root", "web1", 7, "report", None);
                last = Some(TickRecord { tick, command: Fingerprint::default(), holder, schedule });
            }
        }
        alarms
    }

    #[test]
    fn a_pause_is_expected_again_after_a_day_or_a_week() {
        let weekdays = |day| day % 7 < 5;
        let at_work: Vec<u64> = (8 * HOUR..18 * HOUR).step_by(300).collect();
        for (line, alarms, expected) in [
            ("0 3 * * *", false_alarms(DAY, &[3 * HOUR], |_| true), &[][..]),
            ("0 3 * * 0", false_alarms(7 * DAY, &[3 * HOUR], |day| day % 7 == 6), &[]),
            ("0 3 * * 1-5", false_alarms(DAY, &[3 * HOUR], weekdays), &[7]),
            ("0 9,17 * * *", false_alarms(8 * HOUR, &[9 * HOUR, 17 * HOUR], |_| true), &[1]),
            ("*/5 8-17 * * 1-5", false_alarms(300, &at_work, weekdays), &[1, 7]),
        ] {
            assert_eq!(alarms, expected, "{line}");
        }
    }

    #[test]
    fn a_run_by_hand_makes_up_for_a_missed_tick_and_not_for_the_next_one() {
        let period = Period::new(Duration::from_secs(DAY));
        // At three o'clock of some day.
        let requested_at = (100 * DAY + 3 * HOUR) * 1000;
        let due = |began: u64| {
            LearnedSchedule::default().due(period, requested_at, requested_at + began * HOUR * 1000)
                - requested_at
        };
        for (began, days) in [(0, 1), (20, 1), (23, 2), (31, 2), (46, 2), (47, 3)] {
            assert_eq!(due(began), days * DAY * 1000, "{began}");
        }
    }

    #[test]
    fn the_longest_tick_record_can_be_read_by_scripts() {
        let wide = "𝄞".repeat(100);
        let holder = Holder::new(&wide, &wide, u32::MAX, &wide, None);
        let tick = Tick { requested_at: 1 << 41, phase: Some(1 << 41), steady: 4 };
        let schedule = LearnedSchedule { period: Some(1 << 41), pauses: vec![(1 << 31, DAY); 14] };
        let command = Fingerprint::of(&[&b"report"[..]].into_iter());
        let text = TickRecord { tick, command, holder, schedule }.text();
        assert!(text.len() <= LONGEST_RECORD && text.len() > LONGEST_RECORD - 30, "{}", text.len());
        assert!(serde_json::from_str::<TickRecord>(&text).is_ok());
    }
}
