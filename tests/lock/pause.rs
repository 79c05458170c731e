//! `pause` and `resume`.

use std::time::Duration;

use nix::sys::signal::Signal::SIGTERM;

use super::bulk::{at, fleet};
use crate::support::far::Far;
use crate::support::flavour::Flavour;
use crate::support::jobs::{Gate, KEY, SLEEPS, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Outcome, Run, Server, wait_until};

const HOUR: i64 = 3_600_000;

fn run(server: &Server, line: &str) -> Outcome {
    Run::on(server, line.split(' ')).finish()
}

#[track_caller]
fn succeed(server: &Server, line: &str) {
    run(server, line).any_output().expect_status(0);
}

#[track_caller]
fn assert_lasts(server: &Server, key: &str, millis: i64) {
    let left = server.redis.pttl(key);
    assert!((millis - 20_000..=millis).contains(&left), "{key}: {left}");
}

#[test]
fn a_pause_keeps_jobs_from_starting_until_anybody_resumes_them() {
    let server = Server::start();
    for key in ["prod-a", "prod-b", "test-a"] {
        succeed(&server, &format!("-k {key} true"));
    }
    let paused = run(&server, "pause --note migration prod-* report");
    paused
        .stderr_contains("3 jobs are paused until ")
        .stderr_contains("no paused job is running")
        .expect_status(0);
    assert_lasts(&server, "report", HOUR);
    run(&server, "-n -k prod-a true")
        .stderr_contains("is paused by ")
        .stderr_contains("(migration)")
        .expect_status(75);
    succeed(&server, "-n -k test-a true");
    run(&server, "status --json rep*").stdout_contains(r#""paused":true"#).expect_status(0);
    run(&server, "stop report")
        .stderr_contains(
            "hint: to lift the pause, which starts any waiting runs: redlock-run resume report",
        )
        .expect_status(1);
    let mut waiter = Run::on(&server, ["-q", "-k", "prod-b", "echo", "ran"]).spawn();
    wait_until("it waits", SOON, || server.waiters() > 0);
    let resumed = run(&server, "resume prod-* report");
    resumed
        .stderr_contains("resumed 3 jobs, paused by ")
        .stderr_contains("(migration)")
        .expect_status(0);
    waiter.finish().stdout("ran\n").expect_status(0);
    run(&server, "resume prod-* report")
        .stderr("redlock-run: nothing was paused\n")
        .expect_status(0);
    run(&server, "resume typo*").stderr("redlock-run: no lock matches 'typo*'\n").expect_status(0);
    run(&server, "pause typo* report").stderr_contains("no lock matches 'typo*'").expect_status(64);
    assert!(!server.redis.exists("report"));
}

#[test]
fn it_claims_nothing_about_a_job_that_no_pattern_finds() {
    let server = Server::start();
    succeed(&server, "-k report true");
    let mut untraced = sh(&server, &["--no-trace"], "echo $$; exec sleep 600").spawn();
    untraced.job();
    run(&server, "pause *")
        .stderr_contains("job 'report' is paused until ")
        .stderr_contains(" and is not running; patterns do not match ")
        .stderr_contains("--no-trace")
        .expect_status(0);
    run(&server, "pause --help").stdout_contains("--no-trace").expect_status(0);
}

#[test]
fn whoever_gives_up_waiting_names_the_pause() {
    let server = Server::start();
    succeed(&server, "pause --note migration job");
    for line in ["-w 1s -k job true", "acquire -w 1s --ttl 1m job"] {
        let outcome = run(&server, line);
        outcome.check(!outcome.stderr_text().contains("acquire"), "no word of acquire");
        outcome.stderr_contains(" paused by ").stderr_contains("(migration)").expect_status(75);
    }
}

#[test]
fn it_waits_for_a_running_job_and_its_length_counts_from_the_end_of_that() {
    let server = Server::start();
    let gate = Gate::new(&server);
    let mut job = sh(&server, &[], &format!("echo $$; {}", gate.wait())).spawn();
    job.job();
    let mut earlier = sh(&server, &["-q"], "echo ran").spawn();
    wait_until("a run waits", SOON, || server.waiters() > 0);
    let mut pause = Run::on(&server, ["pause", "--for", "2s", KEY, "idle"]).spawn();
    pause.wait_for_stderr(": pausing 2 jobs for 2s; waiting for job (running ");
    // Longer than the pause, and than what is granted at a time while it waits.
    pause.keeps_running(Duration::from_millis(3500));
    run(&server, "-nq -k idle true").expect_status(75);
    gate.open();
    pause.finish().stderr_contains("no paused job is still running").expect_status(0);
    assert!((1..=2000).contains(&server.redis.pttl("idle")) && earlier.stdout_so_far().is_empty());
    earlier.finish().stdout("ran\n").expect_status(0);
}

#[test]
fn a_second_pause_names_the_first_and_the_longer_one_stays_the_holder() {
    for count in [1, 3] {
        let servers: Vec<_> = (0..count).map(|_| Server::start()).collect();
        let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
        let run_as = |user, line: &str| {
            let run = Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", &urls);
            run.env("LOGNAME", user).finish()
        };
        for (length, user, note) in [("1h", "auditor", "(audit)"), ("3d", "ci", "(deploy)")] {
            let first = run_as("auditor", "pause --for 2d --note audit charge");
            first.check(!first.stderr_text().contains("already"), "no other pause");
            first.any_output().expect_status(0);
            let second = run_as("ci", &format!("pause --for {length} --note deploy charge mail"));
            let says_longer = second.stderr_text().contains("longer pause");
            second.check(says_longer == (user == "auditor"), "which pause is longer");
            second
                .stderr_contains("job 'charge' is already paused by auditor@")
                .stderr_contains("(audit)")
                .stderr_contains("resume will lift that pause too")
                .expect_status(0);
            run_as("ci", "resume charge")
                .stderr_contains(&format!("paused by {user}@"))
                .stderr_contains(note)
                .expect_status(0);
            run_as("ci", "resume mail").stderr_contains("(deploy)").expect_status(0);
        }
    }
}

#[test]
fn a_note_never_gives_way_to_an_empty_one_and_the_longer_pause_keeps_its_time() {
    let server = Server::start();
    let run_as = |user, line: &str| Run::on(&server, line.split(' ')).env("LOGNAME", user).finish();
    for (first, second) in [
        (("long", "--for 4h"), ("noted", "--for 1h --note migration")),
        (("long", "--for 4h --note="), ("noted", "--for 1h --note migration")),
        (("noted", "--for 1h --note migration"), ("long", "--for 4h")),
        (("noted", "--for 1h --note migration"), ("long", "--for 4h --note=")),
    ] {
        for (user, options) in [first, second] {
            let outcome = run_as(user, &format!("pause {options} job"));
            let names_other_pause = outcome.stderr_text().contains("already paused by");
            outcome
                .check(names_other_pause == (user == second.0), "only an earlier pause is named");
            outcome.any_output().expect_status(0);
        }
        assert_lasts(&server, KEY, 4 * HOUR);
        let status = run_as("ci", "status --json job");
        status.stdout_contains("noted@").stdout_contains("migration").expect_status(0);
        succeed(&server, "resume job");
    }
}

#[test]
fn a_pause_that_has_ended_during_the_wait_is_not_named() {
    let server = Server::start();
    succeed(&server, "pause other");
    let job = holding(&server, &[]);
    let mut pause = Run::on(&server, ["pause", KEY, "other"]).spawn();
    pause.wait_for_stderr("waiting for job");
    server.redis.send(&["PEXPIRE", "other", "0"]);
    job.signal(SIGTERM);
    let outcome = pause.finish();
    outcome.check(!outcome.stderr_text().contains("already"), "no other pause");
    outcome.any_output().expect_status(0);
}

#[test]
fn pausing_again_lengthens_and_never_shortens() {
    let server = Server::start();
    succeed(&server, "pause --for 2h --note weekend job");
    succeed(&server, "pause --for 1m job");
    assert_lasts(&server, KEY, 2 * HOUR);
    succeed(&server, "pause --for 30d job");
    assert_lasts(&server, KEY, 720 * HOUR);
    // Listings find it by this key.
    assert_lasts(&server, "job:fence", 720 * HOUR);
    run(&server, "resume job").stderr_contains("(weekend)").expect_status(0);
    assert!(!server.redis.exists(KEY));
    for length in ["31d", "0"] {
        run(&server, &format!("pause --for {length} job"))
            .stderr_contains("a pause must be from 1s to 30d")
            .expect_status(64);
    }
}

#[test]
fn giving_up_leaves_other_pauses_in_place() {
    let server = Server::start();
    let _job = holding(&server, &[]);
    succeed(&server, "pause --for 1h earlier");
    run(&server, "pause --for 9h --wait 300ms earlier idle job")
        .stderr_contains("pause cancelled: timed out waiting for job (running")
        .stderr_contains("redlock-run stop job")
        .expect_status(75);
    let mut pause = Run::on(&server, ["pause", "earlier", "idle", "job", "later"]).spawn();
    pause.wait_for_stderr("waiting for");
    succeed(&server, "pause later");
    pause.signal(SIGTERM);
    pause.finish().stderr_contains("interrupted").expect_status(75);
    assert_lasts(&server, "earlier", HOUR);
    assert_lasts(&server, "later", HOUR);
    assert!(!server.redis.exists("idle") && !server.redis.exists("job:intent"));
}

#[test]
fn resume_frees_neither_a_run_nor_what_acquire_has_taken() {
    let server = Server::start();
    let _job = holding(&server, &["--note", r#"","pause":true"#]);
    succeed(&server, "acquire --ttl 1m taken");
    server.redis.send(&["SET", "other", "another tool's", "EX", "60"]);
    run(&server, "resume job taken other").stderr_contains("that is not a pause").expect_status(0);
    assert!([KEY, "taken", "other"].iter().all(|key| server.redis.exists(key)));
}

#[test]
fn other_data_is_neither_paused_nor_touched() {
    let server = Server::start();
    server.redis.send(&["RPUSH", "tasks", "1"]);
    run(&server, "pause idle tasks").stderr_contains("holds a list, not a lock").expect_status(76);
    assert!(!server.redis.exists("idle"));
    let _job = holding(&server, &[]);
    server.redis.send(&["ZADD", "job:intent", "1", "theirs"]);
    server.redis.send(&["SET", "idle:fence", "7"]);
    run(&server, "pause -w 2s idle job")
        .stderr_contains("may start again in the meantime")
        .expect_status(75);
    assert_eq!(server.redis.query::<Vec<String>>(&["ZRANGE", "job:intent", "0", "-1"]), ["theirs"]);
    assert_eq!((server.redis.pttl("job:intent"), server.redis.pttl("idle:fence")), (-1, -1));
}

#[test]
fn all_recorded_or_given_slots_are_paused() {
    let server = Server::start();
    succeed(&server, "--slots 3 -k job true");
    run(&server, "pause job").stderr_contains("job 'job' is paused").expect_status(0);
    run(&server, "-nq --slots 3 -k job true").expect_status(75);
    // A run of 0.1.0 is kept out only by the slots themselves.
    assert!(server.redis.exists("job:slot:2") && server.redis.exists("job:slot:3"));
    succeed(&server, "pause --slots 20 new");
    run(&server, "-nq --slots 20 -k new true").expect_status(75);
    assert!((2..=20).all(|slot| server.redis.exists(&format!("new:slot:{slot}"))));
    run(&server, "resume job new").stderr_contains("resumed 2 jobs").expect_status(0);
    assert!(!server.redis.exists("job:slot:3") && !server.redis.exists("new:slot:20"));
}

#[test]
fn a_lock_of_a_run_around_it_is_left_out_and_readers_are_waited_for() {
    let server = Server::start();
    let inside =
        |mode| run(&server, &format!("{mode} -k migrate redlock-run pause -w 5s migrate idle"));
    // Other readers could run and start.
    inside("-s").stderr_contains("so it cannot be paused").expect_status(78);
    assert!(!server.redis.exists("idle"));
    inside("-x")
        .stderr_contains("lock 'migrate' is not paused")
        .stderr_contains("job 'idle' is paused")
        .expect_status(0);
    let reader = holding(&server, &["-s"]);
    let mut pause = Run::on(&server, ["pause", KEY]).spawn();
    pause.wait_for_stderr("waiting for job");
    run(&server, "-nq -s -k job true").expect_status(75);
    reader.signal(SIGTERM);
    pause.finish().any_output().expect_status(0);
}

#[test]
fn the_rights_of_earlier_releases_are_enough() {
    if !Flavour::Redis6_0.needed_to("have users") {
        return;
    }
    let server = Server::start();
    let commands = "+eval +zrem +type +getrange +pttl +pexpire +del +set +time +blpop +rpush";
    for keys in ["~job ~job:*", "~job ~job:wake ~job:fence ~job:last"] {
        let line = format!("ACL SETUSER jobs reset on >pw {keys} {commands}");
        server.redis.send(&line.split(' ').collect::<Vec<_>>());
        let as_user = |verb| {
            Run::on(&server, [verb, "--user", "jobs", KEY]).env("REDLOCK_RUN_PASSWORD", "pw")
        };
        let job = holding(&server, &[]);
        let mut pause = as_user("pause").spawn();
        pause.wait_for_stderr("may start again in the meantime");
        job.signal(SIGTERM);
        pause.finish().any_output().expect_status(0);
        as_user("resume").finish().stderr_contains("resumed job 'job'").expect_status(0);
    }
}

#[test]
fn a_node_that_misses_resume_is_named_and_its_pause_is_shown() {
    let servers: Vec<_> = (0..3).map(|_| Server::start()).collect();
    let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
    at(&urls, &["pause", KEY]).any_output().expect_status(0);
    let (socket, hidden) = (servers[2].socket(), servers[2].dir().join("hidden"));
    std::fs::rename(&socket, &hidden).expect("a socket");
    at(&urls, &["resume", KEY]).stderr_contains(&socket.display().to_string()).expect_status(69);
    at(&urls, &["pause", "other"]).any_output().expect_status(0);
    std::fs::rename(&hidden, &socket).expect("a socket");
    let shown = at(&urls, &["status", "--json", KEY])
        .stdout_contains(r#""paused":true,"partly_paused":true"#);
    shown.stderr_contains("lock 'job' is paused on too few servers").expect_status(1);
    let metrics =
        at(&urls, &["status", "--metrics"]).stdout_contains("partly_paused{lock=\"job\"} 1\n");
    metrics.any_output().expect_status(0);
    at(&urls, &["-n", "-k", KEY, "true"]).expect_status(0);
    at(&urls, &["resume", KEY]).stderr_contains("resumed job 'job'").expect_status(0);
    assert!(!servers[2].redis.exists(KEY));
}

#[test]
fn a_pause_on_one_node_does_not_hide_the_job_that_another_has() {
    let mut servers: Vec<_> = (0..3).map(|_| Server::start()).collect();
    let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
    succeed(&servers[2], "pause --note long-enough-to-outweigh-the-value-of-the-run job");
    let mut run = sh(&servers[0], &["--ttl", "5m"], SLEEPS).env("REDLOCK_RUN_URL", &urls).spawn();
    run.job();
    servers[1].kill();
    let shown = at(&urls, &["status", "--json", KEY]).stdout_contains(r#""program":"sh""#);
    // The node that is down may have the pause too.
    shown.stdout_contains(r#""paused":false,"partly_paused":false"#).expect_status(0);
}

/// The job has never run, or leaves no trace, or its `--slots` has been raised.
#[test]
fn a_pause_also_keeps_a_job_out_of_slots_that_it_could_not_know() {
    for count in [1, 3] {
        let servers: Vec<_> = (0..count).map(|_| Server::start()).collect();
        let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
        at(&urls, &["pause", KEY]).any_output().expect_status(0);
        for wait in ["0", "0.5"] {
            let outcome = at(&urls, &["-w", wait, "--slots", "3", "-k", KEY, "echo", "ran"]);
            outcome.stderr_contains("lock 'job'").expect_status(75);
        }
        let waiter = |_| {
            Run::without_url(["--slots", "3", "-k", KEY, "-c", SLEEPS])
                .env("REDLOCK_RUN_URL", &urls)
                .spawn()
        };
        let mut waiters: Vec<_> = (0..3).map(waiter).collect();
        wait_until("all wait", SOON, || servers.iter().map(Server::waiters).sum::<u64>() == 3);
        assert!(waiters.iter().all(|run| run.stdout_so_far().is_empty()));
        at(&urls, &["resume", KEY]).any_output().expect_status(0);
        for run in &mut waiters {
            run.job();
        }
    }
}

/// The pause waits for the outer run, and that for the inner one.
#[test]
fn a_nested_run_finds_its_outer_runs_slot_behind_a_paused_one() {
    let server = Server::start();
    let gate = Gate::new(&server);
    let inner = "env -u REDLOCK_RUN_SLOT redlock-run -w 10s --slots 3 -k job true";
    let script = format!("echo $$; {}; {inner}", gate.wait());
    let mut outer = sh(&server, &["--slots", "3"], &script).env("REDLOCK_RUN_SLOT", "3").spawn();
    outer.job();
    let mut pause = Run::on(&server, ["pause", KEY]).spawn();
    pause.wait_for_stderr("waiting for job:slot:3");
    gate.open();
    outer.finish().any_output().expect_status(0);
    pause.finish().any_output().expect_status(0);
}

#[test]
fn a_job_that_leaves_no_trace_is_waited_for_in_each_slot() {
    let server = Server::start();
    let _run = holding(&server, &["--no-trace", "--slots", "3"]);
    server.redis.send(&["RENAME", KEY, "job:slot:3"]);
    run(&server, "pause -w 0 job").stderr_contains("job:slot:3 (running").expect_status(75);
    let many = (0..101).map(|number| format!("other-{number}")).collect::<Vec<_>>().join(" ");
    run(&server, &format!("pause -w 0 job {many}"))
        .stderr_contains("job:slot:3 (running")
        .expect_status(75);
    succeed(&server, "-k job true");
    run(&server, "pause -w 0 job").stderr_contains("job:slot:3 (running").expect_status(75);
    // Another application's key is no slot.
    server.redis.send(&["SET", "table:slot:3", "taken"]);
    server.redis.send(&["RPUSH", "table:slot:4", "guest"]);
    succeed(&server, "pause -w 0 table");
}

#[test]
fn pausing_a_thousand_idle_locks_takes_at_most_fifteen_round_trips() {
    let server = Server::start();
    fleet(&server, 1000);
    let far = Far::from(&server.socket());
    for (verb, told) in [
        ("pause", "1000 jobs are paused"),
        ("resume", "resumed 1000 jobs"),
        ("forget", "forgot 1000 jobs"),
    ] {
        at(&far.url(), &[verb, "job-*"]).stderr_contains(told).expect_status(0);
        let trips = far.round_trips();
        assert!(trips <= 15, "{verb}: {trips}");
    }
}

#[test]
fn a_pause_says_that_it_waits_for_a_missing_server() {
    let mut server = Server::start();
    server.kill();
    let mut pause = Run::on(&server, ["pause", KEY]).spawn();
    pause.wait_for_stderr("; trying again for up to 10m");
    pause.signal(SIGTERM);
    pause.finish().stderr_contains("cannot reach Redis").expect_status(75);
}

/// Starts a pause of the job, waits for `cause`, and pastes the command of the hint that follows
/// it.
#[track_caller]
fn assert_hint_lets_the_pause_finish(server: &Server, cause: &str) {
    let mut pause = Run::on(server, ["pause", KEY]).spawn();
    pause.wait_for_stderr(cause);
    pause.wait_for_stderr("while the pause is waiting: ");
    let told = pause.stderr_so_far();
    let command = told.split_once("while the pause is waiting: ").expect("a hint").1;
    Run::of("sh", ["-c", command])
        .env("REDLOCK_RUN_URL", server.url())
        .finish()
        .any_output()
        .expect_status(0);
    let outcome = pause.finish();
    outcome.check(outcome.stderr_text().matches(cause).count() == 1, "the cause once");
    outcome.any_output().expect_status(0);
}

#[test]
fn pause_says_at_once_that_a_daemon_will_not_finish_and_how_to_end_it() {
    let server = Server::start();
    let _daemon = holding(&server, &["--standby"]);
    let mut standby = sh(&server, &["--standby"], "echo started").spawn();
    standby.wait_for_stderr("standing by");
    let timed_out = Run::on(&server, ["pause", "--wait", "0", KEY]).finish();
    timed_out.stderr_contains("stop the daemon while it is waiting").expect_status(75);
    assert_hint_lets_the_pause_finish(&server, "a daemon, which will not finish by itself");
    assert_eq!(standby.stdout_so_far(), "");
}

#[test]
fn pause_says_at_once_when_an_acquired_slot_expires_and_how_to_free_it() {
    let server = Server::start();
    Run::on(&server, ["acquire", "--ttl", "150m", "job:slot:2"])
        .finish()
        .any_output()
        .expect_status(0);
    let timed_out = Run::on(&server, ["pause", "--wait", "0", KEY]).finish();
    timed_out
        .stderr_contains("or if its owner is gone: redlock-run release --force job:slot:2")
        .expect_status(75);
    assert_hint_lets_the_pause_finish(
        &server,
        "'job:slot:2' was taken with acquire and expires in 2h29m",
    );
}

#[test]
fn pause_says_at_once_that_the_lock_of_another_tool_never_expires() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "8f3a"]);
    Run::on(&server, ["pause", KEY]).spawn().wait_for_stderr("it has no expiry");
}
