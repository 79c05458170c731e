//! `--time-limit`: every process of the job ends, and the lock lasts until then.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP, SIGTERM};

use crate::support::freezer::Freezer;
use crate::support::job_dir::guard_of;
use crate::support::jobs::{IGNORES_TERM, KEY, SLEEPS, holding, sh};
use crate::support::lease::{assert_dead_before, assert_held_until_dead, end_of_lease};
use crate::support::pty::Pty;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Run, Server, wait_until};

const REACHED: &str = "reached its time limit";

/// A leader that ends at TERM, and three sleeps that ignore it: a child, a daemon, and a daemon
/// without environment.
pub(crate) const WITH_DAEMONS: &str = "trap '' TERM; sleep 600 & (setsid sleep 600 &); (setsid env -i sleep 600 &); trap 'exit 0' TERM; echo $$; wait";

fn last_record(server: &Server) -> String {
    server.redis.get("job:last").expect("a record")
}

#[test]
fn a_job_that_ends_in_time_keeps_its_status_and_its_daemon() {
    let (server, dir) = (Server::start(), JobDir::new());
    let mut run = sh(&server, &["--time-limit", "1h"], "setsid sleep 600 & exit 3")
        .in_dir(dir.path())
        .spawn();
    run.finish().expect_status(3);
    dir.one("sleep");
    assert!(!last_record(&server).contains("cause"));
}

#[test]
fn the_status_is_124_with_one_line_whatever_the_command_does() {
    let server = Server::start();
    for script in [
        "exec sleep 600",
        "trap 'exit 0' TERM; sleep 600 & wait",
        "trap 'exit 75' TERM; sleep 600 & wait",
    ] {
        let outcome = sh(&server, &["--time-limit", "300ms", "-q"], script).finish();
        outcome.check(outcome.stderr_text().lines().count() == 1, "one line");
        outcome.check(outcome.took >= Duration::from_millis(300), "the whole limit");
        outcome.stderr_contains("reached its time limit of 300ms").expect_status(124);
        let record = last_record(&server);
        assert!(
            record.contains(r#""status":124,"#) && record.contains(r#""cause":"time-limit""#),
            "{record}"
        );
        assert!(!server.redis.exists(KEY));
    }
    Run::on(&server, ["status", "--failed", KEY])
        .finish()
        .stdout_contains(KEY)
        .any_output()
        .expect_status(1);
}

#[test]
fn the_shortest_limit_is_not_missed() {
    let server = Server::start();
    for guard in ["-q", "--no-guard"] {
        let run = Run::on(
            &server,
            ["--time-limit", "1ms", "--kill-after", "1h", guard, "-k", KEY, "sleep", "600"],
        );
        run.finish().stderr_contains(REACHED).expect_status(124);
    }
}

/// The search through this `PATH` outlasts the limit, as a busy machine or a slow disk can.
#[test]
fn a_limit_that_is_reached_before_the_exec_sends_term() {
    let server = Server::start();
    let args = ["--time-limit", "1ms", "--kill-after", "1h", "-k", KEY, "sleep", "600"];
    let path = "/-:".repeat(40_000) + "/usr/bin:/bin";
    Run::on(&server, args).env("PATH", path).finish().stderr_contains(REACHED).expect_status(124);
}

#[test]
fn a_limit_of_zero_or_without_a_meaning_is_refused() {
    let server = Server::start();
    for limit in ["0", "soon", ""] {
        sh(&server, &["--time-limit", limit], "echo ran")
            .finish()
            .stderr_contains("--time-limit")
            .expect_status(64);
    }
}

#[test]
fn the_wait_for_the_lock_does_not_count() {
    let server = Server::start();
    let holder = holding(&server, &[]);
    let mut run = sh(&server, &["--time-limit", "1s", "-q"], "echo ran").spawn();
    stays("it waits", Duration::from_millis(1200), || run.status().is_none());
    holder.signal(SIGTERM);
    run.finish().stdout("ran\n").expect_status(0);
}

/// `--kill-after` is longer than the lease: half of `--ttl` caps it only for a lost lock.
#[test]
fn the_lock_is_renewed_until_kill_has_ended_the_last_daemon() {
    for more in [&[][..], &["--no-guard"], &["--on-lost", "warn"]] {
        let (server, dir) = (Server::start(), JobDir::new());
        let options =
            [&["--time-limit", "1s", "--ttl", "2s", "--kill-after", "2500ms"], more].concat();
        let mut run = sh(&server, &options, WITH_DAEMONS).in_dir(dir.path()).spawn();
        assert_held_until_dead(&server, &dir.all("sleep", 3));
        assert!(run.started().elapsed() >= Duration::from_millis(3500), "{more:?}");
        run.finish().stderr_contains(REACHED).any_output().expect_status(124);
        assert!(dir.processes().is_empty() && !server.redis.exists(KEY), "{more:?}");
    }
}

#[test]
fn each_process_gets_the_chosen_signal_once() {
    let (server, dir) = (Server::start(), JobDir::new());
    dir.script(
        "part",
        "trap 'echo $1; n=1' USR1; sleep 600 & until [ $n ]; do wait; done; sleep 0.2",
    );
    let script = "setsid sh part daemon & sh part child & exec sh part leader";
    let options = ["--time-limit", "1s", "--signal", "USR1", "--kill-after", "1h"];
    let outcome = sh(&server, &options, script).in_dir(dir.path()).finish();
    let mut lines: Vec<_> = outcome.stdout_text().lines().map(str::to_owned).collect();
    lines.sort();
    assert_eq!(lines, ["child", "daemon", "leader"]);
    outcome.any_output().expect_status(124);
}

#[test]
fn the_tick_is_done() {
    let server = Server::start();
    let run = || {
        sh(
            &server,
            &["--once-per", "1h", "--time-limit", "200ms"],
            "trap 'exit 75' TERM; sleep 600 & wait",
        )
    };
    run().finish().stderr_contains(REACHED).expect_status(124);
    run().finish().expect_status(0);
}

#[test]
fn the_guard_enforces_it_while_the_wrapper_is_stopped() {
    let (server, dir) = (Server::start(), JobDir::new());
    let options = ["--time-limit", "1s", "--kill-after", "100ms", "--ttl", "1m"];
    let mut run = sh(&server, &options, WITH_DAEMONS).in_dir(dir.path()).spawn();
    let sleeps = dir.all("sleep", 3);
    run.signal(SIGSTOP);
    assert_held_until_dead(&server, &sleeps);
    run.signal(SIGCONT);
    run.finish().stderr_contains(REACHED).any_output().expect_status(124);
}

#[test]
fn the_wrapper_enforces_it_while_the_guard_hangs() {
    let Some(freezer) = Freezer::new() else { return };
    let (server, dir) = (Server::start(), JobDir::new());
    let options = ["--time-limit", "1s", "--kill-after", "100ms"];
    let mut run = sh(&server, &options, WITH_DAEMONS).in_dir(dir.path()).spawn();
    let sleeps = dir.all("sleep", 3);
    freezer.take(&guard_of(&run.wrapper()));
    freezer.freeze();
    assert_held_until_dead(&server, &sleeps);
    drop(freezer);
    run.finish().stderr_contains(REACHED).any_output().expect_status(124);
}

#[test]
fn the_wrapper_enforces_it_if_the_guard_hangs_after_the_command_has_died_of_it() {
    let Some(freezer) = Freezer::new() else { return };
    let (server, dir) = (Server::start(), JobDir::new());
    let options = ["--time-limit", "1s", "--kill-after", "2s"];
    let script = "echo $$; (trap '' TERM; exec sleep 600) & wait";
    let mut run = sh(&server, &options, script).in_dir(dir.path()).spawn();
    let (leader, worker, guard) = (run.job(), dir.one("sleep"), guard_of(&run.wrapper()));
    wait_until("the guard has seen the leader's end", SOON, || {
        leader.is_dead() && guard.state() == 'S'
    });
    freezer.take(&guard);
    freezer.freeze();
    assert_held_until_dead(&server, &[worker]);
    drop(freezer);
    run.finish().stderr_contains("sent SIGKILL to 'sleep'").any_output().expect_status(124);
}

#[test]
fn it_holds_after_the_lock_was_lost_with_on_lost_warn() {
    let server = Server::start();
    let options =
        ["--time-limit", "2s", "--kill-after", "100ms", "--ttl", "500ms", "--on-lost", "warn"];
    let mut run = sh(&server, &options, IGNORES_TERM).spawn();
    run.job();
    server.redis.send(&["DEL", KEY]);
    run.finish()
        .stderr_contains("lost lock")
        .stderr_contains(REACHED)
        .any_output()
        .expect_status(124);
    assert!(last_record(&server).contains(r#""lost":true"#));
}

#[test]
fn the_leases_deadline_wins_if_it_comes_first() {
    let server = Server::start();
    let options = ["--time-limit", "300ms", "--kill-after", "1h", "--ttl", "3s"];
    let script = "trap 'echo TERM' TERM; echo $$; while :; do sleep 600 & wait; done";
    let mut run = sh(&server, &options, script).spawn();
    let job = run.job();
    run.wait_for_stderr(REACHED);
    run.signal(SIGSTOP);
    wait_until("the wrapper is stopped", SOON, || run.wrapper().state() == 'T');
    assert_dead_before(end_of_lease(&server), std::slice::from_ref(&job));
    run.signal(SIGCONT);
    run.finish().stdout(format!("{}\nTERM\n", job.pid)).any_output().expect_status(79);
}

#[test]
fn a_killed_wrapper_does_not_leave_the_job_its_long_delay() {
    let server = Server::start();
    let options = ["--time-limit", "200ms", "--kill-after", "1h", "--ttl", "2s"];
    let mut run = sh(&server, &options, IGNORES_TERM).spawn();
    let job = run.job();
    run.wait_for_stderr(REACHED);
    run.signal(SIGKILL);
    assert_held_until_dead(&server, &[job]);
}

#[test]
fn a_nested_run_has_a_limit_of_its_own() {
    let server = Server::start();
    for key in [KEY, "other"] {
        let script = format!(
            "redlock-run -k {key} --time-limit 100ms sleep 600; echo $?; redlock-run -k {key} sleep 0.3"
        );
        let outcome = sh(&server, &["--time-limit", "1h"], &script).finish();
        outcome.stdout("124\n").stderr_contains("limit of 100ms").expect_status(0);
    }
}

#[test]
fn the_lock_of_a_nested_run_is_freed_when_the_outer_limit_kills_it() {
    let server = Server::start();
    let script = format!("redlock-run -k other --ttl 1m -c '{}'", IGNORES_TERM.replace('\'', "\""));
    let outcome = sh(&server, &["--time-limit", "1s", "--kill-after", "100ms"], &script).finish();
    outcome.stderr_contains(REACHED).any_output().expect_status(124);
    assert!(!server.redis.exists("other"));
}

#[test]
fn a_stopped_job_is_continued_so_that_it_can_end() {
    let server = Server::start();
    let mut run = sh(&server, &["--time-limit", "500ms", "--kill-after", "1h"], SLEEPS).spawn();
    run.job().signal(SIGSTOP);
    run.finish().any_output().expect_status(124);
}

/// timeout(1) would take the command out of the foreground.
#[test]
fn on_a_terminal_the_command_can_prompt_and_its_caller_is_spared() {
    let (server, dir) = (Server::start(), JobDir::new());
    let line = "redlock-run -k job --time-limit 2s -c 'read a; echo \"got $a\"; sleep 600; :'; echo \"status $?\"";
    let run = Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path());
    let (mut pty, began) = (Pty::spawn(run.into_command()), Instant::now());
    pty.write("word\n");
    pty.read_until("got word");
    pty.read_until("status 124");
    assert!(began.elapsed() < Duration::from_secs(10) && dir.named("sleep").is_empty());
}

#[test]
fn the_lock_is_kept_for_as_long_as_a_process_survives_kill() {
    let Some(freezer) = Freezer::new() else {
        return;
    };
    let server = Server::start();
    let mut run =
        sh(&server, &["--time-limit", "1s", "--kill-after", "0", "--ttl", "2s"], SLEEPS).spawn();
    freezer.take(&run.job());
    freezer.freeze();
    run.wait_for_stderr("is still running after SIGKILL");
    stays("the lock is held", Duration::from_millis(2200), || server.redis.exists(KEY));
    drop(freezer);
    run.finish().any_output().expect_status(124);
}

/// A second signal could abort the clean-up. Real-time signals never merge, so each is counted.
#[test]
fn the_job_of_a_nested_run_and_its_daemon_get_the_signal_once() {
    let counts = "
import os, signal
counted = signal.SIGRTMIN + 5
signal.pthread_sigmask(signal.SIG_BLOCK, {counted})
os.fork() or os.setsid()
os.write(1, b'ready\\n')
signal.sigwait({counted})
os.write(1, b'twice\\n' if signal.sigtimedwait({counted}, 1) else b'once\\n')
";
    let server = Server::start();
    let signal = (libc::SIGRTMIN() + 5).to_string();
    let nested = ["redlock-run", "-k", "inner", "--", "python3", "-c", counts];
    let outer = ["-k", KEY, "--ttl", "2s", "--signal", &signal, "--"];
    let mut run = Run::on(&server, outer.iter().chain(&nested)).spawn();
    run.wait_for_stdout("ready\nready\n");
    Run::on(&server, ["stop", "--force", KEY]).finish().any_output().expect_status(0);
    run.finish().stdout("ready\nready\nonce\nonce\n").any_output().expect_status(0);
}
