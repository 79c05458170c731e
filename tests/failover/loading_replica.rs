//! A replica that loads a full sync confirms nothing, but can finish without its master and then be
//! elected.

use std::time::Duration;

use super::healthy_job::HealthyJob;
use crate::support::cluster::Cluster;
use crate::support::jobs::{Gate, KEY};
use crate::support::server::has;
use crate::support::wait::SOON;
use crate::support::{Run, Server, stalls, wait_until};

fn is_loading(replica: &Server) -> bool {
    replica.redis.query::<String>(&["INFO", "persistence"]).contains("\nloading:1")
}

/// Makes the last server a replica of the master of [`KEY`]. It needs 100 s to load its data.
fn begin_slow_sync(cluster: &Cluster) {
    let replica = &cluster.servers[3];
    let index = cluster.initial_master_of(KEY);
    let master = &cluster.servers[index].redis;
    master.send(&["CONFIG", "SET", "rdbcompression", "no"]);
    let fill = "for i = 1, 10000 do redis.call('SET', '{job}' .. i, string.rep('x', 500)) end";
    master.send(&["EVAL", fill, "1", KEY]);
    replica.redis.send(&["CONFIG", "SET", "key-load-delay", "10000"]);
    replica.redis.send(&["CONFIG", "SET", "loading-process-events-interval-bytes", "1024"]);
    let id: String = master.query(&["CLUSTER", "MYID"]);
    replica.redis.send(&["CLUSTER", "REPLICATE", &id]);
    let knows_it = |server: &Server| {
        server.redis.query::<String>(&["CLUSTER", "NODES"]).contains(&format!("slave {id}"))
    };
    wait_until("all know the replica, which loads", SOON, || {
        is_loading(replica) && cluster.servers[..3].iter().all(knows_it)
    });
}

#[test]
fn a_lock_is_not_granted_twice_if_the_master_dies_while_its_only_replica_loads() {
    if !has("tell a replica's offset") {
        return;
    }
    // The error describes only the last attempt, which a stall can turn into a timeout.
    stalls::until_conclusive(|| {
        refusal_before_the_master_dies().contains("did not confirm").then_some(())
    });
}

/// Asserts that the lock is granted only after the failover. Returns the error from before it.
fn refusal_before_the_master_dies() -> String {
    let mut cluster = Cluster::start(0);
    cluster.add_master();
    let master = cluster.initial_master_of(KEY);
    let url = cluster.url((master + 1) % 3);
    let acquire = |wait| {
        Run::without_url(["acquire", "--url", &url, "--wait", wait, "--ttl", "1h", KEY]).finish()
    };
    begin_slow_sync(&cluster);
    let first = acquire("3s");
    assert!(is_loading(&cluster.servers[3]));
    cluster.servers[master].kill();
    cluster.servers[3].redis.send(&["CONFIG", "SET", "key-load-delay", "0"]);
    acquire("40s").any_output().expect_status(0);
    let refusal = first.stderr_text();
    first.any_output().stdout("").expect_status(69);
    refusal
}

#[test]
fn a_running_job_survives_a_long_sync_of_its_only_replica() {
    if !has("tell a replica's offset") {
        return;
    }
    let mut cluster = Cluster::start(0);
    cluster.add_master();
    let master = &cluster.servers[cluster.initial_master_of(KEY)];
    let call = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(0));
    let mut job = HealthyJob::start(&call, master, &["--ttl", "10s"]);
    begin_slow_sync(&cluster);
    // On a new connection the holder counts the replicas anew.
    master.redis.send(&["CLIENT", "KILL", "TYPE", "normal"]);
    job.run.keeps_running(Duration::from_secs(11));
    job.assert_survives(master);
    assert!(is_loading(&cluster.servers[3]));
}

#[test]
fn steps_join_a_held_lock_while_the_only_replica_loads() {
    if !has("tell a replica's offset") {
        return;
    }
    let mut cluster = Cluster::start(0);
    cluster.add_master();
    let call = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(0));
    let acquired = call(&["acquire", "--ttl", "1h", KEY]).finish();
    let token = acquired.stdout_text().trim_end().to_owned();
    acquired.any_output().expect_status(0);
    let gate = Gate::new(&cluster.servers[0]);
    let nested = format!("echo $$; {}; redlock-run -n --shared -k {{job}}s true", gate.wait());
    let mut reader = call(&["--shared", "-k", "{job}s", "-c", &nested]).spawn();
    reader.job();
    begin_slow_sync(&cluster);
    // A nested reader takes a share of its own, which is a new lock.
    gate.open();
    let nested = format!("redlock-run -n -k {KEY} echo ran");
    for options in
        [&["-c", &nested][..], &["--shared", "echo", "ran"], &["--newest=1", "echo", "ran"]]
    {
        let step = call(&[&["--token", &token, "-k", KEY], options].concat());
        step.finish().any_output().stdout("ran\n").expect_status(0);
    }
    reader.finish().any_output().stderr_contains("full sync").expect_status(69);
    assert!(is_loading(&cluster.servers[3]));
}
