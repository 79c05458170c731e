//! Who waits for the servers outside the majority, and what may happen during that wait.

use std::time::Duration;

use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};

use super::servers::Access::Plain;
use super::servers::{Regions, SPARE_TIME, call_directly, token_of, tokens};
use super::short_leases::expect_held;
use super::{ACQUIRE, ALL_NEAR, PATIENT, await_repair, occupy, vacate};
use crate::support::{Run, Running, skip, stalls};

/// Half of the wait.
pub(super) const PROMPTLY: Duration = Duration::from_secs(1);

/// Asserts that `call` is still waiting. If stalls have made the test miss the wait, reports it as
/// skipped instead.
#[track_caller]
pub(super) fn expect_waiting(call: &mut Running) -> Option<()> {
    // A call that does not wait needs this time to exit.
    std::thread::sleep(Duration::from_millis(200));
    let has_exited = call.status().is_some();
    skip_if_wait_was_missed(call)?;
    assert!(!has_exited, "the call did not wait: {}", call.stderr_so_far());
    Some(())
}

pub(super) fn skip_if_wait_was_missed(call: &Running) -> Option<()> {
    stalls::await_probes();
    if stalls::since(call.started()) > PROMPTLY / 2 && call.started().elapsed() > PROMPTLY * 3 / 2 {
        skip(stalls::TOO_SLOW);
        return None;
    }
    Some(())
}

#[test]
fn a_plain_run_does_not_wait_for_a_hung_third_server() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        regions.servers[2].pause();
        let run = format!("-n {PATIENT} -k job --");
        regions.call(&format!("{run} true")).within(PROMPTLY).expect_status(0);
        regions.call(&format!("{run} redlock-run {run} true")).within(PROMPTLY).expect_status(0);
        Some(())
    });
}

#[test]
fn nobody_waits_for_a_server_that_refuses_connections() {
    Regions::run(Plain, &ALL_NEAR, |mut regions| {
        regions.servers[2].kill();
        let token = token_of(regions.call("acquire --wait 1s --ttl 1h job").within(PROMPTLY));
        regions.call(&format!("--token {token} -k job true")).within(PROMPTLY).expect_status(0);
        regions.call(&format!("release --token {token} job")).within(PROMPTLY).expect_status(0);
        Some(())
    });
}

/// The first `acquire` is suspended, so that the rival is certain to get the lock.
#[test]
fn an_acquire_whose_lock_is_forced_away_during_the_wait_prints_no_token() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        let third = &regions.servers[2];
        let old = occupy(third);
        let line = format!("{ACQUIRE} {PATIENT}");
        let mut first = await_repair(&regions, third, || regions.spawn(&line));
        expect_waiting(&mut first)?;
        first.signal(SIGSTOP);
        let removed = tokens(&regions.servers[0]).remove(0);
        call_directly(&regions.servers, "release --force job").any_output().expect_status(0);
        vacate(third, &old);
        let rival = regions.acquire_everywhere()?;
        first.signal(SIGCONT);
        first.finish().stderr_contains("no lock was taken").expect_status(75);
        let step = |token| regions.call(&format!("--token {token} -k job echo ran"));
        step(&removed).stderr_contains("token").expect_status(79);
        step(&rival).stdout("ran\n").expect_status(0);
        regions.expect_everywhere(&rival)
    });
}

/// The distant server confirms the lock after the majority has lost it.
#[test]
fn acquire_checks_its_majority_even_if_the_last_server_confirms_the_lock() {
    Regions::run(Plain, &[100, 100, 200], |regions| {
        let majority = &regions.servers[..2];
        let line = format!("acquire {PATIENT} -w 20s -t 1h job");
        let mut acquire = await_repair(&regions, &majority[1], || regions.spawn(&line));
        for server in majority {
            server.redis.send(&["DEL", "job"]);
        }
        token_of(expect_held(&regions, acquire.finish(), majority, &["job"], SPARE_TIME / 2)?);
        Some(())
    });
}

#[test]
fn a_pause_does_not_replace_the_lock_during_the_wait_of_acquire() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        let third = &regions.servers[2];
        let old = occupy(third);
        let mut acquire = await_repair(&regions, third, || regions.spawn(ACQUIRE));
        let mut pause = regions.spawn("pause --for 1h --wait 1m job");
        expect_waiting(&mut acquire)?;
        vacate(third, &old);
        let token = token_of(acquire.finish());
        regions.expect_everywhere(&token)?;
        assert!(pause.status().is_none(), "{}", pause.stderr_so_far());
        regions.call(&format!("release --token {token} job")).expect_status(0);
        pause.finish().any_output().expect_status(0);
        Some(())
    });
}

#[test]
fn the_last_lookup_of_release_does_not_wait_for_the_connect_timeout() {
    Regions::run(Plain, &ALL_NEAR, |mut regions| {
        let token = regions.acquire_everywhere()?;
        let _silent = regions.cut_off_last_server();
        let line = format!("release {PATIENT} --token {token} job");
        let mut release = regions.start_run(Run::without_url(line.split(' ')).env("CI", "true"));
        release.finish().within(5 * PROMPTLY).expect_status(0);
        Some(())
    });
}
