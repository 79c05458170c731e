//! A Redis Cluster: any of its addresses is enough.

use std::time::Duration;

use nix::sys::signal::Signal::SIGTERM;

use crate::support::cluster::Cluster;
use crate::support::jobs::{KEY, SLEEPS};
use crate::support::wait::{SOON, stays};
use crate::support::{Run, Server, wait_until};

/// `redlock-run OPTIONS --key KEY -- sh -c SCRIPT`, which knows one of the servers.
fn run(cluster: &Cluster, key: &str, options: &[&str], script: &str) -> Run {
    let job = ["--key", key, "--", "sh", "-c", script];
    Run::without_url(options.iter().chain(&job)).env("REDLOCK_RUN_URL", cluster.url(0))
}

/// Braces in a key say where it lies, and sometimes only seem to.
#[test]
fn a_lock_is_held_waited_for_and_released_wherever_its_key_lies() {
    let cluster = Cluster::start(0);
    for key in ["job", "{a}b", "a}b", "{}x"] {
        let mut holder = run(&cluster, key, &[], SLEEPS).spawn();
        holder.job();
        let mut waiter = run(&cluster, key, &[], "echo mine").spawn();
        let master = &cluster.servers[cluster.master_of(key)];
        wait_until("it waits at the key's master", SOON, || master.waiters() == 1);
        run(&cluster, key, &["-n"], "true").finish().stderr_contains("held by").expect_status(75);
        holder.signal(SIGTERM);
        waiter.finish().stdout("mine\n").expect_status(0);
        assert!(!master.redis.exists(key));
    }
    let listed = Run::without_url(["status"]).env("REDLOCK_RUN_URL", cluster.url(1)).finish();
    listed.check(listed.stdout_text().lines().count() == 4, "all four, from any server");
    listed.any_output().expect_status(0);
}

#[test]
fn runs_inside_ticks_and_slots_work_there_too() {
    let cluster = Cluster::start(0);
    let inner = "redlock-run -n --key job -- echo inner";
    run(&cluster, KEY, &[], inner).finish().stdout("inner\n").expect_status(0);
    run(&cluster, "nightly", &["--once-per", "1h"], "echo ran").finish().stdout("ran\n").expect_status(0);
    run(&cluster, "nightly", &["--once-per", "1h"], "echo ran").finish().expect_status(0);
    let slots = ["--slots", "2"];
    let mut holders: Vec<_> = (0..2).map(|_| run(&cluster, "few", &slots, SLEEPS).spawn()).collect();
    for holder in &mut holders {
        holder.job();
    }
    run(&cluster, "few", &["-n", "--slots", "2"], "true").finish().any_output().expect_status(75);
    let mut waiter = run(&cluster, "few", &slots, "echo mine").spawn();
    // Longer than a waiter stays at one slot.
    stays("both are taken", Duration::from_millis(1500), || waiter.status().is_none());
    holders[1].signal(SIGTERM);
    waiter.finish().stdout("mine\n").expect_status(0);
}

#[test]
fn a_slot_that_moves_takes_its_running_job_along() {
    let cluster = Cluster::start(0);
    let mut holder = run(&cluster, KEY, &["--ttl", "3s"], SLEEPS).spawn();
    holder.job();
    let new = (cluster.master_of(KEY) + 1) % 3;
    cluster.move_slot(KEY, new);
    let there = &cluster.servers[new].redis;
    let before = there.calls("pexpire");
    wait_until("it is renewed there", SOON, || there.calls("pexpire") > before);
    holder.signal(SIGTERM);
    holder.finish().any_output().expect_signal(SIGTERM);
    assert!(!cluster.keys().contains(&KEY.to_owned()));
}

/// Some of the keys beside the lock have moved already, and no server has all: TRYAGAIN.
#[test]
fn a_slot_that_is_half_moved_is_waited_for() {
    let cluster = Cluster::start(0);
    let (old, new) = (cluster.master_of(KEY), (cluster.master_of(KEY) + 1) % 3);
    let here = &cluster.servers[old].redis;
    let slot = here.query::<u16>(&["CLUSTER", "KEYSLOT", KEY]).to_string();
    let other: String = cluster.servers[new].redis.query(&["CLUSTER", "MYID"]);
    let move_half = || here.tell(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &other]);
    let end_the_move = || here.tell(&["CLUSTER", "SETSLOT", &slot, "STABLE"]);
    run(&cluster, KEY, &[], "true").finish().expect_status(0);

    move_half();
    run(&cluster, KEY, &["-n"], "true").finish().stderr_contains("TRYAGAIN").expect_status(69);
    let mut waiter = run(&cluster, KEY, &["-v", "-w", "60s"], SLEEPS).spawn();
    waiter.wait_for_stderr("TRYAGAIN");
    end_the_move();
    waiter.job();

    move_half();
    waiter.signal(SIGTERM);
    wait_until("its release is refused", SOON, || here.exists(KEY) && here.calls("eval") > 2);
    stays("it tries again", Duration::from_millis(500), || waiter.status().is_none());
    end_the_move();
    waiter.finish().any_output().expect_signal(SIGTERM);
    assert!(!here.exists(KEY));
}

/// The key of a lock that the first master has.
fn key_of_the_first(cluster: &Cluster) -> String {
    (0..1000).map(|number| format!("job-{number}")).find(|key| cluster.master_of(key) == 0).expect("one")
}

/// The first master, which has a replica, dies, and the replica takes its place.
fn replace_the_first(cluster: &mut Cluster) {
    cluster.servers[0].kill();
    // What the others would vote for in a while.
    cluster.servers[3].redis.tell(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
}

#[test]
fn a_job_outlives_the_only_server_that_it_was_told_of() {
    let mut cluster = Cluster::start(1);
    let key = key_of_the_first(&cluster);
    let mut holder = run(&cluster, &key, &["--ttl", "10s"], SLEEPS).spawn();
    holder.job();
    replace_the_first(&mut cluster);
    stays("the job goes on", Duration::from_secs(12), || holder.status().is_none());
    holder.signal(SIGTERM);
    holder.finish().any_output().expect_signal(SIGTERM);
    assert!(!cluster.servers[3].redis.exists(&key), "the lock was released there");
}

/// Several addresses make a majority elsewhere. Those of one cluster are different ways to the same server.
#[test]
fn several_addresses_of_a_cluster_are_one_node_and_some_may_be_dead() {
    let mut cluster = Cluster::start(1);
    let key = key_of_the_first(&cluster);
    let urls = (0..3).map(|place| cluster.url(place)).collect::<Vec<_>>().join(" ");
    let on = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", &urls);
    for _ in 0..2 {
        let mut holder = on(&["--key", &key, "--", "sh", "-c", SLEEPS]).spawn();
        holder.job();
        on(&["-n", "--key", &key, "--", "true"]).finish().stderr_contains("held by").expect_status(75);
        on(&["status", &key]).finish().any_output().expect_status(0);
        holder.signal(SIGTERM);
        holder.finish().any_output().expect_signal(SIGTERM);
        let token = on(&["acquire", "--ttl", "60s", &key]).finish();
        let token = token.stdout_text().trim().to_owned();
        on(&["release", "--token", &token, &key]).finish().expect_status(0);
        on(&["release", "--token", &token, &key]).finish().any_output().expect_status(79);
        let listed = on(&["status"]).finish();
        listed.check(listed.stdout_text().contains(&key), "the lock is listed");
        if cluster.servers[3].redis.query::<String>(&["INFO"]).contains("role:slave") {
            replace_the_first(&mut cluster);
        }
    }
}

/// Braces bring all keys of a lock to one server, which then answers like a single Redis.
#[test]
fn a_cut_off_replica_is_noticed_whatever_the_key_is_called() {
    let cluster = Cluster::start(1);
    let key = format!("{{{}}}", key_of_the_first(&cluster));
    // A new replica needs a moment for its first answer.
    run(&cluster, &key, &["-w", "20s"], "true").finish().expect_status(0);
    cluster.servers[3].pause();
    let outcome = run(&cluster, &key, &["-n"], "true").finish();
    outcome.stderr_contains("has not confirmed the lock").expect_status(69);
}

#[test]
fn a_job_outlives_its_master_if_a_replica_takes_over() {
    let mut cluster = Cluster::start(1);
    // The first master has the replica.
    let key = key_of_the_first(&cluster);
    let known = cluster.url(1);
    let args = ["--ttl", "40s", "--key", &key, "--", "sh", "-c", SLEEPS];
    let mut holder = Run::without_url(args).env("REDLOCK_RUN_URL", known).spawn();
    holder.job();
    let has_the_lock = |server: &Server| server.redis.query::<Vec<String>>(&["KEYS", "*"]).contains(&key);
    wait_until("the replica has heard of it", SOON, || has_the_lock(&cluster.servers[3]));
    replace_the_first(&mut cluster);
    let heir = &cluster.servers[3].redis;
    let before = heir.calls("pexpire");
    wait_until("it is renewed at the replica", Duration::from_secs(40), || heir.calls("pexpire") > before);
    holder.signal(SIGTERM);
    holder.finish().any_output().expect_signal(SIGTERM);
}
