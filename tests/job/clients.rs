//! A command such as `docker exec` is only a client, whose work redlock-run cannot end. The run and
//! `stop` say so when they report its termination.

use nix::sys::signal::Signal::SIGTERM;

use crate::support::jobs::{KEY, write_executable};
use crate::support::{JobDir, Run, Server};

const WARNING: &str = "is only a client, so the work it starts may continue without the lock\n";

/// A run of the script `name`, which prints its pid and executes `then`.
fn run_of(server: &Server, dir: &JobDir, options: &[&str], name: &str, then: &str) -> Run {
    write_executable(&dir.path().join(name), "#!/bin/sh\necho $$; exec $1", 0o755);
    let program = format!("./{name}");
    Run::on(server, [&["--key", KEY], options, &[&program, then]].concat()).in_dir(dir.path())
}

#[test]
fn a_run_that_terminates_a_client_says_that_the_work_may_go_on() {
    let (server, dir) = (Server::start(), JobDir::new());
    for name in ["docker", "docker-compose", "podman", "kubectl", "ssh", "backup"] {
        let outcome =
            run_of(&server, &dir, &["--time-limit", "50ms", "nice"], name, "sleep 600").finish();
        let warns = outcome.stderr_text().contains(&format!("'{name}' {WARNING}"));
        outcome.check(warns == (name != "backup"), "a warning for clients only");
        outcome.any_output().expect_status(124);
    }
    let mut run = run_of(&server, &dir, &["--ttl", "3s"], "docker", "sleep 600").spawn();
    run.job();
    server.redis.send(&["DEL", KEY]);
    run.finish().stderr_contains(WARNING).any_output().expect_status(79);
}

#[test]
fn stop_says_so_too_and_keeps_its_exit_code() {
    let (server, dir) = (Server::start(), JobDir::new());
    for stop in [&["stop", KEY][..], &["stop", "--force", KEY]] {
        let mut run = run_of(&server, &dir, &["--ttl", "3s"], "docker", "sleep 600").spawn();
        run.job();
        Run::on(&server, stop).finish().stderr_contains(WARNING).expect_status(0);
        run.finish().stderr_contains(WARNING).any_output().expect_signal(SIGTERM);
    }
}

#[test]
fn a_dry_run_says_so_too() {
    let (server, dir) = (Server::start(), JobDir::new());
    let outcome = run_of(&server, &dir, &["--dry-run"], "ssh", "true").finish();
    outcome
        .stdout_contains("would run")
        .stderr_contains(WARNING)
        .stderr_contains("on the other host")
        .expect_status(0);
}

#[test]
fn a_run_that_reports_nothing_else_stays_silent() {
    let (server, dir) = (Server::start(), JobDir::new());
    run_of(&server, &dir, &[], "docker", "false").finish().stdout_contains("\n").expect_status(1);
    let mut run = run_of(&server, &dir, &[], "docker", "sleep 600").spawn();
    run.job();
    run.signal(SIGTERM);
    run.finish().stdout_contains("\n").expect_signal(SIGTERM);
}
