//! `stop --force` and `--all-slots`, and what `stop` says of a run that it cannot vouch for.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP, SIGTERM};

use crate::job::time_limit::WITH_DAEMONS;
use crate::support::flavour::Flavour;
use crate::support::job_dir::guard_of;
use crate::support::jobs::{Gate, IGNORES_TERM, KEY, SLEEPS, holding, sh};
use crate::support::lease::assert_held_until_dead;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Run, Running, Server, wait_until};

fn stop(server: &Server, args: &[&str]) -> Run {
    Run::on(server, [&["stop"], args].concat())
}

/// Starts `stop`, and waits until its flag is set.
fn stopping(server: &Server, args: &[&str]) -> Running {
    let mut stopper = stop(server, args).spawn();
    stopper.wait_for_stderr("stop requested for ");
    stopper
}

/// Starts a job that ignores TERM, and waits until its start is recorded.
fn stubborn(server: &Server, options: &[&str]) -> Running {
    let mut run = sh(server, options, IGNORES_TERM).spawn();
    run.job();
    wait_until("its start is recorded", SOON, || server.redis.exists("job:runs"));
    run
}

fn value(server: &Server) -> String {
    server.redis.get(KEY).unwrap_or_default()
}

#[test]
fn force_kills_every_process_and_the_lock_lasts_until_then() {
    for more in [&[][..], &["--no-guard"]] {
        let (server, dir) = (Server::start(), JobDir::new());
        let options = [&["--ttl", "2s", "--kill-after", "2500ms"], more].concat();
        let mut run = sh(&server, &options, WITH_DAEMONS).in_dir(dir.path()).spawn();
        let (sleeps, began) = (dir.all("sleep", 3), Instant::now());
        let mut stopper = stopping(&server, &["--force", KEY]);
        assert!(value(&server).ends_with(r#","stop":true,"force":true}"#), "{}", value(&server));
        assert_held_until_dead(&server, &sleeps);
        assert!(began.elapsed() >= Duration::from_millis(2500));
        stopper.finish().stderr_contains("job ended after").expect_status(0);
        run.finish().stderr_contains("stop --force job").any_output().expect_status(0);
        assert!(
            server.redis.get("job:last").is_some_and(|record| record.contains(r#""cause":"stop""#))
        );
    }
}

#[test]
fn after_a_forced_stop_the_holder_does_not_advise_more_time() {
    let server = Server::start();
    let mut run = stubborn(&server, &["--ttl", "4s", "--kill-after", "100ms"]);
    stop(&server, &["--force", KEY]).finish().any_output().expect_status(0);
    let outcome = run.finish().any_output().stderr_contains("100ms after it was told to stop\n");
    outcome.check(!outcome.stderr_text().contains("raise --kill-after"), "no advice");
    outcome.expect_signal(SIGKILL);
}

#[test]
fn a_plain_stop_names_force_after_ten_seconds_and_force_then_ends_both() {
    let server = Server::start();
    let options = ["--ttl", "3s", "--kill-after", "100ms", "--once-per", "1h"];
    let mut run = stubborn(&server, &options);
    let mut plain = stopping(&server, &[KEY]);
    plain.wait_for_stderr("redlock-run stop --force job\n");
    assert!(plain.started().elapsed() >= Duration::from_secs(10));
    stop(&server, &["--force", KEY])
        .finish()
        .stderr_contains(" (died of SIGKILL)\n")
        .expect_status(0);
    plain.finish().stderr_contains(" (died of SIGKILL)\n").expect_status(0);
    run.finish().any_output().expect_signal(SIGKILL);
    sh(&server, &options, IGNORES_TERM).finish().expect_status(0);
}

#[test]
fn a_later_plain_stop_does_not_take_the_force_back() {
    let server = Server::start();
    let run = holding(&server, &[]);
    run.signal(SIGSTOP);
    for args in [&["--force", "-w", "0", KEY][..], &["-w", "0", KEY], &["--force", "-w", "0", KEY]]
    {
        stop(&server, args).finish().any_output().expect_status(75);
        assert!(value(&server).ends_with(r#"Z","stop":true,"force":true}"#), "{}", value(&server));
    }
    Run::on(&server, ["release", "--force", KEY]).finish().any_output().expect_status(0);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn if_the_job_stays_force_says_that_an_older_run_takes_it_for_a_plain_stop() {
    let server = Server::start();
    let run = stubborn(&server, &["--kill-after", "1h"]);
    let outcome = stop(&server, &["--force", "-w", "100ms", KEY]).finish();
    let outcome =
        outcome.stderr_contains("older versions of redlock-run treat --force as a plain stop");
    outcome.stderr_contains(&format!("under pid {}", run.pid())).expect_status(75);
}

#[test]
fn the_guard_closes_the_tick_of_a_run_that_was_asked_to_stop() {
    for is_asked in [true, false] {
        let server = Server::start();
        let options = ["--once-per", "1h", "--kill-after", "0"];
        let line = || {
            sh(&server, &options, "mkdir once 2>&- && exec sleep 600; echo again")
                .in_dir(server.dir())
        };
        let run = line().spawn();
        wait_until("its start is recorded", SOON, || server.redis.exists("job:runs"));
        // So the wrapper never hears of the request.
        run.signal(SIGSTOP);
        let stopper = is_asked.then(|| stopping(&server, &[KEY]));
        run.signal(SIGKILL);
        line().finish().stdout(if is_asked { "" } else { "again\n" }).any_output().expect_status(0);
        if let Some(mut stopper) = stopper {
            stopper.finish().stderr_contains("redlock-run was killed").expect_status(0);
        }
    }
}

#[test]
fn a_run_that_was_asked_to_stop_closes_its_tick_however_it_ends() {
    type End = fn(&Server, &Running);
    let ends: [(bool, End); 3] = [
        (false, |_, run| run.signal(SIGTERM)),
        (false, |_, run| guard_of(&run.wrapper()).signal(SIGKILL)),
        (true, |server, _| server.redis.send(&["DEL", KEY])),
    ];
    for (hears_it, end) in ends {
        let server = Server::start();
        let options =
            ["--once-per", "1h", "--kill-after", "0", "--ttl", if hears_it { "2s" } else { "1m" }];
        let mut run = sh(&server, &options, if hears_it { IGNORES_TERM } else { SLEEPS }).spawn();
        run.job();
        stop(&server, &["-w", "0", KEY]).finish().any_output().expect_status(75);
        if hears_it {
            run.wait_for_stderr("as requested");
        }
        end(&server, &run);
        let _ = run.finish();
        let next = sh(&server, &options, "echo again").finish();
        next.check(next.stdout.is_empty(), "that the tick is done");
    }
}

#[test]
fn a_run_without_an_end_is_not_said_to_have_ended() {
    let server = Server::start();
    let run = stubborn(&server, &["--ttl", "2s"]);
    let mut stopper = stopping(&server, &[KEY]);
    // Keep `stop` from looking until the next run has taken over.
    for process in [stopper.wrapper(), run.wrapper()] {
        process.signal(SIGSTOP);
    }
    let next = holding(&server, &["-q"]);
    stopper.signal(SIGCONT);
    let outcome = stopper.finish();
    outcome.check(!outcome.stderr_text().contains("job ended"), "no claim that it ended");
    outcome
        .stderr_contains("may still be running")
        .stderr_contains(&format!("(pid {}, sh)", next.pid()))
        .expect_status(79);
    assert!(!value(&server).contains("stop"), "the next run is left alone");
}

#[test]
fn a_run_that_lost_its_lock_is_not_said_to_have_ended() {
    let server = Server::start();
    let mut run = stubborn(&server, &["--ttl", "2s", "--kill-after", "0"]);
    let mut stopper = stopping(&server, &[KEY]);
    stopper.signal(SIGSTOP);
    server.redis.send(&["DEL", KEY]);
    run.finish().any_output().expect_status(79);
    stopper.signal(SIGCONT);
    stopper
        .finish()
        .stderr_contains("job lost its lock")
        .stderr_contains("the lock has no new holder")
        .expect_status(79);
}

#[test]
fn where_nothing_is_recorded_the_lock_was_given_up() {
    let server = Server::start();
    let _run = holding(&server, &["--no-trace", "--ttl", "2s"]);
    stop(&server, &[KEY]).finish().stderr_contains("the lock was released after").expect_status(0);
}

#[test]
fn all_slots_ends_the_job_in_each_slot_at_once() {
    let server = Server::start();
    let (gate, options) = (Gate::new(&server), ["--slots", "30", "--ttl", "2s"]);
    let script =
        format!("trap \"echo asked; {}; exit 0\" TERM; echo $$; sleep 600 & wait", gate.wait());
    let mut runs = [(); 3].map(|()| sh(&server, &options, &script).spawn());
    for run in &mut runs {
        run.job();
    }
    let other = Run::on(&server, ["-k", "job2", "--slots", "2", "-c", SLEEPS]).spawn();
    let mut stopper = stop(&server, &["--all-slots", KEY]).spawn();
    for run in &mut runs {
        run.wait_for_stdout("asked\n");
    }
    gate.open();
    let outcome = stopper.finish();
    outcome.check(outcome.stderr_text().matches("': job ended after").count() == 3, "three ends");
    outcome.any_output().expect_status(0);
    stop(&server, &["--all-slots", KEY])
        .finish()
        .stderr_contains("all slots of lock 'job' are free")
        .expect_status(1);
    assert_eq!(other.stderr_so_far(), "");
}

#[test]
fn all_slots_succeeds_only_if_every_job_has_ended() {
    let server = Server::start();
    let options = ["--slots", "2", "--ttl", "2s", "--kill-after", "0"];
    let (mut obeys, mut stays) =
        (holding(&server, &options), sh(&server, &options, IGNORES_TERM).spawn());
    stays.job();
    let outcome = stop(&server, &["--all-slots", "-w", "2s", "job:slot:2"]).finish();
    outcome.stderr_contains("job ended").stderr_contains("job is still running").expect_status(75);
    obeys.finish().any_output().expect_signal(SIGTERM);
    stop(&server, &["--all-slots", "--force", KEY])
        .finish()
        .stderr_contains("SIGKILL")
        .expect_status(0);
}

#[test]
fn a_job_with_a_long_lease_hears_it_within_five_seconds() {
    let server = Server::start();
    let _run = holding(&server, &["--ttl", "10m"]);
    stop(&server, &[KEY]).finish().within(Duration::from_secs(7)).any_output().expect_status(0);
}

#[test]
fn without_tracking_force_is_heard_at_the_next_renewal() {
    if !Flavour::Redis6_0.needed_to("have users") {
        return;
    }
    let server = Server::start();
    server.redis.send(&["ACL", "SETUSER", "default", "-client"]);
    let mut run = stubborn(&server, &["--ttl", "2s", "--kill-after", "0"]);
    stop(&server, &["--force", KEY]).finish().any_output().expect_status(0);
    run.finish().any_output().expect_signal(SIGKILL);
}

/// Takes the lock with `acquire`, and returns a function that starts a job under its token.
fn under_acquire(server: &Server) -> impl Fn(&str) -> Running {
    let token = Run::on(server, ["acquire", "--ttl", "1h", KEY]).finish().stdout_text();
    move |script| {
        let run = sh(server, &["--ttl", "1s", "--kill-after", "0"], script);
        let mut run = run.env("REDLOCK_RUN_HELD", token.trim()).spawn();
        run.job();
        run
    }
}

#[test]
fn under_the_token_of_acquire_the_runs_end_and_the_lock_stays() {
    let server = Server::start();
    let start = under_acquire(&server);
    let before = value(&server);
    let (mut obeys, mut stubborn) = (start(SLEEPS), start(IGNORES_TERM));
    let mut plain = stopping(&server, &[KEY]);
    obeys.finish().any_output().expect_signal(SIGTERM);
    stop(&server, &["--force", KEY]).finish().stderr_contains("job ended after").expect_status(0);
    stubborn.finish().any_output().expect_signal(SIGKILL);
    plain
        .finish()
        .stderr_contains("the 2 runs")
        .stderr_contains("the lock is still held")
        .expect_status(0);
    assert_eq!(value(&server), before);
    stop(&server, &["--force", KEY])
        .finish()
        .stderr_contains("there is no job to stop")
        .expect_status(1);
}

#[test]
fn under_the_token_of_acquire_a_stop_that_did_not_wait_spares_later_runs() {
    let server = Server::start();
    let start = under_acquire(&server);
    let mut first = start(SLEEPS);
    let _ = stop(&server, &["-w", "0", KEY]).finish();
    first.finish().any_output().expect_signal(SIGTERM);
    let mut later = start(SLEEPS);
    stays("the later run goes on", Duration::from_millis(700), || later.status().is_none());
}

#[test]
fn under_the_token_of_acquire_a_nested_run_leaves_the_signal_to_its_outer_run() {
    let server = Server::start();
    let script = format!(
        "trap : TERM; redlock-run -k job --ttl 1s -c \"{}\"",
        IGNORES_TERM.replace('$', "\\$")
    );
    let run = under_acquire(&server)(&script);
    stop(&server, &["-w", "1500ms", KEY]).finish().any_output().expect_status(75);
    assert_eq!(run.stderr_so_far().matches("as requested").count(), 1, "{}", run.stderr_so_far());
}

#[test]
fn the_runs_under_a_token_that_was_released_are_stopped_too() {
    let server = Server::start();
    let start = under_acquire(&server);
    let token = value(&server)[10..46].to_owned();
    let mut runs = [start(SLEEPS), start(SLEEPS)];
    Run::on(&server, ["release", "--token", &token, KEY]).finish().any_output().expect_status(0);
    stop(&server, &[KEY]).finish().stderr_contains("the 2 runs").expect_status(0);
    for run in &mut runs {
        run.finish().any_output().expect_signal(SIGTERM);
    }
    assert!(!server.redis.exists(KEY));
}

#[test]
fn stop_waits_for_the_nested_runs_that_outlive_their_outer_run() {
    let (server, dir) = (Server::start(), JobDir::new());
    let script = "setsid redlock-run -k job --ttl 1s --kill-after 0 -c \"trap '' TERM; sleep 600\" >&- 2>&- & exec sleep 601";
    let mut outer = sh(&server, &["--ttl", "1s"], script).in_dir(dir.path()).spawn();
    dir.all("sleep", 2);
    stop(&server, &["-w", "2s", KEY])
        .finish()
        .stderr_contains("job is still running")
        .expect_status(75);
    outer.finish().any_output().expect_signal(SIGTERM);
    // The record of the outer run is older than this request.
    stop(&server, &["--force", KEY])
        .finish()
        .stderr_contains("the lock was released")
        .expect_status(0);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn a_reader_with_a_long_lease_hears_it_within_five_seconds() {
    let server = Server::start();
    let _run = holding(&server, &["--shared", "--ttl", "10m"]);
    let first = value(&server);
    wait_until("its first renewal", SOON, || value(&server) != first);
    stop(&server, &["-w", "7s", KEY])
        .finish()
        .stderr_contains("the readers no longer hold the lock")
        .expect_status(0);
}
