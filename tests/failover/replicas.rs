//! Replicas that cannot take over neither stop the locks nor confirm them for others.

use std::time::{Duration, Instant};

use crate::support::cluster::Cluster;
use crate::support::dns::{SLOW_NAME, with_slow_name};
use crate::support::jobs::{KEY, SLEEPS};
use crate::support::sentinels::{MASTER, STALL_THAT_HIDES_A_SENTINEL, Sentinel, SentinelGroup, at};
use crate::support::server::has;
use crate::support::wait::SOON;
use crate::support::{Outcome, Run, Server, stalls, wait_until};

fn run(urls: &str, wait: &str) -> Outcome {
    at(urls, &["-q", "-w", wait, "--key", KEY, "echo", "ran"]).finish()
}

fn first(urls: &str) -> &str {
    urls.split(' ').next().expect("an address")
}

#[test]
fn with_one_sentinel_named_the_others_are_asked_about_a_dead_replica() {
    let mut watched = SentinelGroup::start(2, None, Some("w4tcher"));
    let one = &first(&watched.urls()).replace("redis://", "redis://:w4tcher@");
    let check = || at(one, &["check"]).finish();
    run(one, "20s").stdout("ran\n").expect_status(0);
    assert!(!check().stdout_text().contains("Sentinels can be reached"));
    watched.servers[2].kill();
    run(one, "20s").stdout("ran\n").expect_status(0);
    for _ in 0..5 {
        run(one, "0").stdout("ran\n").expect_status(0);
    }
    // The named one alone may be cut off from a healthy replica.
    watched.stop_sentinel(1);
    watched.stop_sentinel(2);
    run(one, "0")
        .stderr_contains(&format!("replica 127.0.0.1:{}, which may", watched.servers[2].port()))
        .stderr_contains("hint: only 1 of 3 Sentinels can be reached")
        .expect_status(69);
    watched.servers[2].start_again();
    run(one, "30s").stdout("ran\n").expect_status(0);
    check().stdout_contains("only 1 of 3 Sentinels can be reached").expect_status(1);
}

#[test]
fn a_dead_replica_that_most_sentinels_have_forgotten_need_not_confirm() {
    let mut watched = SentinelGroup::start(2, None, None);
    watched.servers[2].kill();
    for sentinel in &watched.sentinels[1..] {
        sentinel.redis.send(&["SENTINEL", "RESET", MASTER]);
        wait_until("it has met the others again", SOON, || sentinel.knows(1, 3));
    }
    run(&watched.urls(), "20s").stdout("ran\n").expect_status(0);
    wait_until("the third misses the replica", SOON, || watched.sentinels[0].misses_a_replica());
    for _ in 0..10 {
        run(&watched.urls(), "0").stdout("ran\n").expect_status(0);
    }
}

#[test]
fn a_replica_with_a_name_and_an_address_is_one_replica() {
    if !has("give Sentinels host names") {
        return;
    }
    let watched = SentinelGroup::start(1, None, None);
    watched.servers[1].redis.send(&[
        "CONFIG",
        "SET",
        "replica-announce-ip",
        "localhost",
        "bind",
        "127.0.0.1 -::1",
    ]);
    watched.servers[1].redis.send(&["CLIENT", "KILL", "TYPE", "master"]);
    let links = || watched.servers[0].redis.query::<String>(&["INFO", "replication"]);
    wait_until("the master knows the name", SOON, || links().contains("ip=localhost"));
    for (sentinel, announces) in watched.sentinels.iter().zip(["no", "yes", "yes"]) {
        sentinel.redis.send(&["SENTINEL", "CONFIG", "SET", "resolve-hostnames", "yes"]);
        sentinel.redis.send(&["SENTINEL", "CONFIG", "SET", "announce-hostnames", announces]);
        sentinel.redis.send(&["SENTINEL", "RESET", MASTER]);
    }
    watched.wait_until_ready(1);
    // Only its id shows that name and address are one server.
    wait_until("each Sentinel has asked the replica for its id", SOON, || {
        watched
            .sentinels
            .iter()
            .all(|one| one.replicas().iter().all(|replica| !replica["runid"].is_empty()))
    });
    run(&watched.urls(), "10s").stdout("ran\n").expect_status(0);
    for _ in 0..10 {
        run(&watched.urls(), "0").stdout("ran\n").expect_status(0);
    }
}

#[test]
fn an_unannounced_replica_must_confirm_until_it_is_known_to_be_dead() {
    if !has("hide a replica") {
        return;
    }
    let watched = SentinelGroup::start_with(&[&["--replica-announced", "no"]], None, None);
    wait_until("the Sentinels hide it", SOON, || {
        watched.sentinels.iter().all(|one| one.replicas().is_empty())
    });
    run(&watched.urls(), "20s").stdout("ran\n").expect_status(0);
    watched.servers[1].pause();
    run(&watched.urls(), "0")
        .stderr_contains("an unannounced replica, which may")
        .expect_status(69);
    run(&watched.urls(), "30s").stdout("ran\n").expect_status(0);
}

#[test]
fn a_hung_replica_with_priority_0_delays_no_lock() {
    let watched = SentinelGroup::start_with(&[&[], &["--replica-priority", "0"]], None, None);
    run(&watched.urls(), "20s").stdout("ran\n").expect_status(0);
    watched.servers[2].pause();
    run(&watched.urls(), "0").stdout("ran\n").expect_status(0);
    // The other way round, it confirms in vain.
    watched.servers[2].resume();
    watched.servers[1].pause();
    let hung = format!("replica 127.0.0.1:{}, which may", watched.servers[1].port());
    run(&watched.urls(), "0").stderr_contains(&hung).expect_status(69);
}

/// For about a second of a manual failover, only the leading Sentinel knows that a replica was
/// promoted. The others show that replica with the role of a master, as they show the old master
/// after a failover.
#[test]
fn a_replica_that_was_just_promoted_must_confirm() {
    let watched = SentinelGroup::start(2, None, None);
    let all_see = |fact: &str, value: &str, count: usize| {
        let sees =
            |one: &Sentinel| one.replicas().iter().filter(|it| it[fact] == value).count() == count;
        watched.sentinels.iter().all(sees)
    };
    wait_until("the Sentinels have asked both replicas", SOON, || {
        all_see("master-host", "127.0.0.1", 2)
    });
    run(&watched.urls(), "20s").stdout("ran\n").expect_status(0);
    watched.servers[1].redis.send(&["REPLICAOF", "NO", "ONE"]);
    wait_until("the Sentinels see its new role", SOON, || all_see("role-reported", "master", 1));
    let promoted = format!("replica 127.0.0.1:{}, which may", watched.servers[1].port());
    run(&watched.urls(), "0").stderr_contains(&promoted).expect_status(69);
}

/// If a second failover soon promotes the old master again, only the leading Sentinel has seen that
/// server replicate. To the others, it still looks as it did after the first failover.
#[test]
fn an_old_master_that_one_sentinel_has_seen_replicate_must_confirm() {
    let mut watched = SentinelGroup::start(2, None, None);
    let port = watched.servers[1].port();
    wait_until_it_sees(&watched.sentinels[0], port, ("master-host", "127.0.0.1"));
    run(&watched.urls(), "20s").stdout("ran\n").expect_status(0);
    promote_for_good(&watched.servers[1]);
    for sentinel in &mut watched.sentinels[1..] {
        sentinel.restart();
        wait_until_it_sees(sentinel, port, ("role-reported", "master"));
    }
    only_the_first_sentinel_objects(&watched);
}

/// A Sentinel asks the replicas for their priority when it begins a failover. The other Sentinels
/// still know the old priority, and keep it because a master reports none.
#[test]
fn a_replica_that_one_sentinel_has_seen_leave_priority_0_must_confirm() {
    let mut watched = SentinelGroup::start_with(&[&["--replica-priority", "0"], &[]], None, None);
    let port = watched.servers[1].port();
    for sentinel in &watched.sentinels {
        wait_until_it_sees(sentinel, port, ("slave-priority", "0"));
    }
    run(&watched.urls(), "20s").stdout("ran\n").expect_status(0);
    promote_for_good(&watched.servers[1]);
    watched.sentinels[0].restart();
    wait_until_it_sees(&watched.sentinels[0], port, ("slave-priority", "100"));
    only_the_first_sentinel_objects(&watched);
}

/// Waits until `sentinel` reports that `fact` of the replica at `port` has `value`.
fn wait_until_it_sees(sentinel: &Sentinel, port: u16, (fact, value): (&str, &str)) {
    wait_until(&format!("a Sentinel reports {fact} {value}"), SOON, || {
        sentinel.knows(2, 3)
            && sentinel
                .replicas()
                .iter()
                .any(|it| it["port"] == port.to_string() && it[fact] == value)
    });
}

/// Makes `replica` a master, and keeps the Sentinels from undoing that.
fn promote_for_good(replica: &Server) {
    replica.redis.send(&["REPLICAOF", "NO", "ONE"]);
    replica.redis.send(&["ACL", "SETUSER", "default", "-replicaof", "-slaveof"]);
}

/// Asserts that the first replica must confirm locks as long as the first Sentinel answers, even if
/// the user has not named that Sentinel, or if its answer comes last.
fn only_the_first_sentinel_objects(watched: &SentinelGroup) {
    let urls = watched.urls();
    let missing = format!("replica 127.0.0.1:{}, which may", watched.servers[1].port());
    let patient = ["-n", "--connect-timeout=60s", "--command-timeout=4s", "--key", KEY, "true"];

    let without_the_first = urls.split_once(' ').expect("three addresses").1;
    for urls in [without_the_first, &watched.urls_with_slow_first_sentinel()] {
        stalls::until_conclusive(|| {
            let began = Instant::now();
            let outcome = at(urls, &patient).finish();
            (outcome.code() != Some(0)
                || stalls::longest_since(began) < STALL_THAT_HIDES_A_SENTINEL)
                .then(|| outcome.stderr_contains(&missing).expect_status(69))
        });
    }

    // A Sentinel that stays silent must not stop all locks.
    watched.stop_sentinel(0);
    for urls in [&urls, without_the_first] {
        run(urls, "0").stdout("ran\n").expect_status(0);
    }
}

#[test]
fn a_slow_name_server_only_delays_the_sentinels() {
    with_slow_name(|| {
        let watched = SentinelGroup::start(0, None, None);
        run(&watched.urls().replace("127.0.0.1", SLOW_NAME), "15s")
            .stdout("ran\n")
            .expect_status(0);
    });
}

#[test]
fn a_job_survives_the_first_sync_of_a_new_replica_in_a_cluster() {
    if !has("tell a replica's offset") {
        return;
    }
    let cluster = Cluster::start(1);
    let (key, master) = (cluster.key_on(0), &cluster.servers[0].redis);
    let args = ["--ttl", "6s", "--key", &key, "--", "sh", "-c", SLEEPS];
    let mut holder = Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(0)).spawn();
    holder.job();
    master.send(&[
        "EVAL",
        "for i = 1, 400 do redis.call('SET', '{' .. KEYS[1] .. '}' .. i, 1) end",
        "1",
        &key,
    ]);
    master.send(&["CONFIG", "SET", "rdb-key-save-delay", "100000"]);
    let new: Server = cluster.add_replica(0);
    wait_until("the master knows two replicas", SOON, || {
        master.query::<String>(&["CLUSTER", "NODES"]).matches("slave ").count() == 2
    });
    // On a new connection it counts the replicas anew.
    master.send(&["CLIENT", "KILL", "TYPE", "normal"]);
    holder.keeps_running(Duration::from_secs(7));
    let info: String = new.redis.query(&["INFO", "replication"]);
    assert!(info.contains("master_link_status:down"), "{info}");
}
