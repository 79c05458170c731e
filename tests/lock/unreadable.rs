//! One lock that cannot be read, or one server that hangs, does not spoil a subcommand for many
//! locks.

use std::time::Duration;

use nix::sys::signal::Signal::SIGTERM;

use crate::support::jobs::SLEEPS;
use crate::support::wait::SOON;
use crate::support::{Run, Running, Server, wait_until};

struct ThreeServers([Server; 3]);

impl ThreeServers {
    fn start() -> Self {
        Self([(); 3].map(|()| Server::start()))
    }

    fn command(&self, line: &str) -> Run {
        Run::without_url(line.split(' '))
            .env("REDLOCK_RUN_URL", self.0.each_ref().map(Server::url).join(" "))
    }

    /// Starts a job in this slot of the lock `big`, which has 20.
    fn job_in_slot(&self, slot: u32) -> Running {
        let args = ["--slots", "20", "--key", "big", "-c", SLEEPS];
        let urls = self.0.each_ref().map(Server::url).join(" ");
        let run = Run::without_url(args)
            .env("REDLOCK_RUN_URL", urls)
            .env("REDLOCK_RUN_SLOT", slot.to_string());
        let mut run = run.spawn();
        run.job();
        let key = format!("big:slot:{slot}");
        wait_until("all servers have the lock", SOON, || {
            self.0.iter().all(|server| server.redis.exists(&key))
        });
        run
    }

    /// The last server goes down, and the other two show different holders of `key`.
    fn disagree_on(&mut self, key: &str) {
        self.command(&format!("--key {key} true")).finish().expect_status(0);
        self.tie(key);
    }

    fn tie(&mut self, key: &str) {
        self.0[2].kill();
        for (server, holder) in self.0.iter().zip(["one", "another"]) {
            server.redis.send(&["SET", key, holder, "EX", "600"]);
        }
    }
}

#[test]
fn stop_for_twenty_slots_keeps_its_wait_limit_while_one_server_hangs() {
    let servers = ThreeServers::start();
    let jobs = [7, 20].map(|slot| servers.job_in_slot(slot));
    servers.0[2].pause();
    let outcome = servers.command("stop --force --all-slots --wait 2s big").finish();
    println!("stop took {:.2?}", outcome.took);
    // A job that has not ended within the wait gives 75.
    outcome.check(matches!(outcome.code(), Some(0 | 75)), "0 or 75");
    assert_eq!(
        outcome.within(Duration::from_secs(4)).stderr_text().matches("stop requested for").count(),
        2
    );
    for mut job in jobs {
        let outcome = job.finish();
        outcome.check(outcome.stderr_text().contains("redlock-run stop"), "a job that was stopped");
    }
}

#[test]
fn pause_acquire_and_forget_name_the_lock_on_which_the_servers_disagree() {
    let mut servers = ThreeServers::start();
    servers.command("--key j1 true").finish().expect_status(0);
    servers.disagree_on("j2");
    for line in ["pause --wait 1s j*", "acquire -n --ttl 1m j*", "forget j*"] {
        servers.command(line).finish().stderr_contains("lock 'j2'").expect_status(69);
        assert!(!servers.0[0].redis.exists("j1") && servers.0[0].redis.exists("j1:last"), "{line}");
    }
}

#[test]
fn stop_ends_the_job_in_a_healthy_slot_before_it_fails_for_another() {
    let mut servers = ThreeServers::start();
    let mut job = servers.job_in_slot(7);
    servers.tie("big:slot:3");
    let outcome = servers.command("stop --all-slots --wait 8s big").finish();
    outcome
        .stderr_contains("'big:slot:7': job ended")
        .stderr_contains("lock 'big:slot:3'")
        .expect_status(69);
    job.finish().any_output().expect_signal(SIGTERM);
}
