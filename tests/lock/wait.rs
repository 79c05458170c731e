//! Waiting for a held lock: hand-off time, request rate and wait limits.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::support::flavour::Flavour;
use crate::support::jobs::{Gate, KEY, holding, max_waits_in, sh};
use crate::support::wait::{SOON, stays};
use crate::support::{Running, Server, stalls, wait_until};

/// Starts a run and returns once it is blocked in Redis.
fn start_waiter(server: &Server, options: &[&str], script: &str) -> Running {
    let before = server.waiters();
    let run = sh(server, options, script).spawn();
    wait_until("the waiter is blocked", SOON, || server.waiters() > before);
    run
}

#[test]
fn a_wait_timeout_exits_75_and_names_the_holder() {
    let server = Server::start();
    let holder = holding(&server, &[]);
    let outcome = sh(&server, &["-w", "1s"], "echo ran").finish();
    let early = outcome.took < Duration::from_secs(1);
    outcome.check(!early, "no exit before the limit");
    let holder = format!("(pid {}, sh)", holder.pid());
    // The message says 1s, or more on a busy machine.
    let text = outcome.stderr_text();
    let reported = text
        .split_once("gave up on lock 'job' after ")
        .and_then(|(_, end)| end.split_once("s; still held by "));
    let seconds = reported.and_then(|(seconds, _)| seconds.parse::<f64>().ok());
    let took = outcome.took.as_secs_f64();
    outcome.check(
        seconds.is_some_and(|reported| (1.0..=took).contains(&reported)),
        "the waiting time in the message",
    );
    outcome
        .stderr_contains(&holder)
        .stderr_contains("  hint: redlock-run status job\n")
        .within(Duration::from_secs(5))
        .expect_status(75);
}

#[test]
fn a_wait_of_zero_makes_one_attempt() {
    let server = Server::start();
    let _holder = holding(&server, &[]);
    sh(&server, &["-w", "0"], "echo ran")
        .finish()
        .stderr_contains("lock 'job' is held by ")
        .within(Duration::from_secs(5))
        .expect_status(75);
    assert_eq!(server.redis.calls("blpop"), 0);
}

#[test]
fn a_waiter_takes_the_lock_as_soon_as_it_is_released() {
    let server = Server::start();
    let mut hand_offs: Vec<Duration> = (0..7).map(|_| hand_off_time(&server)).collect();
    hand_offs.sort();
    // A wake-up takes about a millisecond; polling would take at least 0.75 s. Use the median,
    // since a busy machine can delay any single hand-off.
    assert!(hand_offs[3] < Duration::from_millis(400), "{hand_offs:?}");
}

/// Measures the time from the holder's release to the waiter's exit.
fn hand_off_time(server: &Server) -> Duration {
    let holder = holding(server, &[]);
    let mut waiter = start_waiter(server, &[], ":");
    holder.signal(Signal::SIGTERM);
    wait_until("the holder has released the lock", SOON, || {
        server
            .redis
            .get(KEY)
            .is_none_or(|value| !value.contains(&format!("\"pid\":{}", holder.pid())))
    });
    let released = Instant::now();
    waiter.finish().any_output().expect_status(0);
    released.elapsed()
}

#[test]
fn a_waiter_takes_a_dead_holders_lock_when_its_lease_is_over() {
    let server = Server::start();
    let holder = holding(&server, &["--ttl", "2s"]);
    let mut waiter = start_waiter(&server, &["-w", "30s"], "echo mine");
    let all = holder.processes();
    for process in all {
        process.signal(Signal::SIGKILL);
    }
    let killed = Instant::now();
    waiter.wait_for_stdout("mine\n");
    // The rest of the 2 s lease, at most one more wait of 1.25 s, and a margin for a busy machine.
    stalls::assert_within("time to take over", killed, Duration::from_secs(5));
    waiter.finish().any_output().expect_status(0);
}

#[test]
fn a_foreign_lock_is_polled_and_taken_within_a_second_and_a_quarter() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "foreign"]);
    let mut waiter = sh(&server, &["-v", "-w", "60s"], "echo mine").spawn();
    waiter.wait_for_stderr("held by");
    server.redis.send(&["DEL", KEY]);
    let freed = Instant::now();
    waiter.wait_for_stdout("mine\n");
    // 1.25 s is the promise; the rest is for starting a process on a busy machine.
    stalls::assert_within("time to acquire", freed, Duration::from_millis(2250));
    waiter.finish().any_output().expect_status(0);
}

#[test]
fn waiting_costs_about_one_request_pair_a_second() {
    let server = Server::start();
    let _holder = holding(&server, &[]);
    let before = server.redis.calls("eval");
    let _waiter = start_waiter(&server, &[], ":");
    let began = Instant::now();
    // Measure the rate over three seconds. Each wait lasts at least 0.75 s, so at most 4 fit. The
    // holder adds no requests, since it renews only every 8.1 s.
    stays("waiting", Duration::from_secs(3), || true);
    let attempts = server.redis.calls("eval") - before;
    let waits = server.redis.calls("blpop");
    let max_waits = max_waits_in(began.elapsed());
    assert!(attempts <= max_waits + 2, "{attempts} attempts in the time of {max_waits} waits");
    assert!(waits <= max_waits + 1, "{waits} BLPOPs in the time of {max_waits} waits");
}

/// Guards against counting the lease from the first attempt (mike-marcacci/node-redlock#296).
#[test]
fn a_lease_counts_from_the_attempt_that_won_it() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "foreign", "PX", "3000"]);
    // The job takes three times as long as the lease, so renewals must work too.
    sh(&server, &["-w", "20s", "--ttl", "2s", "-q"], "sleep 6").finish().expect_status(0);
}

#[test]
fn an_interrupted_waiter_passes_its_wake_up_on() {
    let server = Server::start();
    let holder = holding(&server, &[]);
    let mut waiter = start_waiter(&server, &[], "echo ran");
    waiter.signal(Signal::SIGSTOP);
    holder.signal(Signal::SIGTERM);
    wait_until("the lock is free", SOON, || !server.redis.exists(KEY));
    waiter.signal(Signal::SIGTERM);
    waiter.signal(Signal::SIGCONT);
    wait_until("the wake-up is back in the list", SOON, || {
        server.redis.query::<u64>(&["LLEN", "job:wake"]) == 1
    });
    waiter.finish().any_output().expect_signal(Signal::SIGTERM);
}

#[test]
fn a_waiter_survives_a_redis_restart() {
    let mut server = Server::start_with(&["--appendonly", "yes", "--appendfsync", "always"]);
    server.redis.send(&["SET", KEY, "foreign", "PX", "60000"]);
    let mut waiter = sh(&server, &["-v"], "echo mine").spawn();
    waiter.wait_for_stderr("held by");
    server.kill();
    waiter.wait_for_stderr("cannot reach Redis");
    server.start_again();
    server.redis.send(&["DEL", KEY]);
    waiter.wait_for_stdout("mine\n");
    waiter.finish().any_output().expect_status(0);
}

#[test]
fn a_waiter_survives_the_servers_idle_timeout() {
    let server = Server::start();
    server.redis.send(&["CONFIG", "SET", "timeout", "1"]);
    let gate = Gate::new(&server);
    let script = format!("echo $$; {}", gate.wait());
    let mut holder = sh(&server, &["--ttl", "30m"], &script).spawn();
    holder.job();
    let mut waiter = start_waiter(&server, &["-w", "60s"], "echo mine");
    wait_until("the waiter has tried again", Duration::from_secs(30), || {
        server.redis.calls("blpop") >= 3
    });
    gate.open();
    waiter.wait_for_stdout("mine\n");
    holder.finish().any_output().expect_status(0);
    waiter.finish().any_output().expect_status(0);
}

/// Some proxies lack BLPOP, which is no reason for a warning.
#[test]
fn without_blpop_a_waiter_polls_silently() {
    if !Flavour::Redis6_0.needed_to("rename a command as Redis does") {
        return;
    }
    let server = Server::start_with(&["--rename-command", "BLPOP", ""]);
    let mut holder = holding(&server, &[]);
    let mut waiter = sh(&server, &[], "echo mine").spawn();
    wait_until("the waiter has polled several times", SOON, || server.redis.calls("eval") > 4);
    holder.signal(Signal::SIGTERM);
    holder.finish().any_output().expect_signal(Signal::SIGTERM);
    waiter.finish().stdout("mine\n").expect_status(0);
}
