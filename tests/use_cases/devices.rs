//! A pool of devices: a lock with slots, of which `acquire` holds some for tests or for a repair.

use nix::sys::signal::Signal::SIGTERM;

use crate::support::jobs::{KEY, SLEEPS, sh};
use crate::support::wait::SOON;
use crate::support::{Outcome, Run, Running, Server, wait_until};

fn run(server: &Server, line: &str) -> Outcome {
    Run::on(server, line.split(' ')).finish()
}

/// Returns the token.
#[track_caller]
fn acquire(server: &Server, arguments: &str) -> String {
    let outcome = run(server, &format!("acquire {arguments}")).any_output();
    let token = outcome.stdout_text().trim().to_owned();
    outcome.expect_status(0);
    token
}

#[test]
fn a_broken_device_can_stay_out_for_a_week() {
    let server = Server::start();
    acquire(&server, "--ttl 7d job:slot:2");
    assert!(server.redis.pttl("job:slot:2") > 167 * 3_600_000);
    run(&server, "status").stdout_contains("job:slot:2\theld ").expect_status(0);
}

#[test]
fn a_ttl_beyond_a_week_gets_the_hint_of_pause_only_where_pause_would_work() {
    let server = Server::start();
    run(&server, "acquire --ttl 8d job")
        .stderr_contains("redlock-run pause --for 8d KEY")
        .expect_status(64);
    for line in ["acquire --ttl 8d job:slot:2", "acquire --ttl 31d job", "acquire --ttl 1ms job"] {
        let outcome = run(&server, line).stderr_contains("from 100ms to 7d");
        outcome
            .check(!outcome.stderr_text().contains("pause"), "no hint that leads to another error");
        outcome.expect_status(64);
    }
}

/// Two devices that are both in use, and a backlog of three jobs.
struct BusyPool {
    jobs: [Running; 2],
    backlog: [Running; 3],
    servers: Vec<Server>,
}

impl BusyPool {
    fn on(nodes: usize) -> Self {
        let servers: Vec<_> = (0..nodes).map(|_| Server::start()).collect();
        let job = |script| {
            sh(&servers[0], &["--slots", "2"], script).env("REDLOCK_RUN_URL", urls(&servers))
        };
        let jobs = [(); 2].map(|()| {
            let mut run = job(SLEEPS).spawn();
            run.job();
            run
        });
        let backlog = [1, 2, 3].map(|place| {
            let run = job("printenv REDLOCK_RUN_SLOT").spawn();
            wait_for_queue(&servers, place);
            run
        });
        Self { jobs, backlog, servers }
    }

    fn start_acquire(&self, names: &str) -> Running {
        let line = format!("acquire --ttl 1h --wait 1m {names}");
        let run =
            Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", urls(&self.servers)).spawn();
        wait_for_queue(&self.servers, 4);
        run
    }
}

fn urls(servers: &[Server]) -> String {
    servers.iter().map(Server::url).collect::<Vec<_>>().join(" ")
}

fn wait_for_queue(servers: &[Server], length: u64) {
    let has_it = |server: &Server| server.redis.query::<u64>(&["ZCARD", "job:intent"]) == length;
    wait_until("the waiter is in the wait queue", SOON, || servers.iter().all(has_it));
}

#[test]
fn the_first_device_is_taken_out_when_its_present_job_ends() {
    for (nodes, names) in [(1, "job:slot:1"), (3, "job:slot:1"), (1, "job:slot:1 other")] {
        let mut pool = BusyPool::on(nodes);
        let mut repair = pool.start_acquire(names);
        pool.jobs[0].signal(SIGTERM);
        repair.finish().any_output().expect_status(0);
        pool.jobs[1].signal(SIGTERM);
        for job in &mut pool.backlog {
            job.finish().stdout("2\n").expect_status(0);
        }
    }
}

#[test]
fn the_backlog_uses_the_other_devices_while_acquire_waits_for_the_first() {
    let mut pool = BusyPool::on(1);
    let mut repair = pool.start_acquire("job:slot:1");
    pool.jobs[1].signal(SIGTERM);
    for job in &mut pool.backlog {
        job.finish().stdout("2\n").expect_status(0);
    }
    assert!(repair.status().is_none());
}

#[test]
fn a_plain_acquire_keeps_its_place_behind_the_backlog() {
    let mut pool = BusyPool::on(1);
    let mut acquire = pool.start_acquire(KEY);
    pool.jobs[0].signal(SIGTERM);
    for job in &mut pool.backlog {
        job.finish().stdout("1\n").expect_status(0);
    }
    acquire.finish().any_output().expect_status(0);
}

#[test]
fn status_knows_the_number_of_devices_from_acquire() {
    let server = Server::start();
    acquire(&server, "--ttl 1h --slots 3 job");
    run(&server, "status job").stdout_contains("job:slot:3\tfree").expect_status(1);

    let held = || run(&server, "status big").stdout_text().matches("\theld ").count();
    let tokens = [(); 16].map(|()| acquire(&server, "--ttl 1h --slots 16 big"));
    assert_eq!(held(), 16);
    run(&server, "status big").any_output().expect_status(0);
    let last = server.redis.get("big:slot:16").expect("the last slot");
    for token in tokens.iter().filter(|token| !last.contains(*token)) {
        run(&server, &format!("release --token {token} big")).expect_status(0);
    }
    assert_eq!(held(), 1);
    run(&server, "status big").stdout_contains("big:slot:16\theld ").expect_status(1);
}
