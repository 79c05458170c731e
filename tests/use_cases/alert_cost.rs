//! Cron runs the alert every minute, so it must not read whole histories.

use std::time::{Duration, SystemTime};

use redlock_run::calendar::format_utc_with_millis;
use serde_json::Value;

use crate::support::{Run, Server};

const JOBS: usize = 1000;

/// Gives each of ARGV[1] jobs the records of the lock `model`.
const COPY: &str = "for _, side in ipairs({':last', ':runs', ':tick', ':fence'}) do
    local text = redis.call('GET', 'model' .. side)
    redis.call('DEL', 'model' .. side)
    for n = 1, text and ARGV[1] or 0 do redis.call('SET', 'job-' .. n .. side, text, 'EX', 3600) end
end";

fn bytes_sent(server: &Server) -> u64 {
    let info: String = server.redis.query(&["INFO", "stats"]);
    let count = info.lines().find_map(|line| line.strip_prefix("total_net_output_bytes:"));
    count.and_then(|count| count.parse().ok()).expect("a count")
}

#[test]
fn the_alert_over_a_thousand_full_histories_reads_at_most_two_megabytes() {
    let tick = "--schedule @yearly true";
    for (story, first, then, reported) in [
        ("scheduled", "true", ["true", tick], 0),
        ("run by hand since its tick", tick, ["true", "true"], 0),
        ("failing since its tick", tick, ["false", "false"], JOBS),
        ("never successful", "false", ["false", "false"], JOBS),
        ("a daemon that crashes", "true", ["--standby true", "--standby false"], JOBS),
    ] {
        let server = Server::start();
        // Enough to fill the history even with the shortest process ids and host names.
        for line in [first].into_iter().chain([then[0]; 64]).chain([then[1]]) {
            let run = Run::on(&server, ["-qk", "model"].into_iter().chain(line.split(' ')));
            run.into_command().output().expect("the program");
        }
        assert!(
            server.redis.get("model:runs").is_some_and(|runs| runs.ends_with("...")),
            "{story}"
        );
        server.redis.send(&["EVAL", COPY, "0", &JOBS.to_string()]);
        for (options, is_a_report) in [
            ("--failed --overdue", (|line| line.starts_with("job-")) as fn(&str) -> bool),
            ("--metrics", |line| line.starts_with("redlock_run_failed") && line.ends_with(" 1")),
        ] {
            let before = bytes_sent(&server);
            let report = Run::on(&server, ["status"].into_iter().chain(options.split(' ')))
                .finish()
                .stdout_text();
            let bytes = bytes_sent(&server) - before;
            println!("{story}, {options}: {bytes} bytes");
            assert!(bytes <= 2_000_000, "{story}, {options}: {bytes}");
            assert_eq!(
                report.lines().filter(|line| is_a_report(line)).count(),
                reported,
                "{story}, {options}"
            );
        }
    }
}

/// The script computes how long each run took, and so must know the calendar.
#[test]
fn the_last_run_of_a_daemon_that_lasted_a_minute_is_found_behind_shorter_ones() {
    let server = Server::start();
    // 2023-12-31, 2024-02-28, 2024-02-29 and 2025-02-28, each half a minute before midnight.
    for start in [1_704_067_170_123_u64, 1_709_164_770_000, 1_709_251_170_999, 1_740_787_170_000] {
        let record = |(number, took): (u64, u64)| {
            let start = start + number * 61_000 - 122_000;
            let since =
                format_utc_with_millis(SystemTime::UNIX_EPOCH + Duration::from_millis(start));
            let holder = format!(
                r#""holder":"a@b","pid":1,"program":"beat","since":"{since}","standby":true"#
            );
            format!("{{\"fencing\":{number},\"ended\":{},\"status\":1,{holder}}}\n", start + took)
        };
        let runs = [(4, 10), (3, 59_999), (2, 60_000), (1, 60_500)].map(record);
        server.redis.send(&["MSET", "beat:last", runs[0].trim_end(), "beat:runs", &runs.concat()]);
        let status: Value = Run::on(&server, ["status", "--json", "beat"])
            .finish()
            .stdout_text()
            .parse()
            .expect("JSON");
        let expected =
            jiff::Timestamp::from_second((start / 1000 + 60).cast_signed()).expect("a time");
        assert_eq!(status["last_success_at"], expected.to_string(), "{status}");
    }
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
