//! Failures between acquiring the lock and starting the job: no job starts outside its lease, and
//! no process is left behind.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};

use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP, SIGTERM, SIGTSTP};

use super::stop;
use crate::support::hang::{self, Hung};
use crate::support::job_dir::{guard_of, supervises};
use crate::support::jobs::{KEY, sh};
use crate::support::lease::{assert_dead_before, end_of_lease};
use crate::support::stalls::until_conclusive;
use crate::support::wait::{SOON, wait_for};
use crate::support::{
    JobDir, Mode, Process, Proxy, Run, Running, Server, in_parallel, proc, tools, trials,
    wait_until,
};

#[test]
fn a_waiter_whose_guard_is_killed_reports_it_and_runs_nothing() {
    let server = Server::start();
    let dir = JobDir::new();
    server.redis.send(&["SET", KEY, "foreign"]);
    let mut run = sh(&server, &[], "echo ran").in_dir(dir.path()).spawn();
    guard_of(&run.wrapper()).signal(SIGKILL);
    server.redis.send(&["DEL", KEY]);
    let outcome = run.finish();
    outcome.check(outcome.stdout_text().is_empty(), "no job without a guard");
    outcome.check(outcome.code() != Some(0), "a failure");
    outcome.check(outcome.stderr_text().contains("guard"), "a message about the guard");
    assert!(!server.redis.exists(KEY));
}

/// The guard is killed after it has forked the job, just before it leaves the caller's session.
#[test]
fn the_run_exits_71_if_the_guard_is_killed_before_exec() {
    let Some(strace) = tools::find("strace").filter(|_| hang::possible()) else { return };
    let server = Server::start();
    let dir = JobDir::new();
    // Delay the guard's setsid() by five seconds. The job waits for it before exec.
    let delay_setsid = ["-f", "-qq", "-o", "/dev/null", "-e", "inject=setsid:delay_enter=5000000"];
    let program = ["redlock-run", "--url", &server.url(), "--key", KEY, "--", "sleep", "600"];
    let mut run = Run::of(
        "setsid",
        [&[strace.to_str().expect("text")][..], &delay_setsid, &program].concat(),
    )
    .in_dir(dir.path())
    .spawn();
    let guard = wait_for("a guard", SOON, || {
        proc::descendants(run.wrapper().pid)
            .into_iter()
            .find(|process| proc::name(process.pid).as_deref() == Some("redlock-guard"))
    });
    wait_until("the job is forked and waits", SOON, || {
        proc::children(guard.pid).iter().any(|job| job.state() == 'S')
    });
    guard.signal(SIGKILL);
    run.finish()
        .stderr_contains("before the command could start; nothing was run")
        .expect_status(71);
    assert!(!server.redis.exists(KEY));
    assert!(!server.redis.get("job:last").unwrap_or_default().contains(r#""lost""#));
}

/// `pkill redlock-guard` sends such a signal: until exec, the job's process has the guard's name.
#[test]
fn a_signal_to_the_preforked_process_does_not_affect_the_job() {
    let Some(strace) = tools::find("strace").filter(|_| hang::possible()) else { return };
    in_parallel(2, |number| {
        let server = Server::start();
        let dir = JobDir::new();
        let delay_setsid = ["-f", "-qq", "-o", "calls", "-e", "inject=setsid:delay_enter=5000000"];
        let program = ["redlock-run", "--url", &server.url(), "--key", KEY, "echo", "ran"];
        let line = [&[strace.to_str().expect("text")][..], &delay_setsid, &program].concat();
        let mut run = Run::of("setsid", line).in_dir(dir.path()).spawn();
        let guard = wait_for("the guard is about to leave the session", SOON, || {
            let calls = std::fs::read_to_string(dir.path().join("calls")).ok()?;
            calls.lines().find(|line| line.contains("setsid("))?.split(' ').next()?.parse().ok()
        });
        proc::children(guard)[0].signal([SIGTERM, SIGSTOP][number as usize]);
        run.finish().stdout("ran\n").expect_status(0);
    });
}

/// The guard is killed while the job searches PATH for its command.
#[test]
fn a_guard_killed_while_the_job_starts_is_not_reported_as_a_lost_lease() {
    let server = Server::start();
    let dir = JobDir::new();
    // A PATH so long that searching it takes tens of milliseconds.
    let path = "/x:".repeat(40_000) + "/usr/bin:/bin";
    for trial in 0..trials(10) {
        let run = Run::on(&server, ["--key", KEY, "--", "sleep", "600"]).env("PATH", &path);
        let mut run = run.in_dir(dir.path()).spawn();
        let guard = guard_of(&run.wrapper());
        wait_until("the job is forked", SOON, || !proc::children(guard.pid).is_empty());
        thread::sleep(Duration::from_millis(u64::from(trial % 10)));
        guard.signal(SIGKILL);
        let outcome = run.finish();
        let text = outcome.stderr_text();
        outcome.check(
            !text.contains("the lease") && text.contains("guard"),
            "a message about the guard, not the lease",
        );
        outcome.check(outcome.code() != Some(79), "no lost lock");
        wait_until("the lock is free", SOON, || !server.redis.exists(KEY));
    }
}

/// A job that prints its lock token and its start time.
const PRINTS_TOKEN_AND_TIME: &str = "echo $REDLOCK_RUN_TOKEN $(date +%s%N)";

/// The token in the lock's value, if the lock is held.
fn stored_token(server: &Server) -> Option<String> {
    server.redis.get(KEY)?.split('"').nth(3).map(String::from)
}

/// Starts a run behind a proxy that delays replies, and waits until Redis has granted the lock.
fn start_with_delayed_grant(server: &Server, ttl: &str, options: &[&str]) -> (Proxy, Running) {
    let proxy = Proxy::on_socket(server);
    proxy.set(Mode::Delay(Duration::from_secs(3600)));
    let mut all = vec!["--ttl", ttl, "--command-timeout", "60s"];
    all.extend(options);
    let run = sh(server, &all, PRINTS_TOKEN_AND_TIME).env("REDLOCK_RUN_URL", proxy.url()).spawn();
    wait_until("the lock is granted", SOON, || server.redis.exists(KEY));
    (proxy, run)
}

/// The wrapper is stopped before it reads the reply, and resumed after the lease has expired.
#[test]
fn a_grant_read_after_the_lease_expired_is_discarded_and_the_run_retries() {
    for options in [&[][..], &["--no-guard"][..]] {
        let server = Server::start();
        let (proxy, mut run) = start_with_delayed_grant(&server, "3s", options);
        let stale = stored_token(&server).expect("a lock with a token");
        stop(&run.wrapper());
        proxy.set(Mode::Pass);
        wait_until("the lease expires", SOON, || !server.redis.exists(KEY));
        run.signal(SIGCONT);
        // The run retries, and starts the job under a new lease.
        run.wait_for_stdout("\n");
        let outcome = run.finish();
        let stdout = outcome.stdout_text();
        outcome.check(!stdout.contains(&stale), "a job with a new token");
        outcome.any_output().expect_status(0);
    }
}

/// The wrapper orders the start and is then stopped. The guard hangs, and reads the order after the
/// lease has expired.
#[test]
fn a_start_order_read_after_the_lease_expired_starts_nothing() {
    if !hang::possible() {
        return;
    }
    let server = Server::start();
    let (proxy, mut run) = start_with_delayed_grant(&server, "3s", &[]);
    let guard = guard_of(&run.wrapper());
    let hung = Hung::new(&guard);
    proxy.set(Mode::Pass);
    wait_until("the wrapper has ordered the start", SOON, || supervises(&run.wrapper()));
    stop(&run.wrapper());
    wait_until("the lease expires", SOON, || !server.redis.exists(KEY));
    drop(hung);
    // The wrapper is still stopped, so it cannot be what prevents the start.
    wait_until("the guard has handled the order", SOON, || {
        let jobs = proc::children(guard.pid);
        guard.is_dead() || !jobs.is_empty() && jobs.iter().all(Process::is_dead)
    });
    assert_eq!(run.stdout_so_far(), "", "the job ran outside its lease");
    run.signal(SIGCONT);
    run.finish()
        .stderr_contains("lost lock 'job': the lease ran out before the command could start")
        .stderr_contains("nothing was run")
        .expect_status(79);
}

/// TSTP arrives after the job has set up its group and signals, while it searches PATH. That must
/// not block the guard, which has to notice the stop and end the job when the lease ends.
#[test]
fn a_job_stopped_before_exec_resumes_with_the_run_or_dies_with_the_lease() {
    if !hang::possible() {
        return;
    }
    for lease_expires in [false, true] {
        let server = Server::start();
        let dir = JobDir::new();
        server.redis.send(&["SET", KEY, "foreign"]);
        let dirs: Vec<String> = (0..3000).map(|number| format!("/nowhere/{number}")).collect();
        let path = format!("{}:/usr/bin:/bin", dirs.join(":"));
        let ttl = if lease_expires { "2s" } else { "30s" };
        let run =
            sh(&server, &["-v", "--ttl", ttl], "echo ran").in_dir(dir.path()).env("PATH", path);
        let mut run = run.in_own_process_group().spawn();
        run.wait_for_stderr("held by");
        let (wrapper, guard) = (run.wrapper(), guard_of(&run.wrapper()));
        let hung = Hung::new(&guard);
        server.redis.send(&["DEL", KEY]);
        wait_until("the wrapper has ordered the start", SOON, || supervises(&wrapper));
        run.signal(SIGTSTP);
        drop(hung);
        wait_until("the run is stopped", SOON, || wrapper.state() == 'T');
        let job = proc::children(guard.pid).remove(0);
        assert_eq!(job.state(), 'T');
        if lease_expires {
            wait_until("the job dies at the end of the lease", SOON, || job.is_dead());
        }
        run.signal(SIGCONT);
        let outcome = run.finish();
        if lease_expires {
            outcome.any_output().expect_status(79);
        } else {
            outcome.stdout("ran\n").stderr_contains("held by").expect_status(0);
        }
    }
}

/// Stops the wrapper at different times in its first milliseconds, while it starts, acquires the
/// lock and spawns the job. The test sleeps because these steps offer no condition to wait for.
#[test]
fn a_freeze_at_any_moment_starts_no_job_outside_its_lease() {
    until_conclusive(|| {
        let frozen_in_time = AtomicBool::new(false);
        in_parallel(24, |number| {
            let options: &[&str] = if number % 3 == 0 { &["--no-guard"] } else { &[] };
            // On an idle machine, the job starts about 2 ms after the grant has arrived.
            if freeze_after_the_grant(Duration::from_micros(125) * number, options) {
                frozen_in_time.store(true, Ordering::Relaxed);
            }
        });
        frozen_in_time.into_inner().then_some(())
    });
}

/// Stops the wrapper `delay` after its grant was passed on to it, until the lease has ended.
/// Returns whether the wrapper was stopped while it had the lock, and before its job had started.
fn freeze_after_the_grant(delay: Duration, options: &[&str]) -> bool {
    let server = Server::start();
    let (proxy, mut run) = start_with_delayed_grant(&server, "1s", options);
    let wrapper = run.wrapper();
    proxy.set(Mode::Pass);
    thread::sleep(delay);
    wrapper.signal(SIGSTOP);
    let granted = stored_token(&server).map(|token| (token, end_of_lease(&server)));
    wait_until("the lock is free", SOON, || !server.redis.exists(KEY));
    wrapper.signal(SIGCONT);
    let outcome = run.finish();
    outcome
        .check(!outcome.stderr_text().contains("pid 0"), "no pid for a job that has not started");
    // 0 if the job finished; 79 if the lease expired before or while it ran.
    outcome.check(matches!(outcome.code(), Some(0 | 79)), "0 or 79");
    let Some((token, end)) = granted else { return false };
    let stdout = outcome.stdout_text();
    let Some(started_at) = stdout.strip_prefix(&token) else { return true };
    let started_at =
        SystemTime::UNIX_EPOCH + Duration::from_nanos(started_at.trim().parse().expect("a time"));
    outcome.check(started_at < end, "no job that starts outside its lease");
    false
}

/// Like [`a_freeze_at_any_moment_starts_no_job_outside_its_lease`], but with KILL.
#[test]
fn killing_the_wrapper_at_any_moment_leaves_no_process_behind() {
    in_parallel(60, |number| {
        let server = Server::start();
        let dir = JobDir::new();
        let script = "trap '' TERM; (setsid tail -f /dev/null &) ; exec tail -f /dev/null";
        let run = sh(&server, &["--ttl", "1s"], script).in_dir(dir.path()).spawn();
        // A little later in each trial: there is no condition to wait for between two system calls.
        thread::sleep(Duration::from_micros(250) * number);
        run.wrapper().signal(SIGKILL);
        wait_until("the lock is free", SOON, || !server.redis.exists(KEY));
        // A job that started at the last moment needs some time to die.
        let left: Vec<Process> = dir.jobs();
        assert_dead_before(SystemTime::now() + Duration::from_millis(100), &left);
        // This includes a guard that was forked at the last moment.
        wait_until("no process is left", SOON, || dir.processes().is_empty());
    });
}

#[test]
fn killing_the_guard_at_any_moment_leaves_no_process_behind() {
    let server = Server::start();
    for number in 0..40_u32 {
        let dir = JobDir::new();
        let script = "trap '' TERM; (setsid tail -f /dev/null &) ; exec tail -f /dev/null";
        let mut run = sh(&server, &["--ttl", "5s"], script).in_dir(dir.path()).spawn();
        let guard = guard_of(&run.wrapper());
        // A little later in each trial: there is no condition to wait for between two system calls.
        thread::sleep(Duration::from_micros(250) * number);
        guard.signal(SIGKILL);
        let outcome = run.finish();
        outcome.check(outcome.code() != Some(0), "a failure");
        outcome.check(outcome.stderr_text().contains("guard"), "a message about the guard");
        assert!(
            dir.processes().is_empty(),
            "killed after {number} × 250 µs: {:?}",
            dir.processes()
        );
        assert!(!server.redis.exists(KEY), "the lock must be released");
    }
}

#[test]
fn a_killed_waiter_leaves_no_guard() {
    let server = Server::start();
    let dir = JobDir::new();
    server.redis.send(&["SET", KEY, "foreign"]);
    let mut run = sh(&server, &["-v"], "echo ran").in_dir(dir.path()).spawn();
    run.wait_for_stderr("held by");
    let guard = guard_of(&run.wrapper());
    run.signal(SIGKILL);
    wait_until("the guard is gone", SOON, || guard.is_dead());
    assert_eq!(run.stdout_so_far(), "");
}
