//! A planned failover loses no lock, so it delays no waiter, even if the holder leaves no record of
//! its end.

use std::time::Duration;

use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};

use crate::lock::waiters::{Waiters, end};
use crate::support::flavour::Flavour;
use crate::support::jobs::KEY;
use crate::support::sentinels::{MASTER, SentinelGroup};
use crate::support::wait::{SOON, stays};
use crate::support::{Run, Running, wait_until};

const SENTINEL: [&str; 2] = ["--sentinel", MASTER];

/// Starts a waiter, fails over, calls `release` 2 s later, and expects the waiter to start without
/// a lock delay.
fn assert_no_delay(group: &SentinelGroup, waiters: &Waiters<'_>, release: impl FnOnce()) {
    let waiter = waiter_behind_holder(waiters);
    // A waiter may go on asking the old master for some seconds, which moves the counter's expiry
    // only there. That depends on timing, so hold the waiter and make the difference by hand.
    waiter.signal(SIGSTOP);
    group.fail_over();
    let new_master = &group.servers[1];
    let earlier = new_master.redis.pttl("job:fence") - 5000;
    new_master.redis.send(&["PEXPIRE", "job:fence", &earlier.to_string()]);
    stays("the lock is held", Duration::from_secs(2), || new_master.redis.exists(KEY));
    std::thread::scope(|scope| {
        // Sentinel would do this after about ten seconds.
        let old_master = group.servers[0].redis.clone();
        let follow =
            ["REPLICAOF".to_owned(), "127.0.0.1".to_owned(), new_master.port().to_string()];
        scope.spawn(move || {
            std::thread::sleep(Duration::from_secs(3));
            old_master.query::<String>(&follow);
        });
        release();
    });
    waiter.signal(SIGCONT);
    assert_runs_without_delay(waiters, waiter);
}

fn group() -> Option<SentinelGroup> {
    let is_possible = Flavour::Redis6_0.needed_to("be watched by Sentinels that the tests start");
    is_possible.then(|| SentinelGroup::start(1, None, None))
}

#[test]
fn a_reader_that_ends_just_after_it_causes_no_delay() {
    let Some(group) = group() else { return };
    let waiters = Waiters::at(group.urls(), &group.servers[..1]);
    let reader = waiters.holding(&[&SENTINEL[..], &["--shared", "--ttl", "2m"]].concat());
    assert_no_delay(&group, &waiters, || end(reader));
}

/// The holder makes no counter, but its waiter does.
#[test]
fn a_run_with_no_trace_that_ends_just_after_it_causes_no_delay() {
    let Some(group) = group() else { return };
    let waiters = Waiters::at(group.urls(), &group.servers[..1]);
    let holder = waiters.holding(&[&SENTINEL[..], &["--no-trace", "--ttl", "2m"]].concat());
    assert_no_delay(&group, &waiters, || end(holder));
}

/// `user` has the permissions of the user who releases the lock.
fn assert_release_causes_no_delay(user: &str) {
    let Some(group) = group() else { return };
    for server in &group.servers {
        server.redis.send(&format!("ACL SETUSER ci on >pw {user}").split(' ').collect::<Vec<_>>());
    }
    let waiters = Waiters::at(group.urls(), &group.servers[..1]);
    let command = |args: &[&str]| -> Run { waiters.command(&[args, &SENTINEL, &[KEY]].concat()) };
    let token = command(&["acquire", "--ttl", "1h", "-w", "20s"]).finish().stdout_text();
    assert_no_delay(&group, &waiters, || {
        let release = command(&["release", "--user", "ci", "--token", token.trim()]);
        release.env("REDLOCK_RUN_PASSWORD", "pw").finish().any_output().expect_status(0);
    });
}

#[test]
fn a_release_just_after_it_causes_no_delay() {
    assert_release_causes_no_delay("~* +@all");
}

#[test]
fn a_release_by_a_user_with_the_fewest_permissions_causes_no_delay() {
    assert_release_causes_no_delay(
        "~job ~job:* +eval +type +pttl +getrange +zrem +del +rpush +pexpire +wait",
    );
}

#[test]
fn a_lock_of_acquire_that_expires_just_after_it_causes_no_delay() {
    let Some(group) = group() else { return };
    let waiters = Waiters::at(group.urls(), &group.servers[..1]);
    let acquire = [&["acquire", "--ttl", "1h", "-w", "20s"][..], &SENTINEL, &[KEY]].concat();
    waiters.command(&acquire).finish().any_output().expect_status(0);
    assert_no_delay(&group, &waiters, || group.servers[1].redis.send(&["PEXPIRE", KEY, "1"]));
}

/// Starts a run that waits through the Sentinels, and returns once it has seen the holder.
fn waiter_behind_holder(waiters: &Waiters<'_>) -> Running {
    // Without a terminal, only `-v` prints the message about a lock delay.
    let mut waiter = waiters.wait("waiter", &[&SENTINEL[..], &["-v", "-w", "2m"]].concat(), ":");
    waiter.wait_for_stderr("in the wait queue");
    waiter
}

#[track_caller]
fn assert_runs_without_delay(waiters: &Waiters<'_>, mut waiter: Running) {
    wait_until("the waiter has run", 3 * SOON, || waiters.served() == "waiter");
    let outcome = waiter.finish();
    outcome.check(!outcome.stderr_text().contains("forgotten"), "no lock delay");
    outcome.any_output().expect_status(0);
}

/// Fails over, and lets the old master follow at once.
fn replace_master(group: &SentinelGroup) {
    group.fail_over();
    group.servers[0].redis.send(&["REPLICAOF", "127.0.0.1", &group.servers[1].port().to_string()]);
}

/// The old master still grants locks for a moment. No replica confirms them, so no job starts.
#[test]
fn a_grant_that_only_the_old_master_has_causes_no_delay() {
    let Some(group) = group() else { return };
    let waiters = Waiters::at(group.urls(), &group.servers[..1]);
    waiters
        .run(&[&SENTINEL[..], &["-w", "20s"]].concat(), ":")
        .finish()
        .any_output()
        .expect_status(0);
    group.cut_off_replicas();
    // Without Sentinel, a run asks no replica, so its lock can serve as such a grant.
    let direct = Waiters::on(&group.servers[0]);
    let grant = direct.holding(&["--ttl", "2m"]);
    grant.signal(SIGSTOP);
    let waiter = waiter_behind_holder(&waiters);
    replace_master(&group);
    assert_runs_without_delay(&waiters, waiter);
}

/// The waiter moves the counter's expiry on the old master, but not on the new one.
#[test]
fn a_lock_of_a_run_that_expires_just_after_it_causes_no_delay() {
    let Some(group) = group() else { return };
    let waiters = Waiters::at(group.urls(), &group.servers[..1]);
    let holder = waiters.holding(&[&SENTINEL[..], &["--ttl", "2m", "-w", "20s"]].concat());
    let waiter = waiter_behind_holder(&waiters);
    holder.signal(SIGSTOP);
    group.cut_off_replicas();
    let expiry = |server: usize| group.servers[server].redis.pttl("job:fence");
    wait_until("the counters differ", SOON, || expiry(0) > expiry(1) + 3000);
    waiter.signal(SIGSTOP);
    replace_master(&group);
    group.servers[1].redis.send(&["PEXPIRE", KEY, "1"]);
    waiter.signal(SIGCONT);
    assert_runs_without_delay(&waiters, waiter);
}

#[test]
fn a_loss_of_data_still_causes_a_delay_after_the_replica_has_stopped_confirming() {
    let Some(group) = group() else { return };
    let waiters = Waiters::at(group.urls(), &group.servers[..1]);
    let master = &group.servers[0].redis;
    let holder = waiters.holding(&[&SENTINEL[..], &["--ttl", "2m", "-w", "20s"]].concat());
    let mut waiter = waiter_behind_holder(&waiters);
    holder.signal(SIGSTOP);
    group.cut_off_replicas();
    let waits = master.calls("wait");
    wait_until("the waiter has asked in vain", SOON, || master.calls("wait") > waits + 1);
    master.send(&["FLUSHALL"]);
    waiter.wait_for_stderr(super::DELAYED);
    assert_eq!(waiters.served(), "");
}
