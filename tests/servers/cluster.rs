//! A Redis Cluster: any of its addresses is enough.

use std::time::Duration;

use nix::sys::signal::Signal::SIGTERM;

use crate::support::cluster::Cluster;
use crate::support::flavour::Flavour;
use crate::support::jobs::{KEY, SLEEPS};
use crate::support::wait::{SOON, stays};
use crate::support::{Mode, Proxy, Run, Server, wait_until};

/// `redlock-run OPTIONS --key KEY -- sh -c SCRIPT`, given only the first server's address.
fn run(cluster: &Cluster, key: &str, options: &[&str], script: &str) -> Run {
    let job = ["--key", key, "--", "sh", "-c", script];
    Run::without_url(options.iter().chain(&job)).env("REDLOCK_RUN_URL", cluster.url(0))
}

/// Braces in a key can form a hash tag, which decides the slot. Those in `a}b` and `{}x` do not.
#[test]
fn a_lock_is_held_waited_for_and_released_with_any_hash_tag() {
    let cluster = Cluster::start(0);
    for key in ["job", "{a}b", "a}b", "{}x"] {
        let mut holder = run(&cluster, key, &[], SLEEPS).spawn();
        holder.job();
        let mut waiter = run(&cluster, key, &[], "echo mine").spawn();
        let master = &cluster.servers[cluster.initial_master_of(key)];
        wait_until("the waiter blocks at the key's master", SOON, || master.waiters() == 1);
        run(&cluster, key, &["-n"], "true").finish().stderr_contains("held by").expect_status(75);
        holder.signal(SIGTERM);
        waiter.finish().stdout("mine\n").expect_status(0);
        assert!(!master.redis.exists(key));
    }
    let listed = Run::without_url(["status"]).env("REDLOCK_RUN_URL", cluster.url(1)).finish();
    listed.check(listed.stdout_text().lines().count() == 4, "all four locks to be listed");
    listed.any_output().expect_status(0);
}

#[test]
fn nested_runs_once_per_and_slots_work_in_a_cluster() {
    let cluster = Cluster::start(0);
    let inner = "redlock-run -n --key job -- echo inner";
    run(&cluster, KEY, &[], inner).finish().stdout("inner\n").expect_status(0);
    run(&cluster, "nightly", &["--once-per", "1h"], "echo ran")
        .finish()
        .stdout("ran\n")
        .expect_status(0);
    run(&cluster, "nightly", &["--once-per", "1h"], "echo ran").finish().expect_status(0);
    let slots = ["--slots", "2"];
    let mut holders: Vec<_> =
        (0..2).map(|_| run(&cluster, "few", &slots, SLEEPS).spawn()).collect();
    for holder in &mut holders {
        holder.job();
    }
    run(&cluster, "few", &["-n", "--slots", "2"], "true").finish().any_output().expect_status(75);
    let mut waiter = run(&cluster, "few", &slots, "echo mine").spawn();
    // Longer than a waiter blocks on any one slot.
    stays("the third run waits", Duration::from_millis(1500), || waiter.status().is_none());
    holders[1].signal(SIGTERM);
    waiter.finish().stdout("mine\n").expect_status(0);
}

#[test]
fn a_job_keeps_its_lock_when_the_hash_slot_migrates() {
    let cluster = Cluster::start(0);
    let mut holder = run(&cluster, KEY, &["--ttl", "3s"], SLEEPS).spawn();
    holder.job();
    let new = (cluster.initial_master_of(KEY) + 1) % 3;
    cluster.move_slot(KEY, new);
    let target = &cluster.servers[new].redis;
    let before = target.calls("pexpire");
    wait_until("the lock is renewed on the new master", SOON, || target.calls("pexpire") > before);
    holder.signal(SIGTERM);
    holder.finish().any_output().expect_signal(SIGTERM);
    assert!(!cluster.keys().contains(&KEY.to_owned()));
}

/// During a migration, a server that has only some of the lock's keys replies TRYAGAIN.
#[test]
fn acquire_and_release_retry_while_the_hash_slot_migrates() {
    if !Flavour::Redis7.needed_to("reply TRYAGAIN on the old master") {
        return;
    }
    let cluster = Cluster::start(0);
    let (old, new) = (cluster.initial_master_of(KEY), (cluster.initial_master_of(KEY) + 1) % 3);
    let source = &cluster.servers[old].redis;
    let slot = source.query::<u16>(&["CLUSTER", "KEYSLOT", KEY]).to_string();
    let target_id: String = cluster.servers[new].redis.query(&["CLUSTER", "MYID"]);
    let start_migration = || source.send(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &target_id]);
    let cancel_migration = || source.send(&["CLUSTER", "SETSLOT", &slot, "STABLE"]);
    run(&cluster, KEY, &[], "true").finish().expect_status(0);

    start_migration();
    run(&cluster, KEY, &["-n"], "true").finish().stderr_contains("TRYAGAIN").expect_status(69);
    let mut waiter = run(&cluster, KEY, &["-v", "-w", "60s"], SLEEPS).spawn();
    waiter.wait_for_stderr("TRYAGAIN");
    cancel_migration();
    waiter.job();

    start_migration();
    source.send(&["CONFIG", "RESETSTAT"]);
    waiter.signal(SIGTERM);
    wait_until("the release is refused", SOON, || {
        source.query::<String>(&["INFO", "errorstats"]).contains("TRYAGAIN")
    });
    stays("the run retries the release", Duration::from_millis(500), || waiter.status().is_none());
    cancel_migration();
    waiter.finish().any_output().expect_signal(SIGTERM);
    assert!(!source.exists(KEY));
}

/// Kills the first master and promotes its replica.
fn fail_over_first_master(cluster: &mut Cluster) {
    cluster.servers[0].kill();
    // Forces the failover instead of waiting for the election.
    cluster.servers[3].redis.send(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
}

#[test]
fn a_job_survives_the_failure_of_its_only_configured_server() {
    let mut cluster = Cluster::start(1);
    let key = cluster.key_on(0);
    let mut holder = run(&cluster, &key, &["--ttl", "10s"], SLEEPS).spawn();
    holder.job();
    fail_over_first_master(&mut cluster);
    holder.keeps_running(Duration::from_secs(12));
    holder.signal(SIGTERM);
    holder.finish().any_output().expect_signal(SIGTERM);
    assert!(!cluster.servers[3].redis.exists(&key), "the lock must be released on the new master");
}

/// Several addresses normally form a quorum. In a cluster, they all lead to the key's master.
#[test]
fn several_addresses_of_a_cluster_are_one_node_and_some_may_be_dead() {
    let mut cluster = Cluster::start(1);
    let key = cluster.key_on(0);
    let urls = (0..3).map(|index| cluster.url(index)).collect::<Vec<_>>().join(" ");
    let on = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", &urls);
    for _ in 0..2 {
        let mut holder = on(&["--key", &key, "--", "sh", "-c", SLEEPS]).spawn();
        holder.job();
        on(&["-n", "--key", &key, "--", "true"])
            .finish()
            .stderr_contains("held by")
            .expect_status(75);
        on(&["status", &key]).finish().any_output().expect_status(0);
        holder.signal(SIGTERM);
        holder.finish().any_output().expect_signal(SIGTERM);
        let token = on(&["acquire", "--ttl", "60s", &key]).finish();
        let token = token.stdout_text().trim().to_owned();
        on(&["release", "--token", &token, &key]).finish().expect_status(0);
        on(&["release", "--token", &token, &key]).finish().any_output().expect_status(79);
        let listed = on(&["status"]).finish();
        listed.check(listed.stdout_text().contains(&key), "the lock to be listed");
        if cluster.servers[3].redis.query::<String>(&["INFO"]).contains("role:slave") {
            fail_over_first_master(&mut cluster);
        }
    }
}

/// A hash tag puts all keys of a lock on one server, which then replies like a standalone Redis.
#[test]
fn an_unresponsive_replica_is_noticed_when_the_key_has_a_hash_tag() {
    let cluster = Cluster::start(1);
    let key = format!("{{{}}}", cluster.key_on(0));
    // A new replica needs a moment for its first answer.
    run(&cluster, &key, &["-w", "20s"], "true").finish().expect_status(0);
    cluster.servers[3].pause();
    let outcome = run(&cluster, &key, &["-n"], "true").finish();
    outcome.stderr_contains("did not confirm the lock").expect_status(69);
}

#[test]
fn a_run_waits_while_two_servers_send_it_to_each_other() {
    let cluster = Cluster::start(0);
    let (key, owner) = (cluster.key_on(0), &cluster.servers[0].redis);
    let slot = owner.query::<u16>(&["CLUSTER", "KEYSLOT", &key]).to_string();
    let assign_to = |index: usize| {
        let id: String = cluster.servers[index].redis.query(&["CLUSTER", "MYID"]);
        owner.send(&["CLUSTER", "SETSLOT", &slot, "NODE", &id]);
    };
    assign_to(1);
    let mut waiter = run(&cluster, &key, &["-v", "-w", "30s"], "echo ran").spawn();
    waiter.wait_for_stderr("MOVED");
    assign_to(0);
    waiter.finish().stdout("ran\n").any_output().expect_status(0);
}

#[test]
fn a_message_names_the_server_that_has_failed() {
    let mut cluster = Cluster::start(0);
    let key = cluster.key_on(1);
    cluster.servers[1].kill();
    let expected = format!("cannot reach Redis at 127.0.0.1:{}:", cluster.servers[1].port());
    run(&cluster, &key, &["-n"], "true").finish().stderr_contains(&expected).expect_status(69);
}

#[test]
fn several_addresses_of_a_slow_cluster_are_one_node() {
    let cluster = Cluster::start(0);
    let proxies = [0, 1].map(|index| Proxy::on_port(&cluster.servers[index]));
    for proxy in &proxies {
        proxy.set(Mode::Delay(Duration::from_millis(400)));
    }
    let call = |args: &[&str]| {
        Run::without_url([&args[..1], &["--command-timeout", "10s"], &args[1..]].concat())
            .env("REDLOCK_RUN_URL", format!("{} {}", proxies[0].url(), proxies[1].url()))
            .finish()
    };
    call(&["--key=job", "--", "true"]).expect_status(0);

    // Subcommands merge the addresses before any reply has shown that they belong to a cluster.
    for keys in [&["job"][..], &["job", "other"]] {
        let acquired = call(&[&["acquire", "--ttl", "5m", "--wait", "1m"], keys].concat());
        let token = acquired.stdout_text().trim().to_owned();
        acquired.any_output().expect_status(0);
        call(&[&["release", "--token", &token], keys].concat()).expect_status(0);
    }
}

/// The second address grants the first attempt. The first address, which is the one that is kept,
/// redirects its undoing.
#[test]
fn a_reader_with_several_addresses_leaves_no_share_behind() {
    let cluster = Cluster::start(0);
    let (key, slow) = (cluster.key_on(1), Proxy::on_port(&cluster.servers[0]));
    slow.set(Mode::Delay(Duration::from_millis(60)));
    Run::without_url(["--shared", "--ttl", "10m", "--key", &key, "--", "true"])
        .env("REDLOCK_RUN_URL", format!("{} {}", slow.url(), cluster.url(1)))
        .finish()
        .expect_status(0);
    assert!(!cluster.servers[1].redis.exists(&key), "a share of the first attempt is left");
}

/// The run asks the master of the first slot for a pause, so its connection is no longer at the
/// master of its own slot.
#[test]
fn a_run_that_meets_a_pause_gives_its_further_slot_back() {
    let cluster = Cluster::start(0);
    Run::without_url(["pause", "--for", "10m", "pool"])
        .env("REDLOCK_RUN_URL", cluster.url(0))
        .finish()
        .any_output()
        .expect_status(0);
    for slot in 2..=6 {
        run(&cluster, "pool", &["-n", "--slots", "6", "--ttl", "10m"], "true")
            .env("REDLOCK_RUN_SLOT", slot.to_string())
            .finish()
            .stderr_contains("paused")
            .expect_status(75);
    }
    let is_further_slot =
        |key: &String| key.strip_prefix("pool:slot:").is_some_and(|rest| !rest.contains(':'));
    assert_eq!(cluster.keys().into_iter().find(is_further_slot), None);
}

#[test]
fn a_job_keeps_its_lock_when_one_of_three_nodes_first_turns_out_to_be_a_cluster_in_a_renewal() {
    let (cluster, servers) = (Cluster::start(0), [Server::start(), Server::start()]);
    // This server redirects each request for the lock.
    let proxy = Proxy::on_port(&cluster.servers[(cluster.initial_master_of("job") + 1) % 3]);
    proxy.set(Mode::Reset);
    let urls = format!("{} {} {}", servers[0].url(), servers[1].url(), proxy.url());
    let line = ["--ttl", "4s", "-k", "job", "--", "sh", "-c", "echo $$; sleep 6"];
    let mut run = Run::without_url(line).env("REDLOCK_RUN_URL", urls).spawn();
    run.job();
    proxy.set(Mode::Pass);
    run.finish().any_output().expect_status(0);
}
