//! A search of the logs for `lost lock 'KEY'` finds every run that lost its lock.
//!
//! A lease that ends before the job starts is tested in `job/guard/starts.rs`.

use crate::support::freezer::Freezer;
use crate::support::job_dir::guard_of;
use crate::support::jobs::{Gate, KEY, SLEEPS, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Outcome, Server, wait_until};
use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP};

/// Asserts that the run exited with 79, and that one line has the common words and one of the
/// `reasons`. Returns that line.
#[track_caller]
fn assert_reports_loss(outcome: Outcome, reasons: &[&str]) -> String {
    let text = outcome.stderr_text();
    let line = text.lines().find(|line| line.contains("lost lock 'job'")).unwrap_or_default();
    outcome.check(reasons.iter().any(|reason| line.contains(reason)), "the loss and its reason");
    outcome.any_output().expect_status(79);
    line.to_owned()
}

#[test]
fn a_loss_that_a_renewal_finds() {
    let server = Server::start();
    let mut run = holding(&server, &["--ttl", "4s"]);
    server.redis.send(&["DEL", KEY]);
    assert_reports_loss(run.finish(), &["the key is gone", "the key is not ours"]);
}

#[test]
fn a_loss_that_the_release_finds() {
    let server = Server::start();
    // Without notifications, only the release can notice.
    server.redis.send(&["ACL", "SETUSER", "default", "-client"]);
    let gate = Gate::new(&server);
    let mut run = sh(&server, &["--ttl", "30m"], &format!("echo $$; {}", gate.wait())).spawn();
    run.job();
    server.redis.send(&["DEL", KEY]);
    gate.open();
    assert_reports_loss(run.finish(), &["was lost while 'sh'"]);
}

/// The last renewal gets only the few milliseconds that are left, so its timeout says nothing.
#[test]
fn renewals_that_time_out_are_reported_without_the_length_of_the_last() {
    for count in [1, 3] {
        let servers: Vec<_> = (0..count).map(|_| Server::start()).collect();
        let urls: Vec<_> = servers.iter().map(|server| format!("--url={}", server.url())).collect();
        let options: Vec<_> = urls.iter().map(String::as_str).chain(["--ttl", "3s"]).collect();
        let mut run = holding(&servers[0], &options);
        servers.iter().for_each(Server::pause);
        let outcome = run.finish();
        outcome.check(!outcome.stderr_text().contains("timed out after"), "no misleading time");
        let line = assert_reports_loss(outcome, &["could not renew", "ran out"]);
        assert!(line.contains("timed out)") || line.contains("stalled)"), "{line}");
    }
}

#[test]
fn a_lease_that_runs_out_while_the_wrapper_is_stopped() {
    for options in [&[][..], &["--kill-after", "0"], &["--no-guard"]] {
        let server = Server::start();
        let mut run = holding(&server, &[&["--ttl", "1s"], options].concat());
        run.signal(SIGSTOP);
        wait_until("the lease expires", SOON, || !server.redis.exists(KEY));
        run.signal(SIGCONT);
        assert_reports_loss(run.finish(), &["ran out", "the key is"]);
    }
}

#[test]
fn a_lease_that_runs_out_under_a_job_that_may_continue() {
    let mut server = Server::start();
    let gate = Gate::new(&server);
    let script = format!("echo $$; {}", gate.wait());
    let mut run = sh(&server, &["--on-lost", "warn", "--ttl", "1s"], &script).spawn();
    run.job();
    server.kill();
    run.wait_for_stderr("keeps running");
    gate.open();
    assert_reports_loss(run.finish(), &["ran out"]);
}

#[test]
fn a_job_that_survives_kill_after_its_guard_died() {
    let Some(freezer) = Freezer::new() else { return };
    let server = Server::start();
    let mut run = sh(&server, &[], SLEEPS).spawn();
    freezer.take(&run.job());
    freezer.freeze();
    guard_of(&run.wrapper()).signal(SIGKILL);
    assert_reports_loss(run.finish(), &["could not be killed"]);
}
