//! If the server in the URL no longer leads to the lock, the other servers of the cluster still do.

use super::healthy_job::HealthyJob;
use crate::support::cluster::Cluster;
use crate::support::jobs::KEY;
use crate::support::lease::assert_renews_on_a_new_connection;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, wait_until};

/// Names the replica of the lock's master first, and then lets `spoil` make that replica useless.
fn assert_holder_and_waiter_go_on<T>(spoil: impl FnOnce(&mut Cluster, usize) -> T) {
    let mut cluster = Cluster::start(3);
    let owner = cluster.initial_master_of(KEY);
    let urls = [owner + 3, 0, 1].map(|index| cluster.url(index)).join(" ");
    let call = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", &urls);
    let job = HealthyJob::start(&call, &cluster.servers[0], &["--ttl", "15s"]);
    let mut waiter = call(&["-q", "-w", "1m", "-k", KEY, "echo", "mine"]).spawn();
    // The count of blocked clients would include the holder while its replica confirms a renewal.
    wait_until("the waiter is blocked", SOON, || cluster.servers[owner].redis.calls("blpop") > 0);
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

/// Until its master has answered, a run knows the cluster's servers only from merging its addresses.
#[test]
fn a_run_that_has_not_reached_its_master_yet_goes_on_after_del_node() {
    let (mut cluster, dir) = (Cluster::start(3), JobDir::new());
    let owner = cluster.initial_master_of(KEY);
    let urls = [owner + 3, 0, 1].map(|index| cluster.url(index)).join(" ");
    cluster.servers[owner].redis.send(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    // The first address misses the first attempt, but answers in time for the merge.
    cluster.servers[owner + 3].redis.send(&["CLIENT", "PAUSE", "100"]);
    let run = Run::without_url(["-q", "-w", "15s", "-k", KEY, "echo", "mine"]);
    let run =
        run.env("REDLOCK_RUN_URL", &urls).env("REDLOCK_RUN_DEBUG_LOG", dir.path().join("log"));
    let mut run = run.spawn();
    wait_until("the run has merged its addresses", SOON, || {
        dir.has("log") && dir.read("log").matches("timed out").count() > 1
    });
    let _removed = cluster.remove(owner + 3);
    cluster.servers[owner].redis.send(&["CLIENT", "KILL", "TYPE", "normal"]);
    cluster.servers[owner].redis.send(&["CLIENT", "UNPAUSE"]);
    run.finish().stdout("mine\n").any_output().expect_status(0);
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
