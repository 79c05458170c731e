//! A slow Redis is not a dead one: a healthy job keeps its lock and releases it. That patience
//! neither delays a signal nor hides a lost lock.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::SIGTERM;

use crate::support::dns::{SLOW_NAME, with_slow_name};
use crate::support::jobs::{Gate, KEY, sh};
use crate::support::lease::await_renewal;
use crate::support::wait::SOON;
use crate::support::{Mode, Outcome, Proxy, Run, Running, Server, stalls, wait_until};

/// More than the default `--command-timeout`.
const SLOW_REPLIES: Mode = Mode::Delay(Duration::from_millis(1300));

/// A job that runs until it is told to end, and reaches its server through a proxy.
struct Scene {
    run: Running,
    gate: Gate,
    proxy: Proxy,
    server: Server,
}

impl Scene {
    fn start(options: &[&str]) -> Self {
        let server = Server::start();
        let (proxy, gate) = (Proxy::on_port(&server), Gate::new(&server));
        let script = format!("echo $$; {}", gate.wait());
        let mut run = sh(&server, options, &script).env("REDLOCK_RUN_URL", proxy.url()).spawn();
        run.job();
        Self { run, gate, proxy, server }
    }

    /// How often the run has sent a script whose name begins with `name`.
    fn sent(&self, name: &str) -> usize {
        String::from_utf8_lossy(&self.proxy.seen().requests).matches(&format!("\n--{name}")).count()
    }

    fn end_job_and_await_release(&self) -> Instant {
        self.gate.open();
        wait_until("the release is sent", SOON, || self.sent("release") > 0);
        Instant::now()
    }

    fn finish(&mut self) -> Outcome {
        self.gate.open();
        self.run.finish().stdout(self.run.stdout_so_far())
    }
}

#[test]
fn a_job_keeps_and_releases_its_lock_although_each_reply_is_slow() {
    let mut scene = Scene::start(&["--ttl", "15s", "--kill-after", "0"]);
    await_renewal(&scene.server);
    scene.proxy.set(SLOW_REPLIES);
    scene.run.keeps_running(Duration::from_secs(16));
    scene.finish().expect_status(0);
    assert!(!scene.server.redis.exists(KEY));
}

#[test]
fn a_release_outlasts_an_outage_of_four_seconds_and_records_the_run() {
    let mut scene = Scene::start(&["--ttl", "10m"]);
    scene.proxy.set(Mode::Forget(usize::MAX));
    scene.end_job_and_await_release();
    scene.proxy.set(Mode::BlackHole);
    scene.run.keeps_running(Duration::from_secs(4));
    scene.proxy.set(Mode::Pass);
    let outcome = scene.finish();
    outcome.check(!outcome.stderr_text().contains("could not confirm"), "a confirmed release");
    outcome.any_output().expect_status(0);
    assert!(!scene.server.redis.exists(KEY));
    Run::on(&scene.server, ["status", "--max-age", "1h", KEY])
        .finish()
        .any_output()
        .expect_status(0);
}

#[test]
fn a_release_replaces_a_dead_connection_after_the_usual_timeout() {
    let mut scene = Scene::start(&["--no-trace", "--ttl", "10m"]);
    scene.proxy.set(Mode::Forget(scene.proxy.seen().connections));
    let sent = scene.end_job_and_await_release();
    scene.finish().expect_status(0);
    stalls::assert_within("time to exit", sent, Duration::from_secs(5));
    assert!(!scene.server.redis.exists(KEY));
}

#[test]
fn a_dead_connection_after_a_slow_renewal_does_not_use_up_a_short_lease() {
    let mut scene = Scene::start(&["--ttl", "8s"]);
    await_renewal(&scene.server);
    scene.proxy.set(Mode::Delay(Duration::from_millis(450)));
    // Once the second renewal is sent, the first has had its slow reply.
    let renewals = scene.sent("extend");
    wait_until("a renewal has been slow", SOON, || scene.sent("extend") >= renewals + 2);
    scene.run.keeps_running(Duration::from_millis(700));
    scene.proxy.set(Mode::Forget(scene.proxy.seen().connections));
    scene.finish().any_output().expect_status(0);
    Run::on(&scene.server, ["status", "--max-age", "1h", KEY])
        .finish()
        .any_output()
        .expect_status(0);
}

#[test]
fn one_signal_ends_a_release_after_its_first_two_seconds() {
    for signal_after in [Duration::ZERO, Duration::from_secs(3)] {
        let mut scene = Scene::start(&["--ttl", "10m"]);
        scene.proxy.set(Mode::BlackHole);
        let ended = Instant::now();
        let sent = scene.end_job_and_await_release();
        scene.run.keeps_running(signal_after);
        scene.run.signal(SIGTERM);
        scene.finish().stderr_contains("gave up releasing lock 'job'").expect_status(0);
        assert!(ended.elapsed() >= Duration::from_secs(2));
        stalls::assert_within("time to exit", sent, Duration::from_secs(7));
    }
}

#[test]
fn only_a_second_signal_ends_the_release_of_a_finished_tick() {
    for is_signalled_twice in [false, true] {
        let mut scene = Scene::start(&["--once-per", "1h", "--ttl", "10m"]);
        scene.proxy.set(Mode::BlackHole);
        scene.end_job_and_await_release();
        scene.run.signal(SIGTERM);
        scene.run.keeps_running(Duration::from_secs(3));
        if is_signalled_twice {
            scene.run.signal(SIGTERM);
            scene.finish().stderr_contains("gave up releasing lock 'job'").expect_status(0);
        } else {
            scene.proxy.set(Mode::Pass);
            scene.finish().any_output().expect_status(0);
            assert!(scene.server.redis.exists("job:tick"));
        }
    }
}

#[test]
fn a_lock_that_is_lost_behind_a_silent_connection_is_no_silent_success() {
    let mut scene = Scene::start(&["--no-trace", "--ttl", "10m"]);
    scene.proxy.set(Mode::Forget(scene.proxy.seen().connections));
    scene.server.redis.send(&["DEL", KEY]);
    wait_until("a renewal is unanswered", SOON, || scene.sent("extend") > 0);
    scene.finish().stderr_contains("cannot confirm that it was held throughout").expect_status(0);
}

#[test]
fn a_job_that_goes_on_after_its_lease_regains_it_over_a_slow_link() {
    let mut scene = Scene::start(&["--on-lost", "warn", "--ttl", "5s"]);
    scene.server.redis.send(&["PEXPIRE", KEY, "600000"]);
    scene.proxy.set(Mode::Reset);
    scene.run.wait_for_stderr("ran out");
    scene.proxy.set(SLOW_REPLIES);
    scene.run.wait_for_stderr("renewed lock 'job' again");
}

#[test]
fn a_look_up_that_times_out_names_the_name_server() {
    with_slow_name(|| {
        let server = Server::start_on_port(&[]);
        let url = format!("{SLOW_NAME}:{}", server.port());
        sh(&server, &["-n", "--url", &url, "--connect-timeout", "300ms"], "true")
            .finish()
            .stderr_contains("hostname lookup timed out")
            .stderr_contains("name servers")
            .expect_status(69);
    });
}
