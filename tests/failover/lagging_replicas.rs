//! A holder allows for replicas that confirm late, and for those that its master does not have yet.

use std::time::{Duration, Instant};

use super::healthy_job::HealthyJob;
use crate::support::cluster::Cluster;
use crate::support::jobs::{Gate, KEY};
use crate::support::lease::await_renewal;
use crate::support::sentinels::{SentinelGroup, at};
use crate::support::wait::SOON;
use crate::support::{Run, Server, stalls, wait_until};

/// With this lease, renewals are 3 s apart at the fast pace, and 13 s at the slow one.
fn assert_renews_at_the_fast_pace(call: &dyn Fn(&[&str]) -> Run, master: &Server) {
    let _job = HealthyJob::start(call, master, &["--ttl", "45s"]);
    await_renewal(master);
    let renewed = Instant::now();
    await_renewal(master);
    stalls::assert_within("time between renewals", renewed, Duration::from_secs(7));
}

#[test]
fn a_job_in_a_cluster_without_replicas_renews_at_the_fast_pace() {
    let cluster = Cluster::start(0);
    let call = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(0));
    assert_renews_at_the_fast_pace(&call, &cluster.servers[cluster.initial_master_of(KEY)]);
}

#[test]
fn a_job_under_sentinel_without_replicas_renews_at_the_fast_pace() {
    let group = SentinelGroup::start(0, None, None);
    assert_renews_at_the_fast_pace(&|args| at(&group.urls(), args), &group.servers[0]);
}

#[test]
fn a_release_that_a_replica_confirms_late_needs_no_warning() {
    let cluster = Cluster::start_with(1, &["--cluster-node-timeout", "15000"]);
    let (key, gate) = (cluster.key_on(0), Gate::new(&cluster.servers[0]));
    let script = format!("echo $$; {}", gate.wait());
    let args = ["-q", "--ttl", "10m", "--command-timeout", "2s", "-k", &key, "-c", &script];
    let mut run = Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(0)).spawn();
    run.job();
    cluster.servers[3].pause();
    gate.open();
    run.keeps_running(Duration::from_secs(3));
    cluster.servers[3].resume();
    run.finish().stdout(run.stdout_so_far()).expect_status(0);
}

#[test]
fn a_release_needs_no_warning_if_the_master_hangs_only_after_its_reply() {
    let cluster = Cluster::start_with(1, &["--cluster-node-timeout", "15000"]);
    let (master, replica) = (&cluster.servers[0], &cluster.servers[3]);
    let (key, gate) = (cluster.key_on(0), Gate::new(master));
    let script = format!("echo $$; {}", gate.wait());
    let args = ["-q", "--ttl", "10m", "--command-timeout", "2s", "-k", &key, "-c", &script];
    let mut run = Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(0)).spawn();
    run.job();
    replica.pause();
    gate.open();
    wait_until("the master has released the lock", SOON, || !master.redis.exists(&key));
    wait_until("the master waits for its replica", SOON, || master.waiters() == 1);
    master.pause();
    run.keeps_running(Duration::from_secs(3));
    replica.resume();
    master.resume();
    run.finish().stdout(run.stdout_so_far()).expect_status(0);
}

/// The node in the URL hangs too, so the undo arrives only if it goes straight to the master.
#[test]
fn a_grant_whose_confirmation_times_out_is_undone_without_a_new_redirection() {
    let cluster = Cluster::start_with(1, &["--cluster-node-timeout", "15000"]);
    let (master, key) = (&cluster.servers[0], cluster.key_on(0));
    cluster.servers[3].pause();
    let args = ["-n", "--ttl", "10m", "--command-timeout", "4s", "-k", &key, "echo", "ran"];
    let mut run = Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(1)).spawn();
    wait_until("the master waits for its replica", SOON, || master.waiters() == 1);
    assert!(master.redis.exists(&key));
    master.pause();
    cluster.servers[1].pause();
    run.finish().stderr_contains("timed out").expect_status(69);
    cluster.servers.iter().for_each(Server::resume);
    wait_until("the lock is free", SOON, || !master.redis.exists(&key));
}
