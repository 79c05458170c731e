//! When the lock is lost or cannot be renewed, the job is ended in time and a new holder's lock is
//! left alone.

use std::time::{Duration, Instant, SystemTime};

use crate::support::flavour::Flavour;
use crate::support::jobs::{Gate, IGNORES_TERM, KEY, SLEEPS, holding, sh};
use crate::support::lease::end_of_lease;
use crate::support::stalls::until_conclusive;
use crate::support::wait::{SOON, stays};
use crate::support::{Mode, Outcome, Process, Proxy, Run, Server, wait_until};

/// Prints its pid. On TERM it prints "bye" and exits with 0.
const ENDS_CLEANLY: &str = "trap 'echo bye; exit 0' TERM; echo $$; while :; do sleep 0.05; done";

/// Starts a run and waits for its job. The lease of 4 s is renewed every 0.96 s, and survives a
/// machine stall of nearly 2 s.
fn start_job(server: &Server, options: &[&str], script: &str) -> crate::support::Running {
    let mut all = vec!["--ttl", "4s"];
    all.extend(options);
    let mut run = sh(server, &all, script).spawn();
    run.job();
    run
}

#[test]
fn a_deleted_key_stops_the_job() {
    let server = Server::start();
    let mut run = start_job(&server, &[], ENDS_CLEANLY);
    server.redis.send(&["DEL", KEY]);
    let outcome = run.finish();
    let got_term = outcome.stdout_text().ends_with("bye\n");
    outcome.check(got_term, "a job that got TERM");
    outcome
        .stdout_contains("bye")
        .stderr_contains("redlock-run: lost lock 'job' after ")
        .stderr_contains("stopping 'sh' (pid ")
        .expect_status(79);
    assert!(!server.redis.exists(KEY), "the key must not be recreated");
}

/// Notes TERM, but runs until KILL. The end of the job would cancel the look-up of the new holder.
const OUTLASTS_THE_REPORT: &str = "trap 'echo bye' TERM; echo $$; while :; do sleep 0.05; done";

#[test]
fn losing_the_lock_stops_the_job_and_spares_the_new_holder() {
    let server = Server::start();
    let mut run = start_job(&server, &[], OUTLASTS_THE_REPORT);
    let value = r#"{"token":"x","holder":"ci@runner-9","pid":7,"program":"p","since":"2020-11-30T07:02:11Z"}"#;
    server.redis.send(&["SET", KEY, value, "PX", "60000"]);
    run.finish()
        .stdout_contains("bye")
        .stderr_contains("redlock-run: lost lock 'job' after ")
        .stderr_contains("the key now belongs to ci@runner-9")
        .expect_status(79);
    assert_eq!(server.redis.get(KEY).as_deref(), Some(value));
    // 60 s minus the test's duration: the new holder's lease was neither extended nor shortened.
    assert!((30_000..60_000).contains(&server.redis.pttl(KEY)));
    assert!(!server.redis.exists("job:wake"), "there must be no wake-up without a release");
}

/// The job dies before the reply that identifies the new holder arrives.
#[test]
fn the_loss_message_names_no_holder_if_the_new_one_is_unknown() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    let run = sh(&server, &["--ttl", "4s"], SLEEPS).env("REDLOCK_RUN_URL", proxy.url());
    let mut run = run.spawn();
    run.job();
    proxy.set(Mode::Delay(Duration::from_millis(300)));
    server.redis.send(&["SET", KEY, "foreign"]);
    let outcome = run.finish();
    let text = outcome.stderr_text();
    outcome.check(
        text.contains("the key is not ours any more; stopping"),
        "a message that names no holder",
    );
    outcome.any_output().expect_status(79);
}

#[test]
fn a_key_that_changes_its_type_counts_as_a_lost_lock() {
    let server = Server::start();
    let mut run = start_job(&server, &[], ENDS_CLEANLY);
    server.redis.send(&["DEL", KEY]);
    server.redis.send(&["RPUSH", KEY, "x"]);
    run.finish().stdout_contains("bye").stderr_contains("lost lock 'job'").expect_status(79);
    assert_eq!(server.redis.query::<u64>(&["LLEN", KEY]), 1);
}

#[test]
fn a_job_that_ignores_term_is_killed_after_the_grace_period() {
    let server = Server::start();
    let mut run = start_job(&server, &[], IGNORES_TERM);
    server.redis.send(&["DEL", KEY]);
    run.finish()
        .any_output()
        .stderr_contains("SIGKILL")
        .within(Duration::from_secs(15))
        .expect_status(79);
    assert!(run.processes().is_empty());
}

#[test]
fn a_job_that_cleans_up_within_the_grace_period_is_not_killed() {
    let server = Server::start();
    // The grace period is a quarter of the lease, 2 s. The clean-up takes a tenth of that.
    let script = "trap 'sleep 0.2; echo clean; exit 5' TERM; echo $$; while :; do sleep 0.05; done";
    let mut run = sh(&server, &["--ttl", "8s"], script).spawn();
    run.job();
    server.redis.send(&["DEL", KEY]);
    run.finish()
        .stdout_contains("clean")
        .stderr_contains("lost lock 'job'")
        .stderr_contains("exited with code 5")
        .expect_status(79);
}

#[test]
fn with_kill_after_zero_term_and_kill_come_together() {
    let server = Server::start();
    let script = "trap 'sleep 1; echo late' TERM; echo $$; while :; do sleep 0.05; done";
    let mut run = start_job(&server, &["--kill-after", "0"], script);
    server.redis.send(&["DEL", KEY]);
    let outcome = run.finish();
    let late = outcome.stdout_text().contains("late");
    outcome.check(!late, "no time to clean up");
    outcome.any_output().expect_status(79);
}

#[test]
fn the_signal_option_replaces_term() {
    let server = Server::start();
    let script = "trap 'echo usr1; exit 0' USR1; echo $$; while :; do sleep 0.05; done";
    let mut run = start_job(&server, &["--signal", "USR1"], script);
    server.redis.send(&["DEL", KEY]);
    run.finish().stdout_contains("usr1").stderr_contains("lost lock 'job'").expect_status(79);
}

/// Starts a job, applies `change`, and lets the job finish with `script_end`. The lease is so long
/// that no renewal is due before the release.
fn finish_after(
    server: &mut Server,
    url: &str,
    script_end: &str,
    change: impl FnOnce(&mut Server),
) -> Outcome {
    let gate = Gate::new(server);
    let script = format!("echo $$; {}; {script_end}", gate.wait());
    let mut run = sh(server, &["--ttl", "30m"], &script).env("REDLOCK_RUN_URL", url).spawn();
    run.job();
    change(server);
    gate.open();
    run.finish().stdout(run.stdout_so_far())
}

fn assert_release_reports_loss(changes: &[&[&str]], script_end: &str, status: i32) -> Server {
    let mut server = Server::start();
    let url = server.url();
    let outcome = finish_after(&mut server, &url, script_end, |server| {
        for change in changes {
            server.redis.send(change);
        }
    });
    outcome.stderr_contains("lost").expect_status(status);
    server
}

#[test]
fn a_loss_found_at_release_turns_status_0_into_79() {
    assert_release_reports_loss(&[&["DEL", KEY]], "exit 0", 79);
}

/// langgenius/dify#32297: a failed release hides the job's own failure.
#[test]
fn a_lost_lock_does_not_hide_the_jobs_own_failure() {
    assert_release_reports_loss(&[&["DEL", KEY]], "exit 3", 3);
}

#[test]
fn the_release_never_deletes_a_foreign_value() {
    let server = assert_release_reports_loss(&[&["SET", KEY, "foreign"]], "exit 0", 79);
    assert_eq!(server.redis.get(KEY).as_deref(), Some("foreign"));
}

#[test]
fn a_key_that_became_a_list_before_the_release_is_a_lost_lock() {
    let server =
        assert_release_reports_loss(&[&["DEL", KEY], &["RPUSH", KEY, "x", "y"]], "exit 0", 79);
    assert_eq!(server.redis.query::<Vec<String>>(&["LRANGE", KEY, "0", "-1"]), ["x", "y"]);
}

/// Unix socket and TCP: a connection that the server has closed fails differently on each.
const TRANSPORTS: [fn(&Server) -> String; 2] = [Server::url, Server::tcp_url];

/// Without persistence, a restart loses the lock. It also closes the run's connection.
#[test]
fn a_redis_restart_without_persistence_loses_the_lock() {
    for url_of in TRANSPORTS {
        let mut server = Server::start_on_port(&[]);
        let url = url_of(&server);
        let restart = |server: &mut Server| {
            server.kill();
            server.start_again();
        };
        finish_after(&mut server, &url, "exit 0", restart).any_output().expect_status(79);
    }
}

#[test]
fn after_a_redis_restart_the_old_holder_exits_79_and_spares_the_new_one() {
    for url_of in TRANSPORTS {
        let mut server = Server::start_on_port(&[]);
        let url = url_of(&server);
        let mut other = None;
        let outcome = finish_after(&mut server, &url, "exit 0", |server| {
            server.kill();
            server.start_again();
            other = Some((holding(server, &[]), server.redis.get(KEY)));
        });
        outcome.any_output().expect_status(79);
        let (_other, value) = other.expect("another run");
        assert_eq!(server.redis.get(KEY), value);
    }
}

/// The release tries for two seconds to reach Redis.
#[test]
fn the_release_detects_the_loss_if_redis_restarts_just_after_the_job_exits() {
    if !Flavour::Redis6_0.needed_to("restart within half a second") {
        return;
    }
    for url_of in TRANSPORTS {
        // On a stalled machine Redis may restart too late. Such a trial proves nothing and is
        // repeated.
        let Some(outcome) = until_conclusive(|| restart_after_job_exit(url_of)) else { return };
        outcome.any_output().expect_status(79);
    }
}

/// Redis is down when the job exits, and restarts half a second later. Returns `None` if it was not
/// back within a second.
fn restart_after_job_exit(url_of: fn(&Server) -> String) -> Option<Outcome> {
    let mut server = Server::start_on_port(&[]);
    let gate = Gate::new(&server);
    let script = format!("echo $$; {}", gate.wait());
    let mut run =
        sh(&server, &["--ttl", "30m"], &script).env("REDLOCK_RUN_URL", url_of(&server)).spawn();
    let job = run.job();
    server.kill();
    gate.open();
    wait_until("the job has ended", SOON, || job.is_dead());
    let ended = Instant::now();
    stays("Redis is down", Duration::from_millis(500), || true);
    server.start_again();
    let in_time = ended.elapsed() < Duration::from_secs(1);
    let outcome = run.finish();
    in_time.then_some(outcome)
}

/// Servers and proxies close idle connections.
#[test]
fn a_loss_is_detected_even_after_redis_closed_the_idle_connection() {
    for url_of in TRANSPORTS {
        let mut server = Server::start_on_port(&["--timeout", "1"]);
        let url = url_of(&server);
        let outcome = finish_after(&mut server, &url, "exit 0", |server| {
            wait_until("the connection is closed", SOON, || {
                let clients: String = server.redis.query(&["CLIENT", "LIST"]);
                clients.lines().count() == 1
            });
            server.redis.send(&["DEL", KEY]);
        });
        outcome.any_output().expect_status(79);
    }
}

/// Asserts that with `--on-lost warn` a lost lock causes one warning, and that the job runs to
/// completion.
fn assert_only_warns(script_end: &str, status: i32) {
    let server = Server::start();
    let gate = Gate::new(&server);
    let script = format!("trap 'echo term' TERM; echo $$; {}; {script_end}", gate.wait());
    let mut run = start_job(&server, &["--on-lost", "warn"], &script);
    server.redis.send(&["SET", KEY, "foreign"]);
    run.wait_for_stderr("lost lock 'job'");
    gate.open();
    let outcome = run.finish();
    outcome.check(outcome.stdout_text().lines().count() == 1, "no TERM");
    let lines = outcome.stderr_text().lines().count();
    outcome.check(lines == 1, "one line");
    outcome.any_output().expect_status(status);
    assert_eq!(server.redis.get(KEY).as_deref(), Some("foreign"));
}

#[test]
fn with_on_lost_warn_the_run_exits_79_if_the_job_succeeds() {
    assert_only_warns("exit 0", 79);
}

#[test]
fn with_on_lost_warn_a_job_that_fails_keeps_its_status() {
    assert_only_warns("exit 4", 4);
}

#[test]
fn with_on_lost_warn_an_outage_longer_than_the_lease_stops_nothing() {
    let mut server = Server::start();
    let gate = Gate::new(&server);
    let script = format!("trap 'echo term' TERM; echo $$; {}", gate.wait());
    let mut run = sh(&server, &["--on-lost", "warn", "--ttl", "1s"], &script).spawn();
    let job = run.job();
    server.kill();
    run.wait_for_stderr("job");
    // Watch for longer than the lease: there is no event to wait for.
    stays("the job keeps running", Duration::from_secs(2), || !job.is_dead());
    gate.open();
    let outcome = run.finish();
    outcome.check(outcome.stdout_text().lines().count() == 1, "no TERM");
    outcome.any_output().expect_status(79);
}

/// The job keeps running, so renewals are worth trying until the key expires.
#[test]
fn with_on_lost_warn_renewals_continue_after_term_would_be_due() {
    let server = Server::start();
    let (gate, proxy) = (Gate::new(&server), Proxy::on_socket(&server));
    let script = format!("trap 'echo term' TERM; echo $$; {}", gate.wait());
    let options = ["--on-lost", "warn", "-v", "--ttl", "10s", "--kill-after", "5s"];
    let mut run = sh(&server, &options, &script).env("REDLOCK_RUN_URL", proxy.url()).spawn();
    run.job();
    proxy.set(Mode::BlackHole);
    // TERM would be due (102 + 250 + 5000) ms before the lease ends: drift, margin and grace
    // period.
    let outage =
        (end_of_lease(&server) - Duration::from_millis(5352)).duration_since(SystemTime::now());
    let outage = outage.unwrap_or_default() + Duration::from_millis(500);
    stays("Redis is unreachable", outage, || true);
    proxy.set(Mode::Delay(Duration::from_millis(20)));
    run.wait_for_stderr("renewed lock 'job' again");
    gate.open();
    let outcome = run.finish();
    outcome.check(outcome.stdout_text().lines().count() == 1, "no TERM");
    outcome.any_output().expect_status(0);
}

#[test]
fn after_a_warning_of_failed_renewals_one_line_says_that_the_lock_is_renewed_again() {
    let server = Server::start();
    let (gate, proxy) = (Gate::new(&server), Proxy::on_socket(&server));
    let script = format!("echo $$; {}", gate.wait());
    let mut run = sh(&server, &["--url", proxy.url(), "--ttl", "6s"], &script).spawn();
    run.job();
    proxy.set(Mode::Reset);
    run.wait_for_stderr("trying again\n");
    proxy.set(Mode::Pass);
    run.wait_for_stderr("renewed lock 'job' again\n");
    crate::support::lease::await_renewal(&server);
    gate.open();
    let outcome = run.finish();
    outcome.check(outcome.stderr_text().lines().count() == 2, "two lines");
    outcome.any_output().expect_status(0);
}

/// hashicorp/consul#9788: a job keeps running for 90 s after another holder has acquired the lock.
#[test]
fn in_a_long_outage_the_job_gets_term_before_the_lock_expires() {
    let server = Server::start();
    let mut run = sh(&server, &["--ttl", "6s"], ENDS_CLEANLY).spawn();
    run.job();
    server.pause();
    run.finish()
        .stdout_contains("bye")
        .stderr_contains("redlock-run: lost lock 'job': could not renew it for ")
        .stderr_contains(" of its 6s lease (timed out); stopping 'sh'")
        .stderr_contains(" before the lease ends")
        .expect_status(79);
    server.resume();
    // Renewals that were queued during the pause must not restore the lock.
    wait_until("the lock is gone", SOON, || !server.redis.exists(KEY));
}

#[test]
fn a_wrapper_stopped_past_its_lease_exits_79() {
    let server = Server::start();
    let mut run = holding(&server, &["--ttl", "1s"]);
    run.signal(nix::sys::signal::Signal::SIGSTOP);
    wait_until("the lease expires", SOON, || !server.redis.exists(KEY));
    run.signal(nix::sys::signal::Signal::SIGCONT);
    run.finish().any_output().expect_status(79);
}

#[test]
fn another_run_can_take_the_lock_that_was_lost() {
    let server = Server::start();
    let mut run = sh(&server, &["--ttl", "1s"], SLEEPS).spawn();
    let job: Process = run.job();
    server.redis.send(&["DEL", KEY]);
    Run::on(&server, ["--key", KEY, "true"]).finish().expect_status(0);
    run.finish().any_output().expect_status(79);
    assert!(job.is_dead());
}
