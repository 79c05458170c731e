//! The guard: the job's whole process tree is dead before the lease ends, even if the wrapper or
//! the guard is killed or stopped.
//!
//! `deadline` tests that the job dies in time when Redis is killed, stopped, unreachable or very
//! slow.

use std::fs;
use std::time::{Duration, SystemTime};

use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP};
use nix::sys::signal::killpg;
use nix::unistd::Pid;

use crate::support::job_dir::guard_of;
use crate::support::jobs::{Gate, IGNORES_TERM, KEY, SLEEPS, sh};
use crate::support::lease::{assert_dead_before, assert_held_until_dead, end_of_lease};
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Process, Run, Running, Server, proc, wait_until};

/// Only the job's processes are signalled.
mod bystanders;
/// The wrapper and the guard are killed at once.
mod killed_together;
/// Stopping and resuming the wrapper, the guard and the job.
mod pauses;
/// Failures between acquiring the lock and starting the job.
mod starts;

/// A job of seven processes that all ignore TERM: the leader, a child and an orphan, a child and an
/// orphan in their own sessions, and a child and an orphan with an empty environment.
const TREE: &str = "trap '' TERM; sleep 600 & (sleep 600 &) ; setsid sleep 600 & (setsid sleep 600 &) ; \
                    env -i sleep 600 & (env -i setsid sleep 600 &) ; exec sleep 600";
const TREE_SIZE: usize = 7;

/// Like [`TREE`], but the processes die on TERM.
fn tree_that_dies_on_term() -> String {
    TREE.replace("trap '' TERM; ", "")
}

/// Prints its pid. On TERM it prints "bye" and exits.
const PRINTS_BYE_ON_TERM: &str =
    "trap 'echo bye; exit 0' TERM; echo $$; while :; do sleep 0.05; done";

/// A lease of 3 s has a drift of 32 ms, a margin of 75 ms and a grace period of 750 ms. So TERM
/// comes 2143 ms and KILL 2893 ms after it was granted, and it is renewed every (3000 − 32 − 75
/// − 750) / 3 = 714 ms.
const TTL: &str = "3s";
const RENEWAL_INTERVAL: Duration = Duration::from_millis(714);

/// Starts `script` under the lock, and waits until all [`TREE_SIZE`] processes run.
fn start_tree(
    server: &Server,
    dir: &JobDir,
    options: &[&str],
    script: &str,
) -> (Running, Vec<Process>) {
    let run = sh(server, options, script).in_dir(dir.path()).spawn();
    let tree = dir.all("sleep", TREE_SIZE);
    (run, tree)
}

#[track_caller]
fn assert_no_job_left(dir: &JobDir) {
    let jobs = dir.jobs();
    assert!(jobs.is_empty(), "still running: {jobs:?}");
}

fn stop(process: &Process) {
    process.signal(SIGSTOP);
    wait_until("the process is stopped", SOON, || process.state() == 'T');
}

fn kill(process: &Process) {
    process.signal(SIGKILL);
    wait_until("the process is dead", SOON, || process.is_dead());
}

#[test]
fn the_whole_tree_ends_at_once_when_the_wrapper_is_killed() {
    let server = Server::start();
    let dir = JobDir::new();
    let (run, tree) = start_tree(&server, &dir, &["--ttl", "30s"], &tree_that_dies_on_term());
    let guard = guard_of(&run.wrapper());
    let killed = SystemTime::now();
    run.signal(SIGKILL);
    // TERM is sent at once. The limit of 1 s allows for a busy machine and is well below the grace
    // period of 5 s.
    assert_dead_before(killed + Duration::from_secs(1), &tree);
    assert_no_job_left(&dir);
    wait_until("the guard releases the lock", SOON, || !server.redis.exists(KEY));
    wait_until("the guard exits", SOON, || guard.is_dead());
}

#[test]
fn the_job_may_clean_up_when_the_wrapper_is_killed() {
    let server = Server::start();
    let dir = JobDir::new();
    let mut run = sh(&server, &["--ttl", "30s"], PRINTS_BYE_ON_TERM).in_dir(dir.path()).spawn();
    run.job();
    run.signal(SIGKILL);
    wait_until("the job gets TERM", SOON, || run.stdout_so_far().ends_with("bye\n"));
}

#[test]
fn the_tree_dies_within_the_lease_when_the_wrapper_is_killed() {
    let server = Server::start();
    let dir = JobDir::new();
    let (run, tree) = start_tree(&server, &dir, &["--ttl", TTL], TREE);
    kill(&run.wrapper());
    assert_dead_before(end_of_lease(&server), &tree);
    assert_no_job_left(&dir);
}

/// The guard takes a snapshot of the tree 250 ms before the deadline. With a lease this short, the
/// snapshot is due as soon as the job starts.
#[test]
fn with_a_very_short_lease_the_tree_dies_when_the_wrapper_is_killed() {
    let server = Server::start();
    let mut complete_trees = 0;
    for _ in 0..10 {
        let dir = JobDir::new();
        let mut run = sh(&server, &["--ttl", "250ms"], TREE).in_dir(dir.path()).spawn();
        let mut tree = Vec::new();
        // A busy machine may be too slow for such a lease.
        wait_until("the whole tree runs, or the run has ended", SOON, || {
            tree = dir.named("sleep");
            tree.len() >= TREE_SIZE || run.status().is_some()
        });
        complete_trees += u32::from(tree.len() >= TREE_SIZE);
        // A run that has been reaped cannot be signalled.
        if run.status().is_none() {
            run.signal(SIGKILL);
        }
        wait_until("all are dead", SOON, || dir.processes().is_empty());
        let _ = run.finish().any_output();
    }
    assert!(complete_trees > 0, "the whole tree did not start in any trial");
}

#[test]
fn the_tree_dies_within_the_lease_when_the_wrapper_is_stopped() {
    let server = Server::start();
    let dir = JobDir::new();
    let (mut run, tree) = start_tree(&server, &dir, &["--ttl", TTL], TREE);
    stop(&run.wrapper());
    assert_dead_before(end_of_lease(&server), &tree);
    assert_no_job_left(&dir);
    run.signal(SIGCONT);
    run.finish().any_output().expect_status(79);
}

#[test]
fn the_job_gets_term_within_the_lease_when_the_wrapper_is_stopped() {
    let server = Server::start();
    let dir = JobDir::new();
    let mut run = sh(&server, &["--ttl", "8s"], PRINTS_BYE_ON_TERM).in_dir(dir.path()).spawn();
    let job = run.job();
    stop(&run.wrapper());
    assert_dead_before(end_of_lease(&server), &[job]);
    assert!(run.stdout_so_far().ends_with("bye\n"), "the job got no TERM before KILL");
    run.signal(SIGCONT);
    run.finish().any_output().expect_status(79);
}

#[test]
fn the_whole_tree_is_killed_and_the_lock_released_when_the_guard_is_killed() {
    let server = Server::start();
    let dir = JobDir::new();
    // The lease is long, so that its expiry cannot be what ends the job.
    let (mut run, tree) = start_tree(&server, &dir, &["--ttl", "60s"], TREE);
    guard_of(&run.wrapper()).signal(SIGKILL);
    assert_held_until_dead(&server, &tree);
    let outcome = run.finish();
    assert_no_job_left(&dir);
    assert!(!server.redis.exists(KEY), "the lock must be released");
    outcome.check(outcome.code() != Some(0), "a failure, since the job was killed");
    outcome.check(outcome.stderr_text().contains("guard"), "a message about the guard");
}

#[test]
fn a_tick_runs_again_if_its_job_died_with_the_guard() {
    let server = Server::start();
    let tick = ["--once-per", "1h"];
    let mut run = sh(&server, &tick, SLEEPS).spawn();
    run.job();
    guard_of(&run.wrapper()).signal(SIGKILL);
    run.finish().any_output().expect_signal(SIGKILL);
    sh(&server, &tick, "echo ran").finish().stdout("ran\n").expect_status(0);
}

#[test]
fn without_a_guard_the_leader_still_dies_with_the_wrapper() {
    let server = Server::start();
    let dir = JobDir::new();
    let options = ["--ttl", TTL, "--no-guard"];
    let mut run = sh(&server, &options, IGNORES_TERM).in_dir(dir.path()).spawn();
    let leader = run.job();
    run.signal(SIGKILL);
    assert_dead_before(end_of_lease(&server), &[leader]);
}

#[test]
fn without_a_guard_a_lost_lock_still_ends_the_whole_tree() {
    let server = Server::start();
    let dir = JobDir::new();
    let (mut run, tree) = start_tree(&server, &dir, &["--ttl", "3s", "--no-guard"], TREE);
    server.redis.send(&["DEL", KEY]);
    run.finish().any_output().expect_status(79);
    assert!(tree.iter().all(Process::is_dead));
    assert_no_job_left(&dir);
}

/// Redis stops replying, the job gets TERM, and then the wrapper is killed.
#[test]
fn the_tree_dies_when_the_wrapper_is_killed_during_the_grace_period() {
    let server = Server::start();
    let dir = JobDir::new();
    let script =
        format!("trap 'echo asked' TERM; (trap '' TERM; {TREE}) & while :; do sleep 0.05; done");
    let run = sh(&server, &["--ttl", TTL], &script).in_dir(dir.path()).spawn();
    wait_until("the whole tree runs", SOON, || dir.named("sleep").len() >= TREE_SIZE);
    let end = end_of_lease(&server);
    server.pause();
    wait_until("the job gets TERM", SOON, || run.stdout_so_far().contains("asked"));
    run.signal(SIGKILL);
    // At most one renewal can fall between reading `end` and pausing Redis.
    assert_dead_before(end + RENEWAL_INTERVAL, &dir.jobs());
    wait_until("no process is left", SOON, || dir.jobs().is_empty());
}

/// Each process lives for 30 ms, forks the next one into a new session, and exits. So neither a
/// process group nor a list of pids covers the job.
#[test]
fn a_job_that_keeps_forking_into_new_sessions_dies_within_the_lease() {
    let server = Server::start();
    let dir = JobDir::new();
    dir.script("hop", "trap '' TERM\necho hop >>hops\nsleep 0.03\nsetsid sh ./hop &\n");
    let script = "trap '' TERM; setsid sh ./hop & exec tail -f /dev/null";
    let run = sh(&server, &["--ttl", TTL], script).in_dir(dir.path()).spawn();
    dir.one("tail");
    wait_until("the job has forked repeatedly", SOON, || {
        dir.has("hops") && dir.read("hops").lines().count() >= 3
    });
    kill(&run.wrapper());
    let end = end_of_lease(&server);
    wait_until("the whole job is dead", SOON, || dir.jobs().is_empty());
    assert!(SystemTime::now() < end, "the job outlived the lease");
}

#[test]
fn a_nested_run_dies_with_the_outer_wrapper() {
    let server = Server::start();
    let dir = JobDir::new();
    dir.script("job", TREE);
    let args =
        ["--ttl", TTL, "--key", KEY, "redlock-run", "--ttl", TTL, "--key", "inner", "sh", "./job"];
    let run = Run::on(&server, args).in_dir(dir.path()).spawn();
    let tree = dir.all("sleep", TREE_SIZE);
    let guards = proc::descendants(run.pid());
    kill(&run.wrapper());
    assert_dead_before(end_of_lease(&server), &tree);
    assert_no_job_left(&dir);
    wait_until("neither guard is left", SOON, || guards.iter().all(Process::is_dead));
}

/// A process manager does this after its stop timeout. The guard survives because it has its own
/// group.
#[test]
fn the_tree_dies_when_the_callers_process_group_is_killed() {
    let server = Server::start();
    let dir = JobDir::new();
    let args = ["redlock-run", "--ttl", TTL, "--key", KEY, "sh", "-c", TREE];
    let run = Run::of("setsid", args).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path());
    let _run = run.spawn();
    let tree = dir.all("sleep", TREE_SIZE);
    let wrapper = dir.one("redlock-run");
    let guard = guard_of(&wrapper);
    assert_eq!(
        wrapper.stat().map(|stat| stat.pgrp),
        Some(wrapper.pid),
        "the wrapper must lead its group"
    );
    killpg(Pid::from_raw(wrapper.pid), SIGKILL).expect("the group exists");
    assert_dead_before(end_of_lease(&server), &tree);
    assert_no_job_left(&dir);
    wait_until("the guard exits", SOON, || guard.is_dead());
}

/// With `--on-lost warn` the job may outlive its lease, but not its wrapper.
#[test]
fn with_on_lost_warn_the_tree_still_ends_with_a_killed_wrapper() {
    let server = Server::start();
    let dir = JobDir::new();
    let (run, tree) = start_tree(&server, &dir, &["--ttl", TTL, "--on-lost", "warn"], TREE);
    kill(&run.wrapper());
    assert_dead_before(end_of_lease(&server), &tree);
    assert_no_job_left(&dir);
}

#[test]
fn with_on_lost_warn_a_job_outlives_the_lease_of_a_stopped_wrapper() {
    let server = Server::start();
    let dir = JobDir::new();
    let gate = Gate::new(&server);
    let script = format!("trap 'echo asked' TERM; echo $$; {}", gate.wait());
    let options = ["--ttl", "1s", "--on-lost", "warn"];
    let mut run = sh(&server, &options, &script).in_dir(dir.path()).spawn();
    let job = run.job();
    stop(&run.wrapper());
    wait_until("the lease expires", SOON, || !server.redis.exists(KEY));
    // Watch for one more lease: there is no event to wait for.
    stays("the job keeps running", Duration::from_secs(1), || !job.is_dead());
    run.signal(SIGCONT);
    run.wait_for_stderr("lost");
    gate.open();
    let outcome = run.finish();
    outcome.check(outcome.stdout_text() == format!("{}\n", job.pid), "no TERM");
    outcome.any_output().expect_status(79);
}

#[test]
fn the_guard_drops_the_callers_files_cwd_and_group_and_blocks_signals() {
    let server = Server::start();
    let dir = JobDir::new();
    let mut run = sh(&server, &[], SLEEPS).in_dir(dir.path()).in_own_process_group().spawn();
    run.job();
    let guard = guard_of(&run.wrapper());
    let files = || proc::open_files(guard.pid);
    // The guard closes them just after it forks the job.
    wait_until("the guard has closed the caller's files", SOON, || {
        files().iter().all(|(_, target)| {
            let target = target.to_string_lossy();
            target.starts_with("socket:") || target.starts_with("anon_inode:")
        })
    });
    wait_until("the guard's working directory is /", SOON, || {
        fs::read_link(format!("/proc/{}/cwd", guard.pid)).is_ok_and(|cwd| cwd.as_os_str() == "/")
    });
    let blocked = proc::status_field(guard.pid, "SigBlk").expect("a mask");
    let blocked = u64::from_str_radix(&blocked, 16).expect("hexadecimal");
    // KILL (9) and STOP (19) cannot be blocked, and the C library reserves 32 and 33.
    let unblockable = 1 << 8 | 1 << 18 | 0b11 << 31;
    assert_eq!(blocked | unblockable, u64::MAX, "{blocked:x}");
    let (wrapper, stat) = (
        run.wrapper().stat().expect("a running process"),
        guard.stat().expect("a running process"),
    );
    assert_eq!(
        (stat.pgrp, stat.session),
        (guard.pid, wrapper.session),
        "a group in the caller's session"
    );
}

/// If the caller's process group is orphaned, the job's must be too. Otherwise TSTP would stop a
/// job that no shell can resume. See `src/child/guard.rs`.
#[test]
fn the_guard_leaves_the_session_if_the_callers_group_is_orphaned() {
    let server = Server::start();
    let dir = JobDir::new();
    let args = ["redlock-run", "--key", KEY, "sleep", "600"];
    let run =
        Run::of("setsid", args).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path()).spawn();
    let job = dir.one("sleep");
    let guard = guard_of(&run.wrapper());
    let session = |process: &Process| process.stat().expect("a running process").session;
    wait_until("the guard has its own session", SOON, || session(&guard) == guard.pid);
    assert_eq!(session(&job), session(&run.wrapper()), "the job must stay in the caller's session");
}
