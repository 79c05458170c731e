//! Stopping and resuming the wrapper, the guard and the job. A job survives any pause that its
//! lease survives. A stopped guard is resumed at once, a stopped job only when it has to end.

use std::time::Duration;

use nix::sys::signal::Signal::{self, SIGCONT, SIGKILL, SIGSTOP};

use super::{
    PRINTS_BYE_ON_TERM, RENEWAL_INTERVAL, TREE, TREE_SIZE, TTL, assert_no_job_left, start_tree,
    stop,
};
use crate::support::hang::{self, Hung};
use crate::support::job_dir::{BYSTANDER, guard_of, untouched};
use crate::support::jobs::{Gate, KEY, sh};
use crate::support::lease::{assert_dead_before, end_of_lease};
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Process, Run, Running, Server, proc, wait_until};

#[test]
fn a_stopped_guard_is_resumed_at_once() {
    let server = Server::start();
    let dir = JobDir::new();
    let gate = Gate::new(&server);
    let script = format!("trap 'echo noticed' TERM; echo $$; {}; exit 4", gate.wait());
    let mut run = sh(&server, &[], &script).in_dir(dir.path()).spawn();
    let job = run.job();
    let guard = guard_of(&run.wrapper());
    for _ in 0..20 {
        guard.signal(SIGSTOP);
        wait_until("the guard is resumed", SOON, || guard.state() != 'T');
    }
    gate.open();
    run.finish().stdout(format!("{}\n", job.pid)).expect_status(4);
}

#[test]
fn only_kill_and_stop_affect_the_guard() {
    let server = Server::start();
    let (dir, gate) = (JobDir::new(), Gate::new(&server));
    let (run, job) = start_healthy_job(&server, &dir, &gate);
    let guard = guard_of(&run.wrapper());
    for signal in Signal::iterator().filter(|signal| !matches!(signal, SIGKILL | SIGSTOP)) {
        guard.signal(signal);
    }
    assert_undisturbed(&server, run, &job, &gate);
}

/// The guard is forked before the lock is acquired, so it can be stopped before the job starts.
#[test]
fn a_guard_stopped_during_the_wait_is_resumed_and_starts_the_job() {
    let server = Server::start();
    let dir = JobDir::new();
    server.redis.send(&["SET", KEY, "foreign"]);
    let mut run = sh(&server, &[], "echo ran").in_dir(dir.path()).spawn();
    guard_of(&run.wrapper()).signal(SIGSTOP);
    server.redis.send(&["DEL", KEY]);
    run.wait_for_stdout("ran\n");
    run.finish().any_output().within(Duration::from_secs(10)).expect_status(0);
}

/// The lease of a healthy job. It is renewed every 1.43 s.
const LONG_TTL: &str = "6s";

/// Starts a job that prints "noticed" on TERM, and exits with 4 once `gate` opens.
fn start_healthy_job(server: &Server, dir: &JobDir, gate: &Gate) -> (Running, Process) {
    let script = format!("trap 'echo noticed' TERM; echo $$; {}; exit 4", gate.wait());
    let mut run = sh(server, &["--ttl", LONG_TTL], &script).in_dir(dir.path()).spawn();
    let job = run.job();
    (run, job)
}

/// Stops `paused` for a second, then resumes them. Even if the last renewal was 1.43 s ago, TERM is
/// not due for another 4.29 − 1.43 = 2.86 s.
fn pause(paused: &[Process]) {
    for process in paused {
        process.signal(SIGSTOP);
    }
    stays("paused", Duration::from_secs(1), || true);
    for process in paused {
        process.signal(SIGCONT);
    }
}

#[track_caller]
fn wait_for_renewals(server: &Server, count: u64) {
    let before = server.redis.calls("pexpire");
    wait_until("the lease is renewed", SOON, || server.redis.calls("pexpire") >= before + count);
}

/// Asserts that the lock is still renewed, and that the job exits normally without having received
/// TERM.
fn assert_undisturbed(server: &Server, mut run: Running, job: &Process, gate: &Gate) {
    wait_for_renewals(server, 2);
    gate.open();
    run.finish().stdout(format!("{}\n", job.pid)).expect_status(4);
}

#[test]
fn a_healthy_job_survives_a_pause_of_the_wrapper_within_its_lease() {
    let server = Server::start();
    let (dir, gate) = (JobDir::new(), Gate::new(&server));
    let (run, job) = start_healthy_job(&server, &dir, &gate);
    for _ in 0..3 {
        pause(&[run.wrapper()]);
        wait_for_renewals(&server, 1);
    }
    assert_undisturbed(&server, run, &job, &gate);
}

#[test]
fn a_healthy_job_survives_a_pause_of_wrapper_and_guard_within_its_lease() {
    let server = Server::start();
    let (dir, gate) = (JobDir::new(), Gate::new(&server));
    let (run, job) = start_healthy_job(&server, &dir, &gate);
    for guard_first in [false, true] {
        let mut both = vec![run.wrapper(), guard_of(&run.wrapper())];
        if guard_first {
            both.reverse();
        }
        pause(&both);
        wait_for_renewals(&server, 1);
    }
    assert_undisturbed(&server, run, &job, &gate);
}

#[test]
fn a_resumed_wrapper_resumes_its_stopped_guard() {
    let server = Server::start();
    let (dir, gate) = (JobDir::new(), Gate::new(&server));
    let (run, job) = start_healthy_job(&server, &dir, &gate);
    let guard = guard_of(&run.wrapper());
    stop(&run.wrapper());
    stop(&guard);
    run.signal(SIGCONT);
    wait_until("the guard is resumed", SOON, || guard.state() != 'T');
    assert_undisturbed(&server, run, &job, &gate);
}

/// Simulates a frozen machine.
#[test]
fn a_healthy_job_survives_a_pause_of_everything_within_its_lease() {
    let server = Server::start();
    let (dir, gate) = (JobDir::new(), Gate::new(&server));
    let (run, job) = start_healthy_job(&server, &dir, &gate);
    pause(&[run.wrapper(), guard_of(&run.wrapper()), job.clone()]);
    assert_undisturbed(&server, run, &job, &gate);
}

/// The job must not keep running without its lock, whichever process resumes first.
#[test]
fn the_job_is_ended_when_all_processes_resume_after_the_lease() {
    let server = Server::start();
    let dir = JobDir::new();
    let (mut run, tree) = start_tree(&server, &dir, &["--ttl", TTL], TREE);
    let guard = guard_of(&run.wrapper());
    stop(&run.wrapper());
    stop(&guard);
    tree.iter().for_each(stop);
    wait_until("the lease expires", SOON, || !server.redis.exists(KEY));
    for process in tree.iter().chain([&guard, &run.wrapper()]) {
        process.signal(SIGCONT);
    }
    let outcome = run.finish();
    // The second message appears if a renewal reaches Redis before the job is ended.
    let reasons =
        ["lost lock 'job': the lease ran out, not renewed for ", "lost lock 'job' after "];
    outcome.check(
        reasons.iter().any(|reason| outcome.stderr_text().contains(reason)),
        "a message with the reason",
    );
    outcome.any_output().expect_status(79);
    assert!(tree.iter().all(Process::is_dead));
    assert_no_job_left(&dir);
}

/// Simulates a suspended machine. On resume the deadline is long past, but no KILL has been sent
/// yet.
#[test]
fn a_job_is_not_reported_as_unkillable_before_kill_was_sent() {
    if !hang::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let (mut run, tree) = start_tree(&server, &dir, &["--ttl", TTL], TREE);
    let hung = Hung::new(&guard_of(&run.wrapper()));
    stop(&run.wrapper());
    wait_until("the lease expires", SOON, || !server.redis.exists(KEY));
    // Longer than the 2 s that a killed job is given to disappear.
    stays("wrapper and guard are frozen", Duration::from_millis(2500), || true);
    run.signal(SIGCONT);
    drop(hung);
    let outcome = run.finish();
    outcome.check(
        !outcome.stderr_text().contains("is still running after SIGKILL"),
        "no report of an unkillable job",
    );
    outcome.any_output().expect_status(79);
    assert!(tree.iter().all(Process::is_dead), "{tree:?}");
    assert_no_job_left(&dir);
}

#[test]
fn the_wrapper_kills_the_job_if_the_guard_hangs_at_the_deadline() {
    if !hang::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let (mut run, tree) = start_tree(&server, &dir, &["--ttl", TTL], TREE);
    let guard = guard_of(&run.wrapper());
    let hung = Hung::new(&guard);
    wait_for_renewals(&server, 1);
    let end = end_of_lease(&server);
    server.pause();
    wait_until("the guard was killed", SOON, || hung.was_killed());
    // At most one renewal can fall between reading `end` and pausing Redis.
    assert_dead_before(end + RENEWAL_INTERVAL, &tree);
    assert_no_job_left(&dir);
    run.finish().any_output().expect_status(79);
}

/// A process that the wrapper adopts may be an orphan of an inherited child. So a daemon with an
/// empty environment can be recognised as the job's only while it is below the guard.
#[test]
fn with_a_hung_guard_the_jobs_daemons_die_and_inherited_children_survive() {
    if !hang::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let line = format!("{BYSTANDER} & exec redlock-run --ttl {TTL} --key {KEY} sh -c \"$0\"");
    let run =
        Run::of("sh", ["-c", &line, TREE]).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path());
    let mut run = run.spawn();
    dir.all("sleep", TREE_SIZE + 1);
    let witness = proc::children(run.pid())
        .into_iter()
        .find(|child| proc::name(child.pid).as_deref() == Some("sleep"));
    let witness = witness.expect("a child of the shell that became the wrapper");
    let hung = Hung::new(&guard_of(&run.wrapper()));
    stop(&run.wrapper());
    wait_until("the lease expires", SOON, || !server.redis.exists(KEY));
    run.signal(SIGCONT);
    wait_until("the guard was killed", SOON, || hung.was_killed());
    run.finish().any_output().expect_status(79);
    assert_eq!(dir.jobs(), std::slice::from_ref(&witness));
    untouched(&witness);
}

#[test]
fn a_stopped_job_whose_lock_is_lost_is_continued_to_clean_up() {
    let server = Server::start();
    let dir = JobDir::new();
    // The grace period is 2 s, which is plenty for printing one line.
    let mut run = sh(&server, &["--ttl", "8s"], PRINTS_BYE_ON_TERM).in_dir(dir.path()).spawn();
    let job = run.job();
    stop(&job);
    server.redis.send(&["DEL", KEY]);
    run.finish().stdout(format!("{}\nbye\n", job.pid)).stderr_contains("lost").expect_status(79);
}

#[test]
fn a_stopped_job_of_a_killed_wrapper_is_continued_to_clean_up() {
    let server = Server::start();
    let dir = JobDir::new();
    let mut run = sh(&server, &["--ttl", "30s"], PRINTS_BYE_ON_TERM).in_dir(dir.path()).spawn();
    let job = run.job();
    stop(&job);
    run.signal(SIGKILL);
    wait_until("the job has handled TERM", SOON, || run.stdout_so_far().ends_with("bye\n"));
}

#[test]
fn a_stopped_job_keeps_its_lock() {
    let server = Server::start();
    let dir = JobDir::new();
    let (run, job) = start_healthy_job(&server, &dir, &Gate::new(&server));
    stop(&job);
    wait_for_renewals(&server, 3);
    assert_eq!(job.state(), 'T', "the job must stay stopped");
    assert_ne!(run.wrapper().state(), 'T', "the wrapper must keep running");
}
