//! What `examples/queue` logs about a task that stays in the list.

use std::time::{Duration, Instant};

use super::examples::queue_script;
use super::queue::{push, results};
use crate::support::jobs::{Gate, write_executable};
use crate::support::wait::{SOON, wait_until};
use crate::support::{JobDir, Running, Server, tools};

const TASK: &str = r"c%s\n7 S3cret";

/// The line for a [`TASK`] whose program has succeeded, but whose result may not have been stored.
const MAY_RUN_AGAIN: &str = "do-task: a task for c%s\\n7 succeeded, but may run again\n";

/// Queues [`TASK`], and starts a worker whose program runs `script`.
fn start_worker(server: &Server, dir: &JobDir, script: &str) -> Running {
    write_executable(&dir.path().join("work"), &format!("#!/bin/sh\n{script}\n"), 0o755);
    push(server, &[TASK.into()]);
    let run = queue_script("worker", &["./work"]).env("REDLOCK_RUN_URL", server.tcp_url());
    run.in_dir(dir.path()).spawn()
}

/// Asserts that [`TASK`] ran twice, and that `worker` logged [`MAY_RUN_AGAIN`] once. The secret,
/// which is in both the task and its output, must not be logged.
#[track_caller]
fn assert_ran_twice_and_logged_only_the_customer(worker: &Running, dir: &JobDir) {
    assert_eq!(dir.read("started"), [TASK; 2].join("\n"));
    let (_, secret) = TASK.split_once(' ').expect("a task with two words");
    let log = worker.stderr_so_far();
    assert_eq!(log.matches(MAY_RUN_AGAIN).count(), 1, "{log}");
    assert!(!log.contains(secret), "{log}");
    assert_eq!(worker.stdout_so_far(), "");
}

#[test]
fn each_failed_attempt_is_logged_without_the_task_or_its_output() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
    // The first two attempts exit with codes 2 and 1.
    let script = r#"printf '%s\n' "$1" | tee -a started; exit $((3 - $(wc -l <started)))"#;
    let worker = start_worker(&server, &dir, script);
    wait_until("the third attempt succeeds", SOON, || results(&server) == [TASK]);

    let line = |code| format!("do-task: a task for c%s\\n7 failed with exit code {code}\n");
    assert_eq!(worker.stderr_so_far(), line(2) + &line(1));
    assert_eq!(worker.stdout_so_far(), "");
}

#[test]
fn a_task_that_finishes_while_redis_restarts_is_logged_before_it_runs_again() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let mut server = Server::start_on_port(&["--appendonly", "yes", "--appendfsync", "always"]);
    let (dir, gate) = (JobDir::new(), Gate::new(&server));
    let script = format!(r#"printf '%s\n' "$1" | tee -a started; {}"#, gate.wait());
    let mut worker = start_worker(&server, &dir, &script);
    wait_until("the task starts", SOON, || dir.has("started"));
    server.kill();
    gate.open();
    worker.wait_for_stderr(MAY_RUN_AGAIN);
    server.start_again();
    // If Redis was too slow to receive the release, the first attempt's lock has to expire.
    wait_until("the second attempt is stored", 3 * SOON, || results(&server) == [TASK]);

    assert_ran_twice_and_logged_only_the_customer(&worker, &dir);
}

#[test]
fn a_task_with_an_oversized_result_is_logged_before_it_runs_again() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
    // Only the first attempt's result is too long. Linux limits an argument to 32 pages.
    let script = r#"printf '%s\n' "$1" | tee -a started
        [ $(wc -l <started) != 1 ] || yes "$1" | head -c $((32 * $(getconf PAGESIZE)))"#;
    let worker = start_worker(&server, &dir, script);
    wait_until("the second attempt is stored", SOON, || results(&server) == [TASK]);

    assert_ran_twice_and_logged_only_the_customer(&worker, &dir);
}

#[test]
fn a_task_that_stays_in_the_list_still_pauses_if_the_log_is_a_closed_pipe() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let server = Server::start_on_port(&[]);
    push(&server, &["c 1".into()]);
    // The token does not hold the lock, so the result of `true` cannot be stored.
    for program in ["false", "true"] {
        let (reader, log) = std::io::pipe().expect("a pipe");
        drop(reader);
        let run = queue_script("do-task", &["c", program]).env("REDLOCK_RUN_URL", server.tcp_url());
        let run = run.env("REDLOCK_RUN_KEY", "lock").env("REDLOCK_RUN_TOKEN", "lost");
        let started = Instant::now();
        let status = run.into_command().stderr(log).status().expect("do-task starts");
        assert_eq!(status.code(), Some(1), "{program}: {status}");
        assert!(started.elapsed() >= Duration::from_secs(1), "{program}");
    }
}
