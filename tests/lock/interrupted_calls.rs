//! A call that fails dies of a signal that arrives during its clean-up, so that ^C ends the script.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::SIGINT;

use super::leftovers::Link;
use crate::support::bash::Bash;
use crate::support::jobs::holding;
use crate::support::wait::SOON;
use crate::support::{JobDir, Mode, Outcome, Running, stalls, wait_until};

/// Sends SIGINT to `run` once it has sent its undo. Returns `None` if that may have been too late,
/// because a run waits only briefly for the reply.
fn interrupt_undo(link: &Link, mut run: Running) -> Option<Outcome> {
    let mut not_sent_at = run.started();
    wait_until("the undo has begun", SOON, || {
        let now = Instant::now();
        let is_sent = !link.requests("undo").is_empty();
        if !is_sent {
            not_sent_at = now;
        }
        is_sent || run.status().is_some()
    });
    if run.status().is_some() {
        return None;
    }
    run.signal(SIGINT);
    let is_in_time = not_sent_at.elapsed() < Duration::from_millis(150);
    let outcome = run.finish();
    stalls::await_probes();
    (is_in_time && stalls::longest_since(not_sent_at) < Duration::from_millis(50))
        .then_some(outcome)
}

#[test]
fn a_run_prints_its_error_and_dies_of_a_signal_during_its_undo() {
    stalls::until_conclusive(|| {
        let link = Link::new();
        let run = link.lose_grant("-n -k job echo ran");
        let outcome = interrupt_undo(&link, run)?;
        outcome.stderr_contains("'echo' was not run").expect_signal(SIGINT);
        Some(())
    });
}

#[test]
fn a_run_that_gives_up_on_a_busy_lock_does_not_exit_0_after_a_signal() {
    stalls::until_conclusive(|| {
        let link = Link::new();
        let _holder = holding(&link.server, &["--ttl", "10m"]);
        // The wait ends while the second attempt has no reply yet.
        link.proxy.set(Mode::Delay(Duration::from_millis(600)));
        let run = link.call("-w 1s -E 0 --command-timeout 30s -k job echo ran").spawn();
        interrupt_undo(&link, run)?.any_output().expect_signal(SIGINT);
        Some(())
    });
}

#[test]
fn acquire_prints_its_error_and_its_warning_and_dies_of_a_signal_during_its_undo() {
    stalls::until_conclusive(|| {
        let link = Link::new();
        let mut call = link.lose_grant("acquire -n --command-timeout 30s --ttl 1h job");
        let failed = Instant::now();
        link.go_down();
        call.signal(SIGINT);
        if failed.elapsed() > Duration::from_millis(1500) {
            return None;
        }
        let outcome = call.finish().stderr_contains("cannot reach Redis");
        outcome.stderr_contains(" may stay until ").expect_signal(SIGINT);
        Some(())
    });
}

#[test]
fn ctrl_c_during_an_outage_ends_a_bash_loop_before_its_next_command() {
    let (link, dir) = (Link::new(), JobDir::new());
    let acquire = format!("redlock-run acquire -n --ttl 1h --url {} deploy", link.proxy.url());
    dir.script("script", &format!("until {acquire}; do sleep 1; done\necho >deployed\n"));
    let mut bash = Bash::start_in(&link.server, dir.path());
    link.proxy.set(Mode::Reset);
    bash.type_line("bash ./script; echo >next");
    link.go_down();
    bash.pty.write("\x03");
    bash.pty.read_until("^C");
    link.proxy.set(Mode::Pass);
    bash.next_prompt();
    assert!(!dir.has("deployed") && !dir.has("next") && !link.server.redis.exists("deploy"));
    assert_eq!(bash.run("echo $?").trim(), "130");

    // Without ^C, the same script deploys.
    bash.run("bash ./script");
    assert!(dir.has("deployed"));
}
