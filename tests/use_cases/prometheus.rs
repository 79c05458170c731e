//! `examples/prometheus`: promtool evaluates the alert rules on the metrics that the crontab line
//! writes.

use std::fs;

use serde_json::json;

use super::examples::example;
use crate::support::cluster::Cluster;
use crate::support::past::pass;
use crate::support::{JobDir, Run, Server, downloads};

/// Runs the crontab's line, and returns the file for `node_exporter`.
fn export(dir: &JobDir, url: &str) -> String {
    let crontab = fs::read_to_string(example("prometheus/crontab")).expect("the example");
    let line = crontab.lines().find_map(|line| line.strip_prefix("* * * * *")).expect("an entry");
    let line = line.replace("/var/lib/prometheus/node-exporter", &dir.path().display().to_string());
    Run::of("sh", ["-c", &line]).env("REDLOCK_RUN_URL", url).finish().any_output().expect_status(0);
    dir.read("redlock-run.prom")
}

fn fleet() -> Server {
    let server = Server::start();
    for (key, command) in
        [("report", "true"), ("bad", "false"), ("late", "true"), ("resting", "true")]
    {
        let _ = Run::on(&server, ["--once-per", "1h", "--key", key, command]).finish();
    }
    pass(&server, "late", 90);
    pass(&server, "resting", 90);
    let pause = r#"{"token":"x","holder":"a@b","program":"redlock-run acquire","pause":true}"#;
    server.redis.send(&["SET", "resting", pause, "EX", "3600"]);
    server
}

#[test]
fn the_crontab_line_keeps_the_last_metrics_while_redis_is_down() {
    let (server, dir) = (fleet(), JobDir::new());
    let metrics = export(&dir, &server.url());
    assert!(metrics.contains("redlock_run_overdue{lock=\"late\"} 1"), "{metrics}");
    assert_eq!(export(&dir, "unix:///no/such/socket"), metrics);
    assert_eq!(fs::read_dir(dir.path()).expect("the folder").count(), 1);
}

/// The file of the exporter on the host `a`, written every minute.
const FRESH: (&str, &str) =
    (r#"node_textfile_mtime_seconds{instance="a",file="/x/redlock-run.prom"}"#, "0+60x800");

/// Feeds `series` to the rules, with one value a minute. Exactly the `firing` alerts must fire at
/// each time. An alert is its name, followed by its lock or instance if it has one.
#[track_caller]
fn assert_alerts(series: &[(&str, &str)], firing: &[(&str, &[&str])]) {
    let Some(promtool) = downloads::promtool() else { return };
    let series: Vec<_> =
        series.iter().map(|(name, values)| json!({"series": name, "values": values})).collect();
    let sample = |alert: &&str| {
        let (name, subject) = alert.split_once(' ').unwrap_or((alert, ""));
        let label = if name == "JobMetricsStale" { "instance" } else { "lock" };
        let subject =
            if subject.is_empty() { String::new() } else { format!(r#",{label}="{subject}""#) };
        json!({"labels": format!(r#"{{alertname="{name}"{subject}}}"#), "value": 1})
    };
    let check = |(time, alerts): &(&str, &[&str])| {
        let all = r#"count by (alertname, lock, instance) (ALERTS{alertstate="firing"})"#;
        json!({"expr": all, "eval_time": time, "exp_samples": alerts.iter().map(sample).collect::<Vec<_>>()})
    };
    let checks: Vec<_> = firing.iter().map(check).collect();
    let tests = json!({
        "rule_files": [example("prometheus/alerts.yml")],
        "tests": [{"interval": "1m", "input_series": series, "promql_expr_test": checks}],
    });
    let dir = JobDir::new();
    // JSON is YAML.
    dir.script("tests.yml", &tests.to_string());
    let run = Run::of(promtool, ["test", "rules", "tests.yml"]).in_dir(dir.path());
    run.finish().stdout_contains("SUCCESS").expect_status(0);
}

/// Like [`assert_alerts`], for gauges of the lock `job` on the host `a`.
#[track_caller]
fn assert_alerts_of_job(gauges: &[(&str, &str)], firing: &[(&str, &[&str])]) {
    let names: Vec<_> = gauges
        .iter()
        .map(|(gauge, _)| format!(r#"redlock_run_{gauge}{{instance="a",lock="job"}}"#))
        .collect();
    let series = names.iter().zip(gauges).map(|(name, (_, values))| (name.as_str(), *values));
    assert_alerts(&series.chain([FRESH]).collect::<Vec<_>>(), firing);
}

/// Like [`assert_alerts`], for a file of metrics that stays the same.
#[track_caller]
fn assert_alerts_of_file(metrics: &str, firing: &[(&str, &[&str])]) {
    let metrics = metrics.replace("{lock", r#"{instance="a",lock"#);
    let samples = metrics
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.rsplit_once(' '));
    let samples: Vec<_> = samples.map(|(name, value)| (name, format!("{value}+0x800"))).collect();
    let series: Vec<_> =
        samples.iter().map(|(name, values)| (*name, values.as_str())).chain([FRESH]).collect();
    assert_alerts(&series, firing);
}

#[test]
fn the_alerts_fire_for_what_is_wrong_and_for_nothing_else() {
    let (server, dir) = (fleet(), JobDir::new());
    // As after a loss of data: the frequent job `report` is back, and `nightly` is not.
    let at_once = ["JobFailed bad", "JobOverdue late", "JobUnknown nightly"];
    let later = [&at_once[..], &["JobPausedForLong resting", "JobKeepsFailing bad"]].concat();
    assert_alerts_of_file(&export(&dir, &server.url()), &[("30m", &at_once), ("13h", &later)]);
}

#[test]
fn a_takeover_that_works_pages_nobody() {
    let gauges = [("failed", "0x4 1x60 0x60"), ("held", "1x4 0 1x59 0x60")];
    assert_alerts_of_job(&gauges, &[("5m", &[]), ("8m", &[]), ("1h", &[]), ("70m", &[])]);
}

#[test]
fn a_job_whose_failing_runs_leave_no_gap_pages_after_twelve_hours() {
    let gauges = [("failed", "1x800"), ("held", "1x800")];
    assert_alerts_of_job(&gauges, &[("11h", &[]), ("13h", &["JobKeepsFailing job"])]);
}

#[test]
fn a_pause_does_not_hide_a_failure() {
    let gauges = [("failed", "1x30"), ("held", "1x30"), ("paused", "1x30")];
    assert_alerts_of_job(&gauges, &[("1m", &[]), ("3m", &["JobFailed job"])]);
}

#[test]
fn a_daemon_pages_in_a_crash_loop_but_not_for_one_crash() {
    // The first crash comes soon after a start, so it is reported for ten minutes after the
    // takeover.
    let gauges = [("failed", "0x4 1x11 0x5 1x40"), ("held", "1x60"), ("standby", "1x60")];
    assert_alerts_of_job(
        &gauges,
        &[("8m", &[]), ("16m", &[]), ("45m", &["DaemonKeepsCrashing job"])],
    );
}

#[test]
fn a_daemon_pages_when_it_has_lost_its_last_standby() {
    let gauges = [
        ("waiting", "1x4 0x3 1x5 0x60"),
        ("held", "1x70"),
        ("standby", "1x70"),
        ("paused", "0x50 1x20"),
    ];
    assert_alerts_of_job(
        &gauges,
        &[("8m", &[]), ("40m", &["DaemonWithoutStandby job"]), ("1h", &[])],
    );
}

#[test]
fn an_empty_redis_pages() {
    let server = Server::start();
    let metrics = export(&JobDir::new(), &server.url());
    assert_alerts_of_file(
        &metrics,
        &[("10m", &["NoJobKnown", "JobUnknown nightly", "JobUnknown report"])],
    );
}

#[test]
fn an_open_hash_slot_pages_and_hides_no_other_lock() {
    let cluster = Cluster::start(0);
    for (key, command) in [("nightly", "true"), ("report", "false"), ("moving", "true")] {
        let _ = Run::without_url(["-u", &cluster.url(0), "--key", key, command]).finish();
    }
    cluster.open_slot("moving", &cluster.servers[(cluster.initial_master_of("moving") + 1) % 3]);
    let metrics = export(&JobDir::new(), &cluster.url(0));
    let both = ["JobFailed report", "JobUnreadable moving"];
    assert_alerts_of_file(&metrics, &[("5m", &both[..1]), ("15m", &both)]);
}

#[test]
fn each_alert_fires_in_a_test() {
    let rules = fs::read_to_string(example("prometheus/alerts.yml")).expect("the example");
    let alerts: Vec<_> =
        rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(alerts.len() > 10, "{alerts:?}");
    for alert in alerts {
        assert!(include_str!("prometheus.rs").contains(&format!("\"{alert}")), "{alert}");
    }
}

#[test]
fn a_pause_on_too_few_servers_pages() {
    let gauges = [("partly_paused", "1x40 0x20"), ("held", "1x60")];
    assert_alerts_of_job(&gauges, &[("30m", &["JobPartlyPaused job"]), ("50m", &[])]);
}

#[test]
fn the_stale_file_of_a_second_exporter_is_reported_and_keeps_no_alert_firing() {
    let series = [
        FRESH,
        (
            r#"node_textfile_mtime_seconds{instance="b",file="/x/redlock-run.prom"}"#,
            "0+60x10 600x60",
        ),
        (r#"redlock_run_held{instance="a",lock="job"}"#, "0x70"),
        (r#"redlock_run_failed{instance="a",lock="job"}"#, "1x20 0x50"),
        (r#"redlock_run_failed{instance="b",lock="job"}"#, "1x70"),
    ];
    let both = ["JobFailed job", "JobMetricsStale b"];
    assert_alerts(&series, &[("9m", &both[..1]), ("18m", &both), ("30m", &both[1..])]);
}

#[test]
fn missing_metrics_page() {
    assert_alerts(&[], &[("10m", &["JobMetricsStale"])]);
}
