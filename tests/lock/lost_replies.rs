//! Attempts whose outcome is unknown: the run releases any lock that they may have acquired, and
//! never mistakes it for another holder's.

use std::collections::HashSet;
use std::time::Duration;

use crate::support::jobs::{KEY, sh};
use crate::support::wait::SOON;
use crate::support::{Mode, Proxy, Server, wait_until};

/// simstudioai/sim#6864: Redis executes the request, but the reply never arrives.
#[test]
fn a_lock_whose_reply_was_lost_is_given_back() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.set(Mode::DropReplies);
    sh(&server, &["-n", "--command-timeout", "300ms", "--ttl", "60s"], "echo ran")
        .env("REDLOCK_RUN_URL", proxy.url())
        .finish()
        .stderr_contains("redlock-run: ")
        .expect_status(69);
    wait_until("the lock is gone", SOON, || !server.redis.exists(KEY));
}

#[test]
fn a_lock_that_a_paused_redis_grants_after_the_timeout_is_released() {
    let server = Server::start();
    server.pause();
    sh(&server, &["-n", "--command-timeout", "1s", "--ttl", "60s"], "echo ran")
        .finish()
        .stderr_contains("redlock-run: ")
        .expect_status(69);
    server.resume();
    // The attempt and its clean-up are queued in the server's sockets.
    wait_until("Redis has executed both", SOON, || server.redis.calls("eval") >= 2);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn after_a_lost_reply_the_next_attempt_succeeds_with_a_new_token() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.set(Mode::DropReplies);
    let options = ["-w", "30s", "--command-timeout", "300ms", "--ttl", "60s"];
    let run = sh(&server, &options, "echo ran").env("REDLOCK_RUN_URL", proxy.url());
    let mut run = run.spawn();
    wait_until("the attempt and its clean-up are sent", SOON, || server.redis.calls("eval") >= 2);
    proxy.set(Mode::Pass);
    run.finish().any_output().expect_status(0);
    assert_eq!(run.stdout_so_far(), "ran\n");
    let sent = String::from_utf8_lossy(&proxy.seen().requests).into_owned();
    let tokens: HashSet<&str> =
        sent.split("\"token\":\"").skip(1).map(|rest| &rest[..36]).collect();
    assert!(tokens.len() >= 2, "{tokens:?}");
    assert!(!server.redis.exists(KEY));
}

#[test]
fn a_run_does_not_mistake_its_own_delayed_attempt_for_another_holder() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.set(Mode::BlackHole);
    let options = ["-w", "30s", "--command-timeout", "300ms", "--ttl", "60s"];
    let run = sh(&server, &options, "echo ran").env("REDLOCK_RUN_URL", proxy.url());
    let mut run = run.spawn();
    wait_until("several attempts are in flight", SOON, || proxy.seen().connections >= 4);
    // All requests arrive now. A clean-up may overtake its attempt.
    proxy.set(Mode::Pass);
    run.finish().any_output().within(Duration::from_secs(25)).expect_status(0);
    assert_eq!(run.stdout_so_far(), "ran\n");
}
