//! `status` for monitoring: locks whose runs fail or are missed, and metrics.

use crate::support::pty::Pty;
use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};

use nix::sys::signal::Signal::{SIGSEGV, SIGTERM};
use serde_json::Value;

use crate::lock::once_per_simulated::pass;
use crate::support::jobs::{KEY, SLEEPS, holding, raw, sh};
use crate::support::{Outcome, Run, Server, tools};

fn status(server: &Server, args: &[&str]) -> Outcome {
    Run::on(server, ["status"].iter().chain(args)).finish()
}

fn status_on_terminal(server: &Server, args: &str, code: u8) -> String {
    let line = format!("redlock-run status {args}; echo code $?");
    let shell = Run::of("sh", ["-c", &line]).env("REDLOCK_RUN_URL", server.url());
    Pty::spawn(shell.into_command()).read_until(&format!("code {code}"))
}

/// A single failure of a job that runs every five minutes should not raise an alert.
#[test]
fn max_age_applies_to_the_last_successful_run() {
    let server = Server::start();
    let age = |age: &str| status(&server, &["--max-age", age, KEY]);
    age("25h").stdout("job: no success is known\n").expect_status(1);
    server.redis.send(&["SET", "job:fence", "7"]);
    status(&server, &["--max-age", "25h"]).expect_status(0);
    sh(&server, &[], "exit 3").finish().expect_status(3);
    age("25h")
        .stdout_contains("job: no success is known; last run exit 3, today ")
        .expect_status(1);
    sh(&server, &[], "true").finish().expect_status(0);
    age("25h").expect_status(0);
    age("1ms").stdout_contains("ago, the limit is 1ms\n").expect_status(1);
    sh(&server, &[], "exit 3").finish().expect_status(3);
    age("25h").expect_status(0);
    age("1ms").stdout_contains("ago, the limit is 1ms; last run exit 3, today ").expect_status(1);
}

/// Otherwise a hung job would look like one that never started.
#[test]
fn max_age_reports_a_run_that_is_still_in_progress() {
    let server = Server::start();
    sh(&server, &[], "true").finish().expect_status(0);
    let run = holding(&server, &[]);
    status(&server, &["--max-age", "1ms", KEY])
        .stdout_contains("ago, the limit is 1ms; running for ")
        .stdout_contains(&format!("(pid {}, sh)\n", run.pid()))
        .expect_status(1);
}

#[test]
fn failed_lists_the_locks_whose_last_run_failed() {
    let server = Server::start();
    let run =
        |key: &str, script: &str| Run::on(&server, ["--key", key, "sh", "-c", script]).finish();
    let failed = || status(&server, &["--failed", "--overdue"]);
    failed().expect_status(0);
    run("good", "true").expect_status(0);
    run("bad", "exit 3").expect_status(3);
    run("worse", "kill -SEGV $$").any_output().expect_signal(SIGSEGV);
    let text = failed().stdout_text();
    let line_starts: Vec<_> =
        text.lines().filter_map(|line| line.split(", today").next()).collect();
    assert_eq!(line_starts, ["bad: last run exit 3", "worse: last run died of SIGSEGV"]);
    failed().any_output().expect_status(1);
    status(&server, &["--failed", "good"]).expect_status(0);
    for options in [&["--failed", "god"][..], &["--failed", "--overdue", "god"]] {
        status(&server, options).stdout("god: no run is known\n").expect_status(1);
    }
    run("bad", "true").expect_status(0);
    run("worse", "true").expect_status(0);
    failed().expect_status(0);
}

/// A later success in another slot makes up for a failure.
#[test]
fn the_slots_of_a_lock_are_monitored_as_one_lock() {
    let server = Server::start();
    let run = |slot: &str, script: &str| {
        sh(&server, &["--slots", "2"], script).env("REDLOCK_RUN_SLOT", slot)
    };
    run("2", "exit 3").finish().expect_status(3);
    status(&server, &["--failed"]).stdout_contains("job: last run exit 3, ").expect_status(1);
    run("1", "true").finish().expect_status(0);
    status(&server, &["--failed"]).expect_status(0);
    status(&server, &["--failed", "--max-age", "1h", KEY]).expect_status(0);
}

#[test]
fn a_named_lock_is_judged_by_all_its_slots_even_if_its_newest_run_had_one() {
    let server = Server::start();
    let mut long = sh(&server, &["--slots", "2"], SLEEPS).env("REDLOCK_RUN_SLOT", "2").spawn();
    long.job();
    sh(&server, &["--once-per", "1h"], "true").finish().expect_status(0);
    long.signal(SIGTERM);
    long.finish().any_output().expect_signal(SIGTERM);
    status(&server, &["--failed", KEY])
        .stdout_contains("job: last run interrupted")
        .expect_status(1);
    status(&server, &["--metrics", KEY]).stdout_contains("failed{lock=\"job\"} 1").expect_status(0);
    status(&server, &["--history", "--failed", KEY])
        .stdout_contains("interrupted")
        .expect_status(0);
    status(&server, &["--overdue", KEY]).expect_status(0);
}

#[test]
fn beside_a_pattern_a_check_refuses_a_name_that_no_lock_can_have() {
    let server = Server::start();
    for name in ["nightly ", ""] {
        status(&server, &["--failed", "db-*", name]).stderr_contains("--key").expect_status(64);
        status(&server, &["db-*", name]).expect_status(0);
    }
}

#[test]
fn a_tick_is_overdue_if_not_started_within_a_quarter_of_its_period() {
    let server = Server::start();
    let overdue = |args: &[&str]| status(&server, &[&["--overdue"], args].concat());
    overdue(&[KEY]).stdout("job: no scheduled run is known\n").expect_status(1);
    sh(&server, &["--once-per", "1h"], "exit 3").finish().expect_status(3);
    // Backdate the last run, so that only the tick record decides whether the job is overdue.
    let last = server.redis.get("job:last").expect("a record");
    let mut last: Value = serde_json::from_str(&last).expect("JSON");
    last["since"] = "2020-12-01T03:00:00.000Z".into();
    server.redis.send(&["SET", "job:last", &last.to_string()]);
    overdue(&[]).expect_status(0);
    pass(&server, 74);
    overdue(&[KEY]).expect_status(0);
    pass(&server, 2);
    overdue(&[KEY]).stdout_contains("job: was due ").expect_status(1);
    let both = overdue(&["--failed"]);
    both.stdout_contains("job: last run exit 3, ").stdout_contains("; was due ").expect_status(1);

    Run::on(&server, ["acquire", "--ttl", "1h", KEY]).finish().any_output().expect_status(0);
    overdue(&[]).stdout_contains("; held for ").expect_status(1);
    server.redis.send(&["DEL", KEY]);

    // A running job is not overdue, unless it started so long ago that it seems to hang.
    let mut run = holding(&server, &["--ttl", "1h"]);
    overdue(&[]).expect_status(0);
    // The members keep their order, or the value would be that of another tool.
    let value = server.redis.get(KEY).expect("held");
    let since = value.parse::<Value>().expect("JSON")["since"].as_str().expect("a time").to_owned();
    server.redis.send(&["SET", KEY, &value.replace(&since, "2020-12-01T03:00:00.000Z"), "KEEPTTL"]);
    overdue(&[]).stdout_contains("; running for ").expect_status(1);
    server.redis.send(&["SET", KEY, &value, "KEEPTTL"]);
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
    // A manual run without --once-per counts too.
    overdue(&[]).expect_status(0);
}

#[test]
fn monitoring_options_exit_69_if_redis_is_unreachable() {
    for option in ["--failed", "--overdue", "--metrics", "--history"] {
        let run =
            Run::without_url(["status", option]).env("REDLOCK_RUN_URL", "unix:///no/such/socket");
        run.finish().stderr_contains("cannot reach Redis").expect_status(69);
    }
}

/// Returns the name and the `lock` label of each sample. Asserts that `text` is in the Prometheus
/// text format, and that each metric's samples follow its HELP line.
#[track_caller]
fn samples(text: &str) -> Vec<(String, String)> {
    let (mut samples, mut known) = (Vec::new(), BTreeSet::new());
    let mut family = "";
    for line in text.lines() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            family = help.split(' ').next().expect("a name");
            assert!(known.insert(family), "{family} is declared twice");
        } else if let Some(kind) = line.strip_prefix("# TYPE ") {
            assert_eq!(kind, format!("{family} gauge"));
        } else {
            let (series, value) = line.rsplit_once(' ').expect("a value");
            let (name, labels) = series.split_once('{').expect("labels");
            assert!(name == family && value.parse::<f64>().is_ok(), "{line}");
            let label = labels
                .strip_prefix("lock=\"")
                .and_then(|rest| rest.strip_suffix("\"}"))
                .expect(line);
            let plain = label.replace("\\\\", "").replace("\\\"", "").replace("\\n", "");
            assert!(!plain.contains(['\\', '"']), "{line}");
            samples.push((name.to_owned(), label.to_owned()));
        }
    }
    samples
}

#[test]
fn metrics_are_valid_prometheus_text_for_any_key() {
    let server = Server::start();
    let keys =
        [&b"job"[..], b"\xff", b"\\xff", b"CORP\\job", b"a \"b\"", b"{lock=\"x\"}", "ä".as_bytes()];
    for key in keys {
        Run::on(&server, raw(&[b"--key", key, b"true"])).finish().expect_status(0);
    }
    // A run would reject this name, but a listing can still find it.
    server.redis.query::<()>(&[
        &b"SET"[..],
        b"two\nlines:fence",
        b"1798125124000000",
        b"EX",
        b"600",
    ]);
    let _ = Run::on(&server, ["--key", "bad", "sh", "-c", "kill -SEGV $$"]).finish();
    let _holder = holding(&server, &[]);
    let outcome = status(&server, &["--metrics"]);
    let text = outcome.stdout_text();
    outcome.any_output().expect_status(0);
    let samples = samples(&text);
    let count = |name: &str| {
        samples.iter().filter(|(found, _)| *found == format!("redlock_run_{name}")).count()
    };
    assert_eq!(
        samples.iter().collect::<BTreeSet<_>>().len(),
        samples.len(),
        "duplicate samples:\n{text}"
    );
    assert_eq!(
        (count("held"), count("held_since_timestamp_seconds")),
        (keys.len() + 2, 1),
        "{text}"
    );
    assert_eq!(
        (count("last_run_exit_status"), count("last_success_timestamp_seconds")),
        (8, 7),
        "{text}"
    );
    for line in
        ["held{lock=\"job\"} 1", "held{lock=\"bad\"} 0", "last_run_exit_status{lock=\"bad\"} 139"]
    {
        assert!(
            text.lines().any(|found| found == format!("redlock_run_{line}")),
            "{line}:\n{text}"
        );
    }
    if let Some(promtool) = tools::find("promtool") {
        let file = server.dir().join("metrics");
        fs::write(&file, &text).expect("a file");
        let mut check = Command::new(promtool);
        check
            .args(["check", "metrics"])
            .stdin(Stdio::from(fs::File::open(&file).expect("the file")));
        let output = check.output().expect("promtool runs");
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}\n{text}");
    }
}

#[test]
fn a_key_without_runs_is_reported_beside_a_pattern() {
    let server = Server::start();
    sh(&server, &[], "true").finish().expect_status(0);
    status(&server, &["--failed", "j*", KEY]).expect_status(0);
    status(&server, &["--failed", "j*", "backup"])
        .stdout("backup: no run is known\n")
        .expect_status(1);
    sh(&server, &["--slots", "3"], "false").env("REDLOCK_RUN_SLOT", "2").finish().expect_status(1);
    status(&server, &["--failed", "j*", KEY]).stdout_contains("exit 1").expect_status(1);
}

#[test]
fn keys_that_resemble_side_keys_or_patterns_are_checked_too() {
    let server = Server::start();
    for (key, names) in [("ci:runs:42", &[][..]), ("b[1]", &["b[1]", "z*"])] {
        Run::on(&server, ["--key", key, "false"]).finish().expect_status(1);
        status(&server, &[&["--failed"], names].concat()).stdout_contains(key).expect_status(1);
    }
}

#[test]
fn a_pattern_beside_a_named_slot_does_not_change_the_slots_verdict() {
    let server = Server::start();
    for (slot, code) in [("2", 3), ("1", 0)] {
        let job = sh(&server, &["--slots", "2"], &format!("exit {code}"));
        job.env("REDLOCK_RUN_SLOT", slot).finish().expect_status(code);
    }
    for name in ["never:slot:2", "never:slot:1", "job:slot:2", "job:slot:3"] {
        let alone = status(&server, &["--failed", name]).stdout_text();
        status(&server, &["--failed", "x*", name]).stdout(&alone).expect_status(1);
        status(&server, &["--failed", "j*", name]).stdout_contains(&alone).expect_status(1);
    }
    let listing = status(&server, &["j*"]).stdout_text();
    status(&server, &["j*", "job:slot:2"]).stdout(listing).expect_status(0);
}

#[test]
fn brackets_are_a_name_by_themselves_and_a_pattern_too_beside_a_pattern() {
    let server = Server::start();
    let check = |names: &[&str]| status(&server, &[&["--failed"], names].concat());
    check(&["job[12]"]).stdout("job[12]: no run is known\n").expect_status(1);
    check(&["x*", "job[12]"]).expect_status(0);
    for key in ["job1", "job[12]"] {
        Run::on(&server, ["-k", key, "false"]).finish().expect_status(1);
        check(&["x*", "job[12]"]).stdout_contains(&format!("{key}: last run")).expect_status(1);
    }
}

#[test]
fn a_check_warns_of_a_pattern_without_a_match_only_on_a_terminal() {
    let server = Server::start();
    Run::on(&server, ["-k", "shop-a", "true"]).finish().expect_status(0);
    status(&server, &["--failed", "--overdue", "shpo-*"]).expect_status(0);
    let shown = status_on_terminal(&server, "--failed --overdue 'shpo-*' 'shop-*'", 0);
    assert!(shown.contains("no lock matches 'shpo-*'") && !shown.contains("shop-"), "{shown}");
}

#[test]
fn a_terminal_hears_of_forget_if_no_host_has_asked_for_an_overdue_tick() {
    let server = Server::start();
    let has_hint =
        |args, code| status_on_terminal(&server, args, code).contains("redlock-run forget job");
    sh(&server, &["--once-per", "1h"], "true").finish().expect_status(0);
    assert!(!has_hint("--overdue", 0));
    server.redis.send(&["DEL", "job:last", "job:runs"]);
    pass(&server, 180);
    assert!(has_hint("--overdue", 1) && !has_hint("--failed", 0));
    status(&server, &["--overdue"]).stdout_contains("was due").expect_status(1);

    Run::on(&server, ["acquire", "--ttl", "1h", KEY]).finish().any_output().expect_status(0);
    assert!(!has_hint("--overdue", 1), "the holder keeps the job from running");
}
