//! Redlock across regions: the calls of a pipeline reach the distant servers too, so that any
//! minority can fail afterwards.

mod servers;
mod short_leases;
mod signals;
mod slots;
mod waits;

use nix::sys::signal::Signal::SIGKILL;

use crate::support::jobs::{Gate, SLEEPS};
use crate::support::wait::{SOON, watch_until};
use crate::support::{Server, in_parallel, stalls, wait_until};
use servers::Access::{Plain, TlsAndPassword};
use servers::{Regions, call_directly, token_of, tokens};

/// Round trips in milliseconds.
const ALL_NEAR: [u64; 3] = [1, 1, 1];

const ACQUIRE: &str = "acquire -n --ttl 1h job";

/// With these options, a server that hangs or drops packets costs the whole wait.
const PATIENT: &str = "--connect-timeout 10s --command-timeout 5s";

#[track_caller]
fn assert_pipeline_finishes(regions: &Regions, token: &str) {
    regions.call(&format!("--token {token} -qw 20s -k job true")).expect_status(0);
    regions.call(&format!("release --token {token} job")).expect_status(0);
}

/// Waits until `server` has run a repair, which copies the largest fencing token to it. Returns the
/// call that `start` has started.
#[track_caller]
fn await_repair<T>(regions: &Regions, server: &Server, start: impl FnOnce() -> T) -> T {
    const AHEAD_OF_THE_CLOCK: u64 = 8_000_000_000_000_000;
    regions.servers[0].redis.send(&["SET", "job:fence", &AHEAD_OF_THE_CLOCK.to_string()]);
    let call = start();
    watch_until("the server has run the repair", || {
        server.redis.query::<Option<u64>>(&["GET", "job:fence"]) > Some(AHEAD_OF_THE_CLOCK)
    });
    call
}

/// Takes the lock on `server` alone, as if the release had not arrived yet. Returns the token.
#[track_caller]
fn occupy(server: &Server) -> String {
    token_of(call_directly(std::slice::from_ref(server), ACQUIRE))
}

#[track_caller]
fn vacate(server: &Server, token: &str) {
    let release = format!("release --token {token} job");
    call_directly(std::slice::from_ref(server), &release).expect_status(0);
}

#[test]
fn after_acquire_the_steps_survive_the_loss_of_a_near_server() {
    Regions::run(TlsAndPassword, &[1, 30, 150], |mut regions| {
        let token = token_of(regions.call(ACQUIRE));
        regions.expect_everywhere(&token)?;
        regions.servers[1].kill();
        assert_pipeline_finishes(&regions, &token);
        Some(())
    });
}

#[test]
fn every_acquire_of_one_lock_reaches_the_distant_server() {
    let pid = format!("-n --pid {} job", std::process::id());
    let variants = [&pid, "-n --slots 2 job", "-n --newest 5 job", "-n jo*"];
    in_parallel(4, |index| {
        Regions::run(TlsAndPassword, &[1, 30, 300], |regions| {
            // A pattern matches only a lock that has been used.
            call_directly(&regions.servers, "-k job true").expect_status(0);
            let mut call = regions.spawn(&format!("acquire -t 1h {}", variants[index as usize]));
            regions.expect_everywhere(&token_of(call.finish()))
        });
    });
}

#[test]
fn acquire_reaches_the_distant_server_after_its_wait_limit() {
    Regions::run(TlsAndPassword, &[1, 1, 300], |regions| {
        // A stall can make even the near servers miss so short a limit.
        let acquired = stalls::until_conclusive(|| {
            Some(regions.call("acquire --wait 300ms -t 1h job")).filter(|it| it.code() != Some(69))
        })?;
        regions.expect_everywhere(&token_of(acquired))
    });
}

#[test]
fn with_two_distant_servers_of_five_the_steps_survive_the_loss_of_two_near_ones() {
    Regions::run(Plain, &[1, 1, 30, 200, 300], |mut regions| {
        let token = regions.acquire_everywhere()?;
        regions.call(&format!("release --token {token} job")).expect_status(0);
        regions.expect_no_lock()?;
        let token = token_of(regions.call(ACQUIRE));
        regions.expect_everywhere(&token)?;
        regions.servers[..2].iter_mut().for_each(Server::kill);
        assert_pipeline_finishes(&regions, &token);
        Some(())
    });
}

#[test]
fn after_release_the_next_run_survives_the_loss_of_a_near_server() {
    Regions::run(TlsAndPassword, &[1, 30, 150], |mut regions| {
        let token = regions.acquire_everywhere()?;
        regions.call(&format!("release --token {token} job")).expect_status(0);
        regions.expect_no_lock()?;
        regions.servers[1].kill();
        regions.call("-qw 20s -k job true").expect_status(0);
        Some(())
    });
}

#[test]
fn acquire_asks_again_where_the_last_release_arrives_late() {
    Regions::run(Plain, &[1, 30, 100], |regions| {
        let third = &regions.servers[2];
        let old = occupy(third);
        let mut acquire = await_repair(&regions, third, || regions.spawn(ACQUIRE));
        vacate(third, &old);
        regions.expect_everywhere(&token_of(acquire.finish()))
    });
}

#[test]
fn a_silent_server_of_five_does_not_keep_acquire_from_asking_another_again() {
    Regions::run(Plain, &[1; 5], |mut regions| {
        let _silent = regions.cut_off_last_server();
        let fourth = &regions.servers[3];
        let old = occupy(fourth);
        let mut acquire = await_repair(&regions, fourth, || regions.spawn(ACQUIRE));
        vacate(fourth, &old);
        regions.expect_everywhere(&token_of(acquire.finish()))
    });
}

#[track_caller]
fn await_step_everywhere(regions: &Regions) {
    wait_until("the step has joined on all servers", SOON, || {
        regions.servers.iter().all(|server| tokens(server).len() == 2)
    });
}

/// The guard has no connections yet, so the distance matters only from the kill on.
fn kill_step(regions: &mut Regions, meanwhile: impl FnOnce(&mut Regions)) -> Option<()> {
    let token = regions.acquire_everywhere()?;
    let mut step = regions.spawn_with(&format!("--token {token} -k job -- sh -c"), &[SLEEPS]);
    step.job();
    await_step_everywhere(regions);
    regions.set_round_trips(&[1, 30, 150]);
    meanwhile(regions);
    step.signal(SIGKILL);
    regions.expect_everywhere(&token)
}

#[test]
fn a_killed_step_leaves_no_token_on_the_distant_server() {
    Regions::run(TlsAndPassword, &ALL_NEAR, |mut regions| kill_step(&mut regions, |_| {}));
}

#[test]
fn the_guard_reaches_the_distant_server_while_the_majority_is_dead() {
    Regions::run(Plain, &ALL_NEAR, |mut regions| {
        kill_step(&mut regions, |regions| drop(regions.servers.drain(..2)))
    });
}

/// The job starts after the third server has got the attempt, but before its reply. The first renewal
/// finds that request overdue, and reconnects.
#[test]
fn a_step_that_ends_just_after_its_first_renewal_leaves_no_token() {
    Regions::run(Plain, &[1, 150, 220], |regions| {
        let (token, near) = (regions.acquire_everywhere()?, &regions.servers[0]);
        let gate = Gate::new(near);
        let line = format!("--token {token} -k job -- sh -c");
        let mut step = regions.spawn_with(&line, &[&format!("echo $$; {}", gate.wait())]);
        step.job();
        await_step_everywhere(&regions);
        regions.set_round_trips(&[1, 1, 500]);
        let requests = near.redis.calls("eval");
        watch_until("the step renews its lease", || near.redis.calls("eval") > requests);
        gate.open();
        step.finish().any_output().expect_status(0);
        regions.expect_everywhere(&token)
    });
}
