//! A cluster's master accepts a script whose keys share a hash slot, as a single server does. Such
//! a write needs the replica too.

use crate::support::cluster::Cluster;
use crate::support::jobs::SLEEPS;
use crate::support::{Run, Running};

/// A name without a hash tag that has the same hash slot as `NAME:wake`, on the first master.
const NAME: &str = "job-68346";

/// The node timeout is long, so that a replica that hangs stays a candidate.
fn cluster() -> Cluster {
    let cluster = Cluster::start(1);
    cluster.send_to_all("CONFIG SET cluster-node-timeout 120000");
    cluster
}

fn at_master(cluster: &Cluster, args: &[&str]) -> Run {
    Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(0))
}

fn holding(cluster: &Cluster, key: &str) -> Running {
    let mut run = at_master(cluster, &["--ttl", "5m", "-k", key, "-c", SLEEPS]).spawn();
    run.job();
    run
}

/// `redlock-run ARGS KEY`, by a user who may use only `key` itself.
fn without_side_keys(cluster: &Cluster, args: &[&str], key: &str) -> Run {
    cluster.send_to_all(&format!("ACL SETUSER narrow on >pw ~{key} +@all"));
    let url = cluster.url(0).replace("redis://", "redis://narrow:pw@");
    Run::without_url([args, &[key]].concat()).env("REDLOCK_RUN_URL", url)
}

#[track_caller]
fn assert_needs_the_replica(cluster: &Cluster, run: Run) {
    cluster.servers[3].pause();
    run.finish().stderr_contains("did not confirm").expect_status(69);
}

#[test]
fn a_pause_without_side_keys_needs_the_replica() {
    let cluster = cluster();
    let pause = without_side_keys(&cluster, &["pause", "--wait", "2s"], &cluster.key_on(0));
    assert_needs_the_replica(&cluster, pause);
}

#[test]
fn a_stop_without_side_keys_needs_the_replica() {
    let cluster = cluster();
    let key = cluster.key_on(0);
    let _job = holding(&cluster, &key);
    assert_needs_the_replica(
        &cluster,
        without_side_keys(&cluster, &["stop", "--wait", "8s"], &key),
    );
}

#[test]
fn a_forced_release_needs_the_replica_if_the_wake_list_shares_the_hash_slot() {
    let cluster = cluster();
    assert_eq!(cluster.slot_of(NAME), cluster.slot_of(&format!("{NAME}:wake")));
    at_master(&cluster, &["acquire", "--ttl", "1h", NAME]).finish().any_output().expect_status(0);
    assert_needs_the_replica(&cluster, at_master(&cluster, &["release", "--force", NAME]));
}
