//! A lock that no replica confirms is undone, although a new connection needs a lookup or a
//! redirection. A dead master does not stop the clean-up on the others.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGCONT, SIGHUP, SIGSTOP, SIGTERM};

use crate::support::cluster::Cluster;
use crate::support::jobs::KEY;
use crate::support::sentinels::{SentinelGroup, at};
use crate::support::wait::{SOON, watch_until};
use crate::support::{Mode, Proxy, Run, stalls, wait_until};

#[test]
fn an_unconfirmed_grant_is_undone_on_the_connection_that_granted_it() {
    let cluster = Cluster::start_with(1, &["--cluster-node-timeout", "600000"]);
    let (key, master) = (cluster.key_on(0), &cluster.servers[0].redis);
    // The URL names a master that only redirects.
    let entry = Proxy::on_port(&cluster.servers[1]);
    cluster.servers[3].pause();
    let args = ["-u", entry.url(), "-n", "--command-timeout", "4s", "-t", "1h", "-k", &key, "true"];
    let mut run = Run::without_url(args).spawn();
    wait_until("the lock is granted", SOON, || master.calls("set") > 0);
    entry.set(Mode::BlackHole);
    run.finish().stderr_contains("did not confirm the lock").expect_status(69);
    wait_until("the lock is gone", SOON, || !master.exists(&key));
}

#[test]
fn with_sentinel_a_run_waits_for_its_undo_until_a_second_signal() {
    let watched = SentinelGroup::start(1, None, None);
    let master = &watched.servers[0];
    let run = |options: &[&str]| {
        at(&watched.urls(), &[options, &["-w", "10m", "-t", "1h", "-k", KEY, "true"]].concat())
            .spawn()
    };
    watched.cut_off_replicas();

    // The undo is queued behind a `WAIT` of one second, and Redis discards it if the run exits.
    let mut waits_for_replica = run(&["--command-timeout", "2s"]);
    wait_until("the lock is granted", SOON, || master.redis.exists(KEY));
    waits_for_replica.signal(SIGTERM);
    waits_for_replica.finish().expect_signal(SIGTERM);
    wait_until("the lock is gone", SOON, || !master.redis.exists(KEY));

    master.pause();
    let mut waits_for_master = run(&["-v"]);
    waits_for_master.wait_for_stderr("trying again");
    let signalled = Instant::now();
    // Two different signals cannot merge.
    waits_for_master.signal(SIGHUP);
    waits_for_master.signal(SIGTERM);
    let outcome = waits_for_master.finish();
    stalls::assert_within("the clean-up", signalled, Duration::from_millis(1700));
    outcome.any_output().expect_signal(SIGHUP);
}

/// The first lock already has the common token when its master dies. The others are on another master,
/// and most of them still have their own tokens.
#[test]
fn a_dead_master_does_not_keep_an_interrupted_acquire_from_freeing_its_later_locks() {
    stalls::until_conclusive(|| {
        let mut cluster = Cluster::start_with(0, &["--cluster-node-timeout", "600000"]);
        let (first, tag) = (format!("a{{{}}}", cluster.key_on(0)), cluster.key_on(1));
        let later: Vec<_> = (0..300).map(|number| format!("b{{{tag}}}{number:03}")).collect();
        let mut args = vec!["acquire", "-n", "--command-timeout", "10s", "--ttl", "1h", &first];
        args.extend(later.iter().map(String::as_str));
        let mut call = Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(1)).spawn();
        let healthy = cluster.servers[1].redis.clone();
        let is_moved = |key: &str| healthy.pttl(key) > 60_000;
        watch_until("a token has been changed", || is_moved(&later[0]));
        call.signal(SIGSTOP);
        // The test may have been too slow to stop the call among the first locks.
        if is_moved(&later[190]) {
            return None;
        }
        let left = || later[200..].iter().filter(|key| healthy.exists(key)).count();
        assert_eq!(left(), 100);
        cluster.servers[0].kill();
        call.signal(SIGTERM);
        call.signal(SIGCONT);
        call.finish().stderr_contains(" may stay until ").expect_signal(SIGTERM);
        assert_eq!(left(), 0);
        Some(())
    });
}
