//! What monitoring must say, from the jobs' log and from what was done to them. It knows nothing of
//! the records.

use serde_json::Value;

use super::step::{Fate, Step};
use crate::use_cases::fleet::Fleet;

/// A run that is over.
struct Past {
    hour: u32,
    /// As `--history` shows it.
    result: String,
    /// `None`: it has no end.
    exit_status: Option<u32>,
    is_failure: bool,
    is_success: bool,
}

pub(super) struct Truth {
    /// All steps so far, for the message of a failure.
    story: String,
    has_ticks: bool,
    hour: u32,
    /// The newest first.
    runs: Vec<Past>,
    has_completed_a_tick: bool,
}

impl Truth {
    pub(super) const fn new(name: String, has_ticks: bool) -> Self {
        Self { story: name, has_ticks, hour: 0, runs: Vec::new(), has_completed_a_tick: false }
    }

    pub(super) fn begin(&mut self, step: &Step) {
        self.hour = step.hour;
        self.story = format!("{}\n{step:?}", self.story);
    }

    pub(super) fn end(&mut self, step: &Step, log: &[String]) {
        self.story = format!("{} logged {log:?}", self.story);
        let fate = step.fate;
        let ended = log.iter().find_map(|line| line.strip_prefix("ended "));
        let got_term = log.iter().any(|line| line == "got TERM");
        assert_eq!(log.first().map(String::as_str), Some("began"), "{}", self.story);
        let own = ended.map(|how| match how {
            "0" => ("ok".to_owned(), 0),
            "SIGKILL" => (format!("died of {how}"), 137),
            "SIGTERM" => (format!("died of {how}"), 143),
            _ => (format!("exit {how}"), how.parse().expect("a status")),
        });
        let (result, exit_status) = match (fate, own, got_term) {
            (Fate::HostDies, None, false) => ("no end".into(), None),
            (Fate::WrapperKilled, ..) => ("redlock-run was killed".into(), Some(137)),
            (Fate::LosesLock, Some(_), true) => ("lost its lock".into(), Some(79)),
            (Fate::TimedOut, Some(_), true) => ("timed out".into(), Some(124)),
            (Fate::Stopped, Some((_, status)), true) => ("stopped".into(), Some(status)),
            (Fate::Signalled, Some((_, status)), true) => ("interrupted".into(), Some(status)),
            (
                Fate::Succeeds | Fate::Fails | Fate::Crashes | Fate::Hangs,
                Some((result, status)),
                false,
            ) => (result, Some(status)),
            _ => panic!("the job's log does not fit what was done to it: {}", self.story),
        };
        let is_cut_short = self.has_ticks && got_term;
        let is_success = exit_status == Some(0) && !is_cut_short;
        let is_failure = exit_status != Some(0) || is_cut_short && fate != Fate::Stopped;
        self.runs.insert(0, Past { hour: step.hour, result, exit_status, is_failure, is_success });
        let hands_over = [Fate::Signalled, Fate::LosesLock, Fate::WrapperKilled, Fate::HostDies];
        self.has_completed_a_tick |= self.has_ticks && !hands_over.contains(&fate);
    }

    /// Twenty minutes after the hour, when nothing runs.
    pub(super) fn compare(&self, fleet: &Fleet) {
        let last = self.runs.first();
        let is_overdue = if self.has_completed_a_tick {
            !last.is_some_and(|run| run.hour == self.hour && run.exit_status.is_some())
        } else {
            // All that is known is when a run should have ended.
            self.has_ticks
                && last.is_some_and(|run| run.hour < self.hour && run.exit_status.is_none())
        };
        self.compare_all(fleet, false, is_overdue);
    }

    pub(super) fn compare_while_running(&self, fleet: &Fleet, is_too_long: bool) {
        self.compare_all(fleet, true, self.has_ticks && is_too_long);
    }

    fn compare_all(&self, fleet: &Fleet, is_held: bool, is_overdue: bool) {
        let story = || format!("{}\n{}", self.story, fleet.nodes[0].redis.keys());
        let (status, history) = fleet.status(&["--history"]);
        let shown: Vec<_> = history.lines().filter_map(|line| line.split('\t').next()).collect();
        let results: Vec<_> = self.runs.iter().map(|run| run.result.as_str()).collect();
        assert_eq!(
            (status, shown),
            (self.runs.is_empty().into(), results),
            "--history: {}",
            story()
        );

        let (_, json) = fleet.status(&["--history", "--json"]);
        let json: Vec<Value> =
            json.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        let hours: Vec<_> =
            json.iter().filter_map(|run| run["note"].as_str()?.parse::<u32>().ok()).collect();
        assert_eq!(
            hours,
            self.runs.iter().map(|run| run.hour).collect::<Vec<_>>(),
            "--json: {}",
            story()
        );

        let failure = self.runs.first().filter(|run| run.is_failure);
        let (status, report) = fleet.status(&["--failed"]);
        let named = report.strip_prefix("job: last run ").and_then(|rest| rest.split(',').next());
        let expected = (failure.is_some().into(), failure.map(|run| run.result.as_str()));
        assert_eq!((status, named), expected, "--failed: {}", story());

        let (status, report) = fleet.status(&["--overdue"]);
        assert_eq!(status, i32::from(is_overdue), "--overdue: {report}{}", story());

        let (_, metrics) = fleet.status(&["--metrics"]);
        let gauge = |name: &str| {
            let series = format!("redlock_run_{name}{{lock=\"job\"}} ");
            metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok())
        };
        let success = self.runs.iter().position(|run| run.is_success);
        let expected = [
            (gauge("held").or(Some(0.0)), Some(is_held.into())),
            (gauge("failed"), self.runs.first().map(|run| run.is_failure.into())),
            (gauge("overdue").or(Some(0.0)), Some(is_overdue.into())),
            (
                gauge("last_run_exit_status"),
                self.runs.iter().find_map(|run| run.exit_status).map(f64::from),
            ),
            (
                gauge("last_success_timestamp_seconds").map(|seconds| (seconds * 1000.0).round()),
                success.and_then(|at| json[at]["ended"].as_f64()),
            ),
        ];
        assert!(
            expected.iter().all(|(shown, real)| shown == real),
            "{expected:?}\n{metrics}{}",
            story()
        );
    }
}
