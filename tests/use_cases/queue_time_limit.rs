//! `QUEUE_TIME_LIMIT` in `examples/queue`.

use super::examples::queue_script;
use super::queue_host::{Queue, run_until};
use crate::support::jobs::write_executable;
use crate::support::run::path_with_the_program;
use crate::support::wait::{SOON, wait_until};
use crate::support::{Run, Running, Server};

/// Hangs if the task ends with `hang`.
const WORK: &str = r#"echo "$0" >>started; case $0 in *hang) sleep 600 ;; esac; echo "$0""#;

/// Returns `None` if the test is skipped.
fn queue_with(tasks: &[&str]) -> Option<Queue> {
    let queue = Queue::on(Server::start_on_port(&[]))?;
    queue.server.redis.send(&[&["RPUSH", "tasks"], tasks].concat());
    Some(queue)
}

fn worker(queue: &Queue) -> Run {
    queue.on_host(queue_script("worker", &["sh", "-c", WORK]), "redis://HOST")
}

#[test]
fn tasks_that_time_out_hold_back_only_their_customers() {
    let held_back = ["a private hang", "a later", "b%s private hang", "b%s later"];
    let Some(queue) = queue_with(&[&held_back[..], &["c 1"]].concat()) else { return };
    let workers = [(); 2].map(|()| worker(&queue).env("QUEUE_TIME_LIMIT", "2s").spawn());
    let log = || workers.iter().map(Running::stderr_so_far).collect::<String>();
    wait_until("the other customer is served", SOON, || queue.list("tasks:results") == ["c 1"]);
    for customer in ["a", "b%s"] {
        let line = format!("worker: a task for {customer} timed out (exit code 124)\n");
        wait_until(&line, SOON, || log().contains(&line));
    }
    let attempts = |task| queue.dir.read("started").matches(task).count();
    wait_until("a task is retried", SOON, || attempts("hang") > 2);

    assert_eq!(attempts("later"), 0);
    assert!(!log().contains("private"), "{}", log());
    // Either customer can come first, but the sort keeps each customer's order.
    let mut left = queue.list("tasks");
    left.sort_by_key(|task| task.starts_with('b'));
    assert_eq!(left, held_back);
}

#[test]
fn a_timeout_does_not_kill_a_worker_whose_log_is_a_closed_pipe() {
    let Some(queue) = queue_with(&["a hang", "c 1"]) else { return };
    let (reader, log) = std::io::pipe().expect("a pipe");
    drop(reader);
    let unused = tempfile::tempfile().expect("a file");
    let run = worker(&queue).env("QUEUE_TIME_LIMIT", "1s");
    let mut worker = run.spawn_with_stderr(log.into(), unused);
    run_until(&mut worker, "the other customer is served", || {
        queue.list("tasks:results") == ["c 1"]
    });
}

/// Waiting cannot show that there is no limit, so this reads redlock-run's arguments.
#[test]
fn a_task_has_a_limit_only_if_the_variable_has_a_value() {
    for (variable, expected) in [(None, None), (Some(""), None), (Some("10m"), Some("10m"))] {
        let Some(queue) = queue_with(&["c 1"]) else { return };
        let wrapper = format!(
            "#!/bin/sh\necho \"$*\" >>runs\nexec \"$(PATH='{}' command -v redlock-run)\" \"$@\"\n",
            path_with_the_program()
        );
        write_executable(&queue.dir.path().join("redlock-run"), &wrapper, 0o755);
        let run = queue.worker("redis://HOST");
        let run = variable.iter().fold(run, |run, limit| run.env("QUEUE_TIME_LIMIT", limit));
        queue.await_task(&mut run.spawn());
        let runs = queue.dir.read("runs");
        let run = runs.lines().find(|run| run.contains("/do-task ")).expect("the task's run");
        let limit = run.split([' ', '=']).skip_while(|word| *word != "--time-limit").nth(1);
        assert_eq!(limit, expected, "{run}");
    }
}

#[test]
fn an_invalid_limit_stops_the_worker_before_any_task_runs() {
    for limit in ["soon", "0", "-1m", "10m --verbose"] {
        let Some(queue) = queue_with(&["c 1"]) else { return };
        let mut worker = worker(&queue).env("QUEUE_TIME_LIMIT", limit).spawn();
        let has_started = || queue.dir.has("started");
        wait_until("the worker stops", SOON, || worker.status().is_some() || has_started());
        assert!(!has_started(), "a task ran with the limit {limit:?}");
        worker.finish().stderr_contains("--time-limit").expect_status(1);
        assert_eq!(queue.list("tasks"), ["c 1"]);
    }
}
