//! Hints that are compared from their first word to their last, so that none ends too early or
//! points the wrong way.

use crate::support::cluster::Cluster;
use crate::support::jobs::{KEY, sh, zone_at_three};
use crate::support::{Outcome, Proxy, Run, Server};

/// Asserts that the message has this one hint.
#[track_caller]
fn assert_hint(outcome: Outcome, hint: &str, status: i32) {
    let text = outcome.stderr_text();
    let hints: Vec<_> = text.lines().skip(1).collect();
    outcome.check(hints == [format!("redlock-run:   hint: {hint}")], hint);
    outcome.any_output().expect_status(status);
}

#[test]
fn a_schedule_of_quartz() {
    let outcome = sh(&Server::start(), &["--schedule", "0 18 ? * 2-6 *"], "true").finish();
    let hint = "give only the five time fields, without seconds or year; write weekdays as names, \
                because Quartz and EventBridge count Sunday as 1: their 2-6 is mon-fri";
    assert_hint(outcome, hint, 64);
}

#[test]
fn a_database_number_in_a_cluster() {
    let cluster = Cluster::start(0);
    let url = format!("{}/1", cluster.url(0));
    for line in [&["-k", KEY, "true"][..], &["status"], &["status", KEY]] {
        let outcome = Run::without_url(line).env("REDLOCK_RUN_URL", &url).finish();
        // A cluster of Valkey 9 can have several databases, and calls this one out of range.
        if outcome.code() == Some(78) {
            let hint =
                "database 1 does not exist; see 'databases' in redis.conf, or use database 0";
            assert_hint(outcome, hint, 78);
        } else {
            assert_hint(
                outcome,
                "use database 0 instead of 1: this cluster supports no other database",
                77,
            );
        }
    }
}

#[test]
fn a_database_number_behind_a_proxy_without_select() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.refuse("SELECT", "ERR unknown command 'SELECT'");
    let outcome = sh(&server, &["--url", &format!("{}?db=1", proxy.url())], "true").finish();
    let hint = "if this server is a Sentinel, add --sentinel MASTER; otherwise use database 0 \
                instead of 1, because this server refuses SELECT";
    assert_hint(outcome, hint, 77);
}

#[test]
fn a_crontab_line_with_a_percent_sign_that_is_pasted_into_a_terminal() {
    let server = Server::start();
    let run = |key, text| {
        let line = ["-k", key, "--schedule", "0 3 * * *", "-c", text];
        Run::on(&server, line).env("TZ", zone_at_three()).finish()
    };
    let (from_cron, pasted) = (": /backups/$(date +%F)", r": /backups/$(date +\%F)");
    let hint = r"the commands differ only in \% versus %: cron strips the backslash, so keep \% in the crontab but type a plain % in a terminal";
    for (key, first, second) in [("a", from_cron, pasted), ("b", pasted, from_cron)] {
        run(key, first).any_output().expect_status(0);
        assert_hint(run(key, second), hint, 78);
    }
    let another_line = run("a", r": /backups/$(date +\%H)");
    another_line.stderr_contains("hint: give each crontab line its own key").expect_status(78);
}

#[test]
fn persistence_on_a_server_without_a_config_file() {
    let outcome = Run::on(&Server::start(), ["check"]).finish();
    let text = outcome.stdout_text();
    let lines = text.lines().skip_while(|line| !line.starts_with("warn  persistence")).skip(1);
    let hints: Vec<_> = lines.map_while(|line| line.trim_start().strip_prefix("hint: ")).collect();
    let expected = [
        "turn on AOF in the running server first; enabling it only in redis.conf can lose your data at the next restart",
        "run CONFIG SET appendonly yes",
        "wait until INFO persistence shows aof_enabled:1 aof_rewrite_in_progress:0 aof_rewrite_scheduled:0 aof_last_bgrewrite_status:ok",
        "then run CONFIG REWRITE",
        r#"if CONFIG or CONFIG REWRITE is refused (e.g. in a container), see "Change a setting" in docs/redis/setup.md"#,
    ];
    assert_eq!(hints, expected);
    assert!(include_str!("../../docs/redis/setup.md").contains("\n## Change a setting\n"));
    outcome.any_output().expect_status(1);
}

#[test]
fn check_promises_no_second_that_appendfsync_does_not_keep() {
    let server = Server::start_with(&["--appendonly", "yes", "--appendfsync", "no"]);
    let fact =
        "locks survive a restart, except for writes not yet synced to disk (see appendfsync)\n";
    Run::on(&server, ["check"]).finish().stdout_contains(fact).expect_status(0);
}

#[test]
fn check_prints_identical_hints_once_but_keeps_them_in_json() {
    let servers = [(); 3].map(|()| Server::start());
    let urls = servers.each_ref().map(Server::url).join(" ");
    for (line, hints) in [(&["check"][..], 1), (&["check", "--json"], 3)] {
        let outcome = Run::without_url(line).env("REDLOCK_RUN_URL", &urls).finish();
        let count = |part| outcome.stdout_text().matches(part).count();
        outcome.check(count("AOF is off") == 3, "a finding for each server");
        outcome.check(count("CONFIG SET appendonly yes") == hints, "this many hints");
        outcome.any_output().expect_status(1);
    }
}

#[test]
fn a_final_timeout_names_both_timeout_options() {
    const HINT: &str =
        "hint: if the link to Redis is slow, raise --command-timeout and --connect-timeout\n";
    let mut server = Server::start_on_port(&[]);
    let plain = server.tcp_url();
    let tls = plain.replace("redis://", "rediss://");
    let printed = |url: &str, line: &str| {
        let words = line.split(' ').chain(["--command-timeout=50ms", "--connect-timeout=50ms"]);
        let words = words.chain(line.starts_with('-').then_some("true"));
        let outcome = Run::without_url(words).env("REDLOCK_RUN_URL", url).finish();
        let text = outcome.stdout_text() + &outcome.stderr_text();
        outcome.any_output().expect_status(69);
        text
    };
    server.pause();
    for line in ["-n -k job", "status job", "acquire -n --ttl 1m job", "check"] {
        let text = printed(&plain, line);
        assert!(text.contains("timed out") && text.matches(HINT).count() == 1, "{line}: {text}");
    }
    let text = printed(&tls, "status job");
    assert!(text.contains("instead of rediss://") && text.ends_with(HINT), "{text}");
    server.kill();
    let text = printed(&plain, "status job");
    assert!(text.contains("refused") && !text.contains(HINT), "{text}");
}
