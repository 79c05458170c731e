//! One Sentinel that names another living master must not stop all locks. But new Sentinels beside
//! an empty master must not outvote the one that knows the real master.

use super::healthy_job::{HealthyJob, OTHER_KEY, assert_grants_locks};
use crate::support::jobs::KEY;
use crate::support::sentinels::{MASTER, STALL_THAT_HIDES_A_SENTINEL, Sentinel, SentinelGroup, at};
use crate::support::wait::SOON;
use crate::support::{Outcome, Server, stalls, wait_until};

fn dissent(sentinel: &Sentinel, master: &Server) -> String {
    format!("Sentinel {} reports 127.0.0.1:{} as the master", sentinel.address(), master.port())
}

/// Makes a call that needs the answer of the dissenter, which only a stall may hide.
fn assert_refused(call: impl Fn() -> Outcome, expect: impl Fn(Outcome) -> Outcome) {
    stalls::until_conclusive(|| {
        let began = std::time::Instant::now();
        let outcome = call();
        (outcome.code() == Some(69) || stalls::longest_since(began) < STALL_THAT_HIDES_A_SENTINEL)
            .then(|| expect(outcome.any_output()).expect_status(69))
    });
}

#[test]
fn a_lone_sentinel_with_another_master_is_outvoted_and_check_names_it() {
    let mut watched = SentinelGroup::start(2, None, None);
    let lone = Server::start_on_port(&[]);
    watched.sentinels[2] = watched.start_sentinel_of(&lone);
    let call = |args: &[&str]| at(&watched.urls(), args);
    assert_grants_locks(&call);
    let job = HealthyJob::start(&call, &watched.servers[0], &[]);
    call(&["check"])
        .finish()
        .stdout_contains(&dissent(&watched.sentinels[2], &lone))
        .expect_status(1);
    job.assert_survives(&watched.servers[0]);
    assert_eq!(lone.redis.calls("eval"), 0);

    let opinion = format!("{} reports 127.0.0.1:{}", watched.sentinels[2].address(), lone.port());
    at(&watched.urls_of(1..3), &["-n", "-k", KEY, "true"])
        .finish()
        .stderr_contains(&opinion)
        .expect_status(69);
}

#[test]
fn two_new_sentinels_beside_an_empty_master_do_not_outvote_the_real_one() {
    let mut watched = SentinelGroup::start(1, None, None);
    let old = watched.urls_of(0..1);
    let call = |args: &[&str]| at(&old, args);
    let job = HealthyJob::start(&call, &watched.servers[0], &[]);
    let empty = Server::start_on_port(&[]);
    for index in [1, 2] {
        watched.sentinels[index] = watched.start_sentinel_of(&empty);
    }
    wait_until("the new Sentinels have met", SOON, || {
        watched.sentinels[1..].iter().all(|it| it.knows(0, 2))
    });
    assert_refused(|| at(&watched.urls(), &["-n", "-k", KEY, "true"]).finish(), |outcome| outcome);
    job.assert_survives(&watched.servers[0]);
}

/// A Sentinel has no peers after `SENTINEL RESET`, if the others are gone.
#[test]
fn new_sentinels_do_not_outvote_one_without_peers_that_has_the_only_live_replica() {
    let mut watched = SentinelGroup::start(1, None, None);
    watched.sentinels.clear();
    let (master, empty) = (&watched.servers[0], Server::start_on_port(&[]));
    let all = [master, &empty, &empty].map(|server| watched.start_sentinel_of(server));
    wait_until("the Sentinels have met", SOON, || {
        all[0].knows(1, 1) && all[1..].iter().all(|it| it.knows(0, 2))
    });
    let call = |args: &[&str]| at(&all[0].address(), args);
    let job = HealthyJob::start(&call, master, &[]);
    let (urls, fact) = (all.each_ref().map(Sentinel::address).join(" "), dissent(&all[0], master));
    assert_refused(
        || at(&urls, &["-n", "-k", KEY, "true"]).finish(),
        |outcome| outcome.stderr_contains(&fact),
    );
    job.assert_survives(master);
}

/// Two Sentinels are gone for good, so the two that agree are no majority of four.
#[test]
fn the_hints_end_an_outage_by_a_dissenter_that_cannot_be_outvoted() {
    let mut watched = SentinelGroup::start(1, None, None);
    watched.add_sentinels(1);
    watched.sentinels.truncate(2);
    let lone = Server::start_on_port(&[]);
    let dissenter = watched.start_sentinel_of(&lone);
    let urls = format!("{} {}", watched.urls(), dissenter.address());
    let call = |args: &[&str]| at(&urls, args);
    let (fact, reset) = (dissent(&dissenter, &lone), "SENTINEL RESET mymaster");
    assert_refused(
        || call(&["-n", "-k", OTHER_KEY, "true"]).finish(),
        |outcome| outcome.stderr_contains(&fact).stderr_contains(reset),
    );
    assert_refused(
        || call(&["check"]).finish(),
        |outcome| outcome.stdout_contains(&fact).stdout_contains(reset),
    );

    for sentinel in &watched.sentinels {
        sentinel.redis.send(&["SENTINEL", "RESET", MASTER]);
        wait_until("it has met the other again", SOON, || sentinel.knows(1, 2));
    }
    let job = HealthyJob::start(&call, &watched.servers[0], &[]);

    drop(dissenter);
    watched.add_sentinels(1);
    let findings = at(&watched.urls(), &["check"]).finish();
    findings.check(!findings.stdout_text().contains("sentinels"), "no finding about Sentinels");
    job.assert_survives(&watched.servers[0]);
}

/// The others remember that address and introduce themselves, so the new Sentinel has peers.
#[test]
fn a_sentinel_that_returns_at_its_old_address_beside_an_empty_master_is_outvoted() {
    let mut watched = SentinelGroup::start(1, None, None);
    let (all, empty) = (watched.urls(), Server::start_on_port(&[]));
    let returned = watched.reuse_last_address_for(&empty);
    wait_until("it has met the others", SOON, || returned.knows(0, 3));
    for urls in [all, watched.urls_of(0..1)] {
        let call = |args: &[&str]| at(&urls, args);
        assert_grants_locks(&call);
        HealthyJob::start(&call, &watched.servers[0], &[]).assert_survives(&watched.servers[0]);
    }
}

#[test]
fn an_unnamed_sentinel_of_another_deployment_at_a_reused_address_stops_no_lock() {
    let mut watched = SentinelGroup::start(1, None, None);
    watched.add_sentinels(1);
    let mut other = SentinelGroup::start(1, None, None);
    other.sentinels.clear();
    let foreign = watched.reuse_last_address_for(&other.servers[0]);
    wait_until("it has met our Sentinels", SOON, || foreign.knows(1, 4));
    let urls = watched.urls();
    let call = |args: &[&str]| at(&urls, args);
    assert_grants_locks(&call);
    let job = HealthyJob::start(&call, &watched.servers[0], &[]);

    // The only replica dies.
    watched.servers.truncate(1);
    assert_grants_locks(&call);
    job.assert_survives(&watched.servers[0]);
}

/// The epochs of two groups without a common server say nothing about which one is right.
#[test]
fn new_sentinels_do_not_outvote_the_real_one_by_a_failover_of_their_own() {
    let (real, new) = (SentinelGroup::start(1, None, None), SentinelGroup::start(2, None, None));
    let call = |args: &[&str]| at(&real.urls(), args);
    let job = HealthyJob::start(&call, &real.servers[0], &[]);
    new.fail_over();
    assert_grants_locks(&|args| at(&new.urls(), args));
    let mixed = format!("{} {}", real.urls_of(0..1), new.urls());
    let fact = dissent(&real.sentinels[0], &real.servers[0]);
    assert_refused(
        || at(&mixed, &["-n", "-k", KEY, "true"]).finish(),
        |outcome| outcome.stderr_contains(&fact),
    );
    job.assert_survives(&real.servers[0]);
}
