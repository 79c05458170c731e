//! Cron runs the alert every minute, so it must not read the whole histories of healthy jobs. It
//! must still find the older runs that decide a verdict.

use std::time::{Duration, SystemTime};

use nix::sys::signal::Signal::SIGTERM;
use redlock_run::calendar::format_utc_with_millis;
use serde_json::Value;

use crate::support::wait::SOON;
use crate::support::{Run, Server, wait_until};

const JOBS: usize = 50;
const TICK: &str = "--schedule @yearly true";

/// Gives each of ARGV[1] jobs the records of the lock `model`.
const COPY: &str = "for _, side in ipairs({':last', ':runs', ':tick', ':fence'}) do
    local text = redis.call('GET', 'model' .. side)
    redis.call('DEL', 'model' .. side)
    for n = 1, text and ARGV[1] or 0 do redis.call('SET', 'job-' .. n .. side, text, 'EX', 3600) end
end";

fn bytes_sent(server: &Server) -> usize {
    let info: String = server.redis.query(&["INFO", "stats"]);
    let count = info.lines().find_map(|line| line.strip_prefix("total_net_output_bytes:"));
    count.and_then(|count| count.parse().ok()).expect("a count")
}

/// Gives each of `jobs` jobs a full history, which `lines` leave: the first once, the second many
/// times, and the third once.
fn server_with_full_histories(jobs: usize, [first, many, last]: [&str; 3]) -> Server {
    let server = Server::start();
    // Enough to fill the history even with the shortest process ids and host names.
    for line in [first].into_iter().chain([many; 64]).chain([last]) {
        let run = Run::on(&server, ["-qk", "model"].into_iter().chain(line.split(' ')));
        run.into_command().output().expect("the program");
    }
    assert!(server.redis.get("model:runs").is_some_and(|runs| runs.ends_with("...")));
    server.redis.send(&["EVAL", COPY, "0", &jobs.to_string()]);
    server
}

/// Asserts that the alert and the metrics each report so many jobs, and read at most `most_bytes`.
#[track_caller]
fn assert_cost(server: &Server, story: &str, reported: usize, most_bytes: usize) {
    for (options, is_a_report) in [
        ("--failed --overdue", (|line| line.starts_with("job-")) as fn(&str) -> bool),
        ("--metrics", |line| line.starts_with("redlock_run_failed") && line.ends_with(" 1")),
    ] {
        let before = bytes_sent(server);
        let status = Run::on(server, ["status"].into_iter().chain(options.split(' '))).finish();
        let bytes = bytes_sent(server) - before;
        println!("{story}, {options}: {bytes} bytes");
        assert!(bytes <= most_bytes, "{story}, {options}: {bytes}");
        let reports = status.stdout_text().lines().filter(|line| is_a_report(line)).count();
        assert_eq!(reports, reported, "{story}, {options}");
    }
}

#[test]
fn the_alert_reads_only_the_newest_run_of_a_healthy_job() {
    for (story, last) in [("scheduled", TICK), ("without a schedule", "true")] {
        let server = server_with_full_histories(JOBS, ["true", "true", last]);
        assert_cost(&server, story, 0, JOBS * 1500);
    }
}

#[test]
fn the_alert_reads_the_history_of_any_other_job_only_once() {
    for (story, lines, reported) in [
        ("run by hand since its tick", [TICK, "true", "true"], 0),
        ("failing since its tick", [TICK, "false", "false"], JOBS),
        ("a daemon that crashes", ["true", "--standby true", "--standby false"], JOBS),
    ] {
        assert_cost(&server_with_full_histories(JOBS, lines), story, reported, JOBS * 12_000);
    }
}

#[test]
fn a_reply_has_a_bounded_size_however_long_the_history_is() {
    let server = Server::start();
    Run::on(&server, ["-qk", "job-1", "false"]).finish().expect_status(1);
    let runs = server.redis.get("job-1:runs").expect("a history");
    server.redis.send(&["SET", "job-1:runs", &runs.repeat(10_000)]);
    assert_cost(&server, "a history of over a megabyte", 1, 24_000);
}

#[test]
fn a_job_that_is_running_after_a_success_is_healthy() {
    let server = server_with_full_histories(1, ["true", "true", TICK]);
    let mut run = Run::on(&server, ["-qk", "job-1", "sleep", "600"]).spawn();
    wait_until("its start is recorded", SOON, || {
        server.redis.get("job-1:runs").is_some_and(|runs| runs.contains("begun"))
    });
    assert_cost(&server, "running", 0, 6500);
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
}

#[test]
fn a_run_that_has_made_up_for_a_tick_is_found_behind_the_runs_of_another_program() {
    let server = Server::start();
    let run = |line: &str| Run::on(&server, line.split(' ')).finish().any_output();
    Run::on(&server, format!("-qk job {TICK}").split(' '))
        .env("TZ", "UTC")
        .finish()
        .expect_status(0);
    // As if that tick were years ago.
    let mut tick: Value = server.redis.get("job:tick").expect("a tick").parse().expect("JSON");
    tick["next"] = 1_577_836_800_000_u64.into();
    tick["then"] = 1_609_459_200_000_u64.into();
    server.redis.send(&["SET", "job:tick", &tick.to_string()]);
    run("-qk job echo").expect_status(0);
    run("status --overdue").stdout_contains("job: was due").expect_status(1);
    for line in ["-qk job true", "-qk job echo", "-qk job echo", "status --overdue"] {
        run(line).expect_status(0);
    }
}

#[test]
fn the_last_run_of_a_daemon_that_lasted_a_minute_is_found_behind_shorter_ones() {
    let server = Server::start();
    let start = 1_704_067_170_123_u64;
    let record = |(number, took): (u64, u64)| {
        let start = start + number * 61_000 - 122_000;
        let since = format_utc_with_millis(SystemTime::UNIX_EPOCH + Duration::from_millis(start));
        let holder =
            format!(r#""holder":"a@b","pid":1,"program":"beat","since":"{since}","standby":true"#);
        format!("{{\"fencing\":{number},\"ended\":{},\"status\":1,{holder}}}\n", start + took)
    };
    let runs = [(4, 10), (3, 59_999), (2, 60_000), (1, 60_500)].map(record);
    server.redis.send(&["MSET", "beat:last", runs[0].trim_end(), "beat:runs", &runs.concat()]);
    let status = Run::on(&server, ["status", "--json", "beat"]).finish().stdout_text();
    let status: Value = status.parse().expect("JSON");
    assert_eq!(status["last_success_at"], "2024-01-01T00:00:30Z", "{status}");
}

#[test]
fn a_missing_command_that_is_excused_for_now_does_not_hide_that_of_the_tick_before() {
    let server = Server::start();
    let record = |ago: Duration| {
        let time = SystemTime::now() - ago;
        let (ended, since) = (
            time.duration_since(SystemTime::UNIX_EPOCH).expect("a time").as_millis(),
            format_utc_with_millis(time),
        );
        let holder = format!(r#""holder":"a@b","pid":1,"program":"backup","since":"{since}""#);
        format!(
            "{{\"fencing\":0,\"ended\":{ended},\"status\":127,{holder},\"not_started\":true,\"splay\":600000}}\n"
        )
    };
    let runs = [0, 3600].map(Duration::from_secs).map(record);
    server.redis.send(&["MSET", "job:last", runs[0].trim_end(), "job:runs", &runs.concat()]);
    Run::on(&server, ["status", "--failed"]).finish().stdout_contains("exit 127").expect_status(1);
}

#[test]
fn a_crashed_daemon_is_found_behind_the_runs_of_another_program() {
    let server = Server::start();
    let run = |line: &str| Run::on(&server, line.split(' ')).finish().any_output();
    run("-qk beat --standby false").expect_status(1);
    for _ in 0..12 {
        run("-qk beat true").expect_status(0);
    }
    run("status --failed").stdout_contains("beat: last run exit 1").expect_status(1);
}
