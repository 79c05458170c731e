//! `examples/prometheus`: promtool evaluates the alert rules on the metrics that the crontab line writes.

use std::fmt::Write as _;
use std::fs;

use super::examples::example;
use crate::support::past::pass;
use crate::support::{JobDir, Run, Server, tools};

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
    for (key, command) in [("good", "true"), ("bad", "false"), ("late", "true"), ("resting", "true")] {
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

#[test]
fn the_alerts_fire_for_what_is_wrong_and_for_nothing_else() {
    let Some(promtool) = tools::find("the_alerts_fire", "promtool") else { return };
    let (server, dir) = (fleet(), JobDir::new());
    let mut series = String::new();
    for sample in export(&dir, &server.url()).lines().filter(|line| !line.starts_with('#')) {
        let (name, value) = sample.rsplit_once(' ').expect("a value");
        let _ = write!(series, "{{series: '{name}', values: '{value}+0x800'}}, ");
    }
    series += r#"{series: 'redlock_run_partly_paused{lock="split"}', values: '1+0x40 0+0x760'}, "#;
    // The file is written every minute for an hour.
    series += r#"{series: 'node_textfile_mtime_seconds{file="/x/redlock-run.prom"}', values: '0+60x60 3600+0x740'}"#;
    let firing = |time: &str, alerts: &[&str]| {
        let sample = |alert: &&str| format!("{{labels: '{{alertname={alert}}}', value: 1}}");
        let samples = alerts.iter().map(sample).collect::<Vec<_>>().join(", ");
        let all = r#"count by (alertname, lock) (ALERTS{alertstate="firing"})"#;
        format!("{{expr: '{all}', eval_time: {time}, exp_samples: [{samples}]}}")
    };
    let at_once = [r#""JobFailed", lock="bad""#, r#""JobOverdue", lock="late""#];
    let later = [at_once, [r#""JobPausedForLong", lock="resting""#, r#""JobMetricsStale""#]].concat();
    let without_metrics = [r#""JobMetricsStale""#, r#""NoJobKnown""#];
    let tests = format!(
        "rule_files: ['{}']\ntests:\n- {{interval: 1m, input_series: [{series}], promql_expr_test: [{}, {}]}}\n\
         - {{interval: 1m, promql_expr_test: [{}]}}\n",
        example("prometheus/alerts.yml").display(),
        firing("30m", &[&at_once[..], &[r#""JobPartlyPaused", lock="split""#]].concat()),
        firing("13h", &later),
        firing("10m", &without_metrics),
    );
    dir.script("tests.yml", &tests);
    let run = Run::of(promtool, ["test", "rules", "tests.yml"]).in_dir(dir.path());
    run.finish().stdout_contains("SUCCESS").expect_status(0);
}
