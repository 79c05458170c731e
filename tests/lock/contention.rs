//! Mutual exclusion under load.

use std::fs;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use crate::support::jobs::{KEY, max_waits_in};
use crate::support::scratch::program;
use crate::support::wait::{SOON, wait_for};
use crate::support::{Run, Server, stalls};

const PROCESSES: usize = 8;

/// The total number of runs: 1,000, or `REDLOCK_RUNS`.
fn runs() -> usize {
    let wanted = std::env::var("REDLOCK_RUNS").ok();
    wanted.map_or(1000, |count| count.parse().expect("REDLOCK_RUNS is a number"))
}

/// Increments `counter` non-atomically, so overlapping jobs lose updates. A failed `mkdir` also
/// detects an overlap.
const INCREMENT: &str = "mkdir inside || echo overlap >> overlaps; read n < counter; \
                      echo $((n + 1)) > counter; rmdir inside";

#[test]
fn a_counter_protected_by_the_lock_loses_no_update() {
    crate::support::crowd();
    let server = Server::start();
    fs::write(server.dir().join("counter"), "0\n").expect("a file");
    let each = runs() / PROCESSES;
    thread::scope(|scope| {
        for _ in 0..PROCESSES {
            scope.spawn(|| run_repeatedly(&server, each));
        }
    });
    let counter = fs::read_to_string(server.dir().join("counter")).expect("the counter");
    assert_eq!(counter.trim(), (each * PROCESSES).to_string());
    assert!(!server.dir().join("overlaps").exists(), "two jobs at once");
}

fn run_repeatedly(server: &Server, times: usize) {
    for _ in 0..times {
        let status = Command::new(program())
            .args(["-q", "--key", KEY, "--", "sh", "-c", INCREMENT])
            .env("REDLOCK_RUN_URL", server.url())
            .current_dir(server.dir())
            .stdin(Stdio::null())
            .status();
        let status = status.expect("the program to start");
        assert!(status.success(), "{status}");
    }
}

/// discourse/discourse#17886, medusajs/medusa#15143: polling overloads the server.
#[test]
fn many_waiters_all_get_the_lock_without_flooding_redis() {
    crate::support::crowd();
    let server = Server::start();
    let waiters = 60;
    let mut runs: Vec<_> = (0..waiters)
        .map(|_| Run::on(&server, ["-q", "-w", "60s", "--key", KEY, "sleep", "0.02"]).spawn())
        .collect();
    for run in &mut runs {
        let status = wait_for("the run exits", SOON * 3, || run.status());
        assert!(status.success(), "{status}");
    }
    let requests = server.redis.calls("eval") + server.redis.calls("blpop");
    // Each run needs 3 requests (failed first attempt, acquire, release) and 2 for its wake-up.
    // While it waits, it sends at most 2 more every 0.75 s.
    let waits = max_waits_in(runs[0].started().elapsed());
    assert!(requests <= waiters * (5 + 2 * waits), "{requests} requests for {waiters} waiters");
    stalls::assert_within("all runs", runs[0].started(), Duration::from_secs(60));
}
