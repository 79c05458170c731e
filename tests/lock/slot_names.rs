//! Slots by name: `KEY:slot:N`, `acquire --slots`, and nested runs that join the slot of their
//! outer run.

use nix::sys::signal::Signal::SIGTERM;

use crate::support::jobs::{KEY, holding, sh};
use crate::support::{Outcome, Run, Server};

fn run(server: &Server, line: &str) -> Outcome {
    Run::on(server, line.split(' ')).finish()
}

#[track_caller]
fn acquire(server: &Server, arguments: &str) -> String {
    let outcome = run(server, &format!("acquire --ttl 1m {arguments}")).any_output();
    let token = outcome.stdout_text().trim().to_owned();
    outcome.expect_status(0);
    token
}

fn slot_under(server: &Server, token: &str) -> Outcome {
    sh(server, &["-n"], "printenv REDLOCK_RUN_SLOT").env("REDLOCK_RUN_HELD", token).finish()
}

#[test]
fn a_nested_run_joins_the_slot_of_its_outer_run_whatever_its_own_options_say() {
    for nodes in [1, 3] {
        let servers: Vec<_> = (0..nodes).map(|_| Server::start()).collect();
        let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
        for server in &servers {
            server.redis.send(&["SET", KEY, "theirs", "PX", "600000"]);
        }
        for inner in [
            "-k job",
            "--slots 1 -k job",
            "--slots 2 -k job",
            "--slots 9 -k job",
            "-s -k job",
            "-k other -- redlock-run -n -k job",
        ] {
            let script =
                format!("env -u REDLOCK_RUN_SLOT redlock-run -n {inner} printenv REDLOCK_RUN_SLOT");
            let outer = sh(&servers[0], &["--slots", "2"], &script).env("REDLOCK_RUN_URL", &urls);
            outer.finish().stdout("2\n").expect_status(0);
        }
    }
}

#[test]
fn a_nested_run_of_another_key_begins_with_its_first_slot() {
    let server = Server::start();
    let _first = holding(&server, &[]);
    let inner = "redlock-run -n --slots 3 -k other printenv REDLOCK_RUN_SLOT";
    sh(&server, &["--slots", "2"], inner).finish().stdout("1\n").expect_status(0);
}

#[test]
fn the_only_slot_of_a_pool_has_the_number_1() {
    let server = Server::start();
    run(&server, "--slots 1 -k gpu printenv REDLOCK_RUN_SLOT").stdout("1\n").expect_status(0);
    run(&server, "-k gpu printenv REDLOCK_RUN_SLOT").expect_status(1);
    slot_under(&server, &acquire(&server, "--slots 1 job")).stdout("1\n").expect_status(0);
    // The outer run gets slot 2, whose number only a run without --slots passes on.
    for (option, slot) in [("--slots 1", "1\n"), ("", "2\n")] {
        let inner = format!("redlock-run {option} -k gpu printenv REDLOCK_RUN_SLOT");
        sh(&server, &["--slots", "2"], &inner).finish().stdout(slot).expect_status(0);
    }
}

#[test]
fn a_standby_that_is_refused_inside_a_further_slot_leaves_no_token_there() {
    let server = Server::start();
    let _first = holding(&server, &[]);
    let refused = sh(&server, &["--slots", "2"], "redlock-run --standby -k job true").finish();
    refused.stderr_contains("an outer run already holds").expect_status(78);
    assert!(!server.redis.exists("job:slot:2"));
}

#[test]
fn the_number_in_a_token_is_only_a_hint() {
    let server = Server::start();
    let token = "aaaaaaaa-5107-8002-8aaa-ffffffffffff";
    let value = format!(
        r#"{{"token":"{token}","holder":"me@host","pid":1,"program":"redlock-run acquire"}}"#
    );
    server.redis.send(&["SET", KEY, &value, "PX", "600000"]);
    sh(&server, &["-n"], "true").env("REDLOCK_RUN_HELD", token).finish().expect_status(0);
    run(&server, &format!("release --token {token} job")).expect_status(0);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn status_and_stop_take_the_name_of_one_slot() {
    let server = Server::start();
    let [mut first, mut second] =
        [(); 2].map(|()| holding(&server, &["--slots", "2", "--ttl", "6s"]));
    let status = run(&server, "status job:slot:1").stdout_contains("job\theld ");
    status.check(!status.stdout_text().contains("slot:2"), "the first slot alone");
    status.expect_status(0);
    run(&server, "status --slots 3 job:slot:2")
        .stdout_contains("job:slot:2\theld ")
        .expect_status(0);
    run(&server, "stop job:slot:1").any_output().expect_status(0);
    first.finish().any_output().expect_signal(SIGTERM);
    run(&server, "status job:slot:1").stdout_contains("job\tfree").expect_status(1);
    assert!(second.status().is_none());
}

#[test]
fn acquire_takes_any_free_slot_and_its_token_tells_which() {
    let server = Server::start();
    let tokens = [(); 3].map(|()| acquire(&server, "-n --slots 3 job"));
    let mut slots =
        tokens.each_ref().map(|token| slot_under(&server, token).any_output().stdout_text());
    assert!(tokens.iter().all(|token| token.len() == 36 && &token[14..15] == "8"), "{tokens:?}");
    run(&server, "acquire --ttl 1m -n --slots 3 job")
        .stderr_contains("no lock was taken")
        .expect_status(75);
    run(&server, "-n --slots 3 -k job true").any_output().expect_status(75);
    let mut waiter = Run::on(&server, "acquire --ttl 1m --slots 3 job".split(' ')).spawn();
    run(&server, &format!("release --token {} job", tokens[1])).expect_status(0);
    waiter
        .finish()
        .stderr_contains(&format!("slot {} of lock 'job'", slots[1].trim()))
        .any_output()
        .expect_status(0);
    run(&server, &format!("release --token {} job", tokens[1])).any_output().expect_status(79);
    slots.sort();
    assert_eq!(slots, ["1\n", "2\n", "3\n"]);
}

#[test]
fn acquire_and_release_of_a_named_slot_leave_the_other_slots_alone() {
    let server = Server::start();
    run(&server, "--slots 3 -k job true").expect_status(0);
    let held = || [KEY, "job:slot:2", "job:slot:3"].map(|key| server.redis.exists(key));
    for (name, expected) in
        [("job:slot:1", [true, false, false]), ("job:slot:2", [false, true, false])]
    {
        let token = acquire(&server, &format!("-n {name}"));
        assert_eq!(held(), expected);
        slot_under(&server, &token).stdout(format!("{}\n", &name[9..])).expect_status(0);
        run(&server, &format!("release --token {token} job:slot:3")).any_output().expect_status(79);
        run(&server, &format!("release --token {token} {name}")).expect_status(0);
        acquire(&server, &format!("-n another {name}"));
        assert_eq!(held(), expected);
        for forced in [name, "another"] {
            run(&server, &format!("release --force {forced}")).any_output().expect_status(0);
        }
        assert_eq!(held(), [false; 3]);
    }
    run(&server, "pause job").any_output().expect_status(0);
    run(&server, "acquire --ttl 1m -n job:slot:9").stderr_contains("is paused").expect_status(75);
}

#[test]
fn what_cannot_apply_to_one_slot_is_refused() {
    let server = Server::start();
    for (line, told) in [
        ("pause job:slot:2", "redlock-run acquire --ttl 1h job:slot:2"),
        ("resume job:slot:2", "redlock-run resume job"),
        ("forget job:slot:1", "redlock-run forget job"),
        ("acquire --ttl 1m job:slot:0", "numbered from 1 to 1000"),
        ("acquire --ttl 1m job:slot:02", "numbered from 1 to 1000"),
        ("acquire --ttl 1m job:slot:1001", "numbered from 1 to 1000"),
        ("acquire --ttl 1m -n --slots 2 a b", "name one lock"),
        ("acquire --ttl 1m --slots 2 job:slot:2", "name one lock"),
        ("acquire --ttl 1m --slots 2 --newest 1 job", "cannot be combined"),
    ] {
        run(&server, line).stderr_contains(told).expect_status(78);
    }
}

#[test]
fn acquire_inside_a_run_of_the_same_key_does_not_wait_for_ever() {
    let server = Server::start();
    for (outer, prefix) in [(&[][..], ""), (&["-s"], ""), (&[], "env -u REDLOCK_RUN_HELD ")] {
        let inside = |options| {
            sh(&server, outer, &format!("{prefix}redlock-run acquire --ttl 1m {options} job"))
                .finish()
        };
        inside("").stderr_contains("would wait forever").expect_status(78);
        for options in ["-n", "-w 0.2"] {
            inside(options).stderr_contains("no lock was taken").expect_status(75);
        }
    }
}

#[test]
fn acquire_inside_a_run_of_another_key_waits_for_its_own_earlier_lock() {
    let server = Server::start();
    let acquire = "redlock-run acquire --ttl 1s other";
    let script =
        format!("REDLOCK_RUN_HELD=\"$REDLOCK_RUN_HELD $({acquire})\" {acquire} >/dev/null");
    sh(&server, &[], &script).finish().expect_status(0);
}

/// The permissions that earlier versions needed do not cover the key of the wait queue.
#[test]
fn further_slots_work_if_optional_keys_are_denied() {
    let all_but_the_queue =
        "~job ~job:fence ~job:wake ~job:last ~job:slot:2 ~job:slot:2:fence ~job:slot:2:wake";
    for keys in [all_but_the_queue, "~job ~job:slot:*"] {
        let server = Server::start();
        let user = format!("ACL SETUSER jobs on >S3cret +@all {keys}");
        server.redis.send(&user.split(' ').collect::<Vec<_>>());
        let inner =
            "env -u REDLOCK_RUN_SLOT redlock-run -n --user jobs -k job printenv REDLOCK_RUN_SLOT";
        let outer =
            sh(&server, &["--slots", "2", "--user", "jobs"], inner).env("REDLOCK_RUN_SLOT", "2");
        outer.env("REDLOCK_RUN_PASSWORD", "S3cret").finish().stdout("2\n").expect_status(0);
    }
}
