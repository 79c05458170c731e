//! A replica that is not listed yet must not confirm a lock in place of a listed one.

use std::time::{Duration, Instant};

use super::healthy_job::{HealthyJob, OTHER_KEY, assert_grants_locks};
use crate::support::cluster::Cluster;
use crate::support::jobs::KEY;
use crate::support::sentinels::{MASTER, SentinelGroup, at};
use crate::support::server::has;
use crate::support::wait::SOON;
use crate::support::{Run, Server, in_parallel, trials, wait_until};

/// Keeps `replica` from replicating while it goes on answering, as a partition that resets
/// connections does. A wrong password has that effect.
fn disconnect(replica: &Server) {
    replica.redis.send(&["CONFIG", "SET", "masterauth", "wrong"]);
    replica.redis.send(&["CLIENT", "KILL", "TYPE", "master"]);
}

/// Makes the master list `replica` under `host`.
fn announce(replica: &Server, host: &str, master: &Server) {
    replica.redis.send(&["CONFIG", "SET", "replica-announce-ip", host]);
    replica.redis.send(&["CLIENT", "KILL", "TYPE", "master"]);
    wait_until("the master lists the new address", SOON, || links(master).contains(host));
}

fn links(master: &Server) -> String {
    master.redis.query(&["INFO", "replication"])
}

/// Waits until `master` has `count` replicas that confirm writes. A replica that is listed as online
/// may need another second for that.
fn await_links(master: &Server, count: usize) {
    let mut connection = master.redis.connect().expect("a connection");
    let mut write = redis::pipe();
    write.set("{job}-probe", 1).ignore().cmd("WAIT").arg(count).arg(100);
    wait_until("the replicas confirm a write", SOON, || {
        let (confirmed,): (usize,) = write.query(&mut connection).expect("a reply");
        confirmed == count && links(master).matches("state=online").count() == count
    });
}

#[test]
fn a_replica_that_no_sentinel_lists_confirms_for_no_other() {
    if !has("keep a Sentinel from asking for news") {
        return;
    }
    let mut watched = SentinelGroup::start(2, None, None);
    let urls = watched.urls();
    let call = |args: &[&str]| at(&urls, args);
    let job = HealthyJob::start(&call, &watched.servers[0], &[]);
    watched.sentinels.iter().for_each(|sentinel| sentinel.set_info_period(600_000));
    watched.add_replica(&[]);
    let (master, old) = (&watched.servers[0], &watched.servers[1]);
    await_links(master, 3);
    assert_grants_locks(&call);

    // This is the first step of a failover, of which no Sentinel has heard yet.
    old.redis.send(&["REPLICAOF", "NO", "ONE"]);
    await_links(master, 2);
    call(&["acquire", "-n", "--ttl", "1h", OTHER_KEY])
        .finish()
        .stderr_contains(&format!("replica 127.0.0.1:{}, which may", old.port()))
        .stderr_contains(&format!("has a replica at 127.0.0.1:{}", watched.servers[3].port()))
        .expect_status(69);

    old.redis.send(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
    assert_grants_locks(&call);
    job.assert_survives(master);
}

#[test]
fn a_replica_confirms_although_sentinel_spells_its_address_differently() {
    if !has("give Sentinels host names") {
        return;
    }
    let mut hosts = vec!["localhost"];
    if std::net::TcpListener::bind("[::1]:0").is_ok() {
        hosts.push("0:0:0:0:0:0:0:1");
    }
    let watched = SentinelGroup::start_with(&[&["--bind", "127.0.0.1", "-::1"]], None, None);
    let call = |args: &[&str]| at(&watched.urls(), args);
    for host in hosts {
        announce(&watched.servers[1], host, &watched.servers[0]);
        for sentinel in &watched.sentinels {
            sentinel.redis.send(&["SENTINEL", "CONFIG", "SET", "resolve-hostnames", "yes"]);
            sentinel.set_info_period(500);
            sentinel.redis.send(&["SENTINEL", "RESET", MASTER]);
        }
        watched.wait_until_ready(1);
        assert_ne!(watched.sentinels[0].replicas()[0]["ip"], host);
        HealthyJob::start(&call, &watched.servers[0], &[]).assert_survives(&watched.servers[0]);
    }
}

#[test]
fn a_replica_that_the_cluster_does_not_list_renews_no_lease_for_another() {
    let cluster = Cluster::start(3);
    let owner = cluster.initial_master_of(KEY);
    let (master, replica) = (&cluster.servers[owner], &cluster.servers[owner + 3]);
    let call = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(owner));
    let _newcomer =
        Server::start_on_port(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    let job = HealthyJob::start(&call, master, &[]);
    await_links(master, 2);
    job.assert_survives(master);

    let mut job = HealthyJob::start(&call, master, &["--ttl", "4s"]);
    disconnect(replica);
    job.run.finish().any_output().expect_status(79);
}

#[test]
fn a_replica_of_a_cluster_confirms_from_behind_nat() {
    let cluster = Cluster::start(3);
    let owner = cluster.initial_master_of(KEY);
    let master = &cluster.servers[owner];
    announce(&cluster.servers[owner + 3], "127.0.0.6", master);
    let call = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(owner));
    HealthyJob::start(&call, master, &[]).assert_survives(master);
}

/// The old master replicates from another address than the one at which Sentinel monitors it. So it
/// confirms locks only when a Sentinel has listed it anew, which can take ten seconds.
#[test]
#[ignore = "make test-slow"]
fn slow_a_job_survives_a_failover_from_a_master_with_two_addresses() {
    if !has("listen on a further address") {
        return;
    }
    in_parallel(trials(2), |trial| {
        let watched = SentinelGroup::start(1, None, None);
        let call = |args: &[&str]| at(&watched.urls(), args);
        let old = &watched.servers[0].redis;
        old.send(&[
            "CONFIG",
            "SET",
            "bind",
            "127.0.0.1 127.0.0.2",
            "replica-announce-ip",
            "127.0.0.2",
        ]);
        watched.servers[1].redis.send(&["CONFIG", "SET", "repl-diskless-sync-delay", "5"]);
        let job = HealthyJob::start(&call, &watched.servers[0], &["--ttl", "1m"]);
        // Each trial meets another phase of the Sentinels' ten seconds.
        std::thread::sleep(Duration::from_millis(u64::from(trial) * 830));
        let began = Instant::now();
        watched.fail_over();
        wait_until("locks are granted again", 2 * SOON, || {
            call(&["-n", "-k", OTHER_KEY, "true"]).finish().code() == Some(0)
        });
        println!("trial {trial}: no locks for {:.1?}", began.elapsed());
        job.assert_survives(&watched.servers[1]);
    });
}
