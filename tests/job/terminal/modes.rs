//! The terminal's modes and foreground group after a run.

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};
use nix::sys::termios::{LocalFlags, Termios};

use super::{Action, Terminal};
use crate::support::job_dir::guard_of;
use crate::support::jobs::KEY;
use crate::support::pty::Pty;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Server, wait_until};

/// Returns the terminal's modes before and after `script`. Uses `sh -c`, since an interactive bash
/// restores them itself.
fn modes_after(script: &str, during: impl Fn(&Server, &JobDir)) -> [Termios; 2] {
    let server = Server::start();
    let dir = JobDir::new();
    let line = format!("echo started; read x; {script}; echo over; sleep 600");
    let run = Run::of("sh", ["-c", &line]).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path());
    let mut pty = Pty::spawn(run.into_command());
    pty.read_until("started");
    let before = pty.modes();
    pty.write("\n");
    during(&server, &dir);
    pty.read_until("over");
    [before, pty.modes()]
}

/// The start of a command whose job turns echo and line editing off. Each test adds the rest and
/// the closing quote.
const CHANGES_MODES: &str =
    "redlock-run --ttl 3s --key job sh -c 'stty -echo -icanon; echo >ready; ";

fn wait_for_changed_modes(dir: &JobDir) {
    wait_until("the modes are changed", SOON, || dir.has("ready"));
}

#[test]
fn the_modes_are_restored_after_a_job_that_a_signal_killed() {
    for signal in ["KILL", "TERM", "SEGV"] {
        let script = format!("{CHANGES_MODES} ulimit -c 0; kill -{signal} $$'");
        let [before, after] = modes_after(&script, |_, _| {});
        assert_eq!(before.local_flags, after.local_flags, "after SIG{signal}");
    }
}

#[test]
fn the_modes_are_restored_after_a_job_whose_lock_was_lost() {
    let script = format!("{CHANGES_MODES} trap \"\" TERM; while :; do sleep 0.05; done'");
    let [before, after] = modes_after(&script, |server, dir| {
        wait_for_changed_modes(dir);
        server.redis.send(&["DEL", KEY]);
    });
    assert_eq!(before.local_flags, after.local_flags);
}

/// The job traps TERM and exits with a status, which looks like a normal exit.
#[test]
fn the_modes_are_restored_when_the_job_traps_term_after_losing_its_lock() {
    let script = format!("{CHANGES_MODES} trap \"exit 3\" TERM; while :; do sleep 0.05; done'");
    let [before, after] = modes_after(&script, |server, dir| {
        wait_for_changed_modes(dir);
        server.redis.send(&["DEL", KEY]);
    });
    assert_eq!(before.local_flags, after.local_flags);
}

#[test]
fn the_modes_are_restored_after_a_job_whose_guard_was_killed() {
    let script = format!("{CHANGES_MODES} exec tail -f /dev/null'");
    let [before, after] = modes_after(&script, |_, dir| {
        wait_for_changed_modes(dir);
        guard_of(&dir.one("redlock-run")).signal(SIGKILL);
    });
    assert_eq!(before.local_flags, after.local_flags);
}

#[test]
fn the_modes_are_not_restored_after_a_normal_exit() {
    let script = format!("{CHANGES_MODES} exit 3'");
    let [before, after] = modes_after(&script, |_, _| {});
    let changed = LocalFlags::ECHO | LocalFlags::ICANON;
    assert!(before.local_flags.contains(changed));
    assert_eq!(after.local_flags, before.local_flags - changed);
}

/// Like a pager, the reader turns echo off before the run starts, and on again before it exits.
/// The last `read` keeps the pipe open until echo is on: the shell would close it to exec `stty`.
#[test]
fn echo_stays_on_if_a_pager_exits_before_the_job_dies() {
    let script = "mkfifo paging;
        { read x <paging; redlock-run --key job yes; } |
        { stty -echo -icanon </dev/tty; echo >paging; read x; stty echo icanon </dev/tty; read x; }";
    let [before, after] = modes_after(script, |_, _| {});
    assert_eq!(before.local_flags, after.local_flags);
}

#[test]
fn the_other_modes_are_restored_for_a_caller_that_has_turned_echo_off() {
    let script = "stty -echo; redlock-run --key job sh -c 'stty -icanon -isig; kill -9 $$'";
    let [before, after] = modes_after(script, |_, _| {});
    assert_eq!(after.local_flags, before.local_flags - LocalFlags::ECHO);
}

#[test]
fn the_shell_owns_the_terminal_however_the_run_ends() {
    let mut terminal = Terminal::new();
    terminal.bash.run("redlock-run --key job true");
    assert!(terminal.bash.owns_the_terminal(), "after a success");
    terminal.bash.run("redlock-run --key job no-such-command");
    assert!(terminal.bash.owns_the_terminal(), "after a missing command");
    for (what, act, status) in ENDS {
        let (wrapper, job) =
            terminal.start_job("redlock-run --ttl 3s --key job sleep 600", "sleep");
        act(&terminal.server, &wrapper, &job);
        terminal.bash.next_prompt();
        assert!(terminal.bash.owns_the_terminal(), "after {what}");
        assert_eq!(terminal.status(), status, "after {what}");
        wait_until("the job is dead", SOON, || terminal.dir.named("sleep").is_empty());
        wait_until("the lock is free", SOON, || !terminal.server.redis.exists(KEY));
    }
}

/// Ways in which a run can end, and its status in the shell.
const ENDS: [(&str, Action, &str); 5] = [
    ("a killed job", |_, _, job| job.signal(SIGKILL), "137"),
    ("a killed wrapper", |_, wrapper, _| wrapper.signal(SIGKILL), "137"),
    ("a killed guard", |_, wrapper, _| guard_of(wrapper).signal(SIGKILL), "137"),
    ("a TERM", |_, wrapper, _| wrapper.signal(SIGTERM), "143"),
    ("a lost lock", |server, _, _| server.redis.send(&["DEL", KEY]), "79"),
];
