//! The job gets each signal exactly once: directly if the terminal sends it, or through the wrapper
//! if a process does.

use nix::libc;
use nix::sys::signal::Signal::{self, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1};

use super::{
    SIGNAL_LOGGER, Terminal, finish_logger, start_logger_without_shell, while_wrapper_hangs,
};
use crate::support::hang::{self, Hung};
use crate::support::job_dir::{guard_of, supervises};
use crate::support::jobs::{COUNTS_SIGNALS, KEY};
use crate::support::lease::assert_held_until_dead;
use crate::support::wait::SOON;
use crate::support::{JobDir, Process, Server, proc, tools, wait_until};

/// GoogleCloudPlatform/berglas#158, astral-sh/uv#11009: two interrupts for one ^C.
#[test]
fn ctrl_c_and_ctrl_backslash_each_reach_the_job_once() {
    if !hang::possible() {
        return;
    }
    let Some(python) = tools::python() else { return };
    let mut terminal = Terminal::new();
    let wrapper = terminal.start_logger(&python);
    for (key, name) in [("\x03", "SIGINT"), ("\x1c", "SIGQUIT")] {
        while_wrapper_hangs(&terminal.dir, &wrapper, name, || terminal.bash.pty.write(key));
    }
    assert_eq!(finish_logger(&terminal.dir, &wrapper), "SIGINT SIGQUIT");
    terminal.prompt();
    assert_eq!(terminal.status(), "0");
}

#[test]
fn ctrl_c_reaches_the_job_once_without_a_shell() {
    if !hang::possible() {
        return;
    }
    let Some(python) = tools::python() else { return };
    let server = Server::start();
    let dir = JobDir::new();
    let mut pty = start_logger_without_shell(&server, &dir, &python);
    let wrapper = pty.leader();
    while_wrapper_hangs(&dir, &wrapper, "SIGINT", || pty.write("\x03"));
    assert_eq!(finish_logger(&dir, &wrapper), "SIGINT");
    assert!(pty.wait().success());
}

#[test]
fn signals_sent_by_a_process_are_forwarded_exactly_once() {
    let Some(python) = tools::python() else { return };
    let mut terminal = Terminal::new();
    let wrapper = terminal.start_logger(&python);
    let signals = [SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, Signal::SIGALRM, Signal::SIGWINCH];
    let mut expected = Vec::new();
    for signal in signals {
        wrapper.signal(signal);
        terminal.until_seen(signal.as_str());
        expected.push(signal.as_str());
    }
    assert_eq!(finish_logger(&terminal.dir, &wrapper), expected.join(" "));
    terminal.prompt();
}

/// The guard may see the leader die before the wrapper returns from kill(2). strace forces that
/// order.
#[test]
fn leftovers_get_the_signal_even_if_the_leader_dies_at_once() {
    let Some(strace) = tools::find("strace").filter(|_| hang::possible()) else { return };
    let mut terminal = Terminal::new();
    let delay_kill =
        format!("{} -f -qq -o /dev/null -e inject=kill:delay_exit=500000", strace.display());
    let job = "redlock-run --kill-after 60s --key job sh -c 'sleep 600; true'";
    let (wrapper, leftover) = terminal.start_job(&format!("{delay_kill} {job}"), "sleep");
    wrapper.signal(SIGTERM);
    wait_until("the rest of the job ends, too", SOON, || leftover.is_dead());
    terminal.prompt();
}

/// Starts a run that acquires its lock while the guard hangs, so the job cannot start. The process
/// is the wrapper.
fn about_to_start() -> (Terminal, Process, Hung) {
    let mut terminal = Terminal::new();
    terminal.server.redis.send(&["SET", KEY, "foreign"]);
    terminal.bash.type_line("redlock-run --key job sleep 600");
    terminal.bash.pty.read_until("held by");
    let wrapper = terminal.dir.one("redlock-run");
    let hung = Hung::new(&guard_of(&wrapper));
    terminal.server.redis.send(&["DEL", KEY]);
    wait_until("the wrapper has asked the guard to start the job", SOON, || supervises(&wrapper));
    (terminal, wrapper, hung)
}

/// Between the acquisition and the job's start, only the wrapper is in the foreground group.
#[test]
fn a_key_pressed_before_the_job_starts_is_not_lost() {
    if !hang::possible() {
        return;
    }
    for (key, shown, status) in [("\x03", "^C", "130"), ("\x1a", "^Z", "148")] {
        let (mut terminal, _, hung) = about_to_start();
        terminal.bash.pty.write(key);
        terminal.bash.pty.read_until(shown);
        drop(hung);
        terminal.prompt();
        assert_eq!(terminal.status(), status, "{shown}");
        for process in terminal.dir.processes() {
            process.signal(Signal::SIGKILL);
        }
    }
}

/// The job misses the signal, but has joined the foreground group by the time the wrapper handles
/// it.
#[test]
fn a_key_pressed_before_the_fork_and_handled_after_it_is_not_lost() {
    if !hang::possible() {
        return;
    }
    for (key, shown, status) in [("\x03", "^C", "130"), ("\x1a", "^Z", "148")] {
        let (mut terminal, wrapper, guard_hung) = about_to_start();
        let guard = guard_of(&wrapper);
        let wrapper_hung = Hung::new(&wrapper);
        terminal.bash.pty.write(key);
        terminal.bash.pty.read_until(shown);
        drop(guard_hung);
        let group = |process: &Process| process.stat().map(|stat| stat.pgrp);
        wait_until("the job is in the wrapper's group, and waits", SOON, || {
            let jobs = proc::children(guard.pid);
            jobs.iter().any(|job| group(job) == group(&wrapper) && job.state() == 'S')
        });
        drop(wrapper_hung);
        terminal.prompt();
        assert_eq!(terminal.status(), status, "{shown}");
        for process in terminal.dir.processes() {
            process.signal(Signal::SIGKILL);
        }
    }
}

/// Uses real-time signals, which are queued. Two pending standard signals would merge and hide a
/// duplicate.
#[test]
fn no_signal_sent_by_a_process_is_duplicated() {
    let Some(python) = tools::python() else { return };
    let mut terminal = Terminal::new();
    terminal.dir.script("queues.py", COUNTS_SIGNALS);
    terminal.bash.type_line(&format!("redlock-run --key job {python} queues.py"));
    terminal.bash.pty.read_until("ready\r\n");
    let wrapper = terminal.dir.one("redlock-run");
    for _ in 0..20 {
        wrapper.signal_number(libc::SIGRTMIN() + 5);
    }
    wrapper.signal_number(libc::SIGRTMIN() + 6);
    terminal.bash.pty.read_until("count=20\r\n");
    terminal.prompt();
}

/// In a terminal, the wrapper shares the job's group. It gets the signal too, and must not forward
/// it.
#[test]
fn a_job_that_signals_its_own_group_gets_the_signal_once() {
    let mut terminal = Terminal::new();
    // The job waits 0.5 s for a possible duplicate, then exits with 4 plus the number of TERMs.
    terminal
        .dir
        .script("job", "n=0; trap 'n=$((n+1))' TERM; kill -TERM 0; sleep 0.5; exit $((n + 4))");
    terminal.bash.run("redlock-run --key job sh ./job");
    assert_eq!(terminal.status(), "5");
}

#[test]
fn ctrl_c_ends_the_job_and_the_shells_loop() {
    let mut terminal = Terminal::new();
    let line = "for i in 1 2 3; do redlock-run --key job sleep 600; echo again; done";
    terminal.start_job(line, "sleep");
    terminal.bash.pty.write("\x03");
    let shown = terminal.prompt();
    assert!(!shown.contains("again"), "{shown}");
    assert_eq!(terminal.status(), "130");
    assert!(!terminal.server.redis.exists(KEY));
    assert!(terminal.dir.named("sleep").is_empty());
}

#[test]
fn ctrl_c_ends_the_wait_for_the_lock() {
    let mut terminal = Terminal::new();
    terminal.server.redis.send(&["SET", KEY, "foreign"]);
    terminal.bash.type_line("redlock-run --key job sleep 600");
    terminal.bash.pty.read_until("held by");
    terminal.bash.pty.write("\x03");
    terminal.prompt();
    assert_eq!(terminal.status(), "130");
}

#[test]
fn after_ctrl_c_the_lock_is_held_while_a_subshell_cleans_up() {
    let mut terminal = Terminal::new();
    // A command started with `&` ignores INT and cannot trap it; env restores the default.
    let cleanup =
        "trap 'sleep 5; echo >clean; exit 0' INT; echo >ready; while :; do sleep 0.05; done";
    terminal
        .dir
        .script("job", &format!("env --default-signal sh -c \"{cleanup}\" & exec sleep 600"));
    terminal.bash.type_line("redlock-run --ttl 4s --key job sh ./job");
    wait_until("the subshell is ready", SOON, || terminal.dir.has("ready"));
    let leader = proc::children(guard_of(&terminal.dir.one("redlock-run")).pid).remove(0);
    let subshell = proc::children(leader.pid).remove(0);
    terminal.bash.pty.write("\x03");
    assert_held_until_dead(&terminal.server, &[leader, subshell]);
    terminal.prompt();
    assert_eq!(terminal.status(), "130", "the leader's status");
    assert!(terminal.dir.has("clean"));
    assert!(!terminal.server.redis.exists(KEY));
}

#[test]
fn a_subshell_that_ignores_ctrl_c_is_killed_when_kill_after_expires() {
    let mut terminal = Terminal::new();
    let script = "(trap '' INT; echo >ready; exec tail -f /dev/null) & wait";
    terminal
        .bash
        .type_line(&format!("redlock-run --kill-after 300ms --key job sh -c \"{script}\""));
    wait_until("the subshell is ready", SOON, || terminal.dir.has("ready"));
    let leftover = terminal.dir.one("tail");
    terminal.bash.pty.write("\x03");
    assert_held_until_dead(&terminal.server, &[leftover]);
    terminal.prompt();
    assert_eq!(terminal.status(), "130");
}

#[test]
fn ctrl_c_reaches_the_job_once_when_stdin_is_a_pipe() {
    if !hang::possible() {
        return;
    }
    let Some(python) = tools::python() else {
        return;
    };
    let mut terminal = Terminal::new();
    terminal.dir.script("counts.py", SIGNAL_LOGGER);
    terminal.bash.type_line(&format!("echo dump | redlock-run --key job {python} counts.py"));
    terminal.until_seen("ready");
    let wrapper = terminal.dir.one("redlock-run");
    while_wrapper_hangs(&terminal.dir, &wrapper, "SIGINT", || terminal.bash.pty.write("\x03"));
    assert_eq!(finish_logger(&terminal.dir, &wrapper), "SIGINT");
    terminal.prompt();
}

#[test]
fn a_change_of_the_window_size_reaches_the_job_once() {
    if !hang::possible() {
        return;
    }
    let Some(python) = tools::python() else { return };
    let mut terminal = Terminal::new();
    let wrapper = terminal.start_logger(&python);
    while_wrapper_hangs(&terminal.dir, &wrapper, "SIGWINCH", || terminal.bash.pty.resize(47, 111));
    assert_eq!(finish_logger(&terminal.dir, &wrapper), "SIGWINCH");
    terminal.prompt();
    let size = terminal.bash.run("redlock-run --key job stty size");
    assert_eq!(size.trim(), "47 111");
}

/// timeout(1) leaves the foreground process group, so the terminal does not signal it.
#[test]
fn ctrl_z_and_ctrl_c_reach_a_command_under_timeout() {
    let mut terminal = Terminal::new();
    let (wrapper, job) =
        terminal.start_job("redlock-run --key job -- timeout 1h sleep 600", "sleep");
    terminal.bash.pty.write("\x1a");
    super::until_stopped(&[&wrapper, &job]);
    terminal.prompt();
    terminal.bash.type_line("fg");
    super::until_running(&[&wrapper, &job]);
    terminal.bash.pty.write("\x03");
    terminal.prompt();
    assert_eq!(terminal.status(), "130");
    assert!(job.is_dead() && !terminal.server.redis.exists(KEY));
}
