//! Signals at awkward moments: while the job starts, while it exits, and during the release. Also
//! signals that the job sends, and rarely used signals.
//!
//! See `interrupts` for signals that arrive while a run waits for the lock or acquires it.

use std::thread;
use std::time::{Duration, Instant};

use nix::libc;
use nix::sys::signal::Signal::{
    self, SIGCONT, SIGHUP, SIGINT, SIGSTOP, SIGTERM, SIGTSTP, SIGUSR1, SIGUSR2,
};

use crate::support::job_dir::{BYSTANDER, guard_of, sleeps, untouched};
use crate::support::jobs::{COUNTS_SIGNALS, Gate, KEY, SLEEPS, sh};
use crate::support::tools;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Process, Run, Running, Server, proc, stalls, wait_until};

/// The bits of a mask in `/proc/PID/status`: signal N is bit N − 1.
fn signal_mask(process: &Process, name: &str) -> u64 {
    let text = proc::status_field(process.pid, name).unwrap_or_default();
    u64::from_str_radix(&text, 16).unwrap_or(0)
}

// While the job starts.

/// Once the guard has forked the job, signals must reach the job, both before and after its exec.
#[test]
fn no_signal_is_lost_while_the_job_is_started() {
    let server = Server::start();
    let signals = [SIGTERM, SIGINT, SIGHUP, SIGUSR1, SIGUSR2];
    for number in 0..60_usize {
        let signal = signals[number % signals.len()];
        let mut run = sh(&server, &[], "exec sleep 600").spawn();
        let wrapper = run.wrapper();
        let guard = guard_of(&wrapper);
        wait_until("the job is forked", SOON, || !proc::children(guard.pid).is_empty());
        // Vary the delay in steps of 100 µs: there is no condition to wait for between fork and
        // exec.
        thread::sleep(
            Duration::from_micros(100)
                * u32::try_from(number / signals.len()).expect("a small number"),
        );
        run.signal(signal);
        run.finish().expect_signal(signal);
        assert!(!server.redis.exists(KEY));
    }
}

#[test]
fn a_signal_blocked_by_the_caller_stays_pending_in_the_job() {
    let server = Server::start();
    let dir = JobDir::new();
    let args = ["--block-signal=TERM", "redlock-run", "--key", KEY, "sleep", "600"];
    let run = Run::of("env", args).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path()).spawn();
    let job = dir.one("sleep");
    run.signal(SIGTERM);
    wait_until("TERM is pending in the job", SOON, || signal_mask(&job, "ShdPnd") == 1 << 14);
    sleeps(&job);
}

#[test]
fn a_signal_ignored_by_the_caller_stays_ignored() {
    let server = Server::start();
    let dir = JobDir::new();
    let line = "trap '' USR1 INT; exec redlock-run --key job sleep 600";
    let mut run =
        Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path()).spawn();
    let job = dir.one("sleep");
    run.signal(SIGUSR1);
    run.signal(SIGINT);
    // TERM is sent last, so the run dies of it only if USR1 and INT had no effect.
    run.signal(SIGTERM);
    run.finish().expect_signal(SIGTERM);
    assert!(job.is_dead());
}

// While the job exits.

/// The job ignores the signals. The wrapper receives them before, during and after the job's exit.
#[test]
fn a_signal_storm_while_the_job_exits_does_not_change_the_status() {
    let server = Server::start();
    for number in 0..30_u8 {
        let gate = Gate::new(&server);
        let script = format!("trap '' TERM INT HUP USR1; echo ready; {}; exit 7", gate.wait());
        let mut run = sh(&server, &["--ttl", "5s"], &script).spawn();
        run.wait_for_stdout("ready\n");
        let wrapper = run.wrapper();
        let signals = [SIGTERM, SIGINT, SIGHUP, SIGUSR1];
        let signal = signals[usize::from(number) % signals.len()];
        gate.open();
        while !wrapper.is_dead() {
            wrapper.signal(signal);
        }
        let outcome = run.finish();
        outcome.check(outcome.code() == Some(7), "the job's status");
        std::fs::remove_file(server.dir().join("gate")).expect("the gate");
        // Two signals can abort the release, which leaves the lock in place until it expires.
        server.redis.send(&["DEL", KEY]);
    }
}

#[test]
fn a_signal_storm_while_the_job_dies_of_a_signal_does_not_change_the_status() {
    let server = Server::start();
    for _ in 0..20 {
        let gate = Gate::new(&server);
        let script = format!("trap '' TERM; echo ready; {}; kill -USR2 $$", gate.wait());
        let mut run = sh(&server, &["--ttl", "5s"], &script).spawn();
        run.wait_for_stdout("ready\n");
        let wrapper = run.wrapper();
        gate.open();
        while !wrapper.is_dead() {
            wrapper.signal(SIGTERM);
        }
        run.finish().any_output().expect_signal(SIGUSR2);
        std::fs::remove_file(server.dir().join("gate")).expect("the gate");
        server.redis.send(&["DEL", KEY]);
    }
}

// During the release.

/// Pauses Redis, then makes the job exit with 3, so the release hangs. Returns the run and
/// when its job exited.
fn start_hanging_release(server: &Server, stop_signal: Option<Signal>) -> (Running, Instant) {
    let gate = Gate::new(server);
    let script = format!("trap 'exit 3' TERM; echo $$; {}; exit 3", gate.wait());
    let mut run = sh(server, &["--ttl", "60s"], &script).spawn();
    let job = run.job();
    server.pause();
    match stop_signal {
        Some(signal) => run.signal(signal),
        None => gate.open(),
    }
    wait_until("the job has exited", SOON, || job.stat().is_none());
    (run, Instant::now())
}

/// Waits until the wrapper has no pending signal.
fn wait_for_delivery(run: &Running) {
    let wrapper = run.wrapper();
    wait_until("the signal is delivered", SOON, || {
        wrapper.is_dead() || signal_mask(&wrapper, "ShdPnd") == 0
    });
}

/// Half of the 2 s for which a release withstands one signal.
const AT_ONCE: Duration = Duration::from_secs(1);

#[test]
fn one_signal_does_not_abort_a_hanging_release_at_once() {
    for signal in [SIGTERM, SIGINT] {
        let server = Server::start();
        let (mut run, since) = start_hanging_release(&server, None);
        run.signal(signal);
        let outcome = run.finish();
        assert!(since.elapsed() >= AT_ONCE, "gave up after {:?}", since.elapsed());
        outcome.stdout(run.stdout_so_far()).stderr_contains("gave up releasing").expect_status(3);
    }
}

#[test]
fn a_second_signal_aborts_a_hanging_release() {
    for signals in [[SIGTERM, SIGTERM], [SIGINT, SIGINT], [SIGINT, SIGTERM]] {
        let server = Server::start();
        let (mut run, since) = start_hanging_release(&server, None);
        for signal in signals {
            run.signal(signal);
            wait_for_delivery(&run);
        }
        let outcome = run.finish();
        stalls::assert_within("time to exit", since, AT_ONCE);
        outcome.stdout(run.stdout_so_far()).stderr_contains("gave up releasing").expect_status(3);
    }
}

/// The first ^C ends the job, and the second aborts the release.
#[test]
fn one_signal_aborts_a_hanging_release_if_an_earlier_one_ended_the_job() {
    let server = Server::start();
    let (mut run, since) = start_hanging_release(&server, Some(SIGTERM));
    run.signal(SIGTERM);
    let outcome = run.finish();
    stalls::assert_within("time to exit", since, AT_ONCE);
    outcome.stdout(run.stdout_so_far()).stderr_contains("gave up releasing").expect_status(3);
}

#[test]
fn non_terminating_signals_do_not_abort_a_hanging_release() {
    let server = Server::start();
    let (mut run, since) = start_hanging_release(&server, None);
    for signal in [Signal::SIGWINCH, SIGCONT, Signal::SIGCHLD, Signal::SIGURG] {
        run.signal(signal);
        wait_for_delivery(&run);
    }
    let outcome = run.finish();
    assert!(since.elapsed() >= AT_ONCE, "gave up after {:?}", since.elapsed());
    outcome
        .stdout(run.stdout_so_far())
        .stderr_contains("could not confirm the release")
        .expect_status(3);
}

#[test]
fn two_signals_while_the_job_runs_do_not_abort_the_release() {
    let server = Server::start();
    let script = "trap 'n=$((n+1)); echo got $n' TERM; echo $$; until [ \"$n\" = 2 ]; do sleep 0.02; done; exit 3";
    let mut run = sh(&server, &[], &format!("exec 2>/dev/null; {script}")).spawn();
    run.job();
    for number in 1..=2 {
        run.signal(SIGTERM);
        run.wait_for_stdout(&format!("got {number}\n"));
    }
    run.finish().any_output().expect_status(3);
    assert!(!server.redis.exists(KEY));
}

/// Editors do this: they catch TSTP, restore the terminal and then stop themselves.
#[test]
fn a_job_that_stops_itself_in_its_tstp_handler_stops_the_wrapper() {
    let server = Server::start();
    let dir = JobDir::new();
    // A busy loop, because TSTP would stop a `sleep` too, and the shell would wait for it.
    let script = "trap 'kill -STOP $$' TSTP; echo $$; while :; do :; done";
    let mut run = sh(&server, &[], script).in_dir(dir.path()).in_own_process_group().spawn();
    let (job, wrapper) = (run.job(), run.wrapper());
    run.signal(SIGTSTP);
    wait_until("both are stopped", SOON, || job.state() == 'T' && wrapper.state() == 'T');
    run.signal(SIGCONT);
    wait_until("both have resumed", SOON, || job.state() != 'T' && wrapper.state() != 'T');
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
}

/// The wrapper must not mistake a later STOP, sent to the job alone, for the effect of the TSTP it
/// forwarded. If the wrapper stopped too, it would lose the lock.
#[test]
fn a_tstp_that_the_job_ignores_does_not_stop_the_wrapper_later() {
    let server = Server::start();
    let dir = JobDir::new();
    let script = "trap '' TSTP; trap 'echo got usr1' USR1; echo $$; while :; do sleep 0.05; done";
    let mut run = sh(&server, &[], script).in_dir(dir.path()).in_own_process_group().spawn();
    let (job, wrapper) = (run.job(), run.wrapper());
    run.signal(SIGTSTP);
    run.signal(SIGUSR1);
    run.wait_for_stdout("got usr1");
    job.signal(SIGSTOP);
    wait_until("the job is stopped", SOON, || job.state() == 'T');
    stays("the wrapper is not stopped", Duration::from_millis(300), || wrapper.state() != 'T');
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
}

// Signals that the job sends.

#[test]
fn the_guard_ignores_signals_from_the_job() {
    let server = Server::start();
    for signal in ["TERM", "INT", "HUP", "USR1", "QUIT", "ALRM"] {
        let script = format!("kill -{signal} $PPID; kill -0 $PPID && exit 6");
        sh(&server, &[], &script).finish().expect_status(6);
    }
}

/// The wrapper is the job's grandparent.
#[test]
fn a_signal_that_the_job_sends_to_the_wrapper_does_not_come_back() {
    let server = Server::start();
    // The job sleeps for half a second, so that it would still receive a forwarded signal.
    let script = "trap 'echo back' TERM USR1; read -r _ _ _ wrapper _ </proc/$PPID/stat; \
                  kill -TERM $wrapper; kill -USR1 $wrapper; echo sent; sleep 0.5; exit 5";
    sh(&server, &[], script).finish().stdout("sent\n").expect_status(5);
}

/// Without a terminal, the job has its own process group.
#[test]
fn a_job_that_signals_its_group_does_not_affect_the_caller() {
    let server = Server::start();
    let dir = JobDir::new();
    let line = format!(
        "{BYSTANDER} & redlock-run --key job sh -c 'kill -TERM 0; sleep 600'; echo $?; wait"
    );
    let mut run = Run::of("sh", ["-c", &line])
        .env("REDLOCK_RUN_URL", server.url())
        .in_dir(dir.path())
        .spawn();
    run.wait_for_stdout("143\n");
    untouched(&dir.one("sleep"));
}

#[test]
fn a_job_that_stops_the_guard_keeps_running_with_its_lock() {
    let server = Server::start();
    let script = "kill -STOP $PPID; sleep 4; exit 5";
    sh(&server, &["--ttl", "3s"], script).finish().expect_status(5);
}

#[test]
fn a_job_that_kills_its_parent_is_ended_and_its_lock_released() {
    let server = Server::start();
    let dir = JobDir::new();
    let script = "setsid sh -c 'echo >there; exec tail -f /dev/null' & \
                  until [ -s there ]; do sleep 0.02; done; kill -KILL $PPID; sleep 600";
    let run = sh(&server, &["--ttl", "60s"], script).in_dir(dir.path());
    let outcome = run.finish();
    outcome.check(outcome.code() != Some(0), "a failure");
    outcome.check(outcome.stderr_text().contains("guard"), "a message that mentions the guard");
    assert!(dir.jobs().is_empty(), "{:?}", dir.jobs());
    assert!(!server.redis.exists(KEY));
}

// Other signals.

#[test]
fn every_real_time_signal_kills_the_job_and_then_the_wrapper() {
    let server = Server::start();
    for signal in libc::SIGRTMIN()..=libc::SIGRTMAX() {
        let mut run = sh(&server, &[], SLEEPS).spawn();
        let job = run.job();
        run.wrapper().signal_number(signal);
        run.finish().any_output().expect_signal_number(signal);
        assert!(job.is_dead());
        assert!(!server.redis.exists(KEY));
    }
}

/// Real-time signals are queued, so the job must receive exactly as many as were sent.
#[test]
fn real_time_signals_are_neither_merged_nor_doubled() {
    let Some(python) = tools::python() else { return };
    let server = Server::start();
    let mut run = Run::on(&server, ["--key", KEY, &python, "-c", COUNTS_SIGNALS]).spawn();
    run.wait_for_stdout("ready\n");
    let wrapper = run.wrapper();
    for _ in 0..20 {
        wrapper.signal_number(libc::SIGRTMIN() + 5);
    }
    wrapper.signal_number(libc::SIGRTMIN() + 6);
    run.finish().stdout("ready\ncount=20\n").expect_status(0);
}

#[test]
fn rarely_used_fatal_signals_are_forwarded_to_the_job() {
    let server = Server::start();
    let signals = [
        Signal::SIGALRM,
        Signal::SIGVTALRM,
        Signal::SIGPROF,
        Signal::SIGIO,
        Signal::SIGXCPU,
        Signal::SIGXFSZ,
        Signal::SIGTRAP,
        Signal::SIGABRT,
        Signal::SIGSYS,
        Signal::SIGSTKFLT,
        Signal::SIGPWR,
        Signal::SIGPIPE,
    ];
    for signal in signals {
        let mut run = sh(&server, &[], &format!("ulimit -c 0; {SLEEPS}")).spawn();
        run.job();
        run.signal(signal);
        run.finish().any_output().expect_signal(signal);
        assert!(!server.redis.exists(KEY));
    }
}

/// As sent by `kill -TERM -PGID`.
#[test]
fn a_signal_to_the_callers_group_reaches_the_job_once() {
    let server = Server::start();
    let dir = JobDir::new();
    let script = "exec 2>/dev/null; trap 'echo term' TERM; trap 'echo end; exit 3' USR2; echo ready; \
                  while :; do sleep 0.05; done";
    let args = ["redlock-run", "--key", KEY, "sh", "-c", script];
    let mut run =
        Run::of("setsid", args).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path()).spawn();
    run.wait_for_stdout("ready\n");
    let wrapper = dir.one("redlock-run");
    let group = wrapper.stat().expect("a running wrapper").pgrp;
    assert_eq!(group, wrapper.pid);
    // SAFETY: kill(2) touches no memory; the group is the run's own.
    unsafe { libc::kill(-group, libc::SIGTERM) };
    run.wait_for_stdout("term\n");
    // The wrapper forwards signals in order, so a duplicate TERM would arrive before this one.
    wrapper.signal(SIGUSR2);
    run.wait_for_stdout("end\n");
    assert_eq!(run.stdout_so_far(), "ready\nterm\nend\n");
}

/// Without a terminal there is no ^Z, but kill(1) can still send TSTP and CONT.
#[test]
fn tstp_stops_job_and_wrapper_and_cont_resumes_both() {
    let server = Server::start();
    let dir = JobDir::new();
    let mut run = sh(&server, &[], SLEEPS).in_dir(dir.path()).in_own_process_group().spawn();
    let (wrapper, job) = (run.wrapper(), run.job());
    for _ in 0..3 {
        run.signal(SIGTSTP);
        wait_until("both are stopped", SOON, || job.state() == 'T' && wrapper.state() == 'T');
        run.signal(SIGCONT);
        wait_until("both have resumed", SOON, || job.state() == 'S' && wrapper.state() == 'S');
    }
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
}

/// Under cron, a daemon or `setsid`, no shell could resume a stopped command. So the kernel
/// discards TSTP, TTIN and TTOU from any sender, and a wrapped command must behave the same.
#[test]
fn terminal_stop_signals_have_no_effect_in_an_orphaned_process_group() {
    let script = "for signal in TSTP TTIN TTOU; do kill -$signal $$; done
                  trap 'kill $! 2>/dev/null; echo goes on; exit 7' USR1; sleep 600 & echo ready; wait";
    let server = Server::start();
    let dir = JobDir::new();
    dir.script("job", script);
    let run = |line: &str| {
        let run = Run::of("setsid", ["sh", "-c", line]).env("REDLOCK_RUN_URL", server.url());
        let mut run = run.in_dir(dir.path()).spawn();
        run.wait_for_stdout("ready\n");
        run
    };
    for line in ["exec sh ./job", "exec redlock-run --key job sh ./job"] {
        let mut run = run(line);
        run.signal(SIGTSTP);
        run.signal(SIGUSR1);
        run.finish().stdout("ready\ngoes on\n").expect_status(7);
    }
    // The same when the session leader is a script that calls redlock-run.
    let mut run = run("redlock-run --key job sh ./job; exit $?");
    let wrapper = dir.one("redlock-run");
    wrapper.signal(SIGTSTP);
    wrapper.signal(SIGUSR1);
    run.finish().stdout("ready\ngoes on\n").expect_status(7);
}
