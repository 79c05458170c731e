//! sudo with `use_pty` can exit before its monitor, which leads the command's session. A stand-in
//! for sudo lets each test decide when the monitor exits.

use std::time::{Duration, Instant, SystemTime};

use nix::sys::signal::Signal::{SIGSTOP, SIGTERM, SIGUSR1};

use crate::support::job_dir::{BYSTANDER, untouched};
use crate::support::jobs::{KEY, write_executable};
use crate::support::lease::{assert_dead_before, assert_held_until_dead, end_of_lease};
use crate::support::pty::Pty;
use crate::support::wait::{SOON, watch_until};
use crate::support::{JobDir, Process, Run, Server, stalls, tools, wait_until};

/// Runs its arguments below a monitor, forwards TERM to that command only, and ends as the command
/// did. The monitor then stays until it gets USR1.
const SUDO: &str = "
import os, signal, sys
reader, writer = os.pipe()
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM, signal.SIGUSR1, signal.SIGCHLD})
if monitor := os.fork():
    signal.signal(signal.SIGTERM, lambda *_: os.kill(monitor, signal.SIGTERM))
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    if os.read(reader, 16) == b'killed':
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTERM)
    os._exit(0)
os.setsid()
command = os.posix_spawnp(sys.argv[1], sys.argv[1:], os.environ, setpgroup=0, setsigmask=())
while signal.sigwait({signal.SIGTERM, signal.SIGCHLD}) == signal.SIGTERM:
    os.kill(command, signal.SIGTERM)
os.write(writer, b'killed' if os.WIFSIGNALED(os.wait()[1]) else b'exited')
signal.sigwait({signal.SIGUSR1})
os._exit(0)
";

/// How long a run waits for each monitor.
const MONITOR_TIMEOUT: Duration = Duration::from_secs(1);

/// One such delay is within the timeout, but two are not.
const DELAY: Duration = Duration::from_millis(600);

/// A run on a terminal.
struct Job {
    pty: Pty,
    /// The child of `./script`. Only KILL ends it.
    work: Process,
    dir: JobDir,
    server: Server,
}

impl Job {
    /// Starts a run with the arguments in `line`, and waits until `./script` has started its work.
    fn start(python: &str, line: &str) -> Self {
        let (server, dir) = (Server::start(), JobDir::new());
        let put = |name: &str, text: String| write_executable(&dir.path().join(name), &text, 0o755);
        for name in ["sudo", "sudo-rs", "daemon"] {
            put(name, format!("#!{python} -IS{SUDO}"));
        }
        put("script", format!("#!/bin/sh\ntrap 'exit 0' USR1\n{BYSTANDER} &\nwait\n"));
        let run = Run::of("sh", ["-c", &format!("exec redlock-run --key {KEY} {line}")]);
        let run = run.env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path());
        Self { pty: Pty::spawn(run.into_command()), work: dir.one("sleep"), dir, server }
    }

    /// Waits until `sudo` has exited, and then for [`DELAY`] or an early release.
    fn delay_after(&self, sudo: &Process) {
        watch_until("sudo has exited", || sudo.is_dead());
        let exited = Instant::now();
        wait_until("the delay is over", SOON, || {
            exited.elapsed() >= DELAY || !self.server.redis.exists(KEY)
        });
    }

    fn assert_work_ends_under_the_lock(mut self) {
        assert_held_until_dead(&self.server, &[self.work]);
        self.pty.wait();
        assert!(!self.server.redis.exists(KEY));
    }

    fn assert_work_survives(&mut self) {
        self.pty.wait();
        assert!(!self.server.redis.exists(KEY));
        untouched(&self.work);
    }
}

/// Returns the sudo and the monitor above `process`.
fn sudo_and_monitor(process: &Process) -> (Process, Process) {
    let monitor = Process::find(process.stat().expect("a process").session).expect("a monitor");
    (Process::find(monitor.stat().expect("a monitor").ppid).expect("sudo"), monitor)
}

/// Lets `monitor` exit. Returns `None` if that was too late for a wait that began after `since`.
fn let_exit(monitor: &Process, since: Instant) -> Option<()> {
    monitor.signal(SIGUSR1);
    watch_until("the monitor has exited", || matches!(monitor.state(), 'Z' | '-'));
    (since.elapsed() < MONITOR_TIMEOUT).then_some(())
}

fn terminate_run(job: &Job) {
    job.pty.leader().signal(SIGTERM);
}

fn assert_waits_for_the_monitor(line: &str, cancel: fn(&Job)) {
    let Some(python) = tools::python() else { return };
    stalls::until_conclusive(|| {
        let job = Job::start(&python, &format!("--kill-after 1s {line}"));
        let (sudo, monitor) = sudo_and_monitor(&job.work);
        let cancelled = Instant::now();
        cancel(&job);
        job.delay_after(&sudo);
        let_exit(&monitor, cancelled)?;
        job.assert_work_ends_under_the_lock();
        Some(())
    });
}

fn assert_does_not_wait(line: &str, end: fn(&Job)) {
    let Some(python) = tools::python() else { return };
    stalls::watch();
    let mut job = Job::start(&python, line);
    let ended = Instant::now();
    end(&job);
    job.assert_work_survives();
    stalls::assert_within("the release", ended, MONITOR_TIMEOUT);
}

#[test]
fn work_behind_a_slow_monitor_ends_under_the_lock() {
    for line in ["./sudo ./script", "--no-guard ./sudo ./script", "-c './sudo-rs ./script; :'"] {
        assert_waits_for_the_monitor(line, terminate_run);
    }
}

/// sudo reads Ctrl-C itself, so the run sees no signal and records no work session.
#[test]
fn the_run_also_waits_if_only_the_command_was_signalled() {
    assert_waits_for_the_monitor("./sudo ./script", |job| job.dir.one("script").signal(SIGTERM));
}

/// The inner sudo exits while the run is still waiting for the outer monitor.
#[test]
fn a_later_monitor_gets_its_own_wait() {
    let Some(python) = tools::python() else { return };
    stalls::until_conclusive(|| {
        let job = Job::start(&python, "--kill-after 2s ./sudo sh -c './sudo ./script; :'");
        let (inner_sudo, inner_monitor) = sudo_and_monitor(&job.work);
        let (outer_sudo, outer_monitor) = sudo_and_monitor(&inner_sudo);
        let outer_cancelled = Instant::now();
        terminate_run(&job);
        job.delay_after(&outer_sudo);

        let inner_cancelled = Instant::now();
        inner_sudo.signal(SIGTERM);
        watch_until("the inner sudo is reaped", || {
            inner_sudo.stat().is_none() || !job.server.redis.exists(KEY)
        });
        let_exit(&outer_monitor, outer_cancelled)?;
        job.delay_after(&inner_sudo);
        let_exit(&inner_monitor, inner_cancelled)?;
        job.assert_work_ends_under_the_lock();
        Some(())
    });
}

#[test]
fn a_daemon_that_only_looks_like_a_monitor_causes_no_wait() {
    assert_does_not_wait("./daemon ./script", terminate_run);
}

#[test]
fn a_job_that_finishes_by_itself_does_not_wait() {
    assert_does_not_wait("./sudo ./script", |job| job.dir.one("script").signal(SIGUSR1));
}

#[test]
fn a_monitor_that_never_exits_counts_as_a_daemon_after_a_second() {
    let Some(python) = tools::python() else { return };
    stalls::watch();
    let mut job = Job::start(&python, "--kill-after 1h ./sudo ./script");
    let (_, monitor) = sudo_and_monitor(&job.work);
    let cancelled = Instant::now();
    terminate_run(&job);
    job.assert_work_survives();
    assert!(cancelled.elapsed() >= MONITOR_TIMEOUT, "the run did not wait");
    stalls::assert_within("the release", cancelled, 2 * MONITOR_TIMEOUT);
    assert!(!monitor.is_dead());
}

#[test]
fn the_wait_does_not_delay_the_kill_at_the_end_of_the_lease() {
    let Some(python) = tools::python() else { return };
    let job = Job::start(&python, "--ttl 3s --kill-after 100ms ./sudo ./script");
    let (sudo, monitor) = sudo_and_monitor(&job.work);
    job.pty.leader().signal(SIGSTOP);
    wait_until("the lease is about to end", SOON, || {
        SystemTime::now() + DELAY >= end_of_lease(&job.server)
    });
    let end = end_of_lease(&job.server);
    sudo.signal(SIGTERM);
    assert_dead_before(end, &[job.work, monitor]);
}
