//! A signal that arrives before the job starts ends the run at once, and leaves no process or key
//! behind.

use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use nix::sys::signal::Signal::{self, SIGHUP, SIGINT, SIGQUIT, SIGTERM};

use crate::support::jobs::{KEY, SLEEPS, holding, sh};
use crate::support::proc;
use crate::support::wait::SOON;
use crate::support::{Mode, Proxy, Running, Server, stalls, wait_until};

const TERMINATING_SIGNALS: [Signal; 4] = [SIGTERM, SIGINT, SIGHUP, SIGQUIT];

/// The promised limit, with no allowance for a busy machine.
const AT_ONCE: Duration = Duration::from_secs(1);

/// Starts a run, and returns once it waits for the lock.
fn start_waiter(server: &Server) -> Running {
    let mut run = sh(server, &["-v"], SLEEPS).spawn();
    run.wait_for_stderr("held by");
    run
}

#[test]
fn a_signal_ends_the_wait_at_once_and_leaves_no_process_or_key() {
    let server = Server::start();
    let _holder = holding(&server, &[]);
    let value = server.redis.get(KEY);
    for signal in TERMINATING_SIGNALS {
        let mut run = start_waiter(&server);
        let sent = Instant::now();
        run.signal(signal);
        run.finish().any_output().expect_signal(signal);
        stalls::assert_within(signal.as_str(), sent, AT_ONCE);
        assert_eq!(run.stdout_so_far(), "", "the job must not start");
        assert!(run.processes().is_empty());
        assert_eq!(server.redis.get(KEY), value);
    }
    let keys: Vec<String> = server.redis.query(&["KEYS", "*"]);
    let belongs_to_holder = |key: &String| [KEY, "job:fence", "job:runs"].contains(&key.as_str());
    assert!(keys.iter().all(belongs_to_holder), "{keys:?}");
}

#[test]
fn a_signal_ends_the_wait_for_an_unresponsive_redis_at_once() {
    let server = Server::start();
    server.pause();
    let mut run = sh(&server, &[], SLEEPS).spawn();
    // An open socket is the sign that the run is waiting for Redis.
    wait_until("the run has a socket", SOON, || {
        let files = proc::open_files(run.pid());
        files.iter().any(|(_, target)| target.to_string_lossy().starts_with("socket:"))
    });
    let sent = Instant::now();
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
    // Undoing the attempt in flight may take one more command timeout (1 s).
    stalls::assert_within("the exit", sent, AT_ONCE * 3);
    server.resume();
    wait_until("the attempt is cleaned up", SOON, || !server.redis.exists(KEY));
}

/// The replies to an attempt and to its clean-up are both lost.
#[test]
fn a_signal_ends_the_clean_up_of_an_unconfirmed_attempt_at_once() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.set(Mode::DropReplies);
    let run = sh(&server, &["--command-timeout", "5s"], SLEEPS).env("REDLOCK_RUN_URL", proxy.url());
    let mut run = run.spawn();
    wait_until("the clean-up is sent", SOON, || server.redis.calls("eval") >= 3);
    let sent = Instant::now();
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
    // The clean-up is tried once more, for half a second.
    stalls::assert_within("the exit", sent, AT_ONCE * 2);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn a_signal_during_acquisition_leaves_no_process_or_key() {
    let server = Server::start();
    for number in 0..200 {
        let signal = TERMINATING_SIGNALS[number % TERMINATING_SIGNALS.len()];
        let mut run = sh(&server, &[], SLEEPS).spawn();
        // A random time in the first 12 ms, while the run starts, connects, acquires the lock and
        // spawns the job. These steps offer no condition to wait for.
        thread::sleep(random_below(Duration::from_millis(12)));
        let sent = Instant::now();
        run.signal(signal);
        run.finish().any_output().expect_signal(signal);
        stalls::assert_within(signal.as_str(), sent, AT_ONCE);
        wait_until("no child is left", SOON, || run.processes().is_empty());
        // Redis may not have executed the last request yet.
        wait_until("no key is left", SOON, || !server.redis.exists(KEY));
    }
}

fn random_below(limit: Duration) -> Duration {
    let clock = SystemTime::now().duration_since(UNIX_EPOCH);
    let nanos = clock.expect("a clock").subsec_nanos();
    limit * (nanos / 7 % 1000) / 1000
}
