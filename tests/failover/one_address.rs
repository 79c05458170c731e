//! One address, such as a Kubernetes Service, stands for all Sentinels. In these tests it always
//! leads to a Sentinel that is badly informed.

use std::time::{Duration, Instant};

use super::healthy_job::{HealthyJob, assert_grants_locks};
use super::objections::{
    assert_no_lock_is_lost, assert_short_lease_survives, inform_only_the_first_sentinel,
};
use crate::support::jobs::KEY;
use crate::support::sentinels::{MASTER, Sentinel, SentinelGroup, at};
use crate::support::wait::SOON;
use crate::support::{stalls, wait_until};

#[test]
fn a_failover_that_an_unnamed_sentinel_leads_to_a_new_replica_loses_no_lock() {
    assert_no_lock_is_lost(|| {
        let mut watched = SentinelGroup::start(1, None, None);
        inform_only_the_first_sentinel(&watched);
        watched.add_replica(&["--replica-priority", "1"]);
        let urls = watched.urls_of(2..3);
        (watched, urls)
    });
}

#[test]
fn an_old_peer_that_remembers_replaced_sentinels_and_a_removed_replica_stops_no_lock() {
    let mut watched = SentinelGroup::start(2, None, None);
    watched.add_sentinels(3);
    watched.sentinels.truncate(3);
    watched.servers[2].kill();
    for sentinel in &watched.sentinels[1..] {
        sentinel.redis.send(&["SENTINEL", "RESET", MASTER]);
    }
    wait_until("only the first Sentinel remembers", SOON, || {
        watched.sentinels[0].misses_a_replica()
            && watched.sentinels[1..].iter().all(|it| it.knows(1, 3))
    });
    let call = |args: &[&str]| at(&watched.urls_of(2..3), args);
    assert_grants_locks(&call);
    HealthyJob::start(&call, &watched.servers[0], &[]).assert_survives(&watched.servers[0]);
}

#[test]
fn a_running_job_keeps_no_connection_to_a_sentinel() {
    let watched = SentinelGroup::start(1, None, None);
    let call = |args: &[&str]| at(&watched.urls_of(0..1), args);
    let job = HealthyJob::start(&call, &watched.servers[0], &[]);
    let is_asked =
        |it: &Sentinel| it.redis.query::<String>(&["CLIENT", "LIST"]).contains("cmd=sentinel");
    wait_until("the connections are closed", SOON, || !watched.sentinels.iter().any(is_asked));
    job.assert_survives(&watched.servers[0]);
}

#[test]
fn a_peer_that_hangs_ends_no_job_and_delays_no_run_once_it_is_listed_as_down() {
    let watched = SentinelGroup::start(0, None, None);
    watched.stop_sentinel(2);
    assert_short_lease_survives(&watched.urls_of(0..1));
    wait_until("the others miss it", SOON, || {
        watched.sentinels[..2].iter().all(|it| it.misses_peers(1))
    });
    for urls in [watched.urls_of(0..1), watched.urls_of(0..2)] {
        // The wait for that peer alone would take 250 ms.
        stalls::assert_once_within("a run", Duration::from_millis(250), || {
            let began = Instant::now();
            at(&urls, &["-n", "-k", KEY, "true"]).finish().expect_status(0);
            began
        });
    }
}
