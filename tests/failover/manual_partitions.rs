//! `SENTINEL FAILOVER` needs no majority, so its Sentinel can promote a replica that the others list
//! as down. That replica must then confirm locks. In every other partition it must stay exempt, or
//! healthy jobs would end.

use std::collections::HashMap;

use super::healthy_job::{HealthyJob, OTHER_KEY, assert_grants_locks};
use super::objections::assert_promoted_has_all_locks;
use super::partitions::{SentinelNetwork, Timeouts};
use crate::support::sentinels::{MASTER, Sentinel, at};
use crate::support::server::{SYNCS_AT_ONCE, has};
use crate::support::wait::SOON;
use crate::support::{network, stalls, wait_until};

// The hosts. The client reaches all others in each partition.
const OLD_MASTER: usize = 0;
const OTHER_REPLICA: usize = 1;
/// This replica has the best priority.
const FAVOURITE: usize = 2;
const CLIENT: usize = 3;
const LEADER: usize = 4;
const FOLLOWERS: [usize; 2] = [5, 6];

/// The hosts of the old master, the other replica and the followers.
const MAJORITY: [usize; 4] = [OLD_MASTER, OTHER_REPLICA, FOLLOWERS[0], FOLLOWERS[1]];

struct Group {
    hosts: SentinelNetwork,
    urls: String,
}

impl Group {
    /// Starts the servers and a job, and calls `trial` on the client's host.
    fn with_job<T>(trial: impl FnOnce(&Self, HealthyJob) -> T) -> T {
        let favourite = [["--replica-priority", "1"], SYNCS_AT_ONCE].concat();
        let replicas = [&[][..], &favourite];
        let hosts = SentinelNetwork::start_with_timeouts(&replicas, LEADER..7, Timeouts::Default);
        let urls =
            (LEADER..7).map(|host| hosts.network.address(host)).collect::<Vec<_>>().join(" ");
        let group = Self { hosts, urls };
        group.hosts.network.on(CLIENT, || {
            let call = |args: &[&str]| at(&group.urls, args);
            wait_until("the leader knows the priority", SOON, || {
                group.leader().replicas().iter().any(|it| it["slave-priority"] == "1")
            });
            assert_grants_locks(&call);
            let job = HealthyJob::start(&call, &group.hosts.servers[0], &["--ttl", "45s"]);
            trial(&group, job)
        })
    }

    fn leader(&self) -> &Sentinel {
        &self.hosts.sentinels[0]
    }

    fn followers(&self) -> &[Sentinel] {
        &self.hosts.sentinels[1..]
    }

    fn leader_has(&self, flag: &str) -> bool {
        master_of(self.leader())["flags"].split(',').any(|it| it == flag)
    }

    fn await_silent_replica(&self) {
        wait_until("the followers list a replica as down", SOON, || {
            self.followers().iter().all(Sentinel::misses_a_replica)
        });
    }

    fn request_failover(&self) {
        wait_until("the leader accepts the failover", SOON, || {
            self.leader().redis.try_query::<String>(&["SENTINEL", "FAILOVER", MASTER]).is_ok()
        });
    }

    fn await_new_master(&self) {
        let favourite = self.hosts.network.address(FAVOURITE);
        wait_until("the followers name the new master", SOON, || {
            self.followers().iter().all(|it| master_of(it)["ip"] == favourite)
        });
    }

    /// Asserts that locks are granted while a replica is listed as down, and that `job` survives.
    fn assert_replica_is_exempt(&self, job: HealthyJob, master: usize) {
        self.await_silent_replica();
        assert_grants_locks(&|args| at(&self.urls, args));
        job.assert_survives(&self.hosts.servers[master]);
    }
}

fn master_of(sentinel: &Sentinel) -> HashMap<String, String> {
    sentinel.redis.query(&["SENTINEL", "MASTER", MASTER])
}

#[test]
fn a_manual_failover_to_a_replica_that_most_sentinels_list_as_down_loses_no_lock() {
    if !network::possible() {
        return;
    }
    stalls::until_conclusive(|| {
        Group::with_job(|group, job| {
            group.hosts.network.separate(&[FAVOURITE], &FOLLOWERS);
            group.await_silent_replica();
            assert_promoted_has_all_locks(&group.urls, job, &group.hosts.servers[FAVOURITE], || {
                group.request_failover();
                group.await_new_master();
                group.hosts.network.reunite(&[FAVOURITE], &FOLLOWERS);
            })
        })
    });
}

/// The replica refuses its promotion, so that the failover lasts.
#[test]
fn a_run_that_waits_for_such_a_replica_names_the_sentinel() {
    if !network::possible() {
        return;
    }
    Group::with_job(|group, _job| {
        group.hosts.servers[FAVOURITE].redis.send(&["ACL", "SETUSER", "default", "-@admin"]);
        group.hosts.network.separate(&[FAVOURITE], &MAJORITY);
        group.await_silent_replica();
        group.request_failover();
        let leader = group.hosts.network.address(LEADER);
        let hint = format!("Sentinel {leader}:26379 is carrying out SENTINEL FAILOVER");
        wait_until("a run names the leader", SOON, || {
            at(&group.urls, &["-n", "-k", OTHER_KEY, "true"]).finish().stderr_text().contains(&hint)
        });
    });
}

#[test]
fn a_job_survives_a_replica_that_dies() {
    if network::possible() {
        Group::with_job(|group, job| {
            // There is no reply.
            let _ = group.hosts.servers[FAVOURITE].redis.try_query::<()>(&["SHUTDOWN", "NOSAVE"]);
            group.assert_replica_is_exempt(job, OLD_MASTER);
        });
    }
}

#[test]
fn a_job_survives_a_replica_that_is_cut_off_with_one_sentinel() {
    if network::possible() {
        Group::with_job(|group, job| {
            group.hosts.network.separate(&[FAVOURITE, LEADER], &MAJORITY);
            group.assert_replica_is_exempt(job, OLD_MASTER);
        });
    }
}

#[test]
fn a_job_survives_if_only_one_sentinel_reaches_both_the_master_and_a_replica() {
    if network::possible() {
        Group::with_job(|group, job| {
            group.hosts.network.separate(&[FAVOURITE], &MAJORITY);
            group.assert_replica_is_exempt(job, OLD_MASTER);
        });
    }
}

#[test]
fn a_job_survives_a_minority_that_begins_a_failover_but_cannot_be_elected() {
    if !network::possible() || !has("keep a Sentinel from asking for news") {
        return;
    }
    Group::with_job(|group, job| {
        let leader = &group.leader().redis;
        leader.send(&["SENTINEL", "SET", MASTER, "quorum", "1", "down-after-milliseconds", "4000"]);
        leader.send(&["SENTINEL", "DEBUG", "election-timeout", "180000"]);
        group.hosts.network.separate(&[FAVOURITE, LEADER], &MAJORITY);
        wait_until("the election has begun", SOON, || group.leader_has("failover_in_progress"));
        group.assert_replica_is_exempt(job, OLD_MASTER);
        assert!(group.leader_has("failover_in_progress"));
    });
}

#[test]
fn a_job_survives_a_leader_that_is_cut_off_with_the_old_master_after_the_promotion() {
    if !network::possible() {
        return;
    }
    Group::with_job(|group, job| {
        // The failover stays in `reconf_slaves` until the other replica follows the new master.
        let promoted = &group.hosts.servers[FAVOURITE].redis;
        promoted.send(&["ACL", "SETUSER", "default", "-psync", "-sync"]);
        group.request_failover();
        group.await_new_master();
        let others = [OTHER_REPLICA, FAVOURITE, FOLLOWERS[0], FOLLOWERS[1]];
        group.hosts.network.separate(&[LEADER, OLD_MASTER], &others);
        promoted.send(&["ACL", "SETUSER", "default", "+psync"]);
        group.assert_replica_is_exempt(job, FAVOURITE);
        assert!(group.leader_has("force_failover"));
    });
}
