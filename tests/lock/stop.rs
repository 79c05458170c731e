//! `redlock-run stop`: ending a job from any host.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGINT, SIGKILL, SIGSTOP, SIGTERM};

use crate::support::flavour::Flavour;
use crate::support::jobs::{IGNORES_TERM, KEY, SLEEPS, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Outcome, Run, Running, Server, wait_until};

fn stop(server: &Server, args: &[&str]) -> Outcome {
    Run::on(server, [&["stop"], args].concat()).finish()
}

/// Waits until the holder has enabled client tracking, so that Redis notifies it when its lock
/// changes.
fn wait_for_tracking(server: &Server) {
    wait_until("client tracking is enabled", SOON, || {
        server.redis.query::<String>(&["INFO", "clients"]).contains("tracking_clients:1")
    });
}

#[test]
fn the_job_gets_term_at_once_and_both_stop_and_the_run_report_it() {
    if !Flavour::Redis6_0.needed_to("notify clients") {
        return;
    }
    let server = Server::start();
    let mut run = holding(&server, &["--note", "it says \",\"stop\":true,"]);
    wait_for_tracking(&server);
    let began = Instant::now();
    let outcome = stop(&server, &[KEY]);
    // The next renewal is 8 s away.
    crate::support::stalls::assert_within("stop", began, Duration::from_secs(7));
    outcome
        .stderr_contains(&format!("(pid {}, sh)\n", run.pid()))
        .stderr_contains("stop requested for ")
        .stderr_contains("job ended after ")
        .stderr_contains(" (died of SIGTERM)\n")
        .expect_status(0);
    run.finish().any_output().stderr_contains("redlock-run stop job\n").expect_signal(SIGTERM);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn the_job_gets_its_configured_signal_exactly_once() {
    let server = Server::start();
    let logs_signals = "trap 'echo int' INT; echo $$; while [ ! -e done ]; do sleep 0.02; done";
    let mut run =
        sh(&server, &["--signal", "INT", "--ttl", "3s"], logs_signals).in_dir(server.dir()).spawn();
    run.job();
    stop(&server, &["-w", "4s", KEY])
        .stderr_contains("job is still running after ")
        .expect_status(75);
    std::fs::write(server.dir().join("done"), "").expect("a file");
    let outcome = run.finish();
    assert_eq!(outcome.stdout_text().matches("int").count(), 1, "{}", outcome.stdout_text());
    outcome.any_output().expect_status(0);
}

/// Otherwise the next run would overlap with this job's remaining processes.
#[test]
fn the_lock_stays_until_all_of_the_jobs_group_has_ended() {
    let server = Server::start();
    let script =
        "(trap '' TERM; touch there; sleep 1.5; touch late) & trap 'exit 0' TERM; echo $$; wait";
    let mut run = sh(&server, &["--ttl", "3s"], script).in_dir(server.dir()).spawn();
    run.job();
    wait_until("the subshell has started", SOON, || server.dir().join("there").exists());
    stop(&server, &[KEY]).stderr_contains("job ended after").expect_status(0);
    assert!(server.dir().join("late").exists());
    run.finish().any_output().expect_status(0);
}

#[test]
fn a_tick_whose_run_was_stopped_is_done() {
    let server = Server::start();
    let mut run = holding(&server, &["--once-per", "1d"]);
    stop(&server, &[KEY]).any_output().expect_status(0);
    run.finish().any_output().expect_signal(SIGTERM);
    sh(&server, &["--once-per", "1d"], SLEEPS).finish().expect_status(0);
}

#[test]
fn a_job_suspended_by_sigstop_is_ended_too() {
    let server = Server::start();
    let mut run = holding(&server, &["--ttl", "3s"]);
    run.job().signal(SIGSTOP);
    stop(&server, &[KEY]).any_output().expect_status(0);
    run.finish().any_output().expect_signal(SIGTERM);
}

#[test]
fn nested_runs_do_not_duplicate_the_signal() {
    let server = Server::start();
    let logs_signals = "trap 'echo term >>terms' TERM; echo $$; while [ ! -e terms ]; do sleep 0.02; done; sleep 0.3";
    let inner = format!(
        "redlock-run --key {KEY} --ttl 3s -- sh -c \"{}\"",
        logs_signals.replace('$', "\\$")
    );
    let script = format!("trap 'echo outer >>outer' TERM; {inner}");
    let mut run = sh(&server, &["--ttl", "3s"], &script).in_dir(server.dir()).spawn();
    run.job();
    stop(&server, &[KEY]).any_output().expect_status(0);
    let _ = run.finish();
    let log = |name: &str| std::fs::read_to_string(server.dir().join(name)).unwrap_or_default();
    assert_eq!(log("outer"), "outer\n");
    assert!(log("terms").len() <= "term\n".len(), "{}", log("terms"));
}

#[test]
fn a_run_in_another_slot_is_stopped_by_that_slots_key() {
    let server = Server::start();
    let slots = ["--slots", "2", "--ttl", "3s"];
    let mut runs: Vec<Running> = (0..2).map(|_| holding(&server, &slots)).collect();
    stop(&server, &["job:slot:2"]).any_output().expect_status(0);
    wait_until("one run has exited", SOON, || runs.iter_mut().any(|run| run.status().is_some()));
    assert!(server.redis.exists(KEY) && !server.redis.exists("job:slot:2"));
    assert!(runs.iter_mut().any(|run| run.status().is_none()));
    assert!(runs.iter().any(|run| run.stderr_so_far().contains("redlock-run stop job:slot:2")));
    stop(&server, &[KEY]).stderr_contains("has 2 slots").expect_status(0);
}

#[test]
fn on_several_nodes_a_majority_is_enough() {
    let mut servers: Vec<_> = (0..3).map(|_| Server::start()).collect();
    let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
    let run = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", &urls);
    let mut holder = run(&["--key", KEY, "--ttl", "3s", "--", "sh", "-c", SLEEPS]).spawn();
    holder.job();
    servers[1].kill();
    run(&["stop", KEY]).finish().stderr_contains("died of SIGTERM").expect_status(0);
    holder.finish().any_output().expect_signal(SIGTERM);
}

#[test]
fn a_refused_request_is_not_reported_as_sent() {
    if !Flavour::Redis6_0.needed_to("have users") {
        return;
    }
    let server = Server::start();
    let _run = holding(&server, &[]);
    server.redis.send(&["ACL", "SETUSER", "viewer", "on", ">secret", "~*", "+@all", "-set"]);
    let outcome = Run::on(&server, ["stop", "--user", "viewer", KEY])
        .env("REDLOCK_RUN_PASSWORD", "secret")
        .finish();
    outcome.check(
        !outcome.stderr_text().contains("stop requested"),
        "no claim that the job was asked",
    );
    outcome.any_output().expect_status(77);
}

#[test]
fn stop_fails_with_the_reason_if_no_job_holds_the_lock() {
    let server = Server::start();
    stop(&server, &[KEY]).stderr_contains("lock 'job' is free").expect_status(1);
    stop(&server, &["j*"]).stderr_contains("not a pattern").expect_status(64);
    Run::on(&server, ["acquire", "--ttl", "1h", KEY]).finish().any_output().expect_status(0);
    stop(&server, &[KEY]).stderr_contains("there is no job to stop").expect_status(1);
    assert!(server.redis.exists(KEY));
    server.redis.send(&["SET", KEY, "another tool's", "PX", "60000"]);
    stop(&server, &[KEY]).stderr_contains("another tool").expect_status(76);
    server.redis.send(&["DEL", KEY]);
    server.redis.send(&["RPUSH", KEY, "a task"]);
    stop(&server, &[KEY]).stderr_contains("holds a list").expect_status(76);
}

#[test]
fn stop_can_be_interrupted_and_reports_a_killed_holder() {
    let server = Server::start();
    let mut run = sh(&server, &["--ttl", "3s"], IGNORES_TERM).spawn();
    run.job();
    let mut stopper = Run::on(&server, ["stop", KEY]).spawn();
    wait_until("the holder has received the request", SOON, || {
        run.stderr_so_far().contains("redlock-run stop")
    });
    stopper.signal(SIGINT);
    stopper.finish().stderr_contains("stop requested for ").expect_signal(SIGINT);
    let mut stopper = Run::on(&server, ["stop", KEY]).spawn();
    wait_until("the second request is sent", SOON, || {
        stopper.stderr_so_far().contains("stop requested for ")
    });
    run.signal(SIGKILL);
    stopper.finish().stderr_contains(" (redlock-run was killed)\n").expect_status(0);
    run.finish().any_output().expect_signal(SIGKILL);
}

#[test]
fn a_stopped_job_that_exits_75_is_not_run_again_in_the_same_tick() {
    let server = Server::start();
    let script = "trap 'exit 75' TERM; echo $$; sleep 10 & wait";
    let line = || sh(&server, &["-q", "--once-per", "1h", "--ttl", "3s"], script);
    let mut run = line().spawn();
    run.job();
    stop(&server, &[KEY]).any_output().expect_status(0);
    run.finish().any_output().expect_status(75);
    line().finish().expect_status(0);
}
