//! Releasing the lock: as soon as the job has ended, never earlier, and without touching other
//! locks.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::support::jobs::{Gate, KEY, SLEEPS, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Process, Run, Server, stalls, wait_until};

#[test]
fn the_key_is_gone_when_the_run_has_ended() {
    let server = Server::start();
    for status in [0, 1] {
        sh(&server, &[], &format!("exit {status}")).finish().expect_status(status);
        assert!(!server.redis.exists(KEY));
    }
}

#[test]
fn the_wake_up_of_a_release_expires_within_one_second() {
    let server = Server::start();
    Run::on(&server, ["--key", KEY, "true"]).finish().expect_status(0);
    assert_eq!(server.redis.calls("rpush"), 1);
    let ttl_ms = server.redis.pttl("job:wake");
    // -2 means that it has already expired, which happens if the machine stalls for a second.
    assert!((-2..=1000).contains(&ttl_ms) && ttl_ms != -1, "{ttl_ms}");
    wait_until("the wake-up has expired", SOON, || !server.redis.exists("job:wake"));
}

#[test]
fn wake_ups_do_not_accumulate() {
    let server = Server::start();
    for _ in 0..5 {
        Run::on(&server, ["--key", KEY, "true"]).finish().expect_status(0);
        assert!(server.redis.query::<u64>(&["LLEN", "job:wake"]) <= 1);
    }
}

#[test]
fn foreign_data_at_the_wake_key_is_left_alone() {
    let server = Server::start();
    server.redis.send(&["SET", "job:wake", "precious"]);
    Run::on(&server, ["--key", KEY, "true"]).finish().expect_status(0);
    assert_eq!(server.redis.get("job:wake").as_deref(), Some("precious"));
    assert_eq!(server.redis.pttl("job:wake"), -1);
    assert!(!server.redis.exists(KEY));
}

/// Guards against a release that hangs after the job has finished (craftcms/cms#11658).
#[test]
fn a_release_that_finds_redis_stopped_gives_up_after_15_seconds_and_keeps_the_jobs_status() {
    let server = Server::start();
    let gate = Gate::new(&server);
    let script = format!("echo $$; {}; exit 3", gate.wait());
    let mut run = sh(&server, &["--ttl", "60s"], &script).spawn();
    run.job();
    server.pause();
    gate.open();
    let opened = Instant::now();
    run.finish()
        .stdout(run.stdout_so_far())
        .stderr_contains("could not confirm the release of lock 'job'")
        .stderr_contains("expires within ")
        .stderr_contains(" (later if a nested run extended it)")
        .expect_status(3);
    // The release times out after 15 s; the rest is a margin for a busy machine.
    stalls::assert_within("time to exit", opened, Duration::from_secs(19));
    assert!(opened.elapsed() > Duration::from_secs(14));
    server.resume();
    // The request is still in the server's socket buffer, so the server executes it now.
    wait_until("the lock is gone", SOON, || !server.redis.exists(KEY));
}

#[test]
fn a_success_stays_a_success_when_the_release_fails() {
    let mut server = Server::start();
    let gate = Gate::new(&server);
    let script = format!("echo $$; {}", gate.wait());
    let mut run = sh(&server, &["--ttl", "60s"], &script).spawn();
    run.job();
    server.kill();
    gate.open();
    run.finish()
        .stdout(run.stdout_so_far())
        .stderr_contains("could not confirm the release of lock 'job'")
        .expect_status(0);
}

/// Guards against waiting for EOF on a pipe that a daemon keeps open (MagnaCapax/PMSS#905).
#[test]
fn a_job_that_leaves_a_daemon_returns_at_once_and_the_daemon_lives() {
    let server = Server::start();
    let mut run = sh(&server, &[], "sleep 600 & echo $!; exit 0").spawn();
    let outcome = run.finish().within(Duration::from_secs(5));
    let daemon: i32 = outcome.stdout_text().trim().parse().expect("the daemon's pid");
    outcome.stdout(format!("{daemon}\n")).expect_status(0);
    assert!(!server.redis.exists(KEY));
    // The daemon may still be starting.
    wait_until("the daemon is running", SOON, || {
        run.processes().iter().any(|process| process.pid == daemon)
    });
}

#[test]
fn command_substitution_returns_when_the_job_exits() {
    let server = Server::start();
    let line =
        "x=$(redlock-run --key job -- sh -c 'echo hi; sleep 600 >/dev/null 2>&1 &'); echo \"[$x]\"";
    Run::of("sh", ["-c", line])
        .env("REDLOCK_RUN_URL", server.url())
        .finish()
        .stdout("[hi]\n")
        .within(Duration::from_secs(5))
        .expect_status(0);
}

/// Guards against releasing the lock on TERM, while the job is still cleaning up (tiian/flom#15).
#[test]
fn a_job_that_cleans_up_for_longer_than_its_ttl_keeps_its_lock() {
    let server = Server::start();
    let script =
        "exec 2>/dev/null; trap 'sleep 5; exit 3' TERM; echo $$; while :; do sleep 0.05; done";
    let mut run = sh(&server, &["--ttl", "3s"], script).spawn();
    let job = run.job();
    run.signal(Signal::SIGTERM);
    assert_held_until_dead(&server, &[job]);
    run.finish().stdout(run.stdout_so_far()).expect_status(3);
    assert!(!server.redis.exists(KEY));
}

/// The shell dies of TERM. Its children must not keep running without the lock
/// (hashicorp/consul#2022).
#[test]
fn a_job_that_was_stopped_keeps_its_lock_until_its_last_process_is_gone() {
    let server = Server::start();
    let script = "(trap 'sleep 4; exit 0' TERM; echo ready; while :; do sleep 0.05; done) & wait";
    let mut run = sh(&server, &["--ttl", "3s"], script).spawn();
    run.wait_for_stdout("ready\n");
    let job = job_shells(&run.processes(), run.pid());
    run.signal(Signal::SIGTERM);
    assert_held_until_dead(&server, &job);
    run.finish().any_output().expect_signal(Signal::SIGTERM);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn a_job_that_exits_on_term_keeps_its_lock_until_its_last_process_is_gone() {
    let server = Server::start();
    let script = "exec 2>/dev/null; trap 'exit 4' TERM; \
                  (trap 'sleep 4; exit 0' TERM; echo ready; while :; do sleep 0.05; done) & \
                  while :; do sleep 0.05; done";
    let mut run = sh(&server, &["--ttl", "3s"], script).spawn();
    run.wait_for_stdout("ready\n");
    let job = job_shells(&run.processes(), run.pid());
    run.signal(Signal::SIGTERM);
    assert_held_until_dead(&server, &job);
    run.finish().any_output().expect_status(4);
    assert!(!server.redis.exists(KEY));
}

/// Waits until all of the job's processes are dead, and asserts that the lock is held until then.
#[track_caller]
fn assert_held_until_dead(server: &Server, job: &[Process]) {
    wait_until("all of the job's processes are dead", SOON, || {
        let held = server.redis.exists(KEY);
        // Checked after the key: a process that is alive now was also alive when the key was read.
        let all_dead = job.iter().all(Process::is_dead);
        assert!(held || all_dead, "the lock was released while the job was still running");
        all_dead
    });
}

/// The job's shell and its subshells.
fn job_shells(all: &[Process], wrapper: i32) -> Vec<Process> {
    let name_is_sh = |pid| crate::support::proc::name(pid).as_deref() == Some("sh");
    let found: Vec<_> = all
        .iter()
        .filter(|process| process.pid != wrapper && name_is_sh(process.pid))
        .cloned()
        .collect();
    assert!(found.len() >= 2, "the shell and its subshell: {found:?}");
    found
}

#[test]
fn kill_after_kills_the_leftover_processes_of_a_terminated_job() {
    let server = Server::start();
    let script = "(trap '' TERM; echo ready; while :; do sleep 0.05; done) & wait";
    let mut run = sh(&server, &["--kill-after", "500ms"], script).spawn();
    run.wait_for_stdout("ready\n");
    run.signal(Signal::SIGTERM);
    run.finish().any_output().within(Duration::from_secs(15)).expect_signal(Signal::SIGTERM);
    assert!(run.processes().is_empty());
    assert!(!server.redis.exists(KEY));
}

#[test]
fn a_killed_job_releases_the_lock() {
    let server = Server::start();
    let mut run = sh(&server, &[], SLEEPS).spawn();
    run.job().signal(Signal::SIGKILL);
    run.finish().any_output().expect_signal(Signal::SIGKILL);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn different_keys_are_independent_locks() {
    let server = Server::start();
    let _holder = holding(&server, &[]);
    Run::on(&server, ["-n", "--key", "other", "true"]).finish().expect_status(0);
    assert!(server.redis.exists(KEY));
}

#[test]
fn an_unconfirmed_release_names_no_time_if_the_lock_may_have_other_holders() {
    for option in ["--token $(redlock-run acquire --ttl 1h job)", "--shared"] {
        let server = Server::start();
        let gate = Gate::new(&server);
        let line = format!("exec redlock-run {option} --ttl 60s -k job -c \"$0\"");
        let script = format!("echo $$; {}", gate.wait());
        let shell = Run::of("sh", ["-c", &line, &script]);
        let mut run = shell.env("REDLOCK_RUN_URL", server.url()).spawn();
        run.job();
        server.pause();
        gate.open();
        run.finish()
            .stdout(run.stdout_so_far())
            .stderr_contains("; the lock may stay until it expires\n")
            .expect_status(0);
    }
}
