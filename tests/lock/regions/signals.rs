//! Signals during the wait for the servers outside the majority.

use std::time::Instant;

use nix::sys::signal::Signal::{SIGCONT, SIGHUP, SIGINT, SIGSTOP, SIGTERM};
use nix::sys::signal::killpg;
use nix::unistd::Pid;

use super::servers::Access::{Plain, TlsAndPassword};
use super::servers::{Regions, SPARE_TIME, tokens};
use super::waits::{PROMPTLY, expect_waiting, skip_if_wait_was_missed};
use super::{ACQUIRE, ALL_NEAR, PATIENT, await_repair, occupy};
use crate::support::wait::watch_until;
use crate::support::{Outcome, Run, Running, stalls};

#[track_caller]
fn terminate_while_waiting(mut call: Running) -> Option<Outcome> {
    expect_waiting(&mut call)?;
    let signalled = Instant::now();
    call.signal(SIGTERM);
    let outcome = call.finish();
    stalls::assert_within("the exit", signalled, PROMPTLY);
    Some(outcome)
}

fn bash(script: &str) -> Run {
    Run::of("bash", ["-c", script]).in_own_process_group()
}

/// Sends INT to the script's process group, as a terminal does.
fn press_ctrl_c(script: &Running) {
    killpg(Pid::from_raw(script.pid()), SIGINT).expect("a process group");
}

#[track_caller]
fn press_ctrl_c_while_waiting(mut script: Running) -> Option<Outcome> {
    expect_waiting(&mut script)?;
    press_ctrl_c(&script);
    skip_if_wait_was_missed(&script)?;
    Some(script.finish())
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
fn term_during_the_wait_of_release_only_ends_the_wait() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        let token = regions.acquire_everywhere()?;
        regions.servers[2].pause();
        let release = regions.spawn(&format!("release {PATIENT} --token {token} job"));
        watch_until("the lock is released", || tokens(&regions.servers[1]).is_empty());
        terminate_while_waiting(release)?.expect_status(0);
        Some(())
    });
}

/// Pending signals are read in numerical order, so HUP comes first.
#[test]
fn hup_does_not_hide_an_int_during_the_wait_of_release() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        let token = regions.acquire_everywhere()?;
        regions.servers[2].pause();
        let mut release = regions.spawn(&format!("release {PATIENT} --token {token} job"));
        watch_until("the lock is released", || tokens(&regions.servers[1]).is_empty());
        expect_waiting(&mut release)?;
        for signal in [SIGSTOP, SIGHUP, SIGINT, SIGCONT] {
            release.signal(signal);
        }
        skip_if_wait_was_missed(&release)?;
        release.finish().expect_signal(SIGINT);
        Some(())
    });
}

#[test]
fn term_during_the_wait_of_a_step_only_ends_the_wait() {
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

#[test]
fn ctrl_c_during_the_wait_of_a_step_ends_its_script() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        let token = regions.acquire_everywhere()?;
        regions.servers[2].pause();
        let step = format!("redlock-run {PATIENT} --token {token} -k job echo");
        let mut script = regions.start_run(bash(&format!("{step} first\n{step} second")));
        script.wait_for_stdout("first");
        watch_until("the step has left", || tokens(&regions.servers[1]) == [&*token]);
        press_ctrl_c_while_waiting(script)?.stdout("first\n").expect_signal(SIGINT);
        assert_eq!(tokens(&regions.servers[0]), [token]);
        Some(())
    });
}

#[test]
fn ctrl_c_during_the_wait_of_release_ends_its_script() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        let token = regions.acquire_everywhere()?;
        regions.servers[2].pause();
        let lines = format!("redlock-run release {PATIENT} --token {token} job\necho next");
        let script = regions.start_run(bash(&lines));
        watch_until("the lock is released", || tokens(&regions.servers[1]).is_empty());
        press_ctrl_c_while_waiting(script)?.stdout("").expect_signal(SIGINT);
        Some(())
    });
}

/// In a terminal or in CI, `release` ends by looking for steps that still hold the lock. That lookup
/// waits for the hung server once more, for half a second.
#[test]
fn ctrl_c_during_the_last_lookup_of_release_ends_its_script() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        let token = regions.acquire_everywhere()?;
        regions.servers[2].pause();
        let lines = format!("CI=true redlock-run release {PATIENT} --token {token} job\necho next");
        let near = &regions.servers[1];
        let scripts = near.redis.calls("eval");
        let mut script = regions.start_run(bash(&lines));
        watch_until("the lookup follows the release", || near.redis.calls("eval") >= scripts + 2);
        press_ctrl_c(&script);
        let has_ended = |outcome: &Outcome| outcome.code().is_none();
        regions
            .expect_goal(script.finish(), "an end by INT", SPARE_TIME, has_ended)?
            .stdout("")
            .expect_signal(SIGINT);
        Some(())
    });
}
