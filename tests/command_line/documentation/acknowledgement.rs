//! The manual's command for acknowledging a failure.

use super::inline_code;
use crate::support::jobs::{Gate, KEY, sh};
use crate::support::wait::SOON;
use crate::support::{Outcome, Run, Server, wait_until};

fn acknowledge(server: &Server) -> Run {
    let advice =
        inline_code("docs/guide/watch-and-stop.md", "One alert for all jobs", "redlock-run ");
    Run::of("sh", ["-c", &advice.replace("KEY", KEY)]).env("REDLOCK_RUN_URL", server.url())
}

fn alert(server: &Server) -> Outcome {
    Run::on(server, ["status", "--failed", "--overdue"]).finish()
}

fn server_with_a_failure() -> Server {
    let server = Server::start();
    sh(&server, &[], "exit 3").finish().expect_status(3);
    alert(&server).stdout_contains("last run exit 3").expect_status(1);
    server
}

#[test]
fn it_clears_an_old_failure() {
    let server = server_with_a_failure();
    acknowledge(&server).finish().expect_status(0);
    alert(&server).expect_status(0);
}

#[test]
fn it_leaves_the_failure_of_a_run_that_is_under_way() {
    let server = server_with_a_failure();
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
