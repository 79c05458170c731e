//! Runs under the token of `acquire`, and the messages about them. Those appear in a CI log, and
//! never in cron's mail.

use crate::support::bash::Bash;
use crate::support::jobs::{KEY, SLEEPS, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Run, Server, wait_until};

fn line(server: &Server, line: &str) -> Run {
    Run::on(server, line.split(' '))
}

/// Returns the token.
fn acquire(server: &Server, arguments: &str) -> String {
    line(server, &format!("acquire -n {arguments}")).finish().stdout_text().trim().to_owned()
}

#[test]
fn with_the_option_a_step_runs_only_in_the_slot_of_its_token() {
    let server = Server::start();
    let token = acquire(&server, "--ttl 1h job:slot:2");
    let step = |key: &str| {
        line(&server, &format!("--token {token} --slots 3 -k {key} printenv REDLOCK_RUN_SLOT"))
    };
    step(KEY).finish().stdout("2\n").expect_status(0);
    step("other").finish().stderr_contains("was not run").expect_status(79);
    line(&server, &format!("release --token {token} job")).finish().expect_status(0);
    step(KEY).finish().stderr_contains("was not run").expect_status(79);
    // It neither waits for the next holder, nor joins that holder through the variable.
    let next = acquire(&server, "--ttl 1h job:slot:2");
    step(KEY)
        .env("REDLOCK_RUN_HELD", next)
        .finish()
        .stderr_contains("was not run")
        .expect_status(79);
    assert!(!server.redis.exists(KEY) && !server.redis.exists("job:intent"));
}

#[test]
fn an_empty_token_is_refused() {
    let server = Server::start();
    sh(&server, &["--token", ""], "echo ran").finish().stderr_contains("--token").expect_status(64);
}

#[test]
fn without_the_option_a_step_warns_of_an_expired_token_where_somebody_reads_that() {
    let server = Server::start();
    let token = acquire(&server, "--ttl 1s other");
    wait_until("the lock expires", SOON, || !server.redis.exists("other"));
    let step = |options| sh(&server, options, "true").env("REDLOCK_RUN_HELD", &token);
    for told in [step(&[]).env("CI", "true"), step(&["-v"])] {
        let outcome = told.finish().stderr_contains("the token in REDLOCK_RUN_HELD expired at ");
        outcome.stderr_contains("if the token was for this lock").expect_status(0);
    }
    for silent in [step(&[]), step(&["-q"]).env("CI", "true")] {
        silent.finish().stderr("").expect_status(0);
    }
}

#[test]
fn release_says_in_a_ci_log_that_a_step_still_holds_the_lock() {
    for (names, is_ci) in [("job", true), ("another job", true), ("job", false)] {
        let server = Server::start();
        let token = acquire(&server, &format!("--ttl 1h {names}"));
        let mut step = sh(&server, &[], SLEEPS).env("REDLOCK_RUN_HELD", &token).spawn();
        step.job();
        let release = line(&server, &format!("release --token {token} {names}"));
        if is_ci {
            let outcome =
                release.env("CI", "true").finish().stderr_contains("still holds lock 'job'");
            outcome
                .check(!outcome.stderr_text().contains("another"), "nothing about the free lock");
            outcome.expect_status(0);
        } else {
            release.finish().stderr("").expect_status(0);
        }
    }
}

#[test]
fn a_waiting_acquire_names_the_holder_and_its_note_in_a_ci_log() {
    let server = Server::start();
    let _holder = holding(&server, &["--note", "pipeline 7"]);
    let waiter = || line(&server, "acquire --ttl 1h --wait 20m job");
    let as_cron = waiter().spawn();
    wait_until("the first acquire waits", SOON, || server.waiters() == 1);
    let mut in_ci = waiter().env("CI", "true").spawn();
    in_ci.wait_for_stderr(" of 20m");
    let log = in_ci.stderr_so_far();
    assert!(
        log.contains("is held by ") && log.contains("(pipeline 7); 2nd in the wait queue"),
        "{log}"
    );
    assert_eq!(as_cron.stderr_so_far(), "");
}

#[test]
fn a_waiting_acquire_names_the_holder_on_a_terminal() {
    let server = Server::start();
    let _holder = holding(&server, &[]);
    let mut bash = Bash::start(&server);
    bash.type_line("redlock-run acquire --keep-alive --ttl 1m job");
    bash.pty.read_until("1st in the wait queue");
    bash.pty.write("\x03");
    bash.next_prompt();
    wait_until("the wait queue is empty", SOON, || !server.redis.exists("job:intent"));
}
