//! A closed stderr, or a full pipe as stderr, affects neither the lock nor the job.

use std::io::{PipeReader, Write as _};
use std::process::Stdio;
use std::time::Duration;

use nix::fcntl::{FcntlArg, OFlag, fcntl};

use crate::support::jobs::{IGNORES_TERM, KEY, sh};
use crate::support::wait::{SOON, stays};
use crate::support::{Run, Running, Server, wait_until};

fn with_closed_stderr(server: &Server, options: &str, script: &str) -> Running {
    let line = format!("exec redlock-run --key job {options} -- sh -c \"$1\" 2>&-");
    let run = Run::of("sh", ["-c", &line, "sh", script]);
    run.env("REDLOCK_RUN_URL", server.url()).spawn()
}

#[test]
fn a_closed_stderr_affects_neither_the_lock_nor_the_job() {
    let server = Server::start();
    with_closed_stderr(&server, "-v", "exit 3").finish().expect_status(3);
    let mut run = with_closed_stderr(&server, "-v --ttl 1s", IGNORES_TERM);
    let job = run.job();
    server.redis.send(&["DEL", KEY]);
    run.finish().any_output().expect_status(79);
    assert!(job.is_dead());
    server.redis.send(&["SET", KEY, "foreign"]);
    with_closed_stderr(&server, "-n", "true").finish().expect_status(75);
}

/// Otherwise messages would be written to a connection, or to the descriptor that stops the
/// renewer.
#[test]
fn the_wrapper_opens_dev_null_in_place_of_a_closed_stderr() {
    let server = Server::start();
    let mut run = with_closed_stderr(&server, "", IGNORES_TERM);
    run.job();
    let stderr = std::fs::read_link(format!("/proc/{}/fd/2", run.pid())).expect("a descriptor");
    assert_eq!(stderr.to_str(), Some("/dev/null"));
}

/// Starts a run whose stderr is a full pipe. Keep the returned reader open, so that writes block.
fn with_full_stderr(server: &Server, options: &[&str], script: &str) -> (Running, PipeReader) {
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    fcntl(&writer, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).expect("a pipe");
    while writer.write(&[b'x'; 4096]).is_ok() {}
    fcntl(&writer, FcntlArg::F_SETFL(OFlag::empty())).expect("a pipe");
    let empty_file = crate::support::scratch::file();
    let run = sh(server, options, script);
    (run.spawn_with_stderr(Stdio::from(writer), empty_file), reader)
}

#[test]
fn a_full_stderr_affects_neither_the_lock_nor_the_job() {
    let server = Server::start();
    let (mut run, _reader) = with_full_stderr(&server, &["-v"], "exit 3");
    run.finish().expect_status(3);
    let (mut run, _reader) = with_full_stderr(&server, &["-v", "--ttl", "1s"], IGNORES_TERM);
    let job = run.job();
    server.pause();
    // The tests in `deadline` check the exact time limit.
    wait_until("the job is dead", SOON, || job.is_dead());
    server.resume();
    run.finish().any_output().expect_status(79);
}

#[test]
fn a_full_stderr_does_not_block_a_waiter() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "foreign"]);
    let (mut run, _reader) = with_full_stderr(&server, &["-v"], "echo ran");
    // Longer than the 400 ms after which a run reports that it is waiting.
    stays("the job has not started", Duration::from_millis(700), || run.stdout_so_far().is_empty());
    server.redis.send(&["DEL", KEY]);
    run.wait_for_stdout("ran\n");
    run.finish().stdout("ran\n").expect_status(0);
}
