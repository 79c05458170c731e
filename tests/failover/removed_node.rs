//! If the server in the URL no longer leads to the lock, the other servers of the cluster still do.

use super::healthy_job::HealthyJob;
use crate::support::cluster::Cluster;
use crate::support::jobs::KEY;
use crate::support::lease::assert_renews_on_a_new_connection;
use crate::support::wait::SOON;
use crate::support::{Run, wait_until};

/// Names the replica of the lock's master first, and then lets `spoil` make that replica useless.
fn assert_holder_and_waiter_go_on<T>(spoil: impl FnOnce(&mut Cluster, usize) -> T) {
    let mut cluster = Cluster::start(3);
    let owner = cluster.initial_master_of(KEY);
    let urls = [owner + 3, 0, 1].map(|index| cluster.url(index)).join(" ");
    let call = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", &urls);
    let job = HealthyJob::start(&call, &cluster.servers[0], &["--ttl", "15s"]);
    let mut waiter = call(&["-q", "-w", "1m", "-k", KEY, "echo", "mine"]).spawn();
    wait_until("the waiter is blocked", SOON, || cluster.servers[owner].waiters() == 1);
    let _kept = spoil(&mut cluster, owner + 3);
    assert_renews_on_a_new_connection(&cluster.servers[owner]);
    assert!(waiter.status().is_none());
    job.assert_survives(&cluster.servers[owner]);
    waiter.finish().stdout("mine\n").expect_status(0);
}

#[test]
fn holder_and_waiter_go_on_after_del_node() {
    assert_holder_and_waiter_go_on(Cluster::remove);
}

#[test]
fn holder_and_waiter_go_on_if_the_first_server_has_too_many_clients() {
    assert_holder_and_waiter_go_on(|cluster, index| {
        cluster.servers[index].redis.send(&["CONFIG", "SET", "maxclients", "1"]);
    });
}

#[test]
fn a_waiting_pause_goes_on_after_del_node() {
    let mut cluster = Cluster::start(3);
    let owner = cluster.initial_master_of(KEY);
    let urls = [owner + 3, 0, 1].map(|index| cluster.url(index)).join(" ");
    let call = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", &urls);
    let job = HealthyJob::start(&call, &cluster.servers[0], &[]);
    let mut pause = call(&["pause", "--wait", "1m", KEY]).spawn();
    pause.wait_for_stderr(KEY);
    let _removed = cluster.remove(owner + 3);
    assert_renews_on_a_new_connection(&cluster.servers[owner]);
    job.assert_survives(&cluster.servers[owner]);
    pause.finish().any_output().expect_status(0);
}

#[test]
fn an_alert_does_not_take_a_removed_server_for_a_cluster_without_failed_jobs() {
    let mut cluster = Cluster::start(1);
    let url = cluster.url(3);
    let call = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", &url).finish();
    call(&["-k", KEY, "false"]).expect_status(1);
    call(&["status", "--failed"]).any_output().expect_status(1);
    let _removed = cluster.remove(3);
    call(&["status", "--failed"]).stderr_contains("has left its cluster").expect_status(69);
}
