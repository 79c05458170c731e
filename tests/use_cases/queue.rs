//! `examples/queue`, with workers that are killed at random.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal::SIGKILL;

use crate::support::jobs::write_executable;
use crate::support::rng::Rng;
use crate::support::wait::wait_until;
use crate::support::{JobDir, Run, Running, Server, tools, trials};

/// Processes one task. Appends it to `overlaps` if another task of the same customer is running.
const WORK: &str = r#"#!/bin/sh
exec 9>"${1%% *}"
flock -n 9 || echo "$1" >>overlaps
echo "$1" >>started
sleep 0.02
echo "$1"
"#;

#[test]
fn killed_workers_lose_no_task_and_tasks_of_one_customer_never_overlap() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let server = Server::start_on_port(&[]);
    let dir = JobDir::new();
    write_executable(&dir.path().join("work"), WORK, 0o755);
    let tasks: Vec<String> =
        (0..trials(60)).map(|task| format!("customer-{} task {task}", task % 7)).collect();
    server.redis.send(
        &[&["RPUSH", "tasks"], &tasks.iter().map(String::as_str).collect::<Vec<_>>()[..]].concat(),
    );
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/queue/worker");
    let worker = || {
        let run = Run::of(&example, ["./work"])
            .env("REDLOCK_RUN_URL", server.tcp_url())
            .env("REDLOCK_RUN_TTL", "3s");
        run.in_dir(dir.path()).spawn()
    };
    let mut workers: Vec<Running> = (0..4).map(|_| worker()).collect();
    let (mut random, mut killed) = (Rng::new(1, 0), 0);
    let queued = || server.redis.query::<u64>(&["LLEN", "tasks"]);
    while queued() > 0 {
        std::thread::sleep(Duration::from_millis(500));
        // Kill either a redlock-run process or a whole worker: replacing a worker kills it.
        let runs = dir.named("redlock-run");
        if let Some(run) = runs.first().filter(|_| random.chance(50)) {
            run.signal(SIGKILL);
        } else {
            workers[killed % 4] = worker();
        }
        killed += 1;
    }
    drop(workers);
    wait_until("all processes have exited", Duration::from_secs(20), || {
        // A process that a worker started just before it was killed can survive and wait for
        // another task.
        let survivors = dir.processes();
        for process in &survivors {
            process.signal(SIGKILL);
        }
        survivors.is_empty()
    });
    let results: Vec<String> = server.redis.query(&["LRANGE", "results", "0", "-1"]);
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for result in &results {
        *counts.entry(result).or_default() += 1;
    }
    assert!(tasks.iter().all(|task| counts.get(task.as_str()) == Some(&1)), "{counts:?}");
    assert!(!dir.has("overlaps"), "{}", dir.read("overlaps"));
    let restarted = dir.read("started").lines().count() - tasks.len();
    println!("{} tasks, {killed} workers killed, {restarted} tasks restarted", tasks.len());
    assert!(restarted <= killed, "{restarted} tasks restarted after {killed} kills");
}
