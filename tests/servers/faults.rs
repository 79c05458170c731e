//! When Redis refuses or hangs, a run fails in bounded time. It does not report a busy lock, leave
//! a lock behind or start the job.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use crate::support::dns::{SLOW_NAME, with_slow_name};
use crate::support::jobs::{KEY, sh};
use crate::support::server::free_port;
use crate::support::wait::{SOON, stays, wait_for};
use crate::support::{Mode, Outcome, Proxy, Run, Server, host, stalls};

/// Asserts that the run exits with `status` and an error containing `part`, and does not report a
/// busy lock.
#[track_caller]
pub(crate) fn refused(outcome: Outcome, status: i32, part: &str) {
    let text = outcome.stderr_text();
    outcome.check(!text.contains("held by"), "no report of a busy lock");
    outcome.check(!text.contains("panicked"), "no panic");
    outcome.stderr_contains("redlock-run: ").stderr_contains(part).expect_status(status);
}

/// Runs `echo ran` under the lock at `url`, with `options`.
pub(crate) fn tried(url: &str, options: &[&str]) -> Outcome {
    let args = ["--key", KEY].iter().chain(options).chain(&["--", "echo", "ran"]);
    Run::without_url(args).env("REDLOCK_RUN_URL", url).finish()
}

#[test]
fn a_closed_port_exits_69_and_names_the_address() {
    let port = free_port();
    let url = format!("redis://127.0.0.1:{port}");
    let line = format!(
        "redlock-run: cannot reach Redis at 127.0.0.1:{port}: connection refused; 'echo' was not run\n"
    );
    let outcome = tried(&url, &["-n"]).within(Duration::from_secs(5));
    refused(outcome, 69, &line);
    let outcome = tried(&url, &["-w", "1s"]).within(Duration::from_secs(6));
    let early = outcome.took < Duration::from_secs(1);
    outcome.check(!early, "retries until the wait limit");
    refused(outcome, 69, "connection refused");
}

#[test]
fn a_missing_socket_exits_69() {
    refused(tried("unix:///no/such/socket", &["-n"]), 69, "/no/such/socket");
    refused(tried("/no/such/socket", &["-n"]), 69, "/no/such/socket");
}

#[test]
fn an_unknown_host_exits_69_within_the_connect_timeout() {
    let outcome = tried("redis://no-such-host.invalid", &["-n"]);
    // 2 s for the lookup, plus slack for a busy machine.
    refused(outcome.within(Duration::from_secs(6)), 69, "no-such-host.invalid");
}

/// The lookup takes longer than the connect timeout, so the next attempt must not restart it.
#[test]
fn a_host_with_a_slow_name_lookup_is_reached() {
    with_slow_name(|| {
        let server = Server::start();
        let proxy = Proxy::on_port(&server);
        let url = proxy.url().replace("127.0.0.1", SLOW_NAME);
        let options = ["-w", "30s", "--connect-timeout", "2s"];
        let outcome = sh(&server, &options, "echo ran").env("REDLOCK_RUN_URL", url).finish();
        outcome.any_output().stdout("ran\n").expect_status(0);
    });
}

#[test]
fn without_a_wait_limit_an_unreachable_redis_exits_69_after_ten_seconds() {
    let url = format!("redis://127.0.0.1:{}", free_port());
    // This tests the default, so the wait cannot be shortened.
    let outcome = tried(&url, &[]).within(Duration::from_secs(16));
    let early = outcome.took < Duration::from_secs(9);
    outcome.check(!early, "about ten seconds");
    refused(outcome, 69, "connection refused");
}

/// cron mails this output for every run, so it must be short and say that the job did not run.
#[test]
fn an_unreachable_redis_is_reported_in_one_line() {
    let port = free_port();
    let url = format!("redis://127.0.0.1:{port}");
    for options in [&["-n"][..], &["-w", "12s"], &["--once-per", "11s"]] {
        let outcome = tried(&url, options);
        let text = outcome.stderr_text();
        outcome.check(text.lines().count() == 1, "one line");
        outcome.check(text.ends_with("; 'echo' was not run\n"), "a note that the job did not run");
        let has_duration = text.contains(": connection refused; kept trying for 1");
        outcome.check(has_duration == (options != ["-n"]), "the outage's duration, except with -n");
        refused(outcome, 69, &format!("cannot reach Redis at 127.0.0.1:{port}"));
    }
}

#[test]
fn a_hanging_redis_exits_69_within_one_connect_and_two_command_timeouts() {
    let server = Server::start();
    server.pause();
    let outcome = sh(&server, &["-n"], "echo ran").finish();
    // 2 s + 2 × 1 s, plus slack for a busy machine.
    refused(outcome.within(Duration::from_millis(5500)), 69, "timed out");
    let options = ["-n", "--connect-timeout", "300ms", "--command-timeout", "300ms"];
    let outcome = sh(&server, &options, "echo ran").finish();
    // 0.9 s, plus slack for a busy machine.
    refused(outcome.within(Duration::from_millis(2400)), 69, "timed out");
}

#[test]
fn the_wait_limit_applies_while_redis_hangs() {
    let server = Server::start();
    server.pause();
    let outcome = sh(&server, &["-w", "3s"], "echo ran").finish();
    // The limit, one command timeout for the clean-up, plus slack for a busy machine.
    refused(outcome.within(Duration::from_secs(6)), 69, "timed out");
}

#[test]
fn a_short_wait_limit_ends_on_time_while_redis_hangs() {
    for (limit, latest) in [("100ms", 600), ("1s", 1600)] {
        let server = Server::start();
        server.pause();
        stalls::assert_once_within(&format!("-w {limit}"), Duration::from_millis(latest), || {
            let mut run = sh(&server, &["-w", limit, "--ttl", "60s"], "echo ran").spawn();
            refused(run.finish(), 69, "");
            run.started()
        });
    }
}

/// A replica answers "busy" from stale data unless asked to write first.
#[test]
fn a_demoted_primary_that_still_shows_a_lock_is_unavailable_not_busy() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "stale"]);
    server.redis.send(&["REPLICAOF", "127.0.0.1", "1"]);
    refused(sh(&server, &["-n"], "echo ran").finish(), 69, "READONLY");
}

/// Each lease expires before its reply arrives. The run must not retry forever, least of all with
/// -n.
#[test]
fn a_lease_that_expires_before_the_reply_exits_69_and_leaves_no_lock() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.set(Mode::Delay(Duration::from_millis(400)));
    for wait in [&["-n"][..], &["-w", "2s"]] {
        let options = [&["--ttl", "300ms"], wait].concat();
        let outcome =
            sh(&server, &options, "echo ran").env("REDLOCK_RUN_URL", proxy.url()).finish();
        refused(outcome.within(Duration::from_secs(8)), 69, "too slowly for a lease of 300ms");
        assert!(!server.redis.exists(KEY));
    }
}

/// The server sends an error and disconnects while the run is still sending its password. The run
/// must report the server's error, not the failed write.
#[test]
fn too_many_clients_exits_69_with_the_servers_error() {
    let server = Server::start_on_port(&["--maxclients", "1"]);
    // The client that asked whether the server is up may still count.
    let occupant = wait_for("the only allowed client is connected", SOON, || {
        let mut client = UnixStream::connect(server.socket()).ok()?;
        client.write_all(b"PING\r\n").ok()?;
        let mut reply = [0; 7];
        client.read_exact(&mut reply).ok()?;
        (&reply == b"+PONG\r\n").then_some(client)
    });
    for url in [server.url(), server.tcp_url()] {
        for password in ["", "S3cret"] {
            // Repeated, because the write races with the disconnect.
            for _ in 0..20 {
                let run = sh(&server, &["-n"], "echo ran").env("REDLOCK_RUN_URL", &url);
                let outcome = run.env("REDLOCK_RUN_PASSWORD", password).finish();
                refused(outcome.within(Duration::from_secs(5)), 69, "max number of clients");
            }
        }
    }
    drop(occupant);
}

/// The acquire script starts with a write that needs no memory, and Redis lets a script finish once
/// it has written.
#[test]
fn a_redis_that_is_out_of_memory_still_grants_the_lock() {
    let server = Server::start();
    server.redis.send(&["CONFIG", "SET", "maxmemory", "1"]);
    sh(&server, &["-n"], "echo ran").finish().stdout("ran\n").expect_status(0);
}

#[test]
fn a_list_at_the_key_exits_76_at_once_and_is_kept() {
    let server = Server::start();
    server.redis.send(&["RPUSH", KEY, "x"]);
    let outcome = sh(&server, &["-w", "30s"], "echo ran").finish();
    let outcome = outcome.within(Duration::from_secs(5));
    refused(outcome, 76, "'job' holds a list, not a lock");
    assert_eq!(server.redis.query::<u64>(&["LLEN", KEY]), 1);
}

#[test]
fn an_outage_while_waiting_is_reported_only_once() {
    let mut server = Server::start();
    server.redis.send(&["SET", KEY, "foreign"]);
    let mut run = sh(&server, &["-v", "-w", "60s"], "echo ran").spawn();
    run.wait_for_stderr("held by");
    server.kill();
    run.wait_for_stderr("cannot reach");
    let before = run.stderr_so_far();
    // The run keeps retrying for these two seconds, and must not repeat the message.
    stays("still waiting", Duration::from_secs(2), || run.status().is_none());
    let new = run.stderr_so_far()[before.len()..].matches("cannot reach").count();
    assert_eq!(new, 0, "{}", run.stderr_so_far());
    server.start_again();
    run.wait_for_stdout("ran\n");
    run.finish().any_output().expect_status(0);
}

#[test]
fn an_unreachable_default_address_is_reported_with_a_hint() {
    if !host::possible() {
        return;
    }
    // No server listens on the simulated host.
    host::on_another_host(|| {
        let started = Instant::now();
        Run::without_url(["-n", "--key", KEY, "true"])
            .finish()
            .stderr(
                "redlock-run: cannot reach Redis at 127.0.0.1:6379: connection refused; 'true' was not run\n\
                 redlock-run:   hint: this is the default address; set REDLOCK_RUN_URL=redis://HOST, or put it \
                 in /etc/redlock-run.conf\n",
            )
            .expect_status(69);
        stalls::assert_within("the run's exit", started, Duration::from_secs(5));
    });
}
