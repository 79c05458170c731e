//! The program reads what every released version stores in Redis. `scripts/stored` generates the
//! fixtures from the released programs.

use serde_json::Value;

use crate::support::jobs::{KEY, WOKEN_WITHIN, await_new_wait, sh, write_executable};
use crate::support::wait::SOON;
use crate::support::{JobDir, Outcome, Run, Server, stalls, wait_until};

/// What each release stores: lines of case, key and value.
const RELEASES: [&str; 26] = [
    include_str!("../fixtures/stored-4078385"),
    include_str!("../fixtures/stored-4edfb1e"),
    include_str!("../fixtures/stored-c2c459a"),
    include_str!("../fixtures/stored-3145d06"),
    include_str!("../fixtures/stored-b31b2f8"),
    include_str!("../fixtures/stored-496647c"),
    include_str!("../fixtures/stored-6ab18f6"),
    include_str!("../fixtures/stored-0b1ec68"),
    include_str!("../fixtures/stored-9a9faf3"),
    // This also stands for 1.6.0 (c887958), which stores the same.
    include_str!("../fixtures/stored-84564a6a"),
    include_str!("../fixtures/stored-c40dea1b"),
    // A commit between 1.7.0 and 1.8.0, and the first to store the field `rerun`.
    include_str!("../fixtures/stored-0676d34e"),
    include_str!("../fixtures/stored-7663b032"),
    include_str!("../fixtures/stored-1aa89c0d"),
    include_str!("../fixtures/stored-8f17b29d"),
    include_str!("../fixtures/stored-b64d945e"),
    include_str!("../fixtures/stored-fdc876e2"),
    include_str!("../fixtures/stored-4ea939d7"),
    include_str!("../fixtures/stored-02057b91"),
    include_str!("../fixtures/stored-a7beb63f"),
    include_str!("../fixtures/stored-6c5b5523"),
    // This also stands for 10801ea9, which changed only a test.
    include_str!("../fixtures/stored-a8e2b6cb"),
    include_str!("../fixtures/stored-ad02d213"),
    include_str!("../fixtures/stored-513e5bf2"),
    include_str!("../fixtures/stored-bf056389"),
    include_str!("../fixtures/stored-1b2753d6"),
];

/// Key and value of the case `name`, from each release that has it.
fn stored(name: &str) -> Vec<(&'static str, &'static str)> {
    let lines = RELEASES.iter().flat_map(|release| release.lines());
    let cases = lines.map(|line| line.splitn(3, '\t').collect::<Vec<_>>());
    let found: Vec<_> =
        cases.filter(|case| case[0] == name).map(|case| (case[1], case[2])).collect();
    assert!(!found.is_empty(), "{name}");
    found
}

fn server_with_lock(value: &str) -> Server {
    let server = Server::start();
    server.redis.send(&["SET", KEY, value, "PX", "600000"]);
    server
}

fn run_verb(server: &Server, args: &[&str]) -> Outcome {
    Run::on(server, args).finish()
}

fn status_json(server: &Server, key: &str) -> Value {
    serde_json::from_str(&run_verb(server, &["status", "--json", key]).stdout_text())
        .expect("an object")
}

#[test]
fn a_lock_of_an_older_version_can_be_shown_waited_for_and_released() {
    for (_, value) in ["held", "note", "nested", "stopped"].map(stored).concat() {
        let server = server_with_lock(value);
        let (shown, stored) =
            (status_json(&server, KEY), serde_json::from_str::<Value>(value).expect("JSON"));
        for member in ["holder", "pid", "program", "note"] {
            assert_eq!(shown[member], stored[member], "{value}");
        }
        let whole_seconds = |json: &Value| json["since"].as_str().expect("a time")[..19].to_owned();
        assert_eq!(whole_seconds(&shown), whole_seconds(&stored));
        assert!(shown["held_for_ms"].is_u64(), "{shown}");
        sh(&server, &["-n"], "true").finish().stderr_contains("held by root@").expect_status(75);

        let mut waiter = sh(&server, &["-q"], "echo mine").spawn();
        wait_until("the waiter is blocked", SOON, || server.waiters() > 0);
        let tokens = stored["token"].as_str().expect("a token").split(' ');
        for token in tokens {
            run_verb(&server, &["release", "--token", token, KEY]).expect_status(0);
        }
        waiter.finish().stdout("mine\n").expect_status(0);

        run_verb(&server_with_lock(value), &["release", "--force", KEY])
            .any_output()
            .expect_status(0);
    }
}

#[test]
fn a_slot_held_by_an_older_version_counts_as_held() {
    for (key, value) in stored("slot") {
        let server = server_with_lock(stored("held")[0].1);
        sh(&server, &["-n", "--slots", "2"], "true").finish().expect_status(0);
        server.redis.send(&["SET", key, value, "PX", "600000"]);
        sh(&server, &["-n", "--slots", "2", "-q"], "true").finish().expect_status(75);
        run_verb(&server, &["status", "--slots", "2", KEY]).any_output().expect_status(0);
        server.redis.send(&["DEL", KEY]);
        server.redis.send(&["DEL", "job:last"]);
        run_verb(&server, &["status", KEY]).stdout_contains("job:slot:2\theld ").expect_status(1);
    }
}

#[test]
fn a_wake_up_from_an_older_version_wakes_a_waiter() {
    let release = "redis.call('DEL', KEYS[1]) redis.call('RPUSH', KEYS[2], ARGV[1]) redis.call('PEXPIRE', KEYS[2], 1000)";
    for (key, value) in stored("wake") {
        stalls::assert_once_within(
            &format!("the wake-up with {key} {value}"),
            WOKEN_WITHIN,
            || {
                let server = server_with_lock(stored("held")[0].1);
                let mut waiter = sh(&server, &["-q"], "true").spawn();
                let began = await_new_wait(std::slice::from_ref(&server));
                server.redis.send(&["EVAL", release, "2", KEY, key, value]);
                waiter.finish().expect_status(0);
                began
            },
        );
    }
}

#[test]
fn fencing_tokens_continue_from_those_of_an_older_version() {
    for (key, value) in stored("fence") {
        let server = Server::start();
        // Ahead of the server's clock, so that the next token must come from the stored value.
        let last = value.parse::<u64>().expect("a number") * 2;
        server.redis.send(&["SET", key, &last.to_string()]);
        let next = format!("{}\n", last + 1);
        sh(&server, &[], "echo $REDLOCK_RUN_FENCING_TOKEN").finish().stdout(next).expect_status(0);
    }
}

#[test]
fn a_run_record_of_an_older_version_is_shown_and_then_replaced() {
    let endings = [
        ("ok", "ok, "),
        ("failed", "exit 3, "),
        ("signal", "died of SIGSEGV, "),
        ("lost", "lost its lock, "),
        ("killed", "redlock-run was killed, "),
        ("rerun", "ok, "),
    ];
    for (case, text) in endings {
        for (key, value) in stored(case) {
            let server = Server::start();
            server.redis.send(&["SET", key, value]);
            run_verb(&server, &["status", KEY])
                .stdout_contains(&format!("job\tfree\t{text}"))
                .expect_status(1);
            let last = &status_json(&server, KEY)["last_run"];
            let stored: Value = serde_json::from_str(value).expect("JSON");
            for (member, value) in stored.as_object().expect("an object") {
                assert!(
                    ["since", "succeeded"].contains(&&**member) || last[member] == *value,
                    "{member} of {last}"
                );
            }
            sh(&server, &[], "exit 7").finish().expect_status(7);
            run_verb(&server, &["status", KEY]).stdout_contains("\texit 7, ").expect_status(1);
        }
    }
}

/// The record contains a hash of the command. If the hash function changed, the same command would
/// look like a different one.
#[test]
fn a_tick_completed_by_an_older_version_is_not_run_again() {
    for (key, value) in stored("tick") {
        let server = Server::start();
        // As if it had been written just now.
        let record: serde_json::Value = serde_json::from_str(value).expect("JSON");
        let now: Vec<u64> = server.redis.query(&["TIME"]);
        let written = record["tick"].as_u64().expect("a time");
        let times = ["tick", "phase"].into_iter().filter_map(|name| record[name].as_u64());
        let shift = |value: String, time: u64| {
            value.replace(&time.to_string(), &(now[0] * 1000 + time - written).to_string())
        };
        // Arguments are compared only with those of a run on the same host.
        let host = nix::unistd::gethostname().expect("a host name");
        let holder = record["holder"].as_str().expect("a holder");
        let value = value.replace(holder, &format!("root@{}", host.display()));
        server.redis.send(&["SET", key, &times.fold(value, shift)]);
        let dir = JobDir::new();
        write_executable(&dir.path().join("report"), "#!/bin/sh\necho ran\n", 0o755);
        let run = |args: &[&str]| {
            let line = ["--once-per", "1d", "--key", KEY, "--"].iter().chain(args);
            Run::on(&server, line).in_dir(dir.path()).finish()
        };
        run(&["./report", "--full"]).expect_status(0);
        run(&["./report"]).any_output().expect_status(78);
    }
}

#[test]
fn the_history_of_an_older_version_is_shown_and_continued() {
    for (key, lines) in stored("runs") {
        let server = Server::start();
        server.redis.send(&["SET", key, &format!("{}\n", lines.replace('\t', "\n"))]);
        sh(&server, &[], "exit 7").finish().expect_status(7);
        let history = run_verb(&server, &["status", "--history", KEY]).stdout_text();
        assert_eq!(history.lines().count(), lines.split_terminator('\t').count() + 1, "{history}");
    }
}

#[test]
fn the_newest_number_of_an_older_version_skips_an_older_run() {
    for (key, value) in stored("newest") {
        let server = Server::start();
        server.redis.send(&["SET", key, value]);
        sh(&server, &["-q", "--newest", "6"], "echo ran").finish().expect_status(0);
        sh(&server, &["--newest", "7"], "echo ran").finish().stdout("ran\n").expect_status(0);
    }
}
