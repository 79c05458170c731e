//! `--sentinel`: finding the master, and keeping locks safe during a failover.

use std::time::Duration;

use crate::support::jobs::{Gate, KEY, SLEEPS};
use crate::support::sentinels::{MASTER, SentinelGroup};
use crate::support::wait::{SOON, stays};
use crate::support::{Run, in_parallel, trials, wait_until};

/// `redlock-run --key job OPTIONS -- sh -c SCRIPT`, configured to use the Sentinels.
fn run(watched: &SentinelGroup, options: &[&str], script: &str) -> Run {
    let job = ["--", "sh", "-c", script];
    let run =
        Run::without_url(["--key", KEY, "--sentinel", MASTER].iter().chain(options).chain(&job));
    run.env("REDLOCK_RUN_URL", watched.urls())
}

#[test]
fn holder_and_waiter_survive_a_failover() {
    for _ in 0..trials(1) {
        let watched = SentinelGroup::start(2, None, None);
        let gate = Gate::new(&watched.servers[0]);
        let mut holder =
            run(&watched, &["--ttl", "20s"], &format!("echo $$; {}", gate.wait())).spawn();
        holder.job();
        let mut waiter = run(&watched, &[], "echo mine").spawn();
        wait_until("the waiter is blocked", SOON, || watched.servers[0].waiters() == 1);
        watched.fail_over();
        let new_master = &watched.servers[watched.master().expect("a master")].redis;
        assert!(new_master.exists(KEY), "the lock was not replicated");
        stays("the waiter keeps waiting", Duration::from_secs(2), || waiter.status().is_none());
        gate.open();
        holder.finish().any_output().expect_status(0);
        waiter.finish().stdout("mine\n").expect_status(0);
    }
}

/// Six clients compete for the lock throughout. In every second trial, replication is cut off 5 s
/// before the failover. Each job also locks a file, which detects overlaps.
#[test]
fn jobs_never_overlap_during_a_failover() {
    in_parallel(trials(2), |trial| {
        let watched = SentinelGroup::start(2, None, None);
        let dir = watched.servers[0].dir();
        let job = "flock -n alone sleep $(awk -v n=$$ 'BEGIN { print n % 20 ? 0.02 : 2 }') || echo overlap";
        let script = format!(
            "until [ -e stop ]; do redlock-run -q --ttl 8s -w 60s --key {KEY} --sentinel {MASTER} -- \
             sh -c \"$JOB\" && echo done; done"
        );
        let client = || {
            Run::of("sh", ["-c", &script]).env("JOB", job).env("REDLOCK_RUN_URL", watched.urls())
        };
        let mut clients: Vec<_> = (0..6).map(|_| client().in_dir(dir).spawn()).collect();
        clients[0].wait_for_stdout("done");
        if trial % 2 == 1 {
            watched.cut_off_replicas();
            std::thread::sleep(Duration::from_secs(5));
        }
        watched.fail_over();
        let before = clients.iter().map(|client| client.stdout_so_far().len()).sum::<usize>();
        wait_until("more jobs have run after the failover", Duration::from_secs(30), || {
            clients.iter().map(|client| client.stdout_so_far().len()).sum::<usize>() > before + 100
        });
        std::fs::write(dir.join("stop"), "").expect("a file");
        let jobs: usize = clients
            .iter_mut()
            .map(|client| {
                let outcome = client.finish();
                outcome.check(!outcome.stdout_text().contains("overlap"), "one job at a time");
                outcome.stdout_text().lines().count()
            })
            .sum();
        println!("failover {trial}: {jobs} jobs");
    });
}

/// The old master still replies, but after a failover new runs would use a replica that lacks its
/// locks.
#[test]
fn a_master_cut_off_from_its_replicas_neither_grants_nor_renews_locks() {
    for _ in 0..trials(1) {
        let watched = SentinelGroup::start(2, None, None);
        let mut holder = run(&watched, &["--ttl", "4s"], SLEEPS).spawn();
        let job = holder.job();
        watched.cut_off_replicas();
        run(&watched, &["-n"], "echo ran").finish().any_output().expect_status(75);
        // No replica confirms the holder's renewals.
        holder.finish().any_output().expect_status(79);
        assert!(job.is_dead());
        let outcome = run(&watched, &["-n"], "echo ran").finish();
        outcome.stderr_contains("did not confirm the lock").expect_status(69);
        watched.fail_over();
        run(&watched, &["-w", "20s"], "echo ran").finish().any_output().expect_status(0);
    }
}

/// The wait limits expire at different stages of waiting for the replica's confirmation.
#[test]
fn a_lock_that_no_replica_confirms_is_released() {
    let watched = SentinelGroup::start(1, None, None);
    watched.cut_off_replicas();
    for wait in ["300ms", "1s", "1700ms", "2300ms"] {
        run(&watched, &["-w", wait], "echo ran").finish().any_output().expect_status(69);
        wait_until("the lock is released", SOON, || !watched.servers[0].redis.exists(KEY));
    }
}

/// The release needs a new look-up, which waits for the hung Sentinel.
#[test]
fn a_lock_that_no_replica_confirms_is_released_although_a_sentinel_hangs() {
    let watched = SentinelGroup::start(1, None, None);
    watched.cut_off_replicas();
    watched.stop_sentinel(0);
    for wait in ["0", "300ms", "1s", "1700ms"] {
        run(&watched, &["--ttl", "1h", "-w", wait], "true").finish().any_output().expect_status(69);
        wait_until("the lock is released", SOON, || !watched.servers[0].redis.exists(KEY));
    }
}

#[test]
fn the_error_for_an_unknown_master_lists_the_known_ones() {
    let watched = SentinelGroup::start(0, None, None);
    let args = ["--key", KEY, "--sentinel", "yourmaster", "true"];
    let outcome = Run::without_url(args).env("REDLOCK_RUN_URL", watched.urls()).finish();
    outcome
        .stderr_contains("the Sentinels do not know a master named 'yourmaster'")
        .stderr_contains("hint: known masters: mymaster")
        .expect_status(78);
}

#[test]
fn the_sentinels_have_a_password_of_their_own() {
    let watched = SentinelGroup::start(0, Some("S3cret"), Some("w4tcher"));
    let with_password = watched.urls().replace("redis://", "redis://:w4tcher@");
    let on = |urls: &str, password: &str| {
        let run = run(&watched, &["-n"], "echo ran").env("REDLOCK_RUN_URL", urls);
        run.env("REDLOCK_RUN_PASSWORD", password).finish()
    };
    on(&with_password, "S3cret").stdout("ran\n").expect_status(0);
    on(&with_password, "wr0ng").stderr_contains("hint: set the password").expect_status(77);
    on(&watched.urls(), "S3cret").stderr_contains("a Sentinel's own password").expect_status(77);
    let line = ["--key", KEY, "--sentinel", &format!("redis://:wr0ng@{MASTER}"), "true"];
    let outcome = Run::without_url(line).env("REDLOCK_RUN_URL", with_password).finish();
    outcome.stderr_contains("password from --sentinel").expect_status(77);
}

#[test]
fn a_hanging_sentinel_delays_the_run_only_briefly() {
    let watched = SentinelGroup::start(0, None, None);
    watched.stop_sentinel(0);
    let outcome = run(&watched, &["-n"], "echo ran").finish();
    // Waiting until that Sentinel times out would take a second per request.
    outcome.within(Duration::from_millis(900)).stdout("ran\n").expect_status(0);
}

#[test]
fn a_free_lock_is_granted_if_the_wait_limit_is_shorter_than_the_wait_for_a_sentinel() {
    let watched = SentinelGroup::start(0, None, None);
    watched.stop_sentinel(0);
    // A busy machine can miss such a short limit in any one try.
    wait_until("a run gets the lock", SOON, || {
        run(&watched, &["-w", "200ms"], "true").finish().code() == Some(0)
    });
}
