//! `check` warns of a server that does not need the configured password, and keeps its exit code.

use std::fs;

use serde_json::Value;

use crate::support::cluster::Cluster;
use crate::support::flavour::Flavour;
use crate::support::job_dir::chmod;
use crate::support::sentinels::SentinelGroup;
use crate::support::{Proxy, Run, Server};

const JOBS: &str = "ACL SETUSER jobs on >secret ~* +@all";
const LOGIN: [&str; 2] = ["--user", "jobs"];

fn send(server: &Server, line: &str) {
    server.redis.send(&line.split(' ').collect::<Vec<_>>());
}

/// Returns a server with the user `jobs`, whose default user has these `rules`.
fn server_whose_default_user_is(rules: &str) -> Option<Server> {
    let server = Flavour::Redis6_0.needed_to("have users").then(Server::start)?;
    send(&server, JOBS);
    // Redis may close the connection of a user that it has changed.
    let line = format!("ACL SETUSER default reset {rules}");
    let _ = server.redis.try_query::<()>(&line.split(' ').collect::<Vec<_>>());
    Some(server)
}

fn check(url: &str, key: &str) -> Run {
    Run::without_url([&["check", "--json", "--url", url, key], &LOGIN[..]].concat())
        .env("REDLOCK_RUN_PASSWORD", "secret")
}

/// Returns the verdict and the node of each finding about access. Asserts that only the other findings
/// decide the exit code.
#[track_caller]
fn access_findings(check: Run) -> Vec<String> {
    let outcome = check.finish().stdout_contains("a lock was taken");
    let text = outcome.stdout_text();
    let (access, others): (Vec<Value>, Vec<Value>) = text
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("JSON"))
        .partition(|finding| finding["about"] == "access");
    outcome.expect_status(others.iter().any(|finding| finding["verdict"] == "warn").into());
    let field = |finding: &Value, name: &str| finding[name].as_str().expect(name).to_owned();
    access.iter().map(|it| field(it, "verdict") + " " + &field(it, "node")).collect()
}

fn warning_about(server: &Server) -> String {
    format!("warn 127.0.0.1:{}", server.port())
}

#[test]
fn it_warns_only_if_the_default_user_may_change_the_lock() {
    for (rules, database, is_open) in [
        ("on nopass ~* +@all", 0, true),
        ("on nopass ~* +@all", 3, true),
        ("on nopass ~jobs:* +del", 0, true),
        ("on nopass ~jobs:* +set", 0, true),
        ("on >admin ~* +@all", 0, false),
        ("on >admin ~* +@all", 3, false),
        ("off nopass ~* +@all", 0, false),
        ("on nopass ~* +@read", 0, false),
        ("on nopass ~cache:* +@all", 0, false),
        ("on nopass ~* +set +del", 3, false),
    ] {
        let Some(server) = server_whose_default_user_is(rules) else { return };
        let found = access_findings(check(&format!("{}?db={database}", server.url()), "jobs:a"));
        assert_eq!(found.len(), usize::from(is_open), "{rules}, database {database}: {found:?}");
        assert!(found.iter().all(|finding| finding.starts_with("warn ")), "{rules}: {found:?}");
    }
}

#[test]
fn the_warning_alone_leaves_exit_code_0() {
    if !Flavour::Redis6_0.needed_to("have users") {
        return;
    }
    let server = Server::start_with(&["--appendonly", "yes"]);
    send(&server, JOBS);
    let password = server.dir().join("password");
    fs::write(&password, "secret\n").expect("a file");
    chmod(&password, 0o600);
    // A file is reloaded for each connection, which must not put the password back.
    let file = ["check", "--password-file", password.to_str().expect("a path")];
    Run::on(&server, [&file[..], &LOGIN].concat())
        .finish()
        .stdout_contains("a client without a password can change locks\n")
        .stdout_contains("\"A complete setup\" in docs/redis/tls-and-acl.md")
        .expect_status(0);
    assert_eq!(access_findings(Run::on(&server, ["check", "--json"])), [""; 0]);
}

#[test]
fn an_error_is_not_taken_for_a_closed_server() {
    let Some(server) = server_whose_default_user_is("on nopass ~* +set") else { return };
    let proxy = Proxy::on_port(&server);
    // A command with too few arguments gets neither a success nor a refusal.
    proxy.replace("SET", &["SET", "too-short"]);
    let found = access_findings(check(proxy.url(), "jobs:a"));
    assert!(matches!(&found[..], [only] if only.starts_with("cannot-tell ")), "{found:?}");
}

#[test]
fn only_check_connects_without_logging_in() {
    let Some(server) = server_whose_default_user_is("on nopass +acl") else { return };
    // Redis logs each command that it denies to the default user.
    let connects_without_login = |args: &[&str]| {
        let run = Run::on(&server, [args, &LOGIN].concat());
        let outcome = run.env("REDLOCK_RUN_PASSWORD", "secret").finish();
        outcome.check(matches!(outcome.code(), Some(0 | 1)), "no error");
        !server.redis.query::<Vec<redis::Value>>(&["ACL", "LOG"]).is_empty()
    };
    assert!(!connects_without_login(&["--key", "job", "-c", "true"]));
    assert!(!connects_without_login(&["status", "job"]));
    assert!(connects_without_login(&["check", "job"]));
}

#[test]
fn with_sentinel_it_tries_the_master() {
    let group = SentinelGroup::start(0, None, Some("of-sentinels"));
    send(&group.servers[0], JOBS);
    let check = || {
        Run::without_url(["check", "--json", "--sentinel", "redis://jobs:secret@mymaster"])
            .env("REDLOCK_RUN_URL", group.urls().replace("//", "//:of-sentinels@"))
    };
    assert_eq!(access_findings(check()).len(), 1);
    send(&group.servers[0], "ACL SETUSER default -set -del");
    assert_eq!(access_findings(check()), [""; 0]);
}

#[test]
fn in_a_cluster_it_names_each_open_master() {
    let cluster = Cluster::start(0);
    let key = cluster.key_on(0);
    cluster.send_to_all(JOBS);
    send(&cluster.servers[0], "ACL SETUSER default -set -del");
    // A master that was left out of the setup also refuses our login.
    send(&cluster.servers[2], "ACL DELUSER jobs");
    let expected = [1, 2].map(|index| warning_about(&cluster.servers[index]));
    assert_eq!(access_findings(check(&cluster.url(0), &key)), expected);
}

/// Asking it again would double the time that `check` takes.
#[test]
fn a_master_that_has_already_failed_is_not_asked_again() {
    let cluster = Cluster::start_with(0, &["--cluster-require-full-coverage", "no"]);
    let key = cluster.key_on(0);
    cluster.send_to_all(JOBS);
    cluster.servers[2].pause();
    let expected = [0, 1].map(|index| warning_about(&cluster.servers[index]));
    assert_eq!(access_findings(check(&cluster.url(0), &key)), expected);
}
