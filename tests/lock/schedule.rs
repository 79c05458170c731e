//! `--schedule` with real runs: what they print, how they end, and what `status` then knows.

use std::time::Duration;

use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use crate::support::bash::Bash;
use crate::support::jobs::{Gate, KEY, holding, sh};
use crate::support::wait::SOON;
use crate::support::{JobDir, Outcome, Run, Server, container, tools, wait_until};

/// A daily schedule in UTC whose last tick was `minutes` ago, and that tick.
fn daily(minutes: i64) -> (String, Timestamp) {
    let tick =
        Timestamp::from_second((Timestamp::now().as_second() / 60 - minutes) * 60).expect("a time");
    (tick.strftime("CRON_TZ=UTC %M %H * * *").to_string(), tick)
}

/// The command line is always the same, as in a shared crontab.
fn job(server: &Server, expression: &str, options: &[&str], script: &str) -> Run {
    sh(server, &[&["--schedule", expression], options].concat(), "eval \"$DOES\"")
        .env("DOES", script)
}

fn status(server: &Server, args: &[&str]) -> Outcome {
    Run::on(server, [&["status"], args].concat()).finish()
}

/// Simulates that `minutes` have passed since the last run.
fn pass(server: &Server, minutes: u64) {
    let text = server.redis.get("job:tick").expect("a tick record");
    let record: Value = serde_json::from_str(&text).expect("JSON");
    let earlier = ["tick", "phase", "next", "then"].iter().fold(text, |text, member| {
        let time = record[member].as_u64().expect("a time");
        text.replace(
            &format!("\"{member}\":{time}"),
            &format!("\"{member}\":{}", time - minutes * 60_000),
        )
    });
    server.redis.send(&["SET", "job:tick", &earlier]);
    server.redis.send(&["DEL", "job:last", "job:runs"]);
}

#[test]
fn the_first_host_runs_the_tick_and_the_others_wait_for_it_in_silence() {
    let servers = [(); 3].map(|()| Server::start());
    for count in [1, 3] {
        let urls = servers[..count].iter().map(Server::url).collect::<Vec<_>>().join(" ");
        servers[0].redis.send(&["FLUSHALL"]);
        let ((expression, tick), gate) = (daily(0), Gate::new(&servers[0]));
        let host = |script: &str| {
            job(&servers[0], &expression, &[], script).env("REDLOCK_RUN_URL", &urls).spawn()
        };
        let mut first = host(&format!("echo $REDLOCK_RUN_TICK; {}", gate.wait()));
        first.wait_for_stdout("\n");
        let mut second = host("echo ran");
        wait_until("the second waits", SOON, || servers.iter().any(|server| server.waiters() == 1));
        job(&servers[0], &expression, &["-n"], "echo ran")
            .env("REDLOCK_RUN_URL", &urls)
            .finish()
            .expect_status(75);
        gate.open();
        first
            .finish()
            .stdout(format!("{}\n", tick.display_with_offset(Offset::UTC)))
            .expect_status(0);
        second.finish().expect_status(0);
    }
}

#[test]
fn a_failed_tick_is_not_repeated_and_a_retry_does_not_turn_green() {
    let (server, (expression, _)) = (Server::start(), daily(0));
    job(&server, &expression, &[], "exit 75").finish().expect_status(75);
    job(&server, &expression, &[], "exit 3").finish().expect_status(3);
    job(&server, &expression, &["-E", "0"], "echo ran").finish().expect_status(75);
    // With --once-per the status stays 0, but its records tell of a failure too.
    let once_per =
        |script| sh(&server, &["--once-per", "1d"], "eval \"$DOES\"").env("DOES", script).finish();
    once_per("echo ran").expect_status(0);
    server.redis.send(&["FLUSHALL"]);
    once_per("exit 3").expect_status(3);
    job(&server, &expression, &[], "echo ran").finish().expect_status(75);
}

#[test]
fn a_tick_whose_lock_turns_out_lost_is_no_success() {
    let (server, (expression, _)) = (Server::start(), daily(0));
    let gate = Gate::new(&server);
    let mut run =
        job(&server, &expression, &["--ttl", "1h"], &format!("echo $$; {}", gate.wait())).spawn();
    run.job();
    server.redis.send(&["DEL", KEY]);
    gate.open();
    run.finish().any_output().expect_status(79);
    // If the run saw the loss before its end, the tick is still open.
    let again = job(&server, &expression, &[], "exit 75").finish();
    again.expect_status(75);
}

#[test]
fn a_late_run_says_which_tick_it_is_for() {
    let (server, (expression, tick)) = (Server::start(), daily(11 * 60));
    let run = |options| job(&server, &expression, options, "echo ran").finish();
    let late = format!(" late, for the tick {} (UTC)\n", tick.display_with_offset(Offset::UTC));
    run(&[])
        .stdout("ran\n")
        .stderr_contains("running the job for lock 'job' 11h")
        .stderr_contains(&late)
        .expect_status(0);
    run(&[]).expect_status(0);
    server.redis.send(&["FLUSHALL"]);
    run(&["-q"]).stdout("ran\n").expect_status(0);
}

#[test]
fn a_typed_line_obeys_the_schedule_and_is_told_who_ran_the_tick() {
    let server = Server::start();
    let mut bash = Bash::start(&server);
    let line = format!("redlock-run --schedule '{}' --key job -- echo ran", daily(0).0);
    assert_eq!(bash.run(&line).trim(), "ran");
    let shown = bash.run(&line);
    assert!(shown.contains("'echo' was run by ") && shown.contains("omit --schedule"), "{shown}");
}

#[test]
fn the_zone_is_the_one_named_or_else_that_of_tz() {
    let server = Server::start();
    let mut cases = vec![
        ("TZ=<+0545>-5:45 @daily", "UTC", "+05:45"),
        ("@daily", "<-03>3", "-03:00"),
        ("@daily", "", "+00:00"),
        ("CRON_TZ=UTC @daily", "Nowhere/Land", "+00:00"),
    ];
    if std::path::Path::new("/usr/share/zoneinfo/Asia/Tokyo").exists() {
        cases.extend([
            ("CRON_TZ=Asia/Tokyo @daily", "UTC", "+09:00"),
            ("@daily", ":Asia/Tokyo", "+09:00"),
        ]);
    } else {
        crate::support::skip("zones by name need tzdata");
    }
    for (expression, zone, offset) in cases {
        server.redis.send(&["FLUSHALL"]);
        let run = job(&server, expression, &["-q"], "echo $REDLOCK_RUN_TICK")
            .env("TZ", zone)
            .env("CRON_TZ", "<+11>-11");
        run.finish().stdout_contains(&format!("T00:00:00{offset}\n")).expect_status(0);
    }
    sh(&server, &[], "true").env("TZ", "Nowhere/Land").finish().expect_status(0);
    Run::on(&server, ["status"])
        .env("TZ", "Nowhere/Land")
        .finish()
        .stdout_contains("ok")
        .expect_status(0);
}

#[test]
fn an_image_without_zone_data_has_utc_and_rules_but_no_names() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let run = |expression: &str| {
        let script = "for folder in /etc /usr/share; do mount -t tmpfs none $folder || exit; done
            unset TZ; exec redlock-run -q --schedule \"$0\" --key \"$0\" -c 'echo $REDLOCK_RUN_TICK'";
        let args = ["--map-root-user", "--mount", "sh", "-c", script, expression];
        Run::of("unshare", args).env("REDLOCK_RUN_URL", server.url()).finish()
    };
    for expression in ["@daily", "CRON_TZ=UTC @daily"] {
        run(expression).stdout_contains("T00:00:00+00:00").expect_status(0);
    }
    run("CRON_TZ=CET-1CEST,M3.5.0,M10.5.0/3 @yearly")
        .stdout_contains("T00:00:00+01:00")
        .expect_status(0);
    run("CRON_TZ=Europe/Berlin @daily").stderr_contains("install tzdata").expect_status(78);
}

#[test]
fn a_host_in_another_zone_says_why_it_does_nothing() {
    let server = Server::start();
    let expression = daily(0).0.replace("CRON_TZ=UTC ", "");
    let run = |zone: &str, options| {
        job(&server, &expression, options, "echo ran").env("TZ", zone).finish()
    };
    run("UTC", &[]).stdout("ran\n").expect_status(0);
    run("EST5", &[])
        .stderr_contains("hosts are in different time zones; add CRON_TZ=")
        .expect_status(0);
    run("EST5", &["-q"]).expect_status(0);
}

#[test]
fn hosts_that_disagree_on_a_named_zone_are_told_to_update_tzdata() {
    let server = Server::start();
    let expression = daily(0).0.replace("CRON_TZ=UTC", "CRON_TZ=Some/Where");
    // Each host has a zone file of that name, with a fixed offset of its own.
    let run = |offset: i32| {
        let tzdata = JobDir::new();
        let counts = [0, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
        let file = [&b"TZif"[..], &[0; 16], &counts, &offset.to_be_bytes(), b"\0\0ABC\0"].concat();
        std::fs::create_dir(tzdata.path().join("Some")).expect("a folder");
        std::fs::write(tzdata.path().join("Some/Where"), file).expect("a zone file");
        job(&server, &expression, &[], "echo ran").env("TZDIR", tzdata.path()).finish()
    };
    run(0).stdout("ran\n").expect_status(0);
    let outcome = run(-5 * 3600).stderr_contains("update tzdata");
    outcome.check(!outcome.stderr_text().contains("add CRON_TZ="), "no advice that is followed");
    outcome.expect_status(0);
}

#[test]
fn a_wrong_expression_or_zone_is_refused_before_redis_is_asked() {
    let server = Server::start();
    for (expression, status, reason) in [
        ("0 0 */2 * 1", 64, "cron and Kubernetes disagree"),
        ("0 0 1 * */2", 64, "cron and Kubernetes disagree"),
        ("0 0 31 2 *", 64, "never occurs"),
        ("@nightly", 64, "not one of @hourly"),
        ("@reboot", 64, "use --standby for a daemon, or a plain lock"),
        ("0~30 3 * * *", 64, "the minute cannot be random"),
        ("0 24 * * *", 64, "the hour is invalid"),
        ("0 0 L * *", 64, "the day of the month is invalid"),
        ("0 0 * * 5#2", 64, "the day of the week is invalid"),
        ("*/0 * * * *", 64, "the minute is invalid"),
        ("0 0 3 * * *", 64, "five fields, got 6"),
        ("1d", 64, "five fields, got 1"),
        ("", 64, "five fields, got 0"),
        ("CRON_TZ=Europe/Atlantis 0 3 * * *", 78, "unknown time zone 'Europe/Atlantis'"),
        ("CRON_TZ= 0 3 * * *", 78, "unknown time zone ''"),
    ] {
        let outcome = job(&server, expression, &[], "echo ran").finish();
        outcome.check(outcome.stderr_text().lines().count() == 2, "a line and a hint");
        outcome.within(Duration::from_secs(5)).stderr_contains(reason).expect_status(status);
    }
    let outcome = job(&server, "@daily", &[], "echo ran").env("TZ", "Nowhere/Land").finish();
    outcome.stderr_contains("TZ: unknown time zone").expect_status(78);
    assert_eq!(server.redis.calls("eval"), 0);
}

#[test]
fn a_host_whose_clock_is_far_ahead_names_both_clocks() {
    if tools::find("faketime").is_none() {
        return;
    }
    if option_env!("REDLOCK_RUN_BUILT").is_some() {
        return crate::support::skip("faketime cannot change the clock of a static program");
    }
    let server = Server::start();
    let line = [
        "-m",
        "-f",
        "+1h",
        "redlock-run",
        "--schedule",
        "*/5 * * * *",
        "--key",
        KEY,
        "echo",
        "ran",
    ];
    let run = Run::of("faketime", line)
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        .env("REDLOCK_RUN_URL", server.url());
    run.finish()
        .stderr_contains("its clock says 2")
        .stderr_contains("this host's clock 2")
        .expect_status(78);
    assert!(!server.redis.exists("job:tick") && !server.redis.exists(KEY));
}

#[test]
fn a_run_waits_until_the_next_tick_and_its_splay_ends_well_before() {
    let server = Server::start();
    let _holder = holding(&server, &[]);
    // A zone's offset can have seconds, which puts the next tick thirteen seconds ahead.
    let next = Timestamp::now() + SignedDuration::from_secs(13);
    let expression = format!("CRON_TZ=AAA0:00:{:02} * * * * *", next.as_second() % 60);
    let outcome = job(&server, &expression, &["--splay", "1h"], "echo ran").finish();
    outcome.check(Timestamp::now().as_second() >= next.as_second(), "a wait until the next tick");
    outcome.within(Duration::from_secs(15)).expect_status(75);
}

#[test]
fn a_second_line_with_the_same_key_is_refused() {
    let (server, (expression, _)) = (Server::start(), daily(0));
    job(&server, &expression, &[], "true").finish().expect_status(0);
    let other = Run::on(&server, ["--schedule", &expression, "--key", KEY, "echo", "ran"]).finish();
    other.stderr_contains("its own key").stderr_contains("omit --schedule").expect_status(78);
}

#[test]
fn the_longest_note_does_not_make_the_record_unreadable() {
    let (server, (expression, _)) = (Server::start(), daily(0));
    let wide = "𝄞".repeat(200);
    for _ in 0..2 {
        job(&server, &expression, &["--note", &wide], "true")
            .env("LOGNAME", &wide)
            .finish()
            .expect_status(0);
        assert!(server.redis.get("job:tick").expect("a record").len() <= 1100);
    }
}

#[test]
fn status_knows_the_next_tick_and_when_it_is_overdue() {
    let (server, (expression, tick)) = (Server::start(), daily(0));
    job(&server, &expression, &[], "true").finish().expect_status(0);
    let next = tick + SignedDuration::from_hours(24);
    status(&server, &["--json"]).stdout_contains(&format!("\"next\":\"{next}\"")).expect_status(0);
    let metric =
        format!("redlock_run_next_run_timestamp_seconds{{lock=\"job\"}} {}", next.as_second());
    status(&server, &["--metrics"]).stdout_contains(&metric).expect_status(0);
    let overdue = || status(&server, &["--overdue", KEY]);
    pass(&server, 24 * 60 + 88);
    overdue().expect_status(0);
    pass(&server, 3);
    overdue().stdout_contains("job: was due ").expect_status(1);
    // A job that runs has time until the tick after.
    let _holder = holding(&server, &[]);
    overdue().expect_status(0);
    pass(&server, 24 * 60);
    overdue().stdout_contains("job: was due ").expect_status(1);
}
