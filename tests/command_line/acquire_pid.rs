//! `acquire --pid`: the lock is renewed, and waited for, only while that process lives.

use std::time::Duration;

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use super::keep_alive::KeptAlive;
use crate::support::jobs::{KEY, SLEEPS, holding, sh};
use crate::support::wait::{SOON, stays};
use crate::support::{Run, Running, Server, wait_until};

/// A little more than the lease of 3 s that some of these tests have.
const BEYOND_A_LEASE: Duration = Duration::from_millis(3500);

/// Stands for a CI runner. It stays a zombie once it is killed.
fn runner() -> Running {
    Run::of("sleep", ["600"]).spawn()
}

fn acquire(server: &Server, runner: &Running) -> Run {
    Run::on(server, ["acquire", "--pid", &runner.pid().to_string(), "--ttl", "1h", KEY])
}

#[test]
fn the_lock_is_renewed_until_the_runner_and_its_last_step_have_exited() {
    let (server, runner) = (Server::start(), runner());
    let lock = KeptAlive::by(acquire(&server, &runner).env("REDLOCK_RUN_TTL", "3s"), &server, KEY);
    stays("the runner keeps the lock", BEYOND_A_LEASE, || server.redis.exists(KEY));
    let mut step = sh(&server, &["--token", &lock.token, "--ttl", "3s"], SLEEPS).spawn();
    step.job();
    runner.signal(SIGKILL);
    wait_until("the background process has ended", SOON, || lock.process.is_dead());
    stays("the step keeps the lock", BEYOND_A_LEASE, || server.redis.exists(KEY));
    step.signal(SIGTERM);
    step.finish().any_output().expect_signal(SIGTERM);
    assert!(server.redis.pttl(KEY) <= 3000);
    wait_until("the lock expires", SOON, || !server.redis.exists(KEY));
}

#[test]
fn the_lock_is_not_released_at_the_exit_so_a_later_release_succeeds() {
    let (server, runner) = (Server::start(), runner());
    let lock = KeptAlive::by(acquire(&server, &runner).env("REDLOCK_RUN_TTL", "10m"), &server, KEY);
    runner.signal(SIGKILL);
    wait_until("the background process has ended", SOON, || lock.process.is_dead());
    Run::on(&server, ["release", "--token", &lock.token, KEY]).finish().expect_status(0);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn the_wait_ends_when_the_runner_exits_even_while_redis_is_down() {
    for is_down in [false, true] {
        let (mut server, runner) = (Server::start(), runner());
        let _holder = holding(&server, &[]);
        let mut waiter = acquire(&server, &runner).spawn();
        wait_until("acquire waits", SOON, || server.waiters() == 1);
        if is_down {
            server.kill();
        }
        runner.signal(SIGKILL);
        let message =
            format!("redlock-run: no lock was taken: process {} has exited\n", runner.pid());
        waiter.finish().stderr(message).expect_status(75);
        assert!(is_down || !server.redis.exists("job:intent"));
    }
}

#[test]
fn a_signal_still_ends_the_wait() {
    let (server, runner) = (Server::start(), runner());
    let _holder = holding(&server, &[]);
    let mut waiter = acquire(&server, &runner).spawn();
    wait_until("acquire waits", SOON, || server.waiters() == 1);
    waiter.signal(SIGTERM);
    waiter.finish().expect_signal(SIGTERM);
    wait_until("no process is left", SOON, || waiter.processes().is_empty());
}

#[test]
fn a_pid_that_cannot_keep_the_lock_is_refused() {
    let (server, zombie) = (Server::start(), runner());
    zombie.signal(SIGKILL);
    wait_until("the process is a zombie", SOON, || zombie.wrapper().is_dead());
    for (arguments, message, status) in [
        ("''", "not a process id", 64),
        ("0", "outside the container", 64),
        ("-1", "not a process id", 64),
        ("12x", "not a process id", 64),
        ("99999999999", "not a process id", 64),
        // Linux has no pid above 2^22.
        ("4194305", "no such process", 78),
        (&zombie.pid().to_string(), "no such process", 78),
        ("$$", "is acquire itself", 78),
        ("$PPID -n other", "--pid cannot be combined with several locks", 78),
    ] {
        let line = format!("exec redlock-run acquire --ttl 1h {KEY} --pid {arguments}");
        let run = Run::of("sh", ["-c", &line]).env("REDLOCK_RUN_URL", server.url());
        run.finish().stderr_contains(message).expect_status(status);
    }
    assert!(!server.redis.exists(KEY));
}
