//! The terminal hangs up. Which processes get HUP depends on the session leader.

use std::os::unix::process::ExitStatusExt as _;

use nix::libc;
use nix::sys::signal::Signal::SIGUSR1;

use super::{
    SIGNAL_LOGGER, finish_logger, start_logger_without_shell, until_seen, while_wrapper_hangs,
};
use crate::support::hang;
use crate::support::jobs::KEY;
use crate::support::pty::Pty;
use crate::support::wait::SOON;
use crate::support::{JobDir, Process, Run, Server, proc, tools, wait_until};

/// On a hang-up, the kernel sends HUP only to the session leader.
#[test]
fn the_job_gets_one_hup_when_the_wrapper_leads_the_session() {
    let Some(python) = tools::python() else {
        return;
    };
    let server = Server::start();
    let dir = JobDir::new();
    let mut pty = start_logger_without_shell(&server, &dir, &python);
    pty.hang_up();
    until_seen(&dir, "SIGHUP");
    assert_eq!(finish_logger(&dir, &pty.leader()), "SIGHUP");
    assert!(pty.wait().success());
    assert!(!server.redis.exists(KEY));
}

/// When the shell dies of HUP, the kernel sends HUP to the whole foreground group.
#[test]
fn the_job_gets_one_hup_when_a_shell_leads_the_session() {
    if !hang::possible() {
        return;
    }
    let Some(python) = tools::python() else {
        return;
    };
    let server = Server::start();
    let dir = JobDir::new();
    dir.script("counts.py", SIGNAL_LOGGER);
    let line = format!("redlock-run --key job {python} counts.py; true");
    let run = Run::of("sh", ["-c", &line]).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path());
    let mut pty = Pty::spawn(run.into_command());
    until_seen(&dir, "ready");
    let wrapper = dir.one("redlock-run");
    while_wrapper_hangs(&dir, &wrapper, "SIGHUP", || pty.hang_up());
    assert_eq!(pty.wait().signal(), Some(libc::SIGHUP), "the shell's exit status");
    assert_eq!(finish_logger(&dir, &wrapper), "SIGHUP");
    wait_until("the lock is released", SOON, || !server.redis.exists(KEY));
}

/// An interactive shell sends HUP to its jobs before it exits, and then the kernel sends another.
/// So the job gets two, with or without redlock-run. They usually merge into one, so this shell
/// waits in between.
#[test]
fn a_hup_that_the_shell_forwards_is_not_forwarded_again() {
    if !hang::possible() {
        return;
    }
    let Some(python) = tools::python() else {
        return;
    };
    let direct = shell_hang_up(&python, "", |_, pty| pty.hang_up());
    assert_eq!(direct, "SIGHUP SIGUSR1 SIGHUP");
    let wrapped = shell_hang_up(&python, "redlock-run --key job", |dir, pty| {
        while_wrapper_hangs(dir, &dir.one("redlock-run"), "SIGHUP", || pty.hang_up());
    });
    assert_eq!(wrapped, direct);
}

/// Returns the signals that the job gets on a hang-up, under a shell that forwards HUP and exits
/// later. A USR1 separates the shell's HUP from the kernel's.
fn shell_hang_up(python: &str, prefix: &str, hang_up: impl FnOnce(&JobDir, &mut Pty)) -> String {
    let server = Server::start();
    let dir = JobDir::new();
    dir.script("counts.py", SIGNAL_LOGGER);
    let line = format!(
        "exec 3<&0; trap 'trap \"\" HUP; kill -HUP 0; until [ -e go ]; do sleep 0.02; done; exit 0' HUP; \
         {prefix} {python} counts.py <&3 & wait"
    );
    let run = Run::of("sh", ["-c", &line]).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path());
    let mut pty = Pty::spawn(run.into_command());
    until_seen(&dir, "ready");
    let target = dir.named("redlock-run").pop().unwrap_or_else(|| python_process(&dir));
    hang_up(&dir, &mut pty);
    until_seen(&dir, "SIGHUP");
    target.signal(SIGUSR1);
    until_seen(&dir, "SIGUSR1");
    dir.script("go", "");
    assert!(pty.wait().success(), "the shell's exit status");
    wait_until("the kernel's HUP has arrived", SOON, || dir.read("seen").ends_with("SIGHUP"));
    finish_logger(&dir, &target)
}

fn python_process(dir: &JobDir) -> Process {
    let is_python =
        |process: &&Process| proc::name(process.pid).is_some_and(|name| name.starts_with("python"));
    dir.processes().iter().find(is_python).expect("a python process").clone()
}

#[test]
fn a_hang_up_kills_a_job_without_a_handler_and_releases_the_lock() {
    let server = Server::start();
    let dir = JobDir::new();
    let run = Run::on(&server, ["--key", KEY, "sleep", "600"]).in_dir(dir.path());
    let mut pty = Pty::spawn(run.into_command());
    let job = dir.one("sleep");
    pty.hang_up();
    assert_eq!(pty.wait().signal(), Some(libc::SIGHUP));
    assert!(job.is_dead());
    assert!(!server.redis.exists(KEY));
}
