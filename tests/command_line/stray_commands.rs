//! A subcommand does not take a command for the names of locks.

use crate::support::{Outcome, Run, Server};

const WARNING: &str = "as a lock name";

fn run(server: &Server, line: &str) -> Outcome {
    Run::on(server, line.split(' ')).finish()
}

#[test]
fn every_subcommand_refuses_a_command_before_it_changes_anything() {
    let server = Server::start();
    run(&server, "-k shop-a true").expect_status(0);
    let writes = || ["set", "del"].map(|command| server.redis.calls(command));
    let before = writes();
    for start in [
        "acquire --wait 10m --ttl 1h --key shop-a",
        "acquire -n --ttl 1h shop-*",
        "acquire --ttl 1h shop-a",
        "acquire -n --ttl 1h --keep-alive shop-a",
        "acquire -n --ttl 1h --newest 1 shop-a",
        "acquire -n --ttl 1h --slots 2 shop-a",
        "pause shop-*",
        "--wait 1m pause shop-a",
        "forget shop-a",
        "status shop-*",
        "stop shop-a",
        "stop --key shop-a",
        "check shop-a",
    ] {
        for command in ["./deploy.sh", "env -u S3cret *.txt", "/bin/sh -c S3cret\n"] {
            let outcome = run(&server, &format!("{start} -- {command}"));
            outcome.check(!outcome.stderr_text().contains("S3cret"), "no argument is shown");
            outcome.stderr_contains("under a lock: redlock-run --key ").expect_status(64);
        }
    }
    assert_eq!(writes(), before);
}

#[test]
fn the_hint_runs_the_command_under_the_lock() {
    let server = Server::start();
    let message = run(&server, "acquire -n --ttl 1h --key deploy -- printenv").stderr_text();
    let hint = message.lines().find_map(|line| line.split_once("lock: redlock-run "));
    run(&server, hint.expect("a hint").1)
        .stdout_contains("REDLOCK_RUN_KEY=deploy\n")
        .expect_status(0);
}

#[test]
fn a_job_that_is_named_after_a_program_only_causes_a_warning() {
    for slot in ["1", "3"] {
        let server = Server::start();
        run(&server, "-k a true").expect_status(0);
        let job = Run::on(&server, ["--slots", slot, "-k", "sync", "true"]);
        job.env("REDLOCK_RUN_SLOT", slot).finish().expect_status(0);
        run(&server, "status --failed a -- sync").stderr_contains(WARNING).expect_status(0);
        for (subcommand, is_held) in [("pause", true), ("resume", false)] {
            run(&server, &format!("{subcommand} a -- sync"))
                .stderr_contains(WARNING)
                .expect_status(0);
            assert_eq!(server.redis.exists("sync"), is_held);
        }
        let token = run(&server, "acquire -n --ttl 1h a -- sync").stdout_text();
        for subcommand in [&format!("release --token {}", token.trim()), "forget"] {
            run(&server, &format!("{subcommand} a -- sync"))
                .stderr_contains(WARNING)
                .expect_status(0);
        }
    }
}

#[test]
fn what_the_mistake_has_left_can_be_undone_and_does_not_excuse_the_next_one() {
    let server = Server::start();
    run(&server, "pause a ./deploy.sh").any_output().expect_status(0);
    run(&server, "pause a -- ./deploy.sh").any_output().expect_status(64);
    run(&server, "resume a -- ./deploy.sh").stderr_contains(WARNING).expect_status(0);
    let token = run(&server, "acquire -n --ttl 1h a ./deploy.sh").stdout_text();
    let release = format!("release --token {} a -- ./deploy.sh", token.trim());
    run(&server, &release).stderr_contains(WARNING).expect_status(0);
    run(&server, "acquire -n --ttl 1h a -- ./deploy.sh").any_output().expect_status(64);
    assert!(!server.redis.exists("a") && !server.redis.exists("./deploy.sh"));
}

#[test]
fn names_after_the_dashes_stay_names() {
    let server = Server::start();
    for names in
        ["-- sync env", "--note text -- ./a ./b", "a -- -b", "-k c -- no-program sh", "d true"]
    {
        let outcome = run(&server, &format!("pause {names}"));
        outcome.check(!outcome.stderr_text().contains("command"), "no word of a command");
        outcome.stderr_contains("jobs are paused").expect_status(0);
        assert!(server.redis.exists(names.rsplit(' ').next().expect("a name")));
    }
}

#[test]
fn an_outage_is_not_taken_for_a_missing_record() {
    let mut server = Server::start();
    server.kill();
    for start in ["status", "acquire -n --ttl 1h", "pause --wait 0"] {
        run(&server, &format!("{start} a -- sync")).any_output().expect_status(69);
    }
}
