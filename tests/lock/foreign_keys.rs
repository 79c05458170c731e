//! Another application's data at the lock's key or at a side key is never changed.

use std::time::Duration;

use nix::sys::signal::Signal;

use crate::support::jobs::{Gate, KEY, holding, sh};
use crate::support::wait::stays;
use crate::support::{Run, Server};

#[test]
fn a_set_at_the_unused_holds_key_is_kept() {
    let server = Server::start();
    server.redis.send(&["SADD", "job:holds", "x"]);
    Run::on(&server, ["--key", KEY, "true"]).finish().expect_status(0);
    assert_eq!(server.redis.query::<Vec<String>>(&["SMEMBERS", "job:holds"]), ["x"]);
}

/// Redisson stores its lock as a hash of holder and hold count, which expires unless it is renewed.
#[test]
fn a_hash_with_an_expiry_is_waited_for_as_another_tools_lock() {
    let server = Server::start();
    server.redis.send(&["HSET", KEY, "285475da-9152-4c83-822a-67ee2f116a79:52", "1"]);
    server.redis.send(&["PEXPIRE", KEY, "30000"]);
    sh(&server, &["-n"], "true")
        .finish()
        .stderr_contains("is held by another tool")
        .expect_status(75);
    let status = |more: &[&str]| Run::on(&server, [&["status", KEY], more].concat()).finish();
    status(&[]).stdout_contains("held by another tool").expect_status(0);
    status(&["--json"]).stdout_contains(r#""state":"held","expires_in_ms":"#).expect_status(0);
    let force = Run::on(&server, ["release", "--force", KEY]).finish();
    force.stderr_contains("nothing was changed").expect_status(76);
    let mut waiter = sh(&server, &["-v", "-w", "60s"], "echo mine").spawn();
    waiter.wait_for_stderr("held by another tool");
    server.redis.send(&["DEL", KEY]);
    waiter.finish().stdout("mine\n").any_output().expect_status(0);
}

#[test]
fn a_hash_without_an_expiry_is_not_a_lock_and_exits_76() {
    let server = Server::start();
    server.redis.send(&["HSET", KEY, "name", "value"]);
    sh(&server, &["-w", "60s"], "true").finish().stderr_contains("holds a hash").expect_status(76);
    Run::on(&server, ["status", KEY]).finish().stdout_contains("holds a hash").expect_status(76);
}

/// Lists that differ from a wake-up in their elements, their TTL (in ms; -1 for none), or both.
const FOREIGN_LISTS: [(&[&str], i64); 3] = [(&["x", "y"], -1), (&["1"], -1), (&["x"], 600_000)];

/// Stores the list at the wake key.
fn push(server: &Server, (elements, ttl): (&[&str], i64)) {
    server.redis.send(&[&["RPUSH", "job:wake"], elements].concat());
    if ttl > 0 {
        server.redis.send(&["PEXPIRE", "job:wake", &ttl.to_string()]);
    }
}

/// Asserts that the list still has its elements and its TTL.
#[track_caller]
fn assert_kept(server: &Server, (elements, ttl): (&[&str], i64)) {
    assert_eq!(server.redis.query::<Vec<String>>(&["LRANGE", "job:wake", "0", "-1"]), elements);
    let left = server.redis.pttl("job:wake");
    // The TTL counts down while the test runs.
    let ttl_is_kept = if ttl > 0 { (ttl / 2..=ttl).contains(&left) } else { left == ttl };
    assert!(ttl_is_kept, "{elements:?} had {ttl} ms and has {left} ms");
}

#[test]
fn a_list_at_the_wake_key_is_kept_when_the_lock_is_taken_and_released() {
    for list in FOREIGN_LISTS {
        let server = Server::start();
        push(&server, list);
        let gate = Gate::new(&server);
        let mut run = sh(&server, &[], &format!("echo $$; {}", gate.wait())).spawn();
        run.job();
        assert_kept(&server, list);
        gate.open();
        run.finish().any_output().expect_status(0);
        assert_kept(&server, list);
    }
}

#[test]
fn a_list_at_the_wake_key_is_kept_while_others_wait_for_the_lock() {
    for list in FOREIGN_LISTS {
        let server = Server::start();
        push(&server, list);
        let holder = holding(&server, &[]);
        let mut waiter = sh(&server, &["-v", "-w", "60s"], "echo mine").spawn();
        waiter.wait_for_stderr("held by");
        // Long enough for the waiter to retry.
        stays("waiting", Duration::from_secs(1), || waiter.status().is_none());
        assert_kept(&server, list);
        holder.signal(Signal::SIGTERM);
        waiter.wait_for_stdout("mine\n");
        waiter.finish().any_output().expect_status(0);
        assert_kept(&server, list);
    }
}

/// The cleanup of an exiting waiter must not change data that has replaced the lock meanwhile.
#[test]
fn a_sorted_set_with_an_empty_member_at_the_key_is_kept() {
    let server = Server::start();
    let _holder = holding(&server, &["--ttl", "30m"]);
    let mut waiter = sh(&server, &["-v", "-w", "60s"], "echo ran").spawn();
    waiter.wait_for_stderr("held by");
    // Stop the waiter, so that it cannot retry before it gets TERM.
    waiter.signal(Signal::SIGSTOP);
    server.redis.send(&["DEL", KEY]);
    server.redis.send(&["ZADD", KEY, "7", ""]);
    waiter.signal(Signal::SIGTERM);
    waiter.signal(Signal::SIGCONT);
    waiter.finish().stderr_contains("held by").expect_signal(Signal::SIGTERM);
    assert_eq!(server.redis.query::<Vec<String>>(&["ZRANGE", KEY, "0", "-1"]), [""]);
    sh(&server, &["-n"], "echo ran").finish().stderr_contains("redlock-run: ").expect_status(76);
    assert_eq!(server.redis.query::<Vec<String>>(&["ZRANGE", KEY, "0", "-1"]), [""]);
}

#[test]
fn json_with_a_token_is_the_lock_of_another_tool() {
    let server = Server::start();
    for value in [
        r#"{"token": "TOKEN"}"#,
        r#"{"token":"TOKEN"}"#,
        r#"{"token":"TOKEN","owner":"worker-1"}"#,
        r#"{"token": "TOKEN", "holder": "worker-1", "pause": true}"#,
        r#"{"owner":"worker-1","holder":"a@b","token":"TOKEN"}"#,
    ] {
        let value = value.replace("TOKEN", "11111111-1111-4111-8111-111111111111");
        server.redis.send(&["SET", KEY, &value, "EX", "600"]);
        let run = |line: &str| Run::on(&server, line.split(' ')).finish();
        run("stop --wait 1s job").stderr_contains("held by another tool").expect_status(76);
        run("-n -k job true").stderr_contains("held by another tool").expect_status(75);
        run("status job").stdout_contains("held by another tool").expect_status(0);
        assert_eq!(server.redis.get(KEY), Some(value));
    }
}

/// A lock with an expiry is only busy, whichever tool holds it.
#[test]
fn check_reports_data_at_the_key_that_would_keep_every_run_out() {
    let server = Server::start_on_port(&["--appendonly", "yes"]);
    server.redis.send(&["RPUSH", "list", "x"]);
    server.redis.send(&["SET", "setting", "x"]);
    server.redis.send(&["SET", "lock", "x", "EX", "600"]);
    server.redis.send(&["SET", "redlock-run", "x"]);
    let check = |key: &[&str]| Run::on(&server, [&["check"], key].concat()).finish();
    check(&["list"]).stdout_contains("'list' holds a list, not a lock").expect_status(76);
    check(&["setting"])
        .stdout_contains("'setting' holds a string without an expiry")
        .expect_status(1);
    for key in [&["lock"][..], &["free"], &[]] {
        check(key).stdout_contains("a lock was taken").expect_status(0);
    }
    assert_eq!(server.redis.query::<u64>(&["EXISTS", "list", "setting", "lock"]), 3);
}

#[test]
fn a_job_that_keeps_its_own_cursor_at_the_last_key_is_still_monitored() {
    let server = Server::start();
    server.redis.send(&["SET", "job:last", "42"]);
    let alert = || Run::on(&server, ["status", "--failed"]).finish();
    sh(&server, &[], "exit 3").finish().expect_status(3);
    alert().stdout_contains(KEY).expect_status(1);
    sh(&server, &[], "true").finish().expect_status(0);
    alert().expect_status(0);
    assert_eq!(server.redis.get("job:last").as_deref(), Some("42"));
    assert_eq!(server.redis.pttl("job:last"), -1);
}
