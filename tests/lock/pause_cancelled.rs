//! A `pause` that gives up leaves nothing behind, or says that it may have.

use std::time::Duration;

use nix::sys::signal::Signal::SIGTERM;

use crate::support::jobs::{KEY, holding};
use crate::support::wait::SOON;
use crate::support::{Mode, Proxy, Run, Running, Server, wait_until};

/// The requests for these locks take more than Redis reads from a connection at once.
const IDLE_LOCKS: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];

const WARNING: &str = "some jobs may stay paused";

/// Starts a pause that has the idle locks, and waits for the job that holds [`KEY`].
fn waiting_pause(url: &str, options: &[&str]) -> Running {
    let args = [&["pause", KEY], &IDLE_LOCKS[..], options].concat();
    let mut pause = Run::without_url(args).env("REDLOCK_RUN_URL", url).spawn();
    pause.wait_for_stderr("waiting for");
    pause
}

fn paused_locks(server: &Server) -> Vec<&'static str> {
    IDLE_LOCKS.into_iter().filter(|key| server.redis.exists(key)).collect()
}

fn lose_a_request(proxy: &Proxy) {
    let connections = proxy.seen().connections;
    proxy.set(Mode::Forget(connections));
    wait_until("the pause has reconnected", SOON, || proxy.seen().connections > connections);
}

#[test]
fn a_pause_that_is_cancelled_while_redis_stalls_leaves_no_lock() {
    let server = Server::start_on_port(&[]);
    let _job = holding(&server, &["--ttl", "10m"]);
    let mut pause = waiting_pause(&server.tcp_url(), &[]);
    server.pause();
    // Long enough that the renewals of the idle locks are among the unanswered requests.
    pause.keeps_running(Duration::from_secs(3));
    pause.signal(SIGTERM);
    pause.keeps_running(Duration::from_millis(1500));
    server.resume();
    let outcome = pause.finish().stderr_contains(WARNING).stderr_contains("redlock-run resume a b");
    // On a slow machine, Redis can come back too late for the withdrawal.
    if !outcome.stderr_text().contains("timed out") {
        assert_eq!(paused_locks(&server), [""; 0]);
    }
    outcome.expect_status(75);
}

#[test]
fn a_pause_warns_if_a_request_may_arrive_after_its_withdrawal() {
    let server = Server::start();
    let _job = holding(&server, &["--ttl", "10m"]);
    let proxy = Proxy::on_port(&server);
    let mut pause = waiting_pause(proxy.url(), &["--wait", "4s"]);
    lose_a_request(&proxy);
    pause.finish().stderr_contains(WARNING).expect_status(75);
    assert_eq!(paused_locks(&server), [""; 0]);
}

/// Only a name with a hash tag makes the pause ask whether the server is a cluster.
#[test]
fn a_hang_up_causes_a_warning_unless_it_is_the_proxys_refusal_of_cluster_nodes() {
    let server = Server::start();
    Run::on(&server, ["acquire", "--ttl", "1h", "{a}job"]).finish().any_output().expect_status(0);
    for refuses_the_command in [true, false] {
        let proxy = Proxy::on_port(&server);
        // Redis takes this word for an HTTP request, and closes the connection without a reply.
        proxy.replace("CLUSTER", &["POST"]);
        let args = ["pause", "-u", proxy.url(), "--command-timeout", "30s", "{a}job"];
        let mut pause = Run::without_url(args).spawn();
        pause.wait_for_stderr("waiting for");
        if !refuses_the_command {
            proxy.restore();
        }
        pause.signal(SIGTERM);
        let outcome = pause.finish();
        let has_warned = outcome.stderr_text().contains(WARNING);
        outcome.check(has_warned != refuses_the_command, "a warning only after an outage");
        outcome.stderr_contains("pause cancelled").expect_status(75);
    }
}

#[test]
fn a_pause_does_not_warn_of_a_request_that_was_answered_late() {
    let server = Server::start();
    let _job = holding(&server, &["--ttl", "10m"]);
    let proxy = Proxy::on_port(&server);
    let mut pause = waiting_pause(proxy.url(), &[]);
    let connections = proxy.seen().connections;
    proxy.set(Mode::HoldReplies);
    wait_until("the pause has reconnected", SOON, || proxy.seen().connections > connections);
    proxy.set(Mode::Pass);
    let round_trips = proxy.seen().round_trips;
    wait_until("the pause polls again", SOON, || proxy.seen().round_trips > round_trips + 3);
    pause.signal(SIGTERM);
    let outcome = pause.finish();
    outcome.check(!outcome.stderr_text().contains(WARNING), "no warning");
    outcome.any_output().expect_status(75);
    assert_eq!(paused_locks(&server), [""; 0]);
}
