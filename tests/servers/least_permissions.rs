//! A hint grants what the command needs, and no more.

use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::flavour::Flavour;
use crate::support::jobs::{KEY, holding};
use crate::support::sentinels::{MASTER, SentinelGroup};
use crate::support::{Outcome, Proxy, Run, Server};

/// The `ACL SETUSER` line in the message of a run that was refused.
#[track_caller]
fn hint_of(outcome: Outcome) -> String {
    let text = outcome.stderr_text();
    outcome.stderr_contains("hint: ACL SETUSER ").expect_status(77);
    text.lines().find_map(|line| line.split_once("hint: ")).expect("a hint").1.to_owned()
}

fn paste(redis: &Client, line: &str) {
    redis.send(&line.split(' ').collect::<Vec<_>>());
}

#[test]
fn the_hint_of_status_grants_no_write_access() {
    if !Flavour::Redis7.needed_to("have a user who only reads") {
        return;
    }
    let server = Server::start();
    let _holder = holding(&server, &[]);
    paste(&server.redis, "ACL SETUSER viewer on >pw");
    let status = || {
        Run::on(&server, ["status", "--user", "viewer", KEY])
            .env("REDLOCK_RUN_PASSWORD", "pw")
            .finish()
    };
    let hint = hint_of(status());
    assert_eq!(hint, "ACL SETUSER viewer %R~job %R~job:* +eval +type +pttl +getrange +eval_ro");
    paste(&server.redis, &hint);
    status().stdout_contains("job\theld ").expect_status(0);
}

#[test]
fn the_hint_of_status_in_a_cluster_grants_nothing_for_replicas() {
    if !Flavour::Redis7.needed_to("have a user who only reads") {
        return;
    }
    let cluster = Cluster::start(0);
    cluster.send_to_all("ACL SETUSER viewer on >pw ~* +@all -getrange");
    let url = cluster.url(0).replace("//", "//viewer:pw@");
    Run::without_url(["--url", &cluster.url(0), "-k", KEY, "true"]).finish().expect_status(0);
    let hint = hint_of(Run::without_url(["status", "--url", &url]).finish());
    assert!(hint.contains(" %R~job ") && !hint.contains("+wait"), "{hint}");
}

#[test]
fn the_hint_for_a_sentinel_grants_only_the_subcommands_that_are_sent() {
    if !Flavour::Redis6_2.needed_to("have users on a Sentinel") {
        return;
    }
    let group = SentinelGroup::start(1, None, None);
    let paste_all =
        |line: &str| group.sentinels.iter().for_each(|sentinel| paste(&sentinel.redis, line));
    paste_all("ACL SETUSER jobs on >pw");
    let urls = group.urls().replace("//", "//jobs:pw@");
    let run = |master| {
        let args =
            ["--sentinel", master, "--command-timeout", "10s", "-w", "20s", "-k", KEY, "true"];
        Run::without_url(args).env("REDLOCK_RUN_URL", &urls).finish()
    };
    let hint = hint_of(run(MASTER));
    assert!(hint.split(' ').skip(3).all(|word| word.starts_with("+sentinel|")), "{hint}");
    paste_all(&hint);
    paste_all("ACL LOG RESET");
    run(MASTER).expect_status(0);
    run("another").stderr_contains("known masters: mymaster").expect_status(78);
    let refusals: Vec<redis::Value> = group.sentinels[0].redis.query(&["ACL", "LOG"]);
    assert_eq!(refusals, []);
}

#[test]
fn the_hint_of_a_subcommand_is_enough_and_has_no_command_that_only_a_run_needs() {
    if !Flavour::Redis6_0.needed_to("have users") {
        return;
    }
    let server = Server::start();
    let works_after_hint = |args: &[&str], needless: &str| {
        paste(
            &server.redis,
            "ACL SETUSER admin reset on >pw ~job ~job:* +eval +type +pttl +getrange",
        );
        let run = || {
            Run::on(&server, [args, &["--user", "admin"]].concat())
                .env("REDLOCK_RUN_PASSWORD", "pw")
                .finish()
        };
        let hint = hint_of(run());
        assert!(!hint.contains(needless) && !hint.contains("+blpop"), "{args:?}: {hint}");
        paste(&server.redis, &hint);
        run().any_output().expect_status(0);
    };
    let _holder = holding(&server, &["--ttl", "3s"]);
    works_after_hint(&["stop", KEY], "+rpush");
    works_after_hint(&["forget", KEY], "+rpush");
    let acquire = || Run::on(&server, ["acquire", "--ttl", "1h", KEY]).finish().stdout_text();
    works_after_hint(&["release", "--token", acquire().trim(), KEY], "+lpush");
    acquire();
    works_after_hint(&["release", "--force", KEY], "+lpush");
    Run::on(&server, ["pause", KEY]).finish().any_output().expect_status(0);
    works_after_hint(&["resume", KEY], "+lpush");
}

#[test]
fn the_narrowest_permissions_that_were_enough_for_a_subcommand_still_are() {
    if !Flavour::Redis6_0.needed_to("have users") {
        return;
    }
    let server = Server::start();
    let with = |commands: &str, args: &[&str]| {
        let reading = "+eval +type +pttl +getrange +zrem";
        paste(
            &server.redis,
            &format!("ACL SETUSER admin reset on >pw ~job ~job:* {reading} {commands}"),
        );
        let run = Run::on(&server, [args, &["--user", "admin"]].concat())
            .env("REDLOCK_RUN_PASSWORD", "pw");
        run.finish().any_output().expect_status(0);
    };
    let _holder = holding(&server, &["--ttl", "6s"]);
    with("+set", &["stop", KEY]);
    with("+del", &["forget", KEY]);
    Run::on(&server, ["pause", KEY]).finish().any_output().expect_status(0);
    with("+del +rpush +pexpire", &["resume", KEY]);
}

/// Valkey 9.1 can restrict a user to some databases.
#[test]
fn the_hint_for_a_refused_database_does_not_grant_all_databases() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.refuse("SELECT", "NOPERM User default has no permissions to access database 3");
    let outcome =
        Run::without_url(["--url", &format!("{}?db=3", proxy.url()), "-k", KEY, "true"]).finish();
    outcome.check(!outcome.stderr_text().contains("alldbs"), "no grant of all databases");
    outcome.stderr_contains("hint: add 3 to this user's list of databases").expect_status(77);
}
