//! The ways in which real crontabs write a schedule, its time zone and its command.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use redlock_run::schedule::CronExpression;
use serde_json::Value;

use crate::support::jobs::{KEY, sh};
use crate::support::pty::Pty;
use crate::support::{Run, Server};

/// The next two ticks, as a run with this schedule stores them.
fn stored_ticks(server: &Server, expression: &str) -> (Value, Value) {
    server.redis.send(&["FLUSHALL"]);
    sh(server, &["-q", "--schedule", expression], "true")
        .env("TZ", "UTC")
        .finish()
        .expect_status(0);
    let record: Value =
        serde_json::from_str(&server.redis.get("job:tick").expect("a record")).expect("JSON");
    (record["next"].clone(), record["then"].clone())
}

/// For each day of a year, whether it has a tick at 03:00.
fn days_with_a_tick(expression: &str) -> Vec<bool> {
    let schedule = CronExpression::parse(expression).expect(expression).in_zone(TimeZone::UTC);
    let first: Timestamp = "2027-01-01T03:00:00Z".parse().expect("a time");
    let time =
        |day: i64| (first + SignedDuration::from_hours(24 * day)).as_millisecond().cast_unsigned();
    (0..365).map(|day| schedule.is_tick(time(day))).collect()
}

#[test]
fn the_spellings_of_other_crons_have_the_ticks_of_the_usual_spelling() {
    let server = Server::start();
    for (written, usual) in [
        ("0 3 */1 * 1-5", "0 3 * * 1-5"),
        ("0 3 13 * */1", "0 3 13 * *"),
        ("0 3 */1 * */2", "0 3 * * 0,2,4,6"),
        ("0 3 * * 5-0", "0 3 * * 0,5,6"),
        ("0 3 * * 2,fri-0/2", "0 3 * * 0,2,5"),
        ("0 3 * * monday", "0 3 * * 1"),
        ("0 3 * * Tues-THURSDAY,sunday", "0 3 * * 0,2-4"),
        ("0 3 1 january,Sept *", "0 3 1 1,9 *"),
        // Kubernetes ends a step without a range on Saturday.
        ("0 3 * * 1/2", "0 3 * * 1,3,5"),
        ("0 3 * * fri/2", "0 3 * * 5"),
        ("0 3 * * 0/2", "0 3 * * 0,2,4,6"),
        ("0 3 * * 7/2", "0 3 * * 0"),
        ("0 3 * * 1-7/2", "0 3 * * 0,1,3,5"),
        // These were accepted before, and keep their meaning.
        ("0 3 1-31 * 1-5", "0 3 * * *"),
        ("0 3 13 * 0-6", "0 3 * * *"),
        ("0 3 * * 0-0", "0 3 * * 0"),
    ] {
        assert_eq!(days_with_a_tick(written), days_with_a_tick(usual), "{written}");
        let ticks = |expression| stored_ticks(&server, expression);
        // A tick may pass between two runs.
        assert!((0..2).any(|_| ticks(written) == ticks(usual)), "{written}");
    }
}

#[test]
fn quotes_around_the_time_zone_make_no_difference() {
    let server = Server::start();
    let stored = |zone: &str| {
        let ticks = stored_ticks(&server, &format!("{zone} 0 3 1 1 *"));
        let record: Value =
            serde_json::from_str(&server.redis.get("job:tick").expect("a record")).expect("JSON");
        (ticks, record["schedule"].clone())
    };
    for quoted in [r#"CRON_TZ="Europe/Berlin""#, "CRON_TZ='Europe/Berlin'", r#"TZ="Europe/Berlin""#]
    {
        assert_eq!(stored(quoted), stored("CRON_TZ=Europe/Berlin"));
    }
}

#[test]
fn a_refused_expression_names_its_own_cure() {
    let server = Server::start();
    for (expression, cure) in [
        ("5 22-5 * * *", "write 22-23,0-5,"),
        ("5 12,23-5/2 * * *", "write 12,23,1,3,5,"),
        ("0 3 * nov-feb *", "write 11-12,1-2,"),
        ("0 3 * * sat-mon", "write 6,0-1,"),
        ("@every 1h", "--once-per 1h"),
        ("H/15 * * * *", "--splay"),
        ("0 H(0-7) * * *", "--splay"),
        ("0~30 3 * * *", "--splay"),
        ("0 0 3 * * *", "without seconds"),
        ("0 18 ? * 2-6 *", "count Sunday as 1: their 2-6 is mon-fri"),
        ("0 0 18 ? * 2-6", "count Sunday as 1: their 2-6 is mon-fri"),
        ("0 3 * * mondays", "the day of the week is invalid or out of range"),
        ("0 3 * * 1, 3", "must not contain spaces\nredlock-run:   hint: write '0 3 * * 1,3'"),
        ("CRON_TZ=Europe/Berlin 0 3 * * 1, 3", "write '0 3 * * 1,3' for the five fields"),
        ("*/ 5 9 - 17 * * *", "write '*/5 9-17 * * *'"),
        ("“0 3 * * *”", "'“' (U+201C)"),
        ("‘@daily’", "'‘' (U+2018)"),
        ("0 3 * * 1–5", "'–' (U+2013)"),
        ("CRON_TZ = UTC 0 3 * * *", "without spaces"),
        ("cron_tz=UTC 0 3 * * *", "in capitals"),
        ("5 25-5 * * *", "the hour is invalid or out of range"),
    ] {
        sh(&server, &["--schedule", expression], "echo ran")
            .finish()
            .stderr_contains(cure)
            .expect_status(64);
    }
}

#[test]
fn a_late_run_shows_the_offset_of_a_zone_that_calls_itself_utc() {
    let server = Server::start();
    // Six hours ago, in a zone that is nine hours west of Greenwich.
    let expression =
        (Timestamp::now() - SignedDuration::from_hours(15)).strftime("CRON_TZ=UTC+9 %M %H * * *");
    let outcome = sh(&server, &["--schedule", &expression.to_string()], "true").finish();
    outcome.stderr_contains("-09:00 (UTC-09:00)\n").expect_status(0);
}

#[test]
fn a_zone_with_a_reversed_sign_keeps_its_ticks_and_only_a_person_is_told() {
    let server = Server::start();
    let run = |zone: &str, options: &[&str]| {
        server.redis.send(&["FLUSHALL"]);
        let expression = format!("CRON_TZ={zone} * * * * *");
        // Messages are written by a thread, so the job's output can overtake them. On the terminal,
        // the job therefore waits for a line.
        sh(
            &server,
            &[&["--schedule", &expression], options].concat(),
            "[ -t 0 ] && read -r _; echo tick=$REDLOCK_RUN_TICK",
        )
    };
    let unwatched = run("UTC+9", &[]).finish();
    unwatched.check(!unwatched.stderr_text().contains("Greenwich"), "no warning for cron to mail");
    unwatched.stdout_contains(":00-09:00\n").any_output().expect_status(0);
    let mut terminal = Pty::spawn(run("UTC+9", &[]).into_command());
    terminal.read_until("means UTC-09:00 (west of Greenwich), not UTC+09:00 (east)");
    terminal.write("\n");
    terminal.read_until(":00-09:00\r\n");
    assert!(terminal.wait().success());
    for (zone, cure, offset) in
        [("UTC+05:30", "<+0530>-05:30", "+05:30"), ("GMT-3", "<-0300>+03:00", "-03:00")]
    {
        run(zone, &["-v"])
            .finish()
            .stderr_contains(&format!("CRON_TZ={cure} "))
            .any_output()
            .expect_status(0);
        let cured = run(cure, &["-v"]).finish();
        cured.check(!cured.stderr_text().contains("Greenwich"), "no warning");
        cured.stdout_contains(&format!(":00{offset}\n")).any_output().expect_status(0);
    }
}

#[test]
fn a_launcher_does_not_make_the_command_of_another_host_a_different_one() {
    let server = Server::start();
    let schedule = Timestamp::now().strftime("CRON_TZ=UTC %M %H * * *").to_string();
    let run = |options: &[&str], command: &str| {
        Run::on(
            &server,
            options.iter().copied().chain(["--key", KEY, "--"]).chain(command.split(' ')),
        )
        .finish()
    };
    let edit_record = |from: &str, to: &str| {
        let record = server.redis.get("job:tick").expect("a record");
        assert!(record.contains(from), "{record}");
        server.redis.send(&["SET", "job:tick", &record.replace(from, to)]);
    };
    let (old, new) = (["--once-per", "1d"], ["--schedule", &schedule, "--time-limit", "6h"]);
    for (first, second) in [
        ((&old[..], "timeout 6h echo ran"), (&new[..], "echo ran")),
        ((&new, "echo ran"), (&old, "timeout 6h echo ran")),
        ((&new, "nice echo ran"), (&new, "env timeout 6h echo ran")),
    ] {
        server.redis.send(&["FLUSHALL"]);
        run(first.0, first.1).stdout("ran\n").any_output().expect_status(0);
        edit_record("@", "@other-");
        run(second.0, second.1).expect_status(0);
        run(second.0, "timeout 6h true").stderr_contains("(another command)").expect_status(78);
    }
    // 0.1.0 did not store what its launcher ran.
    edit_record(r#""launches":"echo","#, "");
    run(&new, "echo ran").expect_status(0);
}

#[test]
fn status_shows_the_offset_of_a_zone_that_calls_itself_utc() {
    let server = Server::start();
    sh(&server, &["-q", "--schedule", "CRON_TZ=UTC+9 0 3 * * *"], "true").finish().expect_status(0);
    let shown = Pty::spawn(Run::on(&server, ["status", KEY]).into_command()).read_until("Last ok");
    assert!(shown.contains("UTC-09:00"), "{shown}");
}
