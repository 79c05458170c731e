//! What the job is sent, and what others see of its descriptors: each case runs bare and wrapped,
//! with and without a terminal, and must give the same log.

use std::fs;
use std::process::Command;
use std::time::Duration;

use nix::libc;

use crate::support::job_dir::guard_of;
use crate::support::jobs::{KEY, SLEEPS, holding, sh};
use crate::support::pty::Pty;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Process, Run, Server, proc, wait_until};

/// Logs each signal that it gets, and exits at RTMAX. It sets handlers, as a signal that is ignored
/// needs one.
const LOGS_SIGNALS: &str = r#"
#include <signal.h>
#include <stdio.h>
#include <unistd.h>
static void log_it(int signal, siginfo_t *info, void *unused) {
  if (signal == SIGRTMAX) _exit(0);
  if (info->si_code == SI_QUEUE) dprintf(1, "%d=%d ", signal, info->si_value.sival_int);
  else dprintf(1, "%d ", signal);
}
int main(void) {
  struct sigaction action = {.sa_sigaction = log_it, .sa_flags = SA_SIGINFO};
  sigfillset(&action.sa_mask);
  for (int signal = 1; signal <= SIGRTMAX; signal++) sigaction(signal, &action, 0);
  dprintf(1, "ready ");
  for (;;) pause();
}
"#;

/// One way to start a command.
#[derive(Clone, Copy, Debug)]
struct Way {
    wrapper: &'static str,
    on_terminal: bool,
}

const WRAPPERS: [&str; 3] = ["", "redlock-run --key job --", "redlock-run --key job --no-guard --"];

/// Runs `script` in each way, with the wrapper in `$R`, and hands `check` its shell and its
/// directory.
fn in_each_way(script: &str, check: impl Fn(Way, &Process, &JobDir)) {
    let server = Server::start();
    for (wrapper, on_terminal) in WRAPPERS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let (way, dir) = (Way { wrapper, on_terminal }, JobDir::new());
        let run = Run::of("sh", ["-c", script])
            .env("REDLOCK_RUN_URL", server.url())
            .env("R", way.wrapper);
        let run = run.in_dir(dir.path());
        if way.on_terminal {
            let mut pty = Pty::spawn(run.into_command());
            check(way, &pty.leader(), &dir);
            assert!(pty.wait().success(), "{way:?}");
        } else {
            let mut run = run.in_own_process_group().spawn();
            check(way, &run.wrapper(), &dir);
            run.finish().expect_status(0);
        }
    }
}

/// Starts [`LOGS_SIGNALS`] after `before`, and expects that `send` makes it log `expected` and
/// nothing more.
fn assert_gets(before: &str, send: impl Fn(&Process), expected: &str) {
    let built = JobDir::new();
    built.script("job.c", LOGS_SIGNALS);
    let compiled =
        Command::new("cc").args(["-o", "job", "job.c"]).current_dir(built.path()).status();
    assert!(compiled.expect("a C compiler, which Rust needs too").success());
    let script = format!("exec {before} $R {}/job >log", built.path().display());
    in_each_way(&script, |way, process, dir| {
        wait_until("the job is ready", SOON, || dir.has("log"));
        send(process);
        let (what, expected) = (format!("{way:?} gets {expected}"), format!("ready {expected} "));
        wait_until(&what, SOON, || dir.read("log").len() >= expected.len());
        process.signal_number(libc::SIGRTMAX());
        wait_until("the run ends", SOON, || process.is_dead());
        assert_eq!(dir.read("log"), expected, "{way:?}");
    });
}

fn assert_passed_on(before: &str, signal: i32) {
    assert_gets(before, |process| process.signal_number(signal), &signal.to_string());
}

#[test]
fn a_signal_that_was_ignored_at_the_start_reaches_a_handler() {
    for signal in [libc::SIGINT, libc::SIGHUP, libc::SIGPIPE, libc::SIGTSTP] {
        assert_passed_on(&format!("env --ignore-signal={signal}"), signal);
    }
}

#[test]
fn a_signal_that_was_ignored_at_the_start_ends_no_wait_and_hands_no_tick_over() {
    let server = Server::start();
    let holder = holding(&server, &[]);
    let job = "import signal, sys; signal.signal(15, lambda *_: sys.exit()); print('ready', flush=True); signal.pause()";
    let line = [
        "redlock-run",
        "-q",
        "--key",
        KEY,
        "--once-per",
        "1h",
        "-w",
        "1m",
        "--",
        "python3",
        "-c",
        job,
    ];
    let run = Run::of("env", ["--ignore-signal=TERM"].iter().chain(&line));
    let mut run = run.env("REDLOCK_RUN_URL", server.url()).spawn();
    wait_until("it waits", SOON, || server.waiters() > 0);
    run.wrapper().signal_number(libc::SIGTERM);
    stays("it goes on waiting", Duration::from_millis(200), || run.status().is_none());
    holder.wrapper().signal_number(libc::SIGTERM);
    run.wait_for_stdout("ready\n");
    run.wrapper().signal_number(libc::SIGTERM);
    run.finish().stdout("ready\n").expect_status(0);
    Run::on(&server, &line[1..]).finish().expect_status(0);
}

#[test]
fn no_cont_follows_a_signal_to_a_job_that_is_not_stopped() {
    for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGTERM] {
        assert_passed_on("", signal);
    }
}

#[test]
fn a_stopped_child_of_the_job_is_continued_so_that_it_can_end() {
    let (server, dir) = (Server::start(), JobDir::new());
    let script =
        "sh -c 'trap \"echo cleaned; exit\" TERM; kill -STOP $$; echo missed' & echo $!; wait";
    let mut run = sh(&server, &["--kill-after", "1m"], script).in_dir(dir.path()).spawn();
    let child = run.job();
    wait_until("the child is stopped", SOON, || child.state() == 'T');
    run.wrapper().signal_number(libc::SIGTERM);
    run.finish().stdout_contains("cleaned\n").expect_signal_number(libc::SIGTERM);
}

#[test]
fn the_signals_of_faults_are_passed_on_when_they_come_from_kill() {
    for signal in [libc::SIGSEGV, libc::SIGBUS, libc::SIGFPE, libc::SIGILL] {
        assert_passed_on("", signal);
    }
}

/// Under cron or ssh nothing can be stopped, but a handler runs all the same.
#[test]
fn tstp_reaches_a_handler_in_an_orphaned_group() {
    let server = Server::start();
    let job = "trap 'echo got; exit' TSTP; echo ready; while :; do sleep 0.05; done";
    let run = Run::of("setsid", ["redlock-run", "--key", KEY, "--", "sh", "-c", job]);
    let mut run = run.env("REDLOCK_RUN_URL", server.url()).spawn();
    run.wait_for_stdout("ready\n");
    run.wrapper().signal_number(libc::SIGTSTP);
    run.finish().stdout("ready\ngot\n").expect_status(0);
}

#[test]
fn chld_is_passed_on_when_it_comes_from_kill() {
    assert_passed_on("", libc::SIGCHLD);
}

#[test]
fn a_queued_signal_keeps_its_value() {
    let queue = |process: &Process| {
        let value = libc::sigval { sival_ptr: std::ptr::without_provenance_mut(42) };
        // SAFETY: sigqueue(3) touches no memory, and the process is our unreaped child.
        unsafe { libc::sigqueue(process.pid, libc::SIGRTMIN(), value) };
    };
    assert_gets("", queue, &format!("{}=42", libc::SIGRTMIN()));
}

/// A timer outlasts exec(2), but not fork(2): it rings in the wrapper.
#[test]
fn an_alarm_that_the_caller_has_set_reaches_the_job() {
    let before = "python3 -c 'import os, signal, sys; signal.alarm(1); os.execvp(sys.argv[1], sys.argv[1:])'";
    assert_gets(before, |_| {}, &libc::SIGALRM.to_string());
}

#[test]
fn the_other_end_of_a_pipe_sees_that_the_job_has_closed_it() {
    let job = "sh -c 'exec <&- >&- 7>&-; until [ -s read ] && [ -s written ]; do sleep 0.02; done'";
    let script = format!("(yes; echo >written) | $R {job} 7>&1 | (cat; echo >read)");
    in_each_way(&script, |way, _, dir| {
        wait_until(&format!("{way:?}: both ends have noticed"), SOON, || {
            dir.has("read") && dir.has("written")
        });
    });
}

#[test]
fn a_flock_ends_when_the_job_closes_its_descriptor() {
    let job = "sh -c 'exec 9>&-; flock -w 20 file echo free >log'";
    in_each_way(&format!("exec 9>file; flock 9; exec $R {job}"), |way, _, dir| {
        wait_until(&format!("{way:?}: the file is free"), SOON, || dir.has("log"));
    });
}

/// Such a lock belongs to the process, which is now the wrapper, and ends when that closes any
/// descriptor of the file.
#[test]
fn a_posix_lock_of_the_caller_lasts_as_long_as_the_job() {
    let lock = "import fcntl, os, sys; fd = os.open('file', os.O_CREAT | os.O_RDWR); \
                fcntl.lockf(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)";
    let script = format!(
        "exec python3 -c \"{lock}; os.set_inheritable(fd, True); os.execvp(sys.argv[1], sys.argv[1:])\" \
         $R sh -c 'echo >log; until [ -s done ]; do sleep 0.02; done' 8>>file 9>other"
    );
    in_each_way(&script, |way, process, dir| {
        let has_other =
            || proc::open_files(process.pid).iter().any(|(_, to)| to.ends_with("other"));
        wait_until("it has settled", SOON, || {
            dir.has("log") && (way.wrapper.is_empty() || !has_other())
        });
        let rival = Run::of("python3", ["-c", lock]).in_dir(dir.path()).finish();
        rival.stderr_contains("BlockingIOError").expect_status(1);
        dir.script("done", "yes");
    });
}

#[test]
fn the_guard_has_a_command_line_of_its_own() {
    let server = Server::start();
    let holder = holding(&server, &[]);
    let waiter = sh(&server, &["-q"], SLEEPS).spawn();
    for run in [&holder, &waiter] {
        let file = format!("/proc/{}/cmdline", guard_of(&run.wrapper()).pid);
        let line = || fs::read_to_string(&file).expect("a running guard");
        wait_until("ps shows the guard as such", SOON, || {
            line().trim_end_matches('\0') == "redlock-guard"
        });
    }
}
