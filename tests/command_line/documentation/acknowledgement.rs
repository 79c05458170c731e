//! The manual's command for acknowledging a failure.

use super::inline_code;
use crate::support::jobs::{Gate, KEY, sh};
use crate::support::wait::SOON;
use crate::support::{Outcome, Run, Server, wait_until};

fn advice(start: &str) -> String {
    inline_code("docs/guide/watch-and-stop.md", "One alert for all jobs", start)
}

fn pasted(server: &Server, command: &str) -> Run {
    Run::of("sh", ["-c", &command.replace("KEY", KEY)]).env("REDLOCK_RUN_URL", server.url())
}

fn acknowledge(server: &Server) -> Run {
    pasted(server, &advice("redlock-run "))
}

fn alert(server: &Server) -> Outcome {
    Run::on(server, ["status", "--failed", "--overdue"]).finish()
}

fn server_with_a_failure(options: &[&str]) -> Server {
    let server = Server::start();
    sh(&server, options, "exit 3").finish().expect_status(3);
    alert(&server).stdout_contains("last run exit 3").expect_status(1);
    server
}

#[test]
fn it_clears_an_old_failure() {
    let server = server_with_a_failure(&[]);
    acknowledge(&server).finish().expect_status(0);
    alert(&server).expect_status(0);
}

#[test]
fn it_leaves_the_failure_of_a_run_that_is_under_way() {
    let server = server_with_a_failure(&[]);
    let gate = Gate::new(&server);
    let mut next_run = sh(&server, &[], &format!("echo started; {}; exit 4", gate.wait())).spawn();
    next_run.wait_for_stdout("started");
    let mut acknowledgement = acknowledge(&server).spawn();
    wait_until("the acknowledgement exits or waits for the lock", SOON, || {
        acknowledgement.status().is_some() || server.waiters() > 0
    });
    gate.open();
    next_run.finish().stdout("started\n").expect_status(4);
    let refusal = acknowledgement.finish().any_output();

    alert(&server).stdout_contains("last run exit 4").expect_status(1);
    refusal.stderr_contains("is held by").expect_status(75);
}

/// Acknowledges a failure in a pool of three with `command`, and then expects `status` and
/// `acquire` with a pattern to find `expected` slots.
fn assert_slots_found_after(command: &str, expected: usize) {
    let server = server_with_a_failure(&["--slots", "3"]);
    pasted(&server, command).finish().expect_status(0);
    alert(&server).expect_status(0);

    let status = Run::on(&server, ["status", KEY]).finish().any_output();
    status.check(status.stdout_text().lines().count() == expected, "one line for each slot");
    status.expect_status(1);
    let acquire = pasted(&server, "redlock-run acquire -n --ttl 1h 'KEY*'");
    acquire.finish().any_output().expect_status(0);
    let slots = [KEY.into(), format!("{KEY}:slot:2"), format!("{KEY}:slot:3")];
    assert_eq!(slots.iter().filter(|slot| server.redis.exists(slot)).count(), expected);
}

#[test]
fn with_the_option_for_a_pool_it_keeps_all_slots_visible() {
    let option = advice("--slots ").replace('N', "3");
    let command = advice("redlock-run ").replace("--key", &format!("{option} --key"));
    assert_slots_found_after(&command, 3);
}

#[test]
fn without_that_option_a_pool_looks_like_one_slot() {
    assert_slots_found_after(&advice("redlock-run "), 1);
}
