//! Who waits for the servers outside the majority, and what may happen during that wait.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGCONT, SIGSTOP, SIGTERM};

use super::servers::Access::{Plain, TlsAndPassword};
use super::servers::{Regions, call_directly, token_of, tokens};
use super::{ACQUIRE, ALL_NEAR, await_repair, occupy, vacate};
use crate::support::wait::watch_until;
use crate::support::{Outcome, Running, skip, stalls};

/// Half of the wait.
const PROMPTLY: Duration = Duration::from_secs(1);

/// With this option, a hung server costs the whole wait.
const PATIENT: &str = "--command-timeout 5s";

/// Asserts that `call` is still waiting. If stalls have made the test miss the wait, reports it as
/// skipped instead.
#[track_caller]
fn expect_waiting(call: &mut Running) -> Option<()> {
    // A call that does not wait needs this time to exit.
    std::thread::sleep(Duration::from_millis(200));
    let has_exited = call.status().is_some();
    stalls::await_probes();
    if stalls::since(call.started()) > PROMPTLY / 2 && call.started().elapsed() > PROMPTLY * 3 / 2 {
        skip(stalls::TOO_SLOW);
        return None;
    }
    assert!(!has_exited, "the call did not wait: {}", call.stderr_so_far());
    Some(())
}

#[track_caller]
fn terminate_while_waiting(mut call: Running) -> Option<Outcome> {
    expect_waiting(&mut call)?;
    let signalled = Instant::now();
    call.signal(SIGTERM);
    let outcome = call.finish();
    stalls::assert_within("the exit", signalled, PROMPTLY);
    Some(outcome)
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

#[test]
fn a_signal_during_the_wait_of_acquire_leaves_no_lock() {
    Regions::run(TlsAndPassword, &[1, 1, 1, 100, 1], |mut regions| {
        // The last server keeps `acquire` waiting after the distant one has got the lock.
        let occupied = regions.servers.remove(4);
        occupy(&occupied);
        let acquire = await_repair(&regions, &regions.servers[3], || regions.spawn(ACQUIRE));
        terminate_while_waiting(acquire)?.expect_signal(SIGTERM);
        regions.expect_no_lock()
    });
}

#[test]
fn a_signal_during_the_wait_of_release_only_ends_the_wait() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        let token = regions.acquire_everywhere()?;
        regions.servers[2].pause();
        let release = regions.spawn(&format!("release {PATIENT} --token {token} job"));
        watch_until("the lock is released", || tokens(&regions.servers[1]).is_empty());
        terminate_while_waiting(release)?.expect_status(0);
        Some(())
    });
}

#[test]
fn a_signal_during_the_wait_of_a_step_only_ends_the_wait() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        let token = regions.acquire_everywhere()?;
        regions.servers[2].pause();
        let line = format!("{PATIENT} --token {token} -k job -- sh -c");
        let mut step = regions.spawn_with(&line, &["echo done; exit 3"]);
        step.wait_for_stdout("done");
        watch_until("the step has left", || tokens(&regions.servers[1]) == [&*token]);
        terminate_while_waiting(step)?.stdout("done\n").expect_status(3);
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
