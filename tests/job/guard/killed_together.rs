//! If the wrapper and the guard are killed at once, the kernel kills the job's process group. It
//! does not kill what a finished job has left in the background. The runs have no terminal, because
//! only then does a job have a group of its own.

use std::time::Duration;

use nix::sys::signal::Signal::{SIGINT, SIGKILL};

use super::{TTL, stop};
use crate::support::job_dir::{BYSTANDER, guard_of, sleeps, untouched};
use crate::support::jobs::{Gate, KEY, sh};
use crate::support::lease::{assert_dead_before, end_of_lease};
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Process, Running, Server, wait_until};

/// Stops both first, so that neither can react to the other's death.
fn kill_wrapper_and_guard(run: &Running) {
    let (wrapper, guard) = (run.wrapper(), guard_of(&run.wrapper()));
    stop(&wrapper);
    stop(&guard);
    guard.signal(SIGKILL);
    wrapper.signal(SIGKILL);
    // The kernel closes a process's files before that process becomes a zombie.
    wait_until("both have exited", SOON, || {
        [&wrapper, &guard].iter().all(|process| matches!(process.state(), 'Z' | '-'))
    });
}

/// Starts a job that leaves a [`BYSTANDER`] in its process group, and exits when `gate` opens.
/// Returns the run, the leader and the bystander.
fn start_with_background_work(
    server: &Server,
    dir: &JobDir,
    gate: &Gate,
) -> (Running, Process, Process) {
    let script = format!("{BYSTANDER} & echo $! >work; echo $$; {}", gate.wait());
    let mut run = sh(server, &[], &script).without_terminal().in_dir(dir.path()).spawn();
    let leader = run.job();
    let work = Process::find(dir.read("work").parse().expect("a pid")).expect("the work runs");
    (run, leader, work)
}

#[test]
fn the_command_and_its_children_die() {
    let server = Server::start();
    let dir = JobDir::new();
    let script = "trap '' TERM IO; sleep 600 & (sleep 600 &); env -i sleep 600 & exec sleep 600";
    let run = sh(&server, &["--ttl", TTL], script).without_terminal().in_dir(dir.path()).spawn();
    let tree = dir.all("sleep", 4);
    kill_wrapper_and_guard(&run);
    assert!(server.redis.exists(KEY), "nobody is left to release the lock");
    assert_dead_before(end_of_lease(&server), &tree);
}

/// The guard first takes the leader's exit for a normal end. Only the wrapper knows of the INT.
#[test]
fn a_child_that_must_end_after_its_leader_dies() {
    let server = Server::start();
    let dir = JobDir::new();
    let script = "trap 'exit 130' INT; \
                  (trap 'echo asked' TERM; echo $$; while :; do sleep 0.05; done) & wait";
    let mut run =
        sh(&server, &["--kill-after", "4s"], script).without_terminal().in_dir(dir.path()).spawn();
    run.job();
    run.signal(SIGINT);
    // The child ignores INT, so it gets TERM halfway to its KILL.
    run.wait_for_stdout("asked");
    kill_wrapper_and_guard(&run);
    assert_dead_before(end_of_lease(&server), &dir.jobs());
}

#[test]
fn background_work_survives_the_end_of_the_run() {
    let server = Server::start();
    let (dir, gate) = (JobDir::new(), Gate::new(&server));
    let (mut run, _, work) = start_with_background_work(&server, &dir, &gate);
    gate.open();
    run.finish().any_output().expect_status(0);
    untouched(&work);
}

#[test]
fn background_work_survives_if_both_are_killed_after_the_job_has_finished() {
    let server = Server::start();
    let (dir, gate) = (JobDir::new(), Gate::new(&server));
    let (run, leader, work) = start_with_background_work(&server, &dir, &gate);
    // A stopped wrapper cannot dismiss the guard.
    stop(&run.wrapper());
    gate.open();
    wait_until("the leader has exited", SOON, || leader.state() == 'Z');
    stays("the work goes on", Duration::from_millis(100), || !work.is_dead());
    sleeps(&guard_of(&run.wrapper()));
    kill_wrapper_and_guard(&run);
    untouched(&work);
}

/// Scripts write to `/proc/$PPID/fd/1` to reach their parent's output.
#[test]
fn a_job_that_writes_to_the_descriptors_of_its_parent_is_not_killed() {
    let server = Server::start();
    let script = "until [ \"$(readlink /proc/$PPID/cwd)\" = / ]; do sleep 0.01; done
                  for fd in /proc/$PPID/fd/*; do (echo >$fd) 2>/dev/null; done; echo alive";
    let dir = JobDir::new();
    sh(&server, &[], script)
        .without_terminal()
        .in_dir(dir.path())
        .finish()
        .stdout("alive\n")
        .expect_status(0);
}
