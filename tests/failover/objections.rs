//! The Sentinel that leads a failover may know more than the majority, so a run waits briefly for
//! the other Sentinels. That wait must be long enough to lose no lock, and too short to end a job.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::healthy_job::{HealthyJob, OTHER_KEY, assert_grants_locks};
use crate::support::jobs::{KEY, retry_if_stalled};
use crate::support::sentinels::{MASTER, STALL_THAT_HIDES_A_SENTINEL, Sentinel, SentinelGroup, at};
use crate::support::server::has;
use crate::support::wait::SOON;
use crate::support::{JobDir, Server, stalls, wait_until};

#[test]
fn a_failover_to_a_new_replica_loses_no_lock() {
    assert_no_lock_is_lost(|| {
        let mut watched = SentinelGroup::start(1, None, None);
        inform_only_the_first_sentinel(&watched);
        watched.add_replica(&["--replica-priority", "1"]);
        let urls = watched.urls_with_slow_first_sentinel();
        (watched, urls)
    });
}

#[test]
fn a_failover_to_a_replica_that_had_priority_0_loses_no_lock() {
    assert_no_lock_is_lost(|| {
        let watched = with_replica_of_priority_0(3);
        raise_priority(&watched);
        let urls = watched.urls_with_slow_first_sentinel();
        (watched, urls)
    });
}

#[test]
fn an_unnamed_sentinel_can_object_while_a_named_one_hangs() {
    assert_no_lock_is_lost(|| {
        let watched = with_replica_of_priority_0(4);
        raise_priority(&watched);
        watched.stop_sentinel(3);
        let urls = watched.urls_of(1..4);
        (watched, urls)
    });
}

/// Such a name could hide a cluster, and the answer that there is none must not replace the
/// Sentinels' list of replicas.
#[test]
fn a_lock_with_a_hash_tag_needs_its_confirmation_while_another_replica_is_exempt() {
    let watched = with_replica_of_priority_0(3);
    watched.cut_off_replicas();
    let outcome = at(&watched.urls(), &["-n", "-k", OTHER_KEY, "echo", "ran"]).finish();
    outcome.stderr_contains("did not confirm the lock").expect_status(69);
}

#[test]
fn a_short_lease_survives_a_hung_sentinel_with_a_long_connect_timeout() {
    let watched = with_replica_of_priority_0(3);
    watched.stop_sentinel(0);
    assert_short_lease_survives(&watched.urls());
}

#[test]
fn a_short_lease_survives_a_named_and_an_unnamed_sentinel_that_hang() {
    let watched = with_replica_of_priority_0(4);
    watched.stop_sentinel(0);
    watched.stop_sentinel(3);
    assert_short_lease_survives(&watched.urls_of(0..3));
}

/// One objection is final, so the hung Sentinel's answer could not exempt the replica.
#[test]
fn a_short_lease_survives_a_hung_sentinel_while_the_others_disagree_on_a_priority() {
    if !has("keep a Sentinel from asking for news") {
        return;
    }
    let mut watched = with_replica_of_priority_0(3);
    // While this replica is exempt, each renewal asks the Sentinels.
    watched.add_replica(&["--replica-priority", "0"]);
    for sentinel in &watched.sentinels {
        wait_for_priority(sentinel, &watched.servers[3], "0");
    }
    raise_priority(&watched);
    wait_for_priority(&watched.sentinels[0], &watched.servers[2], "1");
    watched.stop_sentinel(2);
    assert_short_lease_survives(&watched.urls());
}

/// Asserts that the wait for the Sentinels shrinks with the lease, and that renewals succeed in spite
/// of that wait. These are two runs, because a lease that is short enough to shorten the wait leaves
/// a renewal only about 100 ms to spare, which a few short delays on a busy machine use up.
pub(super) fn assert_short_lease_survives(urls: &str) {
    let run = |ttl, seconds| {
        // The timeouts are long, so that no job survives if a renewal waits for one of them.
        let timeouts = ["--wait=20s", "--connect-timeout=10s", "--command-timeout=5s"];
        at(urls, &[&timeouts[..], &[ttl, "-k", KEY, "sleep", seconds]].concat())
    };
    // The wait is 125 ms. Two such waits, or one that ignores the lease, would take 250 ms. A busy
    // machine can only lengthen a look-up, so a single short one is proof.
    wait_until("a look-up takes less than 250 ms", SOON, || {
        let dir = JobDir::new();
        let logged = run("--ttl=1s", "0").env("REDLOCK_RUN_DEBUG_LOG", dir.path().join("log"));
        let outcome = logged.finish();
        outcome.check(matches!(outcome.code(), Some(0 | 79)), "a lock that was granted");
        let log = dir.read("log");
        let took =
            log.lines().find_map(|line| line.split_once("the lookup took ")).expect("a line").1;
        took.strip_suffix("ms").is_some_and(|ms| ms.parse().is_ok_and(|ms: u32| ms < 250))
    });
    // A renewal has about 450 ms left after its wait for the Sentinels, and then time for a retry.
    if let Some(outcome) =
        retry_if_stalled(Duration::from_millis(450), || run("--ttl=3s", "3").finish())
    {
        outcome.any_output().expect_status(0);
    }
}

/// Starts a group in which all `sentinels` know that the second replica has priority 0.
fn with_replica_of_priority_0(sentinels: usize) -> SentinelGroup {
    let mut watched = SentinelGroup::start_with(&[&[], &["--replica-priority", "0"]], None, None);
    watched.add_sentinels(sentinels - 3);
    for sentinel in &watched.sentinels {
        wait_for_priority(sentinel, &watched.servers[2], "0");
    }
    watched
}

fn raise_priority(watched: &SentinelGroup) {
    inform_only_the_first_sentinel(watched);
    watched.servers[2].redis.send(&["CONFIG", "SET", "replica-priority", "1"]);
}

/// Prolongs the ten seconds by which one Sentinel can be ahead of the others.
pub(super) fn inform_only_the_first_sentinel(watched: &SentinelGroup) {
    for (index, sentinel) in watched.sentinels.iter().enumerate() {
        sentinel.set_info_period(if index == 0 { 2000 } else { 600_000 });
    }
}

fn wait_for_priority(sentinel: &Sentinel, replica: &Server, priority: &str) {
    let port = replica.port().to_string();
    wait_until("a Sentinel knows the replica's priority", SOON, || {
        sentinel.replicas().iter().any(|it| it["port"] == port && it["slave-priority"] == priority)
    });
}

/// Asserts that the second replica has every lock that was granted during a failover to it, and
/// that a job survives. `set_up` returns a group in which that replica has priority 1, and the URLs to use.
///
/// Jobs would hide a lost lock, because they end before the new master grants anything.
pub(super) fn assert_no_lock_is_lost(set_up: impl Fn() -> (SentinelGroup, String)) {
    if !has("keep a Sentinel from asking for news") {
        return;
    }
    stalls::until_conclusive(|| {
        let (watched, urls) = set_up();
        let promoted = &watched.servers[2];
        wait_for_priority(&watched.sentinels[0], promoted, "1");
        let call = |args: &[&str]| at(&urls, args);
        let job = HealthyJob::start(&call, promoted, &["--ttl", "45s"]);
        assert_promoted_has_all_locks(&urls, job, promoted, || fail_over_to(&watched, promoted))
    });
}

/// Asserts that `promoted` has every lock that was granted during `failover`, and that `job` survives.
/// Returns `None` if a stall of the machine explains a lost lock.
pub(super) fn assert_promoted_has_all_locks(
    urls: &str,
    job: HealthyJob,
    promoted: &Server,
    failover: impl FnOnce() + Send,
) -> Option<()> {
    let granted = acquire_during(urls, failover);
    let lost: Vec<_> = granted.iter().filter(|it| !promoted.redis.exists(&it.key)).collect();
    let tally = format!("{} of {} locks were lost", lost.len(), granted.len());
    assert!(lost.iter().all(|it| it.stall >= STALL_THAT_HIDES_A_SENTINEL), "{tally}");
    println!("{tally}");
    assert_grants_locks(&|args| at(urls, args));
    job.assert_survives(promoted);
    lost.is_empty().then_some(())
}

fn fail_over_to(watched: &SentinelGroup, replica: &Server) {
    wait_until("the first Sentinel accepts the failover", SOON, || {
        watched.sentinels[0].redis.try_query::<String>(&["SENTINEL", "FAILOVER", MASTER]).is_ok()
    });
    wait_until("three Sentinels name the new master", SOON, || {
        watched.sentinels[..3].iter().all(|it| it.master_port() == Some(replica.port()))
    });
}

struct Grant {
    key: String,
    /// The longest stall of the machine while `acquire` ran.
    stall: Duration,
}

/// Takes one lock after the other for an hour. Begins `operation` once a lock has been granted, and
/// stops when it is over.
fn acquire_during(urls: &str, operation: impl FnOnce() + Send) -> Vec<Grant> {
    let granted = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        let operator = scope.spawn(|| {
            wait_until("a lock is granted", SOON, || !granted.lock().unwrap().is_empty());
            operation();
        });
        for number in (0..u32::MAX).take_while(|_| !operator.is_finished()) {
            let (key, began) = (format!("probe-{number}"), Instant::now());
            let outcome = at(urls, &["acquire", "-n", "--ttl", "1h", &key]).finish();
            outcome.check(matches!(outcome.code(), Some(0 | 69)), "a grant or an outage");
            if outcome.code() == Some(0) {
                granted.lock().unwrap().push(Grant { key, stall: stalls::longest_since(began) });
            }
        }
    });
    granted.into_inner().unwrap()
}
