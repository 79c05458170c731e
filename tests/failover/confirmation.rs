//! No subcommand reports a success that a failover could undo.

use std::time::{Duration, Instant};

use crate::lock::waiters::{Waiters, all_succeed, end};
use crate::support::cluster::Cluster;
use crate::support::jobs::{Gate, SLEEPS};
use crate::support::sentinels::{MASTER, SentinelGroup};
use crate::support::wait::SOON;
use crate::support::{Run, Running, stalls, wait_until};

fn at(group: &SentinelGroup, args: &[&str]) -> Run {
    Run::without_url(args).env("REDLOCK_RUN_URL", group.urls()).env("REDLOCK_RUN_SENTINEL", MASTER)
}

/// A master whose replica confirms locks.
fn group() -> SentinelGroup {
    let group = SentinelGroup::start(1, None, None);
    at(&group, &["-q", "-w", "20s", "-k", "finished", "true"]).finish().expect_status(0);
    group
}

fn holding(group: &SentinelGroup, options: &[&str], script: &str) -> Running {
    let mut run = at(group, &[options, &["--", "sh", "-c", script]].concat()).spawn();
    run.job();
    run
}

fn acquire(group: &SentinelGroup, key: &str) -> String {
    at(group, &["acquire", "--ttl", "1h", key]).finish().stdout_text().trim().to_owned()
}

#[test]
fn what_only_a_master_without_its_replica_has_done_is_no_success_even_when_it_is_repeated() {
    let group = group();
    let token = acquire(&group, "acquired");
    acquire(&group, "forced");
    at(&group, &["pause", "paused"]).finish().any_output().expect_status(0);
    let _jobs = [["--no-trace", "-k", "untraced"], ["--shared", "-k", "read"]]
        .map(|options| holding(&group, &[&options[..], &["--ttl", "5m"]].concat(), SLEEPS));
    group.cut_off_replicas();
    let cases: [(&[&str], &str); 6] = [
        (&["resume", "paused"], "a pause may remain"),
        (&["forget", "finished"], "records may remain"),
        (&["release", "--token", &token, "acquired"], "lock 'acquired' may stay until"),
        (&["release", "--force", "forced"], "lock 'forced' may remain"),
        (&["stop", "--wait", "8s", "untraced"], "did not confirm"),
        (&["stop", "--wait", "8s", "read"], "did not confirm"),
    ];
    let runs = cases.map(|(args, _)| at(&group, args).spawn());
    let mut again = Vec::new();
    for (index, (mut run, (args, message))) in runs.into_iter().zip(cases).enumerate() {
        run.finish().stderr_contains(message).expect_status(69);
        // The other three find a free lock the second time, and say that with exit code 1.
        again.extend((index < 3).then(|| (at(&group, args).spawn(), message)));
    }
    for (mut run, message) in again {
        run.finish().stderr_contains(message).expect_status(69);
    }
}

#[test]
fn a_run_whose_release_is_not_confirmed_exits_as_its_command_did_and_says_that_the_tick_may_run_again()
 {
    let group = group();
    let gate = Gate::new(&group.servers[0]);
    let script = format!("echo $$; {}; exit 3", gate.wait());
    let mut run = holding(&group, &["--once-per", "1h", "--ttl", "12s", "-k", "tick"], &script);
    group.cut_off_replicas();
    gate.open();
    run.finish()
        .stderr_contains("another host may run this tick again")
        .any_output()
        .expect_status(3);
}

#[test]
fn a_user_who_may_not_wait_for_replicas_can_still_stop_free_and_forget() {
    let group = group();
    acquire(&group, "forced");
    let _job = holding(&group, &["--ttl", "10s", "-k", "running"], SLEEPS);
    group.servers[0]
        .redis
        .send(&["ACL", "SETUSER", "operator", "on", ">pw", "~*", "+@all", "-wait"]);
    for args in
        [&["forget", "finished"][..], &["release", "--force", "forced"], &["stop", "running"]]
    {
        let run =
            at(&group, args).env("REDLOCK_RUN_SENTINEL", format!("redis://operator:pw@{MASTER}"));
        run.finish().any_output().expect_status(0);
    }
}

#[test]
fn the_first_waiter_keeps_its_place_while_no_replica_confirms_its_lock() {
    let group = group();
    let (waiters, master) =
        (Waiters::at(group.urls(), &group.servers[..1]), &group.servers[0].redis);
    let holder = waiters.holding(&["--sentinel", MASTER, "--ttl", "5m"]);
    let runs = waiters.several(3, &["--sentinel", MASTER, "-q"]);
    group.cut_off_replicas();
    let fencing_token = master.get("job:fence");
    stalls::watch();
    let released = Instant::now();
    end(holder);
    wait_until("a waiter has tried to take the lock", SOON, || {
        master.get("job:fence") != fencing_token
    });
    let (watched, mut kept_entry) = (Instant::now(), true);
    wait_until("the first waiter has retried for two seconds", SOON, || {
        kept_entry &= waiters.has(&runs[0]);
        watched.elapsed() > Duration::from_secs(2)
    });
    master.send(&["ACL", "SETUSER", "default", "+psync"]);
    all_succeed(runs);
    let served = waiters.served();
    if !kept_entry || served != "1 2 3" {
        // An offer of the lock lasts 700 ms. The waiter sleeps for up to 400 ms, and needs the rest
        // to ask the Sentinels and reconnect.
        stalls::await_probes();
        let stalled = stalls::most_within(Duration::from_millis(700), released);
        assert!(
            stalled > Duration::from_millis(250),
            "kept its entry: {kept_entry}; served {served}; the machine stalled for {stalled:?}"
        );
        crate::support::skip(stalls::TOO_SLOW);
    }
}

/// A former master that is cut off would not know of a pause that the new master has.
#[test]
fn a_further_slot_is_used_only_if_the_replica_of_the_first_confirms_that_there_is_no_pause() {
    let cluster = Cluster::start(1);
    let masters = |key: &String| {
        [key.clone(), format!("{key}:slot:2")].map(|it| cluster.initial_master_of(&it))
    };
    let key = (0..1000)
        .map(|number| format!("job{number}"))
        .find(|key| masters(key) == [0, 1])
        .expect("a key");
    let run =
        |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(0)).finish();
    run(&["acquire", "--wait", "20s", "--ttl", "1h", &key]).any_output().expect_status(0);
    let in_second_slot = || run(&["-n", "--slots", "2", "-k", &key, "true"]);
    in_second_slot().expect_status(0);
    cluster.servers[3].pause();
    in_second_slot().stderr_contains("did not confirm").expect_status(69);
}
