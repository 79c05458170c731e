//! A run that waits says so in the log of a container or a service, and never in cron's mail.

use std::time::Duration;

use crate::support::jobs::{KEY, holding};
use crate::support::wait::stays;
use crate::support::{Run, Server, container};

const JOURNAL: &str = "export JOURNAL_STREAM=$(stat -L -c %d:%i /proc/$$/fd/2)";
const WAITS: &str = "redlock-run --key job --wait 13s -E 0 -- true";

#[test]
fn a_long_wait_is_reported_once_where_stderr_is_a_log() {
    let server = Server::start();
    let _holder = holding(&server, &[]);
    let shell = |line: &str| Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url());
    // cron passes the variable on, but gives its job a pipe.
    let as_cron = format!("{JOURNAL}; {WAITS} 2>&1 | cat");
    let mut runs = vec![
        (shell(&format!("{JOURNAL}; {WAITS}")), 1),
        (shell(&format!("{JOURNAL}; {}", WAITS.replace("--key", "-q --key"))), 0),
        (shell(&as_cron), 0),
        (shell(WAITS), 0),
    ];
    if container::possible() {
        let init = |line: &str| container::init(&server, &["sh", "-c", line]);
        runs.extend([
            (init(&format!("exec {WAITS}")), 1),
            (init(&format!("{WAITS}; true")), 1),
            (init(&as_cron), 0),
        ]);
    }
    let running: Vec<_> = runs.into_iter().map(|(run, lines)| (run.spawn(), lines)).collect();
    for (mut run, lines) in running {
        let outcome = run.finish();
        let text = outcome.stderr_text();
        let names_the_holder =
            text.lines().all(|line| line.contains(&format!("lock '{KEY}' is held by")));
        outcome.check(text.lines().count() == lines && names_the_holder, &format!("{lines} lines"));
        outcome.stderr(text).expect_status(0);
    }
}

#[test]
fn a_standby_says_only_that_it_stands_by() {
    let server = Server::start();
    let _holder = holding(&server, &[]);
    let line = format!("{JOURNAL}; exec redlock-run --standby --key job -- true");
    let mut standby = Run::of("sh", ["-c", &line]).env("REDLOCK_RUN_URL", server.url()).spawn();
    standby.wait_for_stderr("standing by");
    stays("there is one line", Duration::from_secs(13), || {
        standby.stderr_so_far().lines().count() == 1
    });
}
