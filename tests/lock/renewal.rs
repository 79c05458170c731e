//! Renewing the lease: in time and without disturbing the job, even if the connection fails.

use std::time::Duration;

use crate::support::flavour::Flavour;
use crate::support::jobs::{Gate, KEY, holding, retry_if_stalled, sh};
use crate::support::wait::{SOON, stays};
use crate::support::{Mode, Proxy, Running, Server, wait_until};

/// Starts a job that prints a line for each TERM, and exits with 0 when the gate opens.
fn start_job(server: &Server, options: &[&str], gate: &Gate, url: &str) -> Running {
    let script = format!("trap 'echo noticed' TERM; echo $$; {}", gate.wait());
    let run = sh(server, options, &script).env("REDLOCK_RUN_URL", url);
    let mut run = run.spawn();
    run.job();
    run
}

/// Lets the job exit. Asserts that it received no TERM and that the lock is released.
fn finish_undisturbed(server: &Server, mut run: Running, gate: &Gate) {
    gate.open();
    let outcome = run.finish();
    let quiet = outcome.stdout_text().lines().count() == 1;
    outcome.check(quiet, "no TERM for the job");
    let told = outcome.stderr_text();
    let is_resolved = told.lines().count() == 2
        && told.contains("trying again\n")
        && (told.ends_with("renewed lock 'job' again\n")
            || told.contains("\nredlock-run: released lock"));
    outcome.check(told.is_empty() || is_resolved, "at most one warning, and then its all-clear");
    outcome.any_output().expect_status(0);
    assert!(!server.redis.exists(KEY));
}

fn wait_for_renewals(server: &Server, times: u64) {
    let before = server.redis.calls("pexpire");
    wait_until("the lease is renewed", SOON, || server.redis.calls("pexpire") >= before + times);
}

fn persistent_server() -> Server {
    Server::start_with(&["--appendonly", "yes", "--appendfsync", "always"])
}

#[test]
fn the_lock_survives_a_job_five_times_as_long_as_its_ttl() {
    let server = Server::start();
    let mut run = sh(&server, &["--ttl", "2s"], "echo $$; exec sleep 10").spawn();
    run.job();
    let mut min_ttl_ms = i64::MAX;
    while run.status().is_none() {
        let ttl_ms = server.redis.pttl(KEY);
        if ttl_ms != -2 {
            min_ttl_ms = min_ttl_ms.min(ttl_ms);
        }
        // Limits the polling rate: each sample is a request to Redis.
        stays("pause between samples", Duration::from_millis(4), || true);
    }
    assert!(!server.redis.exists(KEY), "the lock must be released when the run exits");
    // The lease is renewed every 476 ms, so at least 1,524 ms remain unless the machine stalls.
    assert!(min_ttl_ms >= 667, "only {min_ttl_ms} ms were left, a third of 2 s is promised");
    run.finish().any_output().expect_status(0);
}

#[test]
fn a_renewal_never_shortens_the_lease() {
    let server = Server::start();
    let _run = holding(&server, &["--ttl", "3s"]);
    server.redis.send(&["PEXPIRE", KEY, "60000"]);
    let before = server.redis.calls("eval");
    wait_until("two more renewals were sent", SOON, || server.redis.calls("eval") >= before + 2);
    // 60 s, minus the time that the two renewals took.
    assert!(server.redis.pttl(KEY) > 30_000);
}

#[test]
fn a_holder_reconnects_without_disturbing_the_job() {
    let server = Server::start();
    let gate = Gate::new(&server);
    let run = start_job(&server, &["--ttl", "3s"], &gate, &server.url());
    for _ in 0..2 {
        server.redis.send(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
        wait_for_renewals(&server, 1);
    }
    finish_undisturbed(&server, run, &gate);
}

#[test]
fn flushed_scripts_are_sent_again_unseen() {
    let server = Server::start();
    let gate = Gate::new(&server);
    let run = start_job(&server, &["--ttl", "3s"], &gate, &server.url());
    for _ in 0..2 {
        server.redis.send(&["SCRIPT", "FLUSH"]);
        wait_for_renewals(&server, 1);
    }
    server.redis.send(&["SCRIPT", "FLUSH"]);
    finish_undisturbed(&server, run, &gate);
}

#[test]
fn idle_connections_may_be_cut_between_extensions() {
    let server = Server::start();
    server.redis.send(&["CONFIG", "SET", "timeout", "1"]);
    let gate = Gate::new(&server);
    // Renewals are 2.16 s apart, so the server closes the idle connection before each one.
    let run = start_job(&server, &["--ttl", "9s"], &gate, &server.url());
    wait_for_renewals(&server, 2);
    finish_undisturbed(&server, run, &gate);
}

#[test]
fn the_release_reconnects_if_the_connection_was_closed() {
    let server = Server::start();
    server.redis.send(&["CONFIG", "SET", "timeout", "1"]);
    let gate = Gate::new(&server);
    // Nothing is sent between acquire and release: the first renewal is due after 30 s.
    let run = start_job(&server, &["--ttl", "30m"], &gate, &server.url());
    wait_until("the server has closed the connection", SOON, || {
        let clients: String = server.redis.query(&["CLIENT", "LIST"]);
        clients.lines().count() == 1
    });
    gate.open();
    let mut run = run;
    run.finish().stdout(run.stdout_so_far()).expect_status(0);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn a_redis_restart_within_the_lease_does_not_disturb_the_job() {
    let mut server = persistent_server();
    let gate = Gate::new(&server);
    let run = start_job(&server, &["--ttl", "9s"], &gate, &server.url());
    wait_for_renewals(&server, 1);
    server.kill();
    // Redis stays down for a second, so that a renewal may fall within the outage.
    stays("Redis is down", Duration::from_secs(1), || true);
    server.start_again();
    wait_for_renewals(&server, 1);
    finish_undisturbed(&server, run, &gate);
}

#[test]
fn one_failed_extension_is_repeated_until_it_succeeds() {
    let server = Server::start();
    let proxy = Proxy::on_port(&server);
    let gate = Gate::new(&server);
    let run = start_job(&server, &["--ttl", "4s"], &gate, proxy.url());
    proxy.set(Mode::Reset);
    let connections = proxy.seen().connections;
    wait_until("a renewal has failed", SOON, || proxy.seen().connections > connections);
    proxy.set(Mode::Pass);
    wait_for_renewals(&server, 2);
    finish_undisturbed(&server, run, &gate);
}

#[test]
fn slow_replies_do_no_harm() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    let gate = Gate::new(&server);
    proxy.set(Mode::Delay(Duration::from_millis(200)));
    let run = start_job(&server, &["--ttl", "3s"], &gate, proxy.url());
    wait_for_renewals(&server, 3);
    proxy.set(Mode::Pass);
    finish_undisturbed(&server, run, &gate);
}

/// Runs a 7 s job with a 9 s lease; without a renewal it would get TERM after 6.4 s. Each reply
/// takes `delay`. The first connection is closed while idle, so the renewal has to reconnect.
fn assert_renewed_with_slow_replies(delay: Duration, database: &str, options: &[&str]) {
    let Some(outcome) = retry_if_stalled(Duration::from_millis(500), || {
        let server = Server::start();
        let proxy = Proxy::on_socket(&server);
        proxy.set(Mode::Delay(delay));
        let url = format!("{}{database}", proxy.url());
        let options = [&["--ttl", "9s"], options].concat();
        let mut run =
            sh(&server, &options, "echo $$; exec sleep 7").env("REDLOCK_RUN_URL", url).spawn();
        run.job();
        server.redis.send(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
        run.finish()
    }) else {
        return;
    };
    outcome.any_output().expect_status(0);
}

/// The renewal waits for two replies on the new connection: one to SELECT and one to the script.
#[test]
fn each_step_of_a_renewal_has_its_own_timeout() {
    assert_renewed_with_slow_replies(Duration::from_millis(600), "?db=1", &[]);
}

#[test]
fn a_renewal_may_use_the_whole_configured_command_timeout() {
    assert_renewed_with_slow_replies(Duration::from_millis(1300), "", &["--command-timeout", "5s"]);
}

#[test]
fn a_holder_goes_on_under_memory_pressure() {
    if !Flavour::Redis6_0.needed_to("limit its memory") {
        return;
    }
    let server = Server::start();
    let gate = Gate::new(&server);
    let run = start_job(&server, &["--ttl", "3s"], &gate, &server.url());
    server.redis.send(&["CONFIG", "SET", "maxmemory", "1"]);
    wait_for_renewals(&server, 5);
    finish_undisturbed(&server, run, &gate);
}
