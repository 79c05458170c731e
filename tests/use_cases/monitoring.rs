//! What monitoring says of a job with `--schedule '0 3 * * *'`, situation by situation.

use std::time::Duration;

use nix::sys::signal::Signal::{SIGKILL, SIGTERM, SIGUSR1};
use serde_json::json;

use super::fleet::{DAY, Fleet, HOUR};
use crate::support::bash::Bash;
use crate::support::jobs::KEY;
use crate::support::{Outcome, Proxy, Run};

const NIGHTLY: [&str; 2] = ["--schedule", "0 3 * * *"];

/// A fleet at 03:00, whose job has just succeeded.
fn after_a_good_night(nodes: usize) -> Fleet {
    let fleet = Fleet::new(nodes);
    tick(&fleet, &[], "true").expect_status(0);
    fleet
}

fn tick(fleet: &Fleet, options: &[&str], does: &str) -> Outcome {
    fleet.job(&[&NIGHTLY, options].concat(), "./backup", does).finish()
}

fn start_without_command(fleet: &Fleet, options: &[&str]) {
    let outcome = fleet.job(&[&NIGHTLY, options].concat(), "backup", "").finish();
    let message = "redlock-run: 'backup': command not found\nredlock-run:   hint: check its spelling and PATH\n";
    outcome.within(Duration::from_secs(10)).stderr(message).expect_status(127);
}

fn by_hand(fleet: &Fleet, program: &str) {
    fleet.job(&[], program, "true").finish().expect_status(0);
}

#[test]
fn a_new_job_whose_command_is_missing_on_all_hosts_is_red_at_once() {
    for nodes in [1, 3] {
        let fleet = Fleet::new(nodes);
        start_without_command(&fleet, &[]);
        fleet.is_red("job: last run exit 127");
        assert_eq!(fleet.json()["last_run"]["not_started"], true);
        fleet.pass(100 * DAY);
        fleet.is_red("job: last run exit 127");
        tick(&fleet, &[], "echo ran").stdout("ran\n").expect_status(0);
        fleet.is_green();
    }
}

#[test]
fn a_command_that_is_not_executable_is_on_record_too() {
    let fleet = Fleet::new(1);
    fleet
        .job(&NIGHTLY, "./log", "")
        .finish()
        .stderr_contains("cannot be executed")
        .expect_status(126);
    fleet.is_red("job: last run exit 126");
}

#[test]
fn a_command_that_is_missing_on_one_host_leaves_the_tick_to_another() {
    let fleet = after_a_good_night(1);
    fleet.pass(DAY);
    let fence = fleet.nodes[0].redis.get("job:fence");
    start_without_command(&fleet, &["-n"]);
    assert_eq!(fleet.nodes[0].redis.get("job:fence"), fence, "the lock was taken");
    let healthy = fleet.hold(&[&NIGHTLY[..], &["-n"]].concat(), "./backup");
    fleet.is_green();
    assert_eq!(fleet.json()["failed"], false);
    fleet.end(healthy, |healthy| healthy.job.signal(SIGUSR1));
    fleet.is_green();
    assert!(fleet.status(&["--history", "--failed"]).1.starts_with("exit 127"));
}

#[test]
fn a_missing_command_leaves_no_record_if_the_tick_is_done_or_the_lock_busy_or_redis_down() {
    let fleet = after_a_good_night(1);
    let runs = || fleet.nodes[0].redis.get("job:runs").expect("records");
    start_without_command(&fleet, &[]);
    fleet.pass(DAY);
    let _holding = fleet.hold(&[], "./backup");
    start_without_command(&fleet, &["--splay", "5h"]);
    fleet.without(Some(0), || start_without_command(&fleet, &[]));
    assert!(!runs().contains(r#""status":127"#), "{}", runs());
}

#[test]
fn a_missing_command_costs_one_request() {
    let fleet = Fleet::new(1);
    let proxy = Proxy::on_socket(&fleet.nodes[0]);
    fleet
        .job(&NIGHTLY, "backup", "")
        .env("REDLOCK_RUN_URL", proxy.url())
        .finish()
        .any_output()
        .expect_status(127);
    assert_eq!(proxy.seen().round_trips, 1);
}

#[test]
fn a_missing_command_is_no_failure_until_its_splay_has_passed_however_often_it_is_started() {
    let fleet = after_a_good_night(1);
    fleet.pass(DAY);
    for _ in 0..3 {
        start_without_command(&fleet, &["--splay", "10m"]);
        fleet.is_green();
        fleet.pass(4);
    }
    start_without_command(&fleet, &["--splay", "10m"]);
    fleet.is_red("job: last run exit 127");
    assert_eq!(fleet.status(&["--history", "--failed"]).1.lines().count(), 1);
    // The failed start has not moved the tick.
    fleet.pass(2 * HOUR);
    fleet.is_red("was due today 03:00");
}

#[test]
fn a_missing_command_does_not_hide_the_failure_before_it() {
    let fleet = Fleet::new(1);
    tick(&fleet, &[], "exit 3").expect_status(3);
    fleet.pass(DAY);
    start_without_command(&fleet, &["--splay", "10m"]);
    fleet.is_red("job: last run exit 3");
}

#[test]
fn a_shell_line_in_place_of_a_command_is_not_stored() {
    for (command, stored) in
        [("PASSWORD=se/cret", "PASSWORD"), ("bin/backup --password secret", "backup")]
    {
        let fleet = Fleet::new(1);
        fleet.job(&NIGHTLY, command, "").finish().any_output().expect_status(127);
        assert_eq!(fleet.json()["last_run"]["program"], stored);
    }
}

#[test]
fn a_run_by_hand_that_began_before_the_tick_does_not_stand_in_for_it() {
    let fleet = after_a_good_night(1);
    fleet.pass(14 * HOUR);
    let _since_17_00 = fleet.hold(&[], "./backup");
    fleet.pass(11 * HOUR + 27);
    fleet.is_green();
    fleet.pass(4);
    fleet.is_red("job: was due today 03:00");
}

#[test]
fn a_success_by_hand_makes_up_for_all_missed_ticks() {
    for missed in [1, 2] {
        let fleet = after_a_good_night(1);
        fleet.pass(missed * DAY + 6 * HOUR);
        fleet.is_red("was due");
        by_hand(&fleet, "./backup");
        fleet.is_green();
        // A later success of another program does not hide it.
        by_hand(&fleet, "./cleanup");
        fleet.is_green();
        fleet.pass(18 * HOUR);
        let _long_run = fleet.hold(&NIGHTLY, "./backup");
        fleet.pass(5 * HOUR);
        fleet.is_green();
        fleet.pass(21 * HOUR);
        fleet.is_red("was due today 03:00");
    }
}

#[test]
fn another_program_under_the_key_hides_a_dead_job_for_one_night_only() {
    // The record of a run with `-c` has only the name of the shell.
    for (job, other) in
        [(&["./backup"][..], &["./cleanup"][..]), (&["-c", "./backup"], &["-c", "./cleanup"])]
    {
        let fleet = Fleet::new(1);
        fleet.run(&[&["-k", KEY], &NIGHTLY[..], job].concat()).finish().expect_status(0);
        fleet.pass(2 * HOUR);
        for night in 1..5 {
            fleet.pass(DAY);
            fleet.run(&[&["-k", KEY], other].concat()).finish().expect_status(0);
            assert_eq!(fleet.alert().contains("was due"), night >= 2, "night {night}");
        }
    }
}

#[test]
fn a_host_that_kept_the_old_line_shows_in_status() {
    let fleet = after_a_good_night(1);
    let schedule = json!({"cron": "0 3 * * *", "zone": fleet.zone()});
    assert_eq!(
        (&fleet.json()["schedule"], &fleet.json()["previous_schedule"]),
        (&schedule, &json!(null))
    );
    fleet.pass(3 * HOUR);
    fleet
        .job(&["--schedule", "0 6 * * *"], "./backup", "echo ran")
        .finish()
        .stdout("ran\n")
        .expect_status(0);
    fleet.pass(21 * HOUR);
    let told = "the schedule of lock 'job' changes from '0 6 * * *' (";
    tick(&fleet, &["-v"], "echo ran").stdout("ran\n").stderr_contains(told).expect_status(0);
    let shown = Bash::start(&fleet.nodes[0]).run("redlock-run status job");
    assert!(
        shown.contains("Schedule: '0 3 * * *' (") && shown.contains("from '0 6 * * *' ("),
        "{shown}"
    );
    // Another spelling of the same ticks is no change.
    fleet.pass(DAY);
    fleet.job(&["--schedule", "00 03 * * *"], "./backup", "true").finish().expect_status(0);
    let previous = &fleet.json()["previous_schedule"];
    let changed: jiff::Timestamp =
        previous["changed_at"].as_str().expect("a time").parse().expect("a time");
    assert_eq!(
        (&previous["cron"], jiff::Timestamp::now().duration_since(changed).as_hours()),
        (&json!("0 6 * * *"), 24)
    );
}

#[test]
fn a_job_that_was_made_rarer_is_overdue_until_it_is_forgotten_and_the_report_shows_why() {
    let fleet = after_a_good_night(1);
    fleet.pass(DAY + 2 * HOUR);
    fleet.is_red("was due today 03:00 by the schedule '0 3 * * *' (");
    fleet.run(&["forget", KEY]).finish().any_output().expect_status(0);
    fleet.is_green();
}

#[test]
fn a_skipped_start_names_the_tick_that_made_it_skip() {
    let fleet = after_a_good_night(1);
    fleet.pass(HOUR);
    let skipped = fleet.job(&["-v", "--schedule", "0 4 * * *"], "./backup", "echo ran").finish();
    let text = skipped.stderr_text();
    let (theirs, ours) = text.split_once(", which also counts for the tick ").unwrap_or_default();
    skipped.check(theirs.contains("T03:00:00") && ours.contains("T04:00:00"), "both ticks");
    skipped.any_output().expect_status(0);
}

#[test]
fn cron_mails_a_tick_that_is_skipped_because_the_job_was_moved() {
    let fleet = after_a_good_night(1);
    let start = |options: &[&str]| fleet.job(options, "./backup", "echo ran").finish();
    // Both schedules have the completed tick, so no run is lost.
    start(&["--schedule", "0 3,15 * * *"]).expect_status(0);
    fleet.pass(HOUR);
    start(&["--schedule", "0 4 * * *"])
        .stderr_contains("which also counts for the tick")
        .stderr_contains("hint: that run used a different --schedule")
        .stderr_contains("if you just rescheduled the job")
        .expect_status(0);
    start(&["-q", "--schedule", "0 4 * * *"]).expect_status(0);
    // A line that catches up would otherwise send that mail all day.
    fleet.pass(2 * HOUR);
    start(&["--schedule", "0 4 * * *"]).expect_status(0);
}

#[test]
fn the_catch_up_recipe_is_silent_on_a_normal_day() {
    let fleet = after_a_good_night(1);
    for _ in 0..23 {
        fleet.pass(HOUR);
        tick(&fleet, &["-n", "-E", "0"], "echo ran").expect_status(0);
    }
    fleet.pass(HOUR);
    tick(&fleet, &["-n", "-E", "0"], "echo ran").stdout("ran\n").expect_status(0);
}

#[test]
fn a_yearly_job_is_green_on_day_36() {
    for option in [["--schedule", "@yearly"], ["--once-per", "365d"]] {
        let fleet = Fleet::new(1);
        fleet.job(&[&option[..], &["-q"]].concat(), "./backup", "true").finish().expect_status(0);
        // A run by hand does not shorten the life of the records.
        by_hand(&fleet, "./backup");
        // Only the keys age, because the next 1 January may be near.
        for key in ["job:last", "job:runs", "job:tick"] {
            let left = fleet.nodes[0].redis.pttl(key);
            fleet.nodes[0].redis.send(&["PEXPIRE", key, &(left - 36 * DAY * 60_000).to_string()]);
        }
        assert_eq!(fleet.status(&["--failed", "--overdue", KEY]), (0, String::new()));
        assert!(fleet.nodes[0].redis.pttl("job:last") > (2 * 364 - 36) * DAY * 60_000);
    }
}

#[test]
fn a_job_that_has_been_dead_for_36_days_is_red_until_it_is_forgotten() {
    let fleet = after_a_good_night(1);
    for days in [36, 360] {
        fleet.pass(days * DAY);
        fleet.is_red("was due");
    }
    fleet.run(&["forget", KEY]).finish().any_output().expect_status(0);
    fleet.is_green();
}

#[test]
fn a_first_tick_whose_host_died_is_still_red_after_36_days() {
    let fleet = Fleet::new(1);
    fleet.hold(&NIGHTLY, "./backup").run.lose_host();
    fleet.expire_lock();
    fleet.pass(36 * DAY);
    fleet.is_red("last run no end");
}

/// The fencing counter has expired by then, so the record of a killed run cannot take its number from
/// there.
#[test]
fn a_run_that_is_killed_after_more_than_a_week_is_reported() {
    let fleet = Fleet::new(1);
    by_hand(&fleet, "./backup");
    let holding = fleet.hold(&[], "./backup");
    fleet.pass(8 * DAY);
    fleet.end(holding, |holding| holding.run.signal(SIGKILL));
    fleet.is_red("last run redlock-run was killed");
}

#[test]
fn a_tz_that_cron_does_not_obey_is_pointed_out() {
    let fleet = Fleet::new(1);
    // Cron has fired by UTC. Three minutes, because the minute may change during the test.
    let now = jiff::Timestamp::now();
    let times = [0, 1, 2].map(|minutes| now + jiff::SignedDuration::from_mins(minutes));
    let list = |field| times.map(|time| time.strftime(field).to_string()).join(",");
    let expression = format!("{} {} * * *", list("%M"), list("%H"));
    let start = |expression: &str, options: &[&str]| {
        let run =
            fleet.job(&[&["--schedule", expression], options].concat(), "./backup", "echo ran");
        run.env("TZ", "JST-9").finish()
    };
    let (fact, cure) = ("but --schedule uses TZ=JST-9", "--schedule 'CRON_TZ=");
    start(&expression, &[])
        .stdout("ran\n")
        .stderr_contains(fact)
        .stderr_contains(cure)
        .expect_status(0);
    start(&expression, &[]).stderr_contains(fact).stderr_contains(cure).expect_status(0);
    start(&expression, &["-q"]).expect_status(0);
    start(&format!("CRON_TZ=JST-9 {expression}"), &[]).expect_status(0);

    // In the catch-up recipe a start may fall on a tick of UTC, but the job has run on time.
    let redis = &fleet.nodes[0].redis;
    let record = redis.get("job:tick").expect("a record");
    let (_, rest) = record.split_once(',').expect("fields");
    redis.send(&[
        "SET",
        "job:tick",
        &format!(r#"{{"tick":{},{rest}"#, now.as_millisecond() - 9 * 3_600_000),
    ]);
    start(&expression, &[]).expect_status(0);
}

#[test]
fn a_named_lock_without_records_has_the_gauge_known() {
    let fleet = after_a_good_night(1);
    let (_, metrics) = fleet.status(&["--metrics", KEY, "gone"]);
    assert!(
        metrics.contains("known{lock=\"job\"} 1\nredlock_run_known{lock=\"gone\"} 0\n"),
        "{metrics}"
    );
    assert!(!fleet.status(&["--metrics"]).1.contains("redlock_run_known"));
}

#[test]
fn an_interrupted_tick_moves_the_due_tick_by_one() {
    let fleet = after_a_good_night(1);
    fleet.pass(DAY);
    fleet.end(fleet.hold(&NIGHTLY, "./backup"), |holding| holding.run.signal(SIGTERM));
    fleet.pass(2 * HOUR);
    assert_eq!((&fleet.json()["failed"], &fleet.json()["overdue"]), (&json!(true), &json!(false)));
    fleet.pass(DAY);
    assert_eq!(fleet.json()["overdue"], true);
}

#[test]
fn the_zone_is_stored_with_its_rule_so_that_status_needs_no_zone_data() {
    if !std::path::Path::new("/usr/share/zoneinfo/Europe/Berlin").exists() {
        return crate::support::skip("zones by name need tzdata");
    }
    let fleet = Fleet::new(1);
    let line = ["-q", "-k", KEY, "--schedule", "CRON_TZ=Europe/Berlin 0 3 * * *", "true"];
    Run::on(&fleet.nodes[0], line).finish().expect_status(0);
    let record = fleet.nodes[0].redis.get("job:tick").expect("a record");
    let end = r#","cron":"0 3 * * *","zone":"Europe/Berlin","rule":"CET-1CEST,M3.5.0,M10.5.0/3"}"#;
    assert!(record.ends_with(end), "{record}");
}
