//! A run exits with its job's status. A command that cannot be started leaves no lock behind.

use std::path::PathBuf;
use std::time::Duration;

use nix::libc;

use crate::support::jobs::{KEY, sh, write_executable};
use crate::support::{Run, Server};

/// `redlock-run --key job -- COMMAND`.
fn job(server: &Server, command: &[&str]) -> Run {
    let args = ["--key", KEY, "--"].iter().chain(command);
    Run::on(server, args).in_dir(server.dir())
}

/// Writes a file into the server's directory.
fn file(server: &Server, name: &str, text: &str, mode: u32) -> PathBuf {
    let path = server.dir().join(name);
    write_executable(&path, text, mode);
    path
}

#[test]
fn every_exit_code_is_passed_through() {
    let server = Server::start();
    for code in 0..=255 {
        sh(&server, &[], &format!("exit {code}")).finish().expect_status(code);
    }
}

#[test]
fn the_wrapper_dies_of_the_same_signal_as_the_job() {
    let server = Server::start();
    let signals = [
        libc::SIGHUP,
        libc::SIGINT,
        libc::SIGQUIT,
        libc::SIGABRT,
        libc::SIGKILL,
        libc::SIGUSR1,
        libc::SIGSEGV,
        libc::SIGUSR2,
        libc::SIGPIPE,
        libc::SIGALRM,
        libc::SIGTERM,
        libc::SIGRTMIN(),
        libc::SIGRTMAX(),
    ];
    for signal in signals {
        // `ulimit` applies only to the job. Another test checks that the wrapper dumps no core.
        let script = format!("ulimit -c 0; kill -{signal} $$");
        sh(&server, &[], &script).finish().expect_signal_number(signal);
        assert!(!server.redis.exists(KEY), "after signal {signal}");
    }
}

#[test]
fn a_shell_sees_128_plus_the_signal() {
    let server = Server::start();
    let line = "redlock-run --key job -- sh -c 'kill -9 $$'; echo $?";
    let outcome = Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url()).finish();
    outcome.check(outcome.stdout_text() == "137\n", "137");
    outcome.any_output().expect_status(0);
}

#[test]
fn a_wrapper_that_dies_of_quit_leaves_no_core() {
    let server = Server::start();
    // The job's own limit is 0, so any core here is the wrapper's.
    let line =
        "ulimit -c unlimited; exec redlock-run --key job -- sh -c 'ulimit -c 0; kill -QUIT $$'";
    let run = Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url());
    let outcome = run.in_dir(server.dir()).finish();
    outcome.check(!outcome.dumped_core(), "no core");
    outcome.expect_signal_number(libc::SIGQUIT);
}

#[test]
fn a_command_that_does_not_exist_exits_127_without_locking() {
    let server = Server::start();
    for command in ["/no/such/command", "no-such-command", "./no-such-file"] {
        job(&server, &[command])
            .finish()
            .stderr_contains("redlock-run: ")
            .stderr_contains(command)
            .expect_status(127);
        assert!(!server.redis.exists(KEY));
    }
    assert_eq!(server.redis.calls("eval"), 0, "no lock may be requested");
}

#[test]
fn a_command_that_cannot_be_executed_exits_126_without_locking() {
    let server = Server::start();
    file(&server, "notexec", "#!/bin/sh\n", 0o644);
    for command in ["./notexec", "/etc"] {
        job(&server, &[command])
            .finish()
            .stderr_contains("redlock-run: ")
            .stderr_contains(command)
            .expect_status(126);
        assert!(!server.redis.exists(KEY));
    }
    assert_eq!(server.redis.calls("eval"), 0, "no lock may be requested");
}

#[test]
fn a_missing_interpreter_exits_127_and_releases_the_lock() {
    let server = Server::start();
    let script = file(&server, "script", "#!/no/such/interpreter\n", 0o755);
    let script = script.to_str().expect("a path");
    let outcome = job(&server, &[script]).finish();
    // execvp(3) fails with ENOENT here, as for a missing command.
    outcome.stderr_contains("the command, or the interpreter").expect_status(127);
    assert!(!server.redis.exists(KEY), "the lock must be released");
}

#[test]
fn a_script_without_a_shebang_runs() {
    let server = Server::start();
    file(&server, "plain", "echo \"plain $1\"\nexit 6\n", 0o755);
    job(&server, &["./plain", "one"]).finish().stdout("plain one\n").expect_status(6);
}

#[test]
fn a_shell_line_as_the_command_exits_127_and_suggests_sh_c() {
    let server = Server::start();
    job(&server, &["cd /tmp && ls"])
        .finish()
        .stderr_contains("'cd …': command not found")
        .stderr_contains("  hint: ")
        .stderr_contains("-- sh -c '")
        .expect_status(127);
}

#[test]
fn option_c_runs_a_shell_command() {
    let server = Server::start();
    Run::on(&server, ["--key", KEY, "-c", "echo a; exit 7"])
        .finish()
        .stdout("a\n")
        .expect_status(7);
}

#[test]
fn a_busy_lock_is_distinguishable_from_a_job_that_exits_75() {
    let server = Server::start();
    sh(&server, &["-n"], "exit 75").finish().expect_status(75);
    server.redis.send(&["SET", KEY, "foreign"]);
    // Unlike the job's 75, a busy lock prints a message, and -E can change its status.
    sh(&server, &["-n"], "exit 75").finish().stderr_contains("job").expect_status(75);
    for (code, options) in
        [(0, ["-n", "-E", "0"]), (255, ["-n", "-E", "255"]), (9, ["-n", "-E", "9"])]
    {
        sh(&server, &options, "echo ran").finish().any_output().expect_status(code);
    }
    sh(&server, &["-w", "300ms", "-E", "9"], "echo ran")
        .finish()
        .any_output()
        .within(Duration::from_secs(5))
        .expect_status(9);
}

#[test]
fn a_script_with_crlf_line_endings_exits_127_with_a_hint() {
    let server = Server::start();
    let script = server.dir().join("script");
    let run = || Run::on(&server, ["--key".as_ref(), KEY.as_ref(), script.as_os_str()]).finish();
    for line in ["#!/bin/sh", "#!/usr/bin/env sh"] {
        write_executable(&script, &format!("{line}\r\ntrue\r\n"), 0o755);
        let hint = "hint: the script has Windows (CRLF) line endings; convert it with dos2unix\n";
        run().stderr_contains(hint).expect_status(127);
        assert!(!server.redis.exists(KEY));
    }
    write_executable(&script, "#!/bin/sh\nexit 127\n", 0o755);
    run().expect_status(127);
}

/// After exit code 127, the wrapper reads the script's `#!` line to explain it.
#[test]
fn a_script_that_has_become_a_fifo_does_not_hang_the_wrapper() {
    let server = Server::start();
    let script = server.dir().join("script");
    write_executable(&script, "#!/bin/sh\nrm \"$0\"; mkfifo -m 755 \"$0\"; exit 127\n", 0o755);
    let run = Run::on(&server, ["--key".as_ref(), KEY.as_ref(), script.as_os_str()]);
    run.finish().expect_status(127);
    assert!(!server.redis.exists(KEY));
}
