//! `stop` says so if a waiting run starts in place of the stopped job.

use nix::sys::signal::Signal::SIGTERM;

use crate::support::jobs::{KEY, SLEEPS, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Run, Running, Server, stalls, wait_until};

const NEXT_RUN: &str = "another run has started";

/// A holder notices a stop request at its next renewal at the latest.
const RENEWS_OFTEN: [&str; 2] = ["--ttl", "6s"];

fn waiting(server: &Server, options: &[&str]) -> Running {
    let before = server.waiters();
    let run = sh(server, &[&RENEWS_OFTEN, options].concat(), SLEEPS).spawn();
    wait_until("the run waits", SOON, || server.waiters() > before);
    run
}

/// Returns the output of `stop`, or `None` if it read the lock before a waiter had taken it.
fn stop_before_a_waiter(server: &Server, args: &[&str]) -> Option<String> {
    let outcome = Run::on(server, [&["stop"], args, &[KEY]].concat()).finish();
    let text = outcome.stderr_text();
    outcome.stderr_contains("job ended after ").expect_status(0);
    text.contains(NEXT_RUN).then_some(text)
}

#[test]
fn stop_names_the_next_run_and_its_hint_keeps_the_one_after_from_starting() {
    stalls::until_conclusive(|| {
        let server = Server::start();
        let _first = holding(&server, &RENEWS_OFTEN);
        let (mut second, third) = (waiting(&server, &[]), waiting(&server, &[]));
        let text = stop_before_a_waiter(&server, &[])?;
        assert!(text.contains(&format!("(pid {}, sh)\n", second.pid())), "{text}");

        let hints = text.lines().filter(|line| line.contains("hint: "));
        let commands: Vec<_> = hints.filter_map(|line| Some(line.rsplit_once(": ")?.1)).collect();
        let [pause, stop] = commands[..] else { panic!("{text}") };
        let paste = |line| Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url());
        second.job();
        let mut pause = paste(pause).spawn();
        pause.wait_for_stderr("waiting for");
        let stopped = paste(stop).finish();
        stopped.check(!stopped.stderr_text().contains(NEXT_RUN), "no further run");
        stopped.any_output().expect_status(0);
        pause.finish().any_output().expect_status(0);
        second.finish().any_output().expect_signal(SIGTERM);
        assert_eq!(third.stdout_so_far(), "");
        Some(())
    });
}

#[test]
fn the_hint_repeats_the_options_of_stop_once_for_all_slots() {
    stalls::until_conclusive(|| {
        let server = Server::start();
        let slots = [&RENEWS_OFTEN[..], &["--slots", "2"]].concat();
        let _holders = [(); 2].map(|()| holding(&server, &slots));
        let _waiters = [(); 2].map(|()| waiting(&server, &slots[2..]));
        let text = stop_before_a_waiter(&server, &["--force", "--all-slots"])?;
        for command in [": redlock-run pause job\n", ": redlock-run stop --force --all-slots job\n"]
        {
            assert_eq!(text.matches(command).count(), 1, "{text}");
        }
        Some(())
    });
}

#[test]
fn stop_names_readers_too() {
    stalls::until_conclusive(|| {
        let server = Server::start();
        let _runs = (holding(&server, &RENEWS_OFTEN), waiting(&server, &["--shared"]));
        let text = stop_before_a_waiter(&server, &[])?;
        assert!(text.contains("now held by runs with --shared\n"), "{text}");
        Some(())
    });
}

#[test]
fn without_a_waiter_stop_reports_only_the_request_and_the_end() {
    let server = Server::start();
    let _run = holding(&server, &RENEWS_OFTEN);
    let outcome = Run::on(&server, ["stop", KEY]).finish();
    outcome.check(outcome.stderr_text().lines().count() == 2, "two lines");
    outcome.stderr_contains("job ended after ").expect_status(0);
}
