//! A run ends in this order: the leader exits, then its *leftovers* (the job's other processes),
//! then the wrapper releases the lock and exits. Normally the wrapper waits only for the leader. If
//! a signal asked the job to stop, it also waits for the leftovers to clean up, and renews the lock
//! meanwhile.
//!
//! The plain cases are in `release`: a job or its subshell that cleans up keeps the lock, leftovers
//! get KILL after `--kill-after`, a daemon lives on and is not waited for.

use std::time::{Duration, SystemTime};

use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM};

use crate::support::freezer::Freezer;
use crate::support::job_dir::guard_of;
use crate::support::jobs::{Gate, KEY, SLEEPS, sh};
use crate::support::lease::{
    assert_dead_before, assert_held_until_dead, end_of_lease, last_seen_alive,
};
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Mode, Process, Proxy, Run, Running, Server, proc, wait_until};

/// A leader that dies of TERM, with a subshell that ignores it.
const CHILD_IGNORES_TERM: &str = "(trap '' TERM; echo ready; exec tail -f /dev/null) & wait";

/// Starts a run of `script` and waits until it prints "ready".
fn start_job(server: &Server, dir: &JobDir, options: &[&str], script: &str) -> Running {
    let mut run = sh(server, options, script).in_dir(dir.path()).spawn();
    run.wait_for_stdout("ready\n");
    run
}

/// The job's first process.
fn leader_of(run: &Running) -> Process {
    proc::children(guard_of(&run.wrapper()).pid).remove(0)
}

/// How long `leftover` outlives `leader`. Never too low, since it counts from when the leader was
/// last seen alive.
fn survival_time(leftover: &Process, leader: &Process) -> Duration {
    let alive = last_seen_alive(std::slice::from_ref(leader));
    wait_until("the leftover is dead", SOON, || leftover.is_dead());
    SystemTime::now().duration_since(alive).expect("the clock not to go backwards")
}

/// The job's exit races with the wrapper's event handling, so this takes many runs.
#[test]
fn a_job_that_exits_immediately_is_noticed() {
    let server = Server::start();
    for options in ["", "--no-guard"] {
        let line = format!(
            "i=0; while [ $i -lt 100 ]; do redlock-run {options} --key {KEY} true || exit; i=$((i+1)); done"
        );
        let run = Run::of("sh", ["-c", &line]).env("REDLOCK_RUN_URL", server.url());
        run.finish().expect_status(0);
    }
}

#[test]
fn the_lock_is_renewed_while_a_subshell_cleans_up() {
    let server = Server::start();
    let dir = JobDir::new();
    let script = "exec 2>/dev/null; \
                  (trap 'sleep 5; echo >clean; exit 0' TERM; echo ready; while :; do sleep 0.05; done) & wait";
    let mut run = start_job(&server, &dir, &["--ttl", "3s"], script);
    let leader = leader_of(&run);
    let subshell = proc::children(leader.pid).remove(0);
    run.signal(SIGTERM);
    wait_until("the leader is dead at once", SOON, || leader.is_dead());
    let before = server.redis.calls("pexpire");
    assert_held_until_dead(&server, &[subshell]);
    // The cleanup takes 5 s, with a renewal every (3000 − 32 − 75 − 750) / 3 = 714 ms. Requiring
    // only half of them allows for a busy machine.
    let renewals = server.redis.calls("pexpire") - before;
    assert!(renewals >= 3, "only {renewals} renewals");
    assert!(dir.has("clean"));
    run.finish().any_output().expect_signal(SIGTERM);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn kill_after_counts_from_the_leaders_death_not_from_the_signal() {
    let server = Server::start();
    let dir = JobDir::new();
    // The leader takes longer than --kill-after to exit. Neither it nor its subshell may be killed
    // meanwhile.
    let script = format!(
        "trap 'sleep 1.5; exit 3' TERM; {}",
        CHILD_IGNORES_TERM.replace("wait", "wait; wait")
    );
    let mut run = start_job(&server, &dir, &["--kill-after", "1s"], &script);
    let (leader, leftover) = (leader_of(&run), dir.one("tail"));
    run.signal(SIGTERM);
    let delay = survival_time(&leftover, &leader);
    assert!(delay >= Duration::from_secs(1), "killed {delay:?} after the leader's death");
    run.finish().any_output().within(Duration::from_secs(15)).expect_status(3);
}

#[test]
fn leftovers_are_killed_after_ten_seconds_by_default() {
    let server = Server::start();
    let dir = JobDir::new();
    let mut run = start_job(&server, &dir, &[], CHILD_IGNORES_TERM);
    let (leader, leftover) = (leader_of(&run), dir.one("tail"));
    run.signal(SIGTERM);
    // This tests the default, so the wait cannot be shortened.
    let delay = survival_time(&leftover, &leader);
    assert!(delay >= Duration::from_secs(10), "killed {delay:?} after the leader's death");
    run.finish().any_output().within(Duration::from_secs(25)).expect_signal(SIGTERM);
}

#[test]
fn leftovers_may_clean_up_after_any_termination_signal() {
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
        let server = Server::start();
        let dir = JobDir::new();
        let name = signal.as_str().trim_start_matches("SIG");
        // A command started with `&` ignores INT and QUIT and cannot trap them; env restores the
        // defaults.
        let cleanup = format!(
            "trap \"sleep 1; echo >clean; exit 0\" {name}; echo ready; while :; do sleep 0.05; done"
        );
        let script = format!(
            "ulimit -c 0; exec 2>/dev/null; env --default-signal sh -c '{cleanup}' & exec sleep 600"
        );
        let mut run = start_job(&server, &dir, &["--ttl", "6s"], &script);
        let leader = leader_of(&run);
        let leftover = proc::children(leader.pid).remove(0);
        run.signal(signal);
        assert_held_until_dead(&server, &[leader, leftover]);
        assert!(dir.has("clean"), "after {name}");
        run.finish().stdout("ready\n").expect_signal(signal);
    }
}

/// Many daemons take HUP as a request to reload, for example after log rotation.
#[test]
fn leftovers_keep_running_if_the_job_survives_hup_and_exits_normally() {
    for options in [&[][..], &["--no-guard"]] {
        let server = Server::start();
        let dir = JobDir::new();
        let gate = Gate::new(&server);
        let worker = "(trap '' HUP; exec tail -f /dev/null) &";
        let script = format!(
            "exec 2>/dev/null; trap 'echo again' HUP; {worker} echo ready; {}",
            gate.wait()
        );
        let options = [&["--kill-after", "200ms", "--once-per", "1h"][..], options].concat();
        let mut run = start_job(&server, &dir, &options, &script);
        let worker = dir.one("tail");
        run.signal(SIGHUP);
        run.wait_for_stdout("again");
        gate.open();
        run.finish().stdout("ready\nagain\n").expect_status(0);
        assert!(!worker.is_dead(), "the worker must keep running");
        assert!(server.redis.exists("job:tick"), "the tick must be recorded");
    }
}

#[test]
fn leftovers_are_reported_only_with_verbose() {
    let server = Server::start();
    let dir = JobDir::new();
    let run = sh(&server, &["-v"], "tail -f /dev/null & exit 0").in_dir(dir.path());
    let outcome = run.finish();
    let reported = outcome
        .stderr_text()
        .lines()
        .any(|line| line.contains("left") || line.contains("still run"));
    outcome.check(reported, "a line about the leftover");
    outcome.any_output().expect_status(0);
    sh(&server, &[], "tail -f /dev/null & exit 0").in_dir(dir.path()).finish().expect_status(0);
}

#[test]
fn the_exit_status_is_the_leaders_not_a_leftovers() {
    let server = Server::start();
    let dir = JobDir::new();
    let script = "exec 2>/dev/null; trap 'exit 3' TERM; \
                  (trap 'sleep 1; exit 9' TERM; echo ready; while :; do sleep 0.05; done) & wait; wait";
    let mut run = start_job(&server, &dir, &[], script);
    run.signal(SIGTERM);
    run.finish().any_output().expect_status(3);
}

#[test]
fn a_second_signal_reaches_leftovers_after_the_leader_has_died() {
    let server = Server::start();
    let dir = JobDir::new();
    let script = "exec 2>/dev/null; \
                  (trap 'n=$((n+1)); echo term $n' TERM; echo ready; until [ \"$n\" = 2 ]; do sleep 0.02; done) & wait";
    let mut run = start_job(&server, &dir, &["--kill-after", "60s"], script);
    let leader = leader_of(&run);
    run.signal(SIGTERM);
    run.wait_for_stdout("term 1\n");
    wait_until("the leader is dead", SOON, || leader.is_dead());
    run.signal(SIGTERM);
    run.finish().stdout("ready\nterm 1\nterm 2\n").expect_signal(SIGTERM);
}

#[test]
fn losing_the_lock_during_cleanup_kills_leftovers_and_exits_79() {
    let server = Server::start();
    let dir = JobDir::new();
    let mut run =
        start_job(&server, &dir, &["--ttl", "3s", "--kill-after", "60s"], CHILD_IGNORES_TERM);
    let (leader, leftover) = (leader_of(&run), dir.one("tail"));
    run.signal(SIGTERM);
    wait_until("the leader is dead", SOON, || leader.is_dead());
    server.redis.send(&["SET", KEY, "foreign", "PX", "60000"]);
    run.finish().any_output().within(Duration::from_secs(20)).expect_status(79);
    assert!(leftover.is_dead());
    assert_eq!(server.redis.get(KEY).as_deref(), Some("foreign"));
}

#[test]
fn leftovers_are_dead_before_the_lease_ends_when_redis_hangs() {
    let server = Server::start();
    let dir = JobDir::new();
    let mut run =
        start_job(&server, &dir, &["--ttl", "3s", "--kill-after", "60s"], CHILD_IGNORES_TERM);
    let (leader, leftover) = (leader_of(&run), dir.one("tail"));
    run.signal(SIGTERM);
    wait_until("the leader is dead", SOON, || leader.is_dead());
    let end = end_of_lease(&server);
    server.pause();
    // At most one renewal can come between reading `end` and the pause. It adds (3000 − 32 − 75
    // − 750) / 3 = 714 ms.
    assert_dead_before(end + Duration::from_millis(714), &[leftover]);
    run.finish().any_output().expect_status(79);
}

#[test]
fn killing_the_wrapper_during_cleanup_kills_leftovers() {
    let server = Server::start();
    let dir = JobDir::new();
    let run = start_job(&server, &dir, &["--ttl", "3s", "--kill-after", "60s"], CHILD_IGNORES_TERM);
    let (leader, leftover) = (leader_of(&run), dir.one("tail"));
    run.signal(SIGTERM);
    wait_until("the leader is dead", SOON, || leader.is_dead());
    run.signal(SIGKILL);
    assert_dead_before(end_of_lease(&server), &[leftover]);
    wait_until("no process is left", SOON, || dir.processes().is_empty());
}

#[test]
fn killing_the_guard_during_cleanup_kills_leftovers_and_releases_the_lock() {
    let server = Server::start();
    let dir = JobDir::new();
    let mut run =
        start_job(&server, &dir, &["--ttl", "60s", "--kill-after", "60s"], CHILD_IGNORES_TERM);
    let (leader, leftover) = (leader_of(&run), dir.one("tail"));
    run.signal(SIGTERM);
    wait_until("the leader is dead", SOON, || leader.is_dead());
    guard_of(&run.wrapper()).signal(SIGKILL);
    assert_held_until_dead(&server, &[leftover]);
    run.finish().any_output().within(Duration::from_secs(20)).expect_signal(SIGTERM);
    assert!(!server.redis.exists(KEY), "the lock must be released");
}

// Jobs that cannot be killed.

/// Moves `job` into a frozen cgroup. Declare the result after the run, so that it is dropped first.
fn freeze(job: &Process) -> Option<Freezer> {
    let freezer = Freezer::new()?;
    freezer.take(job);
    freezer.freeze();
    Some(freezer)
}

#[test]
fn the_lock_of_an_unkillable_job_is_left_to_expire_with_a_message() {
    let server = Server::start();
    let dir = JobDir::new();
    let proxy = Proxy::on_socket(&server);
    let run = sh(&server, &["--ttl", "2s"], SLEEPS).env("REDLOCK_RUN_URL", proxy.url());
    let mut run = run.in_dir(dir.path()).spawn();
    let job = run.job();
    let Some(freezer) = freeze(&job) else { return };
    let deletions = server.redis.calls("del");
    proxy.set(Mode::Reset);
    run.wait_for_stderr("could not renew");
    // Redis is reachable again before the run ends, so a release would succeed.
    proxy.set(Mode::Pass);
    run.finish().stdout(format!("{}\n", job.pid)).stderr_contains("expire").expect_status(79);
    assert!(!job.is_dead());
    assert_eq!(server.redis.calls("del"), deletions, "released while the job is alive");
    wait_until("the lease expires", SOON, || !server.redis.exists(KEY));
    freezer.thaw();
    wait_until("the pending KILL takes effect", SOON, || job.is_dead());
}

#[test]
fn a_frozen_job_keeps_its_lock_after_term_until_it_thaws_and_exits() {
    let server = Server::start();
    let dir = JobDir::new();
    let mut run = sh(&server, &["--ttl", "3s"], SLEEPS).in_dir(dir.path()).spawn();
    let job = run.job();
    let Some(freezer) = freeze(&job) else { return };
    run.signal(SIGTERM);
    // Longer than one lease, to prove that the lock is renewed.
    stays("the lock is kept", Duration::from_secs(4), || server.redis.exists(KEY));
    freezer.thaw();
    assert_held_until_dead(&server, &[job]);
    run.finish().any_output().expect_signal(SIGTERM);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn unkillable_leftovers_are_reported_and_the_lock_is_not_released() {
    let server = Server::start();
    let dir = JobDir::new();
    let options = ["--ttl", "3s", "--kill-after", "200ms"];
    let mut run = start_job(&server, &dir, &options, CHILD_IGNORES_TERM);
    let leftover = dir.one("tail");
    let Some(freezer) = freeze(&leftover) else { return };
    run.signal(SIGTERM);
    run.wait_for_stderr(&format!(
        "'tail' (pid {}) is still running after SIGKILL; lock 'job' stays held until",
        leftover.pid
    ));
    // Longer than one lease, to prove that the lock is renewed.
    stays("the lock is kept", Duration::from_secs(4), || server.redis.exists(KEY));
    freezer.thaw();
    assert_held_until_dead(&server, &[leftover]);
    run.finish().stderr_contains("stuck in the kernel").any_output().expect_signal(SIGTERM);
    assert!(!server.redis.exists(KEY));
}

/// timeout(1) creates a process group, which the forwarded signal does not reach.
#[test]
fn a_command_under_timeout_ends_before_the_lock_is_released() {
    for (on_term, cleans_up) in
        [("trap \"\" TERM; sleep 0.3; echo >clean; exit", true), ("", false)]
    {
        let (server, dir) = (Server::start(), JobDir::new());
        dir.script("job", &format!("trap '{on_term}' TERM; echo $$; while :; do sleep 0.05; done"));
        let script = "timeout 1h sh job || exit 75";
        let mut run = sh(&server, &["--kill-after", "3s"], script).in_dir(dir.path()).spawn();
        let job = run.job();
        run.signal(SIGTERM);
        assert_held_until_dead(&server, &[job]);
        run.finish().any_output().expect_signal(SIGTERM);
        assert_eq!(dir.has("clean"), cleans_up);
    }
}

#[test]
fn the_job_of_a_nested_run_ends_before_the_outer_lock_is_released() {
    let (server, dir) = (Server::start(), JobDir::new());
    dir.script("job", "trap '' TERM; echo $$; exec sleep 600");
    let script = "redlock-run --key inner sh job; :";
    let mut run = sh(&server, &["--kill-after", "1s"], script).in_dir(dir.path()).spawn();
    let job = run.job();
    run.signal(SIGTERM);
    assert_held_until_dead(&server, &[job]);
    run.finish().any_output().expect_signal(SIGTERM);
}

#[test]
fn a_clean_up_that_the_script_has_started_gets_no_second_term() {
    let (server, dir) = (Server::start(), JobDir::new());
    dir.script(
        "job",
        "trap 'sleep 1 && echo >clean; exit' USR1; echo $$ >pid; echo ready; while :; do sleep 0.05; done",
    );
    let script = "trap 'kill -USR1 $(cat pid); exit 3' TERM; timeout 1h sh job & wait";
    let mut run = start_job(&server, &dir, &[], script);
    run.signal(SIGTERM);
    run.finish().any_output().expect_status(3);
    assert!(dir.has("clean"));
}
