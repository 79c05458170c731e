//! What an uncontended run costs: one request to acquire, one to release, and nothing else. And
//! what a hand-over costs.

use nix::sys::signal::Signal::{SIGCONT, SIGSTOP, SIGTERM};

use super::waiters::{Waiters, end};
use crate::support::flavour::{Flavour, is_6_2_6_which};
use crate::support::jobs::{KEY, SLEEPS, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Mode, Proxy, Run, Running, Server, wait_until};

/// Runs `true` through the proxy and asserts one connection with this many round trips.
#[track_caller]
fn assert_round_trips(proxy: &Proxy, run: Run, round_trips: usize) {
    let outcome = run.finish();
    let has_lasted = outcome.took >= std::time::Duration::from_millis(100);
    outcome.expect_status(0);
    let seen = proxy.seen();
    let sent = String::from_utf8_lossy(&seen.requests).into_owned();
    assert_eq!(seen.connections, 1, "{sent}");
    // On an overloaded machine even `true` lasts long enough to record its start.
    let for_the_start = usize::from(has_lasted && sent.contains(r#""begun":true,"holder""#));
    assert!(
        (round_trips..=round_trips + for_the_start).contains(&seen.round_trips),
        "{}: {sent}",
        seen.round_trips
    );
}

fn run_via_proxy(server: &Server, proxy: &Proxy, options: &[&str]) -> Run {
    let args = options.iter().chain(&["--key", KEY, "--", "true"]);
    Run::on(server, args).env("REDLOCK_RUN_URL", proxy.url())
}

#[test]
fn an_uncontended_run_costs_exactly_two_round_trips() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    assert_round_trips(&proxy, run_via_proxy(&server, &proxy, &[]), 2);
}

#[test]
fn the_run_of_a_tick_costs_two_round_trips() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    assert_round_trips(&proxy, run_via_proxy(&server, &proxy, &["-q", "--schedule", "@daily"]), 2);
}

#[test]
fn a_run_over_tcp_costs_two_round_trips() {
    let server = Server::start();
    let proxy = Proxy::on_port(&server);
    assert_round_trips(&proxy, run_via_proxy(&server, &proxy, &[]), 2);
}

#[test]
fn a_run_with_a_password_costs_two_round_trips() {
    let server = Server::start_with_password("S3cret");
    let proxy = Proxy::on_socket(&server);
    let run = run_via_proxy(&server, &proxy, &[]).env("REDLOCK_RUN_PASSWORD", "S3cret");
    assert_round_trips(&proxy, run, 2);
}

#[test]
fn a_run_with_credentials_in_the_url_costs_two_round_trips() {
    if !Flavour::Redis6_0.needed_to("have users") {
        return;
    }
    let server = Server::start();
    server.redis.send(&["ACL", "SETUSER", "jobs", "on", ">S3cret", "~job*", "+@all"]);
    let proxy = Proxy::on_port(&server);
    let url = proxy.url().replace("redis://", "redis://jobs:S3cret@");
    assert_round_trips(&proxy, run_via_proxy(&server, &proxy, &["--url", &url]), 2);
}

/// SELECT is never pipelined with the acquisition: if it failed, the lock would be taken in
/// database 0.
#[test]
fn selecting_a_database_costs_a_third_round_trip() {
    let server = Server::start();
    let proxy = Proxy::on_port(&server);
    let url = format!("{}/5", proxy.url());
    assert_round_trips(&proxy, run_via_proxy(&server, &proxy, &["--url", &url]), 3);
}

#[test]
fn an_attempt_on_a_held_lock_costs_one_round_trip() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "foreign"]);
    let proxy = Proxy::on_socket(&server);
    run_via_proxy(&server, &proxy, &["-n", "-q"]).finish().expect_status(75);
    assert_eq!(proxy.seen().round_trips, 1);
}

/// A rising error count in Redis triggers monitoring alerts.
#[test]
fn holders_and_waiters_cause_no_error_replies() {
    if !Flavour::Redis6_2.needed_to("count error replies")
        || is_6_2_6_which("makes a run repeat renewals, as docs/redis/setup.md says")
    {
        return;
    }
    let server = Server::start();
    let mut holder = holding(&server, &["--ttl", "2s"]);
    let mut waiter = sh(&server, &[], "echo mine").spawn();
    wait_until("several renewals and attempts were made", SOON, || server.redis.calls("eval") > 8);
    sh(&server, &["-nq"], "true").finish().expect_status(75);
    holder.signal(SIGTERM);
    holder.finish().any_output().expect_signal(SIGTERM);
    waiter.finish().stdout("mine\n").expect_status(0);
    let commands: String = server.redis.query(&["INFO", "commandstats"]);
    let failed = |line: &&str| !line.contains("rejected_calls=0,failed_calls=0");
    let failed: Vec<&str> = commands.lines().skip(1).filter(failed).collect();
    assert!(failed.is_empty(), "{failed:?}");
}

/// The release and the wake-up are one round trip, and the waiter's attempt is the other.
#[test]
fn a_hand_over_costs_two_round_trips_with_one_waiter_and_with_twenty() {
    for count in [1, 20] {
        let server = Server::start();
        let (waiters, [of_holder, of_next]) =
            (Waiters::on(&server), [(); 2].map(|()| Proxy::on_port(&server)));
        let mut first = Some(waiters.holding(&[]));
        let mut holder = waiters.wait("holder", &["--ttl", "1h", "--url", of_holder.url()], SLEEPS);
        // A lone waiter may come after the grant. Of several, the holder knows the next from its
        // grant.
        if let Some(first) = first.take_if(|_| count == 1) {
            end(first);
            holder.job();
        }
        // With `--no-trace`, the next run sends no record of its start.
        let mut runs = vec![waiters.wait(
            "next",
            &["--no-trace", "--ttl", "1h", "--url", of_next.url()],
            SLEEPS,
        )];
        runs.extend(waiters.several(count - 1, &[]));
        first.into_iter().for_each(end);
        holder.job();
        wait_until("the holder has recorded its start", SOON, || {
            server.redis.get("job:runs").is_some_and(|runs| runs.contains("begun"))
        });
        // Suspended waiters wake nobody, so only the holder can have done that.
        let suspend = |run: &Running| {
            run.signal(SIGSTOP);
            wait_until("it is suspended", SOON, || run.wrapper().state() == 'T');
        };
        wait_until("the next waiter is suspended in BLPOP", SOON, || {
            runs[0].signal(SIGCONT);
            wait_until("it goes on", SOON, || runs[0].wrapper().state() == 'S');
            suspend(&runs[0]);
            let sent = String::from_utf8_lossy(&of_next.seen().requests).into_owned();
            sent.rfind("BLPOP") > sent.rfind("EVAL")
        });
        runs[1..].iter().for_each(suspend);
        let (wake_ups, trips) = (server.redis.calls("rpush"), of_next.seen().round_trips);
        of_holder.set(Mode::HoldReplies);
        holder.signal(SIGTERM);
        wait_until("the lock is released", SOON, || !server.redis.exists(KEY));
        // Behind the next waiter, one more is woken to check that it comes.
        assert_eq!(
            server.redis.calls("rpush") - wake_ups,
            count.min(2) as u64,
            "wake-ups without a reply"
        );
        runs[0].signal(SIGCONT);
        runs[0].job();
        assert_eq!(of_next.seen().round_trips - trips, 1, "{count} waiters");
    }
}
