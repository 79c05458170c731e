//! A container's standard streams while redlock-run is its PID 1. Programs reach them through
//! `/proc/1/fd`.

use crate::support::jobs::{Gate, KEY};
use crate::support::{JobDir, Run, Server, container};

const GUARD_OPTIONS: [&str; 2] = ["", "--no-guard"];

/// Waits until PID 1 has replaced its inherited descriptors with `/dev/null`. They are replaced in
/// ascending order, so descriptor 9 comes after the standard streams.
const AWAIT_FD_REPLACEMENT: &str =
    r#"until [ "$(readlink /proc/1/fd/9)" = /dev/null ]; do sleep 0.02; done"#;

/// A container whose entrypoint opens `file` on descriptor 9, runs `setup`, and then replaces
/// itself with a run of `job`.
fn entrypoint(server: &Server, dir: &JobDir, setup: &str, options: &str, job: &str) -> Run {
    let script = format!("exec 9>file\n{setup}\nexec redlock-run {options} --key {KEY} -c \"$0\"");
    container::init(server, &["bash", "-c", &script, job]).in_dir(dir.path())
}

#[test]
fn a_late_write_to_the_stdout_of_pid_1_reaches_the_log() {
    if !container::possible() {
        return;
    }
    let (server, dir) = (Server::start(), JobDir::new());
    let job = format!("{AWAIT_FD_REPLACEMENT}; echo direct >>/proc/1/fd/1; echo linked >>app.log");
    for options in GUARD_OPTIONS {
        let run = entrypoint(&server, &dir, "ln -sf /proc/1/fd/1 app.log", options, &job);
        run.finish().stdout("direct\nlinked\n").expect_status(0);
    }
}

#[test]
fn a_late_write_to_the_stdin_of_pid_1_reaches_the_job() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    // The second line keeps `head` from blocking if the first is lost.
    let job =
        format!("{AWAIT_FD_REPLACEMENT}; echo arrived >/proc/1/fd/0; echo lost >input; head -n 1");
    for options in GUARD_OPTIONS {
        let dir = JobDir::new();
        let run = entrypoint(&server, &dir, "mkfifo input; exec <>input", options, &job);
        run.finish().stdout("arrived\n").expect_status(0);
    }
}

/// The kernel kills a filter when PID 1 exits, so the filter must see EOF earlier to flush its
/// output.
#[test]
fn pid_1_closes_stdout_before_redis_answers_the_release() {
    if !container::possible() {
        return;
    }
    for guard_option in GUARD_OPTIONS {
        let (server, dir) = (Server::start(), JobDir::new());
        let gate = Gate::new(&server);
        let options = format!("{guard_option} --ttl 10m --command-timeout 1m");
        let job = format!("{AWAIT_FD_REPLACEMENT}; echo ready; {}; echo last", gate.wait());
        let mut run = entrypoint(&server, &dir, "exec > >(cat; echo EOF)", &options, &job).spawn();
        run.wait_for_stdout("ready\n");
        server.pause();
        gate.open();
        run.wait_for_stdout("EOF\n");
        assert_eq!(run.status(), None, "the run must still be waiting for Redis");
        server.resume();
        run.finish().stdout("ready\nlast\nEOF\n").expect_status(0);
        assert!(!server.redis.exists(KEY));
    }
}

#[test]
fn the_job_can_release_a_flock_that_pid_1_inherited() {
    if !container::possible() {
        return;
    }
    let (server, dir) = (Server::start(), JobDir::new());
    let job = "flock -n file true || echo held; exec 9>&-; flock -w 20 file echo free";
    for options in GUARD_OPTIONS {
        let run = entrypoint(&server, &dir, "flock 9", options, job);
        run.finish().stdout("held\nfree\n").expect_status(0);
    }
}
