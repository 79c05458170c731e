//! A run is recorded from its start, and with the cause of its end, so that monitoring sees what
//! did not finish.

use std::time::Duration;

use nix::sys::signal::Signal::SIGTERM;
use serde_json::Value;

use crate::support::flavour::Flavour;
use crate::support::jobs::{Gate, KEY, SLEEPS, holding, sh};
use crate::support::past::pass;
use crate::support::wait::{SOON, stays};
use crate::support::{Mode, Outcome, Proxy, Run, Running, Server, wait_until};

fn status(server: &Server, args: &[&str]) -> Outcome {
    Run::on(server, ["status"].iter().chain(args)).finish()
}

fn json(server: &Server) -> Value {
    serde_json::from_str(&status(server, &["--json", KEY]).stdout_text()).expect("an object")
}

fn results(server: &Server, args: &[&str]) -> Vec<String> {
    let text = status(server, &[&["--history", KEY], args].concat()).stdout_text();
    text.lines().filter_map(|line| line.split('\t').next()).map(str::to_owned).collect()
}

fn starts(server: &Server) -> usize {
    server.redis.get("job:runs").unwrap_or_default().matches(r#""begun":true"#).count()
}

/// Starts `run`, whose job prints its pid, and waits until its start is recorded.
fn begun(server: &Server, run: Run) -> Running {
    let (before, mut run) = (starts(server), run.spawn());
    run.job();
    wait_until("the start is recorded", SOON, || starts(server) > before);
    run
}

fn host_dies(server: &Server, options: &[&str]) {
    begun(server, sh(server, options, SLEEPS)).lose_host();
    server.redis.send(&["DEL", KEY]);
}

#[test]
fn a_run_whose_host_dies_is_a_failure_until_a_later_run_has_ended() {
    let server = Server::start();
    sh(&server, &[], "true").finish().expect_status(0);
    let run = begun(&server, sh(&server, &["--ttl", "3s"], SLEEPS));
    status(&server, &["--failed"]).expect_status(0);
    assert_eq!(results(&server, &[]), ["ok"]);
    run.lose_host();
    wait_until("the lock has expired", SOON, || !server.redis.exists(KEY));
    status(&server, &["--failed"]).stdout_contains("job: last run no end, began ").expect_status(1);
    status(&server, &[KEY]).stdout_contains("job\tfree\tno end, began ").expect_status(1);
    status(&server, &["--metrics"])
        .stdout_contains("redlock_run_failed{lock=\"job\"} 1\n")
        .expect_status(0);
    let shown = json(&server);
    assert!(
        shown["last_run"]["result"] == "ok" && shown["unfinished"]["pid"] == run.pid(),
        "{shown}"
    );

    let mut next = begun(&server, sh(&server, &[], &format!("trap 'exit 0' TERM; {IDLES}")));
    status(&server, &["--failed"])
        .stdout_contains("no end")
        .stdout_contains("; running for ")
        .expect_status(1);
    next.signal(SIGTERM);
    next.finish().any_output().expect_status(0);
    status(&server, &["--failed"]).expect_status(0);
    assert_eq!(json(&server)["unfinished"], Value::Null);
    assert_eq!(results(&server, &[]), ["interrupted", "no end", "ok"]);
    assert_eq!(results(&server, &["--failed"]), ["no end"]);
    let line = status(&server, &["--history", "--failed", "--json"]).stdout_text();
    let line: Value = serde_json::from_str(&line).expect("one object");
    assert!(
        line["unfinished"] == true && line["result"] == "lost" && line["ended_at"].is_null(),
        "{line}"
    );
}

/// Prints its pid and waits in such a way that a trap runs at once.
const IDLES: &str = "sleep 600 & echo $$; wait";

/// The counter of fencing tokens expires four weeks before the records do.
#[test]
fn a_lock_whose_only_run_has_no_end_is_listed() {
    let server = Server::start();
    host_dies(&server, &[]);
    server.redis.send(&["DEL", "job:fence"]);
    status(&server, &["--failed"]).stdout_contains("job: last run no end").expect_status(1);
    status(&server, &["--max-age", "1h"])
        .stdout_contains("job: no success is known")
        .expect_status(1);
}

#[test]
fn the_very_first_run_of_a_tick_is_overdue_when_it_hangs() {
    let server = Server::start();
    let _run = begun(&server, sh(&server, &["--once-per", "1h"], SLEEPS));
    pass(&server, KEY, 74);
    status(&server, &["--overdue", KEY]).expect_status(0);
    pass(&server, KEY, 2);
    let outcome = status(&server, &["--overdue"]).stdout_contains("job: was due to end ");
    outcome.stdout_contains("; running for 1h16m").expect_status(1);
}

#[test]
fn the_cause_of_an_end_decides_what_monitoring_says() {
    let tick = &["--once-per", "1h"][..];
    let cases = [
        ("stop", &[][..], 0, "stopped", false, true),
        ("stop", &[], 3, "stopped", true, false),
        ("stop", tick, 0, "stopped", false, false),
        ("signal", &[], 0, "interrupted", false, true),
        ("signal", &[], 3, "interrupted", true, false),
        ("signal", tick, 0, "interrupted", true, false),
        ("time-limit", &["--time-limit", "1s"], 0, "timed out", true, false),
    ];
    crate::support::in_parallel(7, |case| {
        let (cause, options, code, shown, is_failure, is_success) = cases[case as usize];
        let server = Server::start();
        let script = format!("trap 'exit {code}' TERM; {IDLES}");
        let mut run = sh(&server, &[options, &["--ttl", "5s"]].concat(), &script).spawn();
        run.job();
        match cause {
            "stop" => Run::on(&server, ["stop", KEY]).finish().any_output().expect_status(0),
            "signal" => run.signal(SIGTERM),
            _ => {}
        }
        let _ = run.finish();
        assert_eq!(results(&server, &[]), [shown]);
        assert_eq!(
            results(&server, &["--failed"]).len(),
            usize::from(is_failure),
            "{cause} {options:?}"
        );
        status(&server, &["--failed"]).any_output().expect_status(is_failure.into());
        status(&server, &["--max-age", "1h"]).any_output().expect_status((!is_success).into());
        let gauge = format!("redlock_run_failed{{lock=\"job\"}} {}\n", u8::from(is_failure));
        status(&server, &["--metrics"]).stdout_contains(&gauge).expect_status(0);
        let lock = json(&server);
        let result = if code == 0 && cause != "time-limit" { "ok" } else { "failed" };
        assert!(
            lock["last_run"]["cause"] == cause && lock["last_run"]["result"] == result,
            "{lock}"
        );
        // The next record passes the last success on.
        sh(&server, &[], "exit 1").finish().expect_status(1);
        assert_eq!(json(&server)["last_success_at"].is_string(), is_success, "{cause} {options:?}");
    });
}

#[test]
fn the_end_replaces_the_start_also_when_the_guard_records_it() {
    let server = Server::start();
    let mut run = begun(&server, sh(&server, &["--note", "\"since\":\"x\""], SLEEPS));
    run.signal(nix::sys::signal::Signal::SIGKILL);
    let _ = run.finish();
    wait_until("the lock is free", SOON, || !server.redis.exists(KEY));
    assert_eq!(
        (starts(&server), results(&server, &[])),
        (0, vec!["redlock-run was killed".to_owned()])
    );
}

#[test]
fn no_start_is_recorded_without_the_lock_without_a_trace_or_by_a_nested_run() {
    let server = Server::start();
    let length = Duration::from_millis(600);
    let untraced = holding(&server, &["--no-trace"]);
    stays("nothing is recorded", length, || starts(&server) == 0);
    untraced.lose_host();
    server.redis.send(&["DEL", KEY]);
    let outer =
        begun(&server, sh(&server, &[], "redlock-run --key job sh -c 'echo $$; sleep 600'"));
    stays("only the outer run is recorded", length, || starts(&server) == 1);
    outer.lose_host();
    server.redis.send(&["DEL", KEY, "job:runs"]);

    let proxy = Proxy::on_socket(&server);
    let mut late = sh(&server, &[], SLEEPS).env("REDLOCK_RUN_URL", proxy.url()).spawn();
    late.job();
    wait_until("the start is recorded", SOON, || starts(&server) == 1);
    server.redis.send(&["DEL", KEY, "job:runs"]);
    // The same requests again, as if they had been delayed until after the release.
    let requests = proxy.seen().requests;
    let start = requests.windows(10).rposition(|word| word == b"$4\r\nEVAL\r\n").expect("a script");
    let start = requests[..start].iter().rposition(|byte| *byte == b'*').expect("a request");
    assert!(String::from_utf8_lossy(&requests[start..]).contains(r#""begun":true,"holder""#));
    let mut connection = server.redis.connect().expect("a connection");
    redis::ConnectionLike::req_packed_command(&mut connection, &requests[start..])
        .expect("a reply");
    assert_eq!(starts(&server), 0);
}

#[test]
fn a_run_that_cannot_reach_redis_for_its_release_has_no_end() {
    let server = Server::start();
    let (proxy, gate) = (Proxy::on_socket(&server), Gate::new(&server));
    let run =
        sh(&server, &[], &format!("echo $$; {}", gate.wait())).env("REDLOCK_RUN_URL", proxy.url());
    let mut run = begun(&server, run);
    proxy.set(Mode::Reset);
    gate.open();
    run.finish().stderr_contains("could not confirm the release").any_output().expect_status(0);
    server.redis.send(&["DEL", KEY]);
    assert_eq!(results(&server, &[]), ["no end"]);
}

#[test]
fn a_start_that_redis_cannot_take_is_sent_again() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.set(Mode::HoldReplies);
    let run = sh(&server, &["--ttl", "10m", "--command-timeout", "30s"], SLEEPS);
    let _run = run.env("REDLOCK_RUN_URL", proxy.url()).spawn();
    wait_until("the lock is taken", SOON, || server.redis.exists(KEY));
    proxy.refuse("EVAL", "LOADING Redis is loading the dataset in memory");
    proxy.set(Mode::Pass);
    let tries = || {
        String::from_utf8_lossy(&proxy.seen().requests).matches(r#""begun":true,"holder""#).count()
    };
    wait_until("the start was refused twice", SOON, || tries() > 2);
    assert_eq!(starts(&server), 0);
    proxy.restore();
    wait_until("the start is recorded", SOON, || starts(&server) == 1);
}

#[test]
fn a_hung_node_delays_neither_the_start_nor_a_renewal_nor_the_end() {
    let nodes = [(); 3].map(|()| Server::start());
    let (urls, gate) = (nodes.each_ref().map(Server::url).join(" "), Gate::new(&nodes[0]));
    nodes[2].pause();
    let run = sh(
        &nodes[0],
        &["--ttl", "2s", "--command-timeout", "30s"],
        &format!("echo $$; {}", gate.wait()),
    );
    let mut run = begun(&nodes[0], run.env("REDLOCK_RUN_URL", urls));
    stays("the lock is held", Duration::from_millis(2500), || nodes[0].redis.exists(KEY));
    gate.open();
    run.finish().stdout_contains("\n").within(Duration::from_secs(10)).expect_status(0);
    assert_eq!(starts(&nodes[0]), 0);
}

#[test]
fn on_several_nodes_an_end_on_any_node_wins() {
    let nodes = [(); 3].map(|()| Server::start());
    let urls = nodes.each_ref().map(Server::url).join(" ");
    let run = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", &urls);
    let gate = Gate::new(&nodes[0]);
    let mut job =
        begun(&nodes[0], run(&["--key", KEY, "sh", "-c", &format!("echo $$; {}", gate.wait())]));
    let start = nodes[0].redis.get("job:runs").expect("the start");
    gate.open();
    job.finish().any_output().expect_status(0);
    for node in &nodes[..2] {
        node.redis.send(&["SET", "job:runs", &start]);
        node.redis.send(&["DEL", "job:last"]);
    }
    run(&["status", "--failed"]).finish().expect_status(0);
    let history = run(&["status", "--history"]).finish().stdout_text();
    assert!(history.starts_with("ok\t") && history.lines().count() == 1, "{history}");
}

#[test]
fn a_user_who_may_not_read_the_history_gets_the_last_end_and_a_warning() {
    if !Flavour::Redis6_0.needed_to("have users") {
        return;
    }
    let server = Server::start();
    sh(&server, &[], "true").finish().expect_status(0);
    host_dies(&server, &[]);
    let keys = ["~job", "~job:wake", "~job:fence", "~job:last", "~job:tick", "~job:slot:*"];
    server.redis.send(&[&["ACL", "SETUSER", "jobs", "on", ">S3cret", "+@all"][..], &keys].concat());
    let status = |option: &str| {
        Run::on(&server, ["status", "--user", "jobs", option, KEY])
            .env("REDLOCK_RUN_PASSWORD", "S3cret")
            .finish()
    };
    status("--failed")
        .stderr_contains("cannot read KEY:runs")
        .stderr_contains("ACL SETUSER")
        .expect_status(0);
    status("--history").stderr_contains("ACL SETUSER").expect_status(77);
}

#[test]
fn the_history_says_when_runs_were_left_out_and_keeps_an_old_failure() {
    let server = Server::start();
    let note = ["--note", &"n".repeat(200)];
    status(&server, &["--history", "--failed"]).expect_status(1);
    sh(&server, &note, "exit 3").finish().expect_status(3);
    host_dies(&server, &note);
    status(&server, &["--history"]).stdout_contains("exit 3").expect_status(0);
    for _ in 0..26 {
        sh(&server, &note, "true").finish().expect_status(0);
    }
    let outcome = status(&server, &["--history", "--failed"]).stdout_contains("no end");
    outcome
        .stdout_contains("exit 3")
        .stderr_contains("older runs of 'job' were dropped from the history")
        .expect_status(0);
}

/// 4edfb1e writes only `KEY:last`, without the time of the last success.
#[test]
fn a_success_is_still_known_after_a_failure_of_an_older_release() {
    let server = Server::start();
    sh(&server, &[], "true").finish().expect_status(0);
    let last: Value =
        serde_json::from_str(&server.redis.get("job:last").expect("a record")).expect("JSON");
    let later = |member: &str| last[member].as_u64().expect("a number") + 1;
    let (fencing, ended) = (later("fencing"), later("ended"));
    let old = format!(
        r#"{{"fencing":{fencing},"ended":{ended},"status":9,"holder":"root@old","pid":7}}"#
    );
    server.redis.send(&["SET", "job:last", &old]);
    status(&server, &["--max-age", "1h", KEY]).expect_status(0);
}

/// Nobody knows when the run died, so a run in another slot may have ended before that.
#[test]
fn with_slots_only_a_later_run_in_the_same_slot_makes_up_for_a_run_without_an_end() {
    let server = Server::start();
    let long = begun(&server, sh(&server, &["--slots", "2"], SLEEPS));
    sh(&server, &["--slots", "2"], "true").finish().expect_status(0);
    long.lose_host();
    server.redis.send(&["DEL", KEY]);
    status(&server, &["--failed"]).stdout_contains("job: last run no end").expect_status(1);
    sh(&server, &["--slots", "2"], "exit 3").env("REDLOCK_RUN_SLOT", "2").finish().expect_status(3);
    status(&server, &["--failed"]).stdout_contains("job: last run exit 3").expect_status(1);
    sh(&server, &["--slots", "2"], "true").finish().expect_status(0);
    status(&server, &["--failed"]).expect_status(0);
}

#[test]
fn a_first_run_that_outlasts_max_age_is_reported() {
    let server = Server::start();
    let _run = begun(&server, sh(&server, &[], SLEEPS));
    status(&server, &["--max-age", "1h"]).expect_status(0);
    pass(&server, KEY, 61);
    status(&server, &["--max-age", "1h"])
        .stdout_contains("no success is known; running for 1h1m")
        .expect_status(1);
}

#[test]
fn a_node_that_gets_the_lock_back_gets_the_start_of_its_run_too() {
    let nodes = [(); 3].map(|()| Server::start());
    let urls = nodes.each_ref().map(Server::url).join(" ");
    let _run =
        begun(&nodes[0], sh(&nodes[0], &["--ttl", "3s"], SLEEPS).env("REDLOCK_RUN_URL", urls));
    for node in &nodes {
        wait_until("all nodes have the start", SOON, || nodes.iter().all(|node| starts(node) == 1));
        node.redis.send(&["FLUSHALL"]);
    }
    wait_until("the last node has it again", SOON, || starts(&nodes[2]) == 1);
}

#[test]
fn a_check_is_refused_to_a_user_who_may_not_read_the_last_run() {
    if !Flavour::Redis6_0.needed_to("have users") {
        return;
    }
    let server = Server::start();
    sh(&server, &[], "false").finish().expect_status(1);
    server.redis.send(&[
        "ACL",
        "SETUSER",
        "viewer",
        "on",
        ">S3cret",
        "+@all",
        "~job",
        "~job:fence",
        "~job:tick",
    ]);
    for check in [&["--failed"][..], &["--max-age", "1h"], &["--failed", "--overdue"]] {
        let status = Run::on(&server, [&["status", "--user", "viewer"], check].concat());
        status
            .env("REDLOCK_RUN_PASSWORD", "S3cret")
            .finish()
            .stderr_contains("ACL SETUSER")
            .expect_status(77);
    }
}
