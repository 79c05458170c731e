//! Fencing tokens: numbers that only increase, so that a resource can reject a stale holder.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::support::Server;
use crate::support::jobs::sh;

/// Runs a job and returns its fencing token.
fn token(server: &Server) -> u64 {
    let outcome = sh(server, &[], "echo $REDLOCK_RUN_FENCING_TOKEN").finish();
    let text = outcome.stdout_text();
    outcome.check(text.trim().bytes().all(|byte| byte.is_ascii_digit()), "digits");
    outcome.any_output().expect_status(0);
    text.trim().parse().expect("a fencing token")
}

fn micros_now() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").as_micros()
}

#[test]
fn each_acquisition_gets_a_greater_token() {
    let server = Server::start();
    let tokens: Vec<u64> = (0..10).map(|_| token(&server)).collect();
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
}

#[test]
fn the_first_token_is_the_servers_time_in_microseconds() {
    let server = Server::start();
    let before = micros_now();
    let token = u128::from(token(&server));
    assert!((before..=micros_now()).contains(&token), "{token} after {before}");
}

#[test]
fn tokens_keep_increasing_after_redis_loses_its_data() {
    let mut server = Server::start();
    let first = token(&server);
    server.redis.send(&["FLUSHALL"]);
    let second = token(&server);
    server.kill();
    server.start_again();
    let third = token(&server);
    assert!(first < second && second < third, "{first} {second} {third}");
}

#[test]
fn a_counter_ahead_of_the_clock_is_incremented() {
    let server = Server::start();
    // 2⁵² is in the year 2112, and its successor is still exact in a double.
    server.redis.send(&["SET", "job:fence", "4503599627370496"]);
    assert_eq!(token(&server), 4_503_599_627_370_497);
    assert_eq!(server.redis.get("job:fence").as_deref(), Some("4503599627370497"));
}

#[test]
fn a_foreign_value_at_the_fence_key_exits_76_and_is_kept() {
    let server = Server::start();
    for value in ["abc", "nan", "inf", "-5", "1.5"] {
        server.redis.send(&["SET", "job:fence", value]);
        let outcome = sh(&server, &["-n"], "echo ran").finish();
        outcome.stderr_contains("job:fence").stderr_contains("--no-trace").expect_status(76);
        assert_eq!(server.redis.get("job:fence").as_deref(), Some(value));
        sh(&server, &["-n", "--no-trace"], "true").finish().expect_status(0);
    }
}

#[test]
fn the_counter_is_kept_for_seven_days_after_its_last_use() {
    let server = Server::start();
    token(&server);
    let week = 7 * 24 * 3600 * 1000;
    let left = server.redis.pttl("job:fence");
    assert!((week - 60_000..=week).contains(&left), "{left}");
}

#[test]
fn the_counter_equals_the_jobs_token() {
    let server = Server::start();
    let job_token = token(&server);
    assert_eq!(server.redis.get("job:fence"), Some(job_token.to_string()));
}

#[test]
fn no_trace_creates_no_counter_and_gives_the_job_no_fencing_token() {
    let server = Server::start();
    let script = "echo \"${REDLOCK_RUN_FENCING_TOKEN-unset}\"";
    // --no-fencing is an alias, for compatibility with 4078385.
    for option in ["--no-trace", "--no-fencing"] {
        sh(&server, &[option], script).finish().stdout("unset\n").expect_status(0);
    }
    assert!(!server.redis.exists("job:fence"));
}

#[test]
fn an_attempt_on_a_busy_lock_does_not_change_the_counter() {
    let server = Server::start();
    let first = token(&server);
    server.redis.send(&["SET", "job", "foreign"]);
    sh(&server, &["-n", "-q"], "true").finish().expect_status(75);
    assert_eq!(server.redis.get("job:fence"), Some(first.to_string()));
}
