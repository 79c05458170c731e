//! `acquire` with a lease that is shorter than the timeouts: it gets the lock if the majority is fast
//! enough, and succeeds only while it has the lock.

use std::time::Duration;

use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};

use super::servers::Access::Plain;
use super::servers::{Regions, SPARE_TIME, call_directly, token_of, tokens, tokens_at};
use super::slots::{expect_warning_of_slots, record_three_slots};
use super::{ALL_NEAR, PATIENT, await_repair};
use crate::support::wait::{SOON, stays};
use crate::support::{Outcome, Run, Server, stalls, wait_until};

/// Asserts that `acquire` has succeeded, and that `servers` still have its `keys`.
#[track_caller]
pub(super) fn expect_held(
    regions: &Regions,
    acquired: Outcome,
    servers: &[Server],
    keys: &[&str],
    spare: Duration,
) -> Option<Outcome> {
    regions.expect_goal(acquired, "a token that holds the locks", spare, |acquired| {
        let token = acquired.stdout_text();
        let has = |server: &Server, key: &str| tokens_at(server, key) == [token.trim()];
        acquired.code() == Some(0)
            && servers.iter().all(|server| keys.iter().all(|key| has(server, key)))
    })
}

#[test]
fn keep_alive_keeps_its_lock_while_a_server_drops_packets() {
    Regions::run(Plain, &ALL_NEAR, |mut regions| {
        record_three_slots(&regions);
        let _silent = regions.cut_off_last_server();
        let line = format!("acquire {PATIENT} --keep-alive -n -t 1h job");
        let run = Run::without_url(line.split(' ')).env("REDLOCK_RUN_TTL", "5s");
        let mut acquire = regions.start_run(run);
        let acquired =
            expect_held(&regions, acquire.finish(), &regions.servers, &["job"], 5 * SPARE_TIME)?;
        let token = token_of(expect_warning_of_slots(&regions, acquired)?);
        // A renewer that waits for the silent server manages only its first renewal.
        let near = &regions.servers[0].redis;
        let renewals = near.calls("pexpire");
        wait_until("the lock is renewed twice, or is gone", SOON, || {
            near.calls("pexpire") >= renewals + 2 || !near.exists("job")
        });
        assert!(near.exists("job"), "the lock has expired");
        call_directly(&regions.servers, &format!("release --token {token} job")).expect_status(0);
        Some(())
    });
}

/// The repair is still waiting for the handshake when `acquire` exits. The kernel repeats the SYN
/// after a second, which is before the first renewal.
#[test]
fn keep_alive_does_not_restore_a_released_lock_on_a_server_that_comes_back() {
    Regions::run(Plain, &ALL_NEAR, |mut regions| {
        let third = regions.cut_off_last_server();
        let line = format!("acquire {PATIENT} --keep-alive --slots 2 -n -t 6s job");
        // Dropping this would kill the background process.
        let mut acquire = regions.spawn(&line);
        let acquired = acquire.finish();
        let has_succeeded = |outcome: &Outcome| outcome.code() == Some(0);
        let token = token_of(regions.expect_goal(acquired, "a slot", SPARE_TIME, has_succeeded)?);
        call_directly(&regions.servers, &format!("release --token {token} job")).expect_status(0);
        regions.set_round_trips(&ALL_NEAR);
        stays("the third server has no lock", Duration::from_millis(1500), || {
            !third.redis.exists("job") && !third.redis.exists("job:slot:2")
        });
        Some(())
    });
}

#[test]
fn the_lookup_for_a_hint_does_not_outlast_a_lease_of_half_a_second() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        regions.servers[2].pause();
        let acquired = regions.call("acquire -n -t 500ms job");
        token_of(expect_held(&regions, acquired, &regions.servers[..2], &["job"], SPARE_TIME / 2)?);
        Some(())
    });
}

#[track_caller]
fn expect_two_locks_on_the_majority(regions: &Regions) -> Option<()> {
    let acquired = regions.call(&format!("acquire {PATIENT} -n -t 4s a b"));
    token_of(expect_held(regions, acquired, &regions.servers[..2], &["a", "b"], 3 * SPARE_TIME)?);
    Some(())
}

#[test]
fn several_locks_do_not_expire_while_a_server_drops_packets() {
    Regions::run(Plain, &ALL_NEAR, |mut regions| {
        let _silent = regions.cut_off_last_server();
        expect_two_locks_on_the_majority(&regions)
    });
}

/// The server answers the first request, which only reads, so it does not count as silent yet.
#[test]
fn several_locks_do_not_expire_while_a_server_holds_back_writes() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        regions.servers[2].redis.send(&["CLIENT", "PAUSE", "60000", "WRITE"]);
        expect_two_locks_on_the_majority(&regions)
    });
}

/// The near server's "no" is the only reply that arrives within the wait.
#[test]
fn a_server_that_never_had_the_lock_does_not_make_acquire_give_it_up() {
    Regions::run(Plain, &[1, 170, 170], |regions| {
        regions.servers[0].redis.send(&["SET", "job", "other"]);
        let acquired = regions.call("acquire --wait 3s -t 2s job");
        token_of(expect_held(&regions, acquired, &regions.servers[1..], &["job"], SPARE_TIME)?);
        assert_eq!(regions.servers[0].redis.get("job").as_deref(), Some("other"));
        Some(())
    });
}

/// The other servers cannot show a loss: one has the lock, and one never had it.
#[test]
fn a_server_that_dies_after_it_confirmed_the_lock_does_not_make_acquire_give_it_up() {
    Regions::run(Plain, &[1, 200, 1], |mut regions| {
        regions.servers[2].redis.send(&["SET", "job", "other"]);
        let line = format!("acquire {PATIENT} -n -t 20s job");
        let mut acquire = await_repair(&regions, &regions.servers[1], || regions.spawn(&line));
        // After this, the server has also sent its reply to the repair.
        regions.servers[1].redis.send(&["PING"]);
        regions.servers[1].kill();
        let token = token_of(acquire.finish());
        assert_eq!(tokens(&regions.servers[0]), [token]);
        Some(())
    });
}

#[test]
fn one_server_has_most_of_a_short_lease_to_answer_the_lookup_for_a_hint() {
    Regions::run(Plain, &[150], |regions| {
        record_three_slots(&regions);
        let acquired = regions.call("acquire -n -t 900ms job");
        let warns = |outcome: &Outcome| outcome.stderr_text().contains("has 3 slots");
        token_of(regions.expect_goal(acquired, "a warning", SPARE_TIME / 4, warns)?);
        Some(())
    });
}

/// A grant counts for 1.5 s of this lease, which is enough for the attempt and one repair.
#[test]
fn a_lease_of_less_than_three_round_trips_is_enough() {
    Regions::run(Plain, &[600; 3], |regions| {
        let acquired = regions.call(&format!("acquire {PATIENT} -n -t 2100ms job"));
        token_of(expect_held(&regions, acquired, &regions.servers, &["job"], SPARE_TIME / 2)?);
        Some(())
    });
}

#[test]
fn an_acquire_that_is_suspended_in_its_wait_until_the_lock_expires_prints_no_dead_token() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        regions.servers[2].pause();
        let near = &regions.servers[1];
        let line = format!("acquire {PATIENT} -n -t 4s job");
        let resumed = stalls::until_conclusive(|| {
            near.redis.send(&["DEL", "job:fence"]);
            let mut acquire = await_repair(&regions, near, || regions.spawn(&line));
            // The wait begins a few milliseconds after the repair, and lasts 400 ms.
            std::thread::sleep(Duration::from_millis(100));
            acquire.signal(SIGSTOP);
            wait_until("the lock has expired", SOON, || {
                regions.servers[..2].iter().all(|server| !server.redis.exists("job"))
            });
            let was_waiting = acquire.stdout_so_far().is_empty();
            acquire.signal(SIGCONT);
            was_waiting.then(|| acquire.finish())
        })?;
        // It may also find the lock gone, and take it again.
        if resumed.code() == Some(0) {
            token_of(expect_held(
                &regions,
                resumed,
                &regions.servers[..2],
                &["job"],
                3 * SPARE_TIME,
            )?);
        } else {
            resumed.stderr_contains("too slowly for a lease of 4s").stdout("").expect_status(69);
        }
        Some(())
    });
}
