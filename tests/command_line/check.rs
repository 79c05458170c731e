//! `redlock-run check`: its findings, hints and exit statuses.

use std::fs;

use serde_json::Value;

use crate::support::cluster::Cluster;
use crate::support::jobs::{KEY, write_executable};
use crate::support::run::path_with_the_program;
use crate::support::sentinels::{MASTER, SentinelGroup};
use crate::support::server::has;
use crate::support::wait::SOON;
use crate::support::{JobDir, Outcome, Proxy, Run, Server, dns, downloads, wait_until};

/// A server that gives no reason for a warning.
fn healthy() -> Server {
    Server::start_with(&["--appendonly", "yes"])
}

#[track_caller]
fn check(server: &Server, options: &[&str]) -> Outcome {
    let outcome = Run::on(server, ["check", KEY].iter().chain(options)).finish();
    let left: Vec<String> = server.redis.try_query(&["KEYS", "*"]).unwrap_or_default();
    outcome.check(left.is_empty(), "no keys left in Redis");
    outcome
}

#[test]
fn a_healthy_server_exits_0() {
    let outcome = check(&healthy(), &[]);
    outcome
        .check(outcome.stdout_text().lines().all(|line| line.starts_with("ok ")), "only ok lines");
    outcome.stdout_contains("a lock was taken, renewed, waited for and released").expect_status(0);
}

#[test]
fn a_risky_setting_exits_1_with_a_hint() {
    let server = Server::start_with(&["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"]);
    check(&server, &[])
        .stdout_contains("allkeys-lru: when memory is full, the server may evict locks")
        .stdout_contains("CONFIG SET maxmemory-policy noeviction")
        .stdout_contains("locks are lost on a crash, or on a restart without a snapshot")
        .expect_status(1);
    let server =
        Server::start_with(&["--maxmemory", "100mb", "--maxmemory-policy", "volatile-lru"]);
    check(&server, &[])
        .stdout_contains("volatile-lru: when memory is full, the server evicts locks first")
        .stdout_contains("hint: on a managed service, set that policy in the parameter group")
        .expect_status(1);
    let server = healthy();
    let file = server.dir().join("password");
    fs::write(&file, "S3cret").expect("a file");
    server.redis.send(&["ACL", "SETUSER", "default", ">S3cret"]);
    let file = file.display().to_string();
    check(&server, &["--password-file", &file])
        .stdout_contains(&format!("&& chmod 640 {file}\n"))
        .expect_status(1);
    crate::support::job_dir::chmod(file.as_ref(), 0o640);
    check(&server, &["--password-file", &file]).stdout_contains("ok ").expect_status(0);
}

#[test]
fn a_fault_that_prevents_locking_gives_the_same_status_as_a_run() {
    let master = Server::start_on_port(&[]);
    let replica = Server::start_with(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    check(&replica, &[]).stdout_contains("hint: this is a replica").expect_status(69);
    let server = Server::start_with_password("S3cret");
    check(&server, &[]).stdout_contains("hint: set the password").expect_status(77);
}

#[test]
fn one_dead_node_of_three_warns_and_a_duplicate_node_exits_78() {
    let nodes: Vec<Server> =
        (0..2).map(|_| Server::start_on_port(&["--appendonly", "yes"])).collect();
    let urls = format!("{} {} redis://127.0.0.1:1", nodes[0].tcp_url(), nodes[1].tcp_url());
    let on = |urls: &str| Run::without_url(["check"]).env("REDLOCK_RUN_URL", urls).finish();
    on(&urls)
        .stdout_contains("127.0.0.1:1: connection refused")
        .stdout_contains("2 of 3 servers can hold a lock (2 needed)")
        .expect_status(1);
    let twice = format!(
        "{0} {1} {2}",
        nodes[0].tcp_url(),
        nodes[1].tcp_url(),
        nodes[0].tcp_url().replace("127.0.0.1", "localhost")
    );
    on(&twice).stdout_contains("two of the addresses lead to the same server").expect_status(78);
}

#[test]
fn json_has_one_object_for_each_finding() {
    let outcome = check(&healthy(), &["--json"]);
    outcome.check(outcome.stdout_text().lines().count() > 1, "several findings");
    for line in outcome.stdout_text().lines() {
        let finding: Value = serde_json::from_str(line).expect("an object");
        assert_eq!(finding["verdict"], "ok", "{line}");
    }
    outcome.any_output().expect_status(0);
}

/// The replica and its master can grant the same lock to different runs.
#[test]
fn a_writable_replica_fails() {
    let master = Server::start_on_port(&crate::support::server::SYNCS_AT_ONCE);
    let settings =
        ["--replicaof", "127.0.0.1", &master.port().to_string(), "--replica-read-only", "no"];
    let replica = Server::start_with(&settings);
    // Its first sync would wipe the trial lock out.
    wait_until("it follows", SOON, || {
        replica.redis.query::<String>(&["INFO"]).contains("master_link_status:up")
    });
    check(&replica, &[])
        .stdout_contains("FAIL  role         ")
        .stdout_contains("this is a writable replica")
        .expect_status(1);
}

/// Before 6.2.7, the setting has no effect inside scripts.
#[test]
fn check_warns_that_redis_6_2_6_ignores_min_replicas_to_write() {
    let text = "Redis 6.2.6 ignores min-replicas-to-write in Lua scripts";
    let Some(old) = downloads::server("redis-6.2") else { return };
    let settings = ["--appendonly", "yes", "--min-replicas-to-write", "1"];
    check(&Server::start_program(&old, &settings), &[])
        .stdout_contains(text)
        .stdout_contains("hint: upgrade to 6.2.7 or later")
        .expect_status(1);
    // A newer server obeys the setting and refuses the lock.
    let Some(new) = downloads::server("redis-8.8") else { return };
    let outcome = check(&Server::start_program(&new, &settings), &[]);
    outcome
        .check(!outcome.stdout_text().contains("min-replicas-to-write in Lua"), "no such warning");
    outcome.any_output().expect_status(69);
}

#[test]
fn a_cluster_master_without_a_replica_is_reported() {
    if !has("name its cluster port") {
        return;
    }
    let check = |replicas: usize| {
        let cluster = Cluster::start(replicas);
        let outcome =
            Run::without_url(["check", "--command-timeout", "10s", "--url", &cluster.url(0)])
                .finish();
        (cluster, outcome)
    };
    let (cluster, outcome) = check(2);
    let last = cluster.servers[2].port();
    outcome.stdout_contains(&format!("127.0.0.1:{last} has no replica")).expect_status(1);
    let (_cluster, outcome) = check(3);
    outcome.check(!outcome.stdout_text().contains("has no replica"), "no master without a replica");
    // The only warning left is that the servers do not keep their data.
    outcome.stdout_contains("a lock was taken").stdout_contains("persistence").expect_status(1);
}

#[test]
fn several_addresses_of_a_cluster_are_one_node() {
    if !has("name its cluster port") {
        return;
    }
    let cluster = Cluster::start(0);
    let outcome =
        Run::without_url(["check", "--url", &cluster.url(0), "--url", &cluster.url(1)]).finish();
    outcome.check(!outcome.stdout_text().contains("FAIL"), "no failure");
    outcome.stdout_contains("a lock was taken, renewed, waited for and released").expect_status(1);
}

/// A run renews its lease early enough to survive a failover to the only replica.
#[test]
fn a_master_with_one_replica_is_fine() {
    let watched = SentinelGroup::start(1, None, None);
    let check =
        Run::without_url(["check", "--sentinel", MASTER]).env("REDLOCK_RUN_URL", watched.urls());
    let outcome = check.finish();
    outcome.check(!outcome.stdout_text().contains("replicas"), "no finding about replicas");
    outcome.any_output().expect_status(1);
}

/// Each host uses the first address that answers, so hosts may lock on different servers.
#[test]
fn a_host_name_that_resolves_to_two_servers_fails() {
    dns::with_hosts("127.0.0.1 redis.test\n127.0.0.2 redis.test\n", || {
        let first = Server::start_on_port(&["--appendonly", "yes"]);
        let url = first.tcp_url().replace("127.0.0.1", "redis.test");
        let check = || Run::without_url(["check", "--url", &url]).finish();
        // No server listens at the second address yet.
        let outcome = check();
        outcome.check(!outcome.stdout_text().contains("FAIL"), "no failure with one server");
        let port = first.port().to_string();
        let _second = Server::start_with(&["--bind", "127.0.0.2", "--port", &port]);
        check()
            .stdout_contains("this hostname resolves to different servers: 127.0.0.1 and 127.0.0.2")
            .expect_status(1);
    });
}

/// Locking still works, but waiters have to poll.
#[test]
fn a_proxy_without_blpop_is_a_warning() {
    let server = healthy();
    let proxy = Proxy::on_socket(&server);
    proxy.refuse("BLPOP", "ERR unknown command");
    Run::without_url(["check", "--url", proxy.url()])
        .finish()
        .stdout_contains("warn  waiting      ")
        .stdout_contains("the server has no BLPOP")
        .stdout_contains("a lock was taken, renewed and released")
        .expect_status(1);
}

#[test]
fn a_user_restricted_to_one_lock_is_asked_for_its_key() {
    let server = healthy();
    server.redis.send(&["ACL", "SETUSER", "jobs", "on", ">S3cret", "~job", "~job:*", "+@all"]);
    let as_user = |words: &[&str]| {
        let run = Run::on(&server, ["check", "--user", "jobs"].iter().chain(words));
        run.env("REDLOCK_RUN_PASSWORD", "S3cret").finish()
    };
    let outcome = as_user(&[]);
    outcome.check(!outcome.stdout_text().contains("ACL SETUSER"), "no hint to grant more rights");
    outcome
        .stdout_contains("hint: try one of your jobs' keys: redlock-run check KEY")
        .expect_status(77);
    as_user(&["job"]).any_output().expect_status(0);
}

/// `make install` puts the program into /usr/local/bin, and a package into /usr/bin, where cron
/// looks.
#[test]
fn another_version_in_the_path_is_reported_with_a_note_on_cron() {
    let server = healthy();
    let dir = JobDir::new();
    let other = dir.path().join("redlock-run");
    write_executable(&other, "#!/bin/sh\necho redlock-run 0.0.9\n", 0o755);
    let path = format!("{}:{}", path_with_the_program(), dir.path().display());
    let check = || Run::on(&server, ["check", KEY]).env("PATH", &path).finish();
    check()
        .stdout_contains(&format!("{} is version 0.0.9, and this is ", other.display()))
        .stdout_contains("cron")
        .expect_status(1);
    let version = Run::without_url(["--version"]).finish().stdout_text();
    write_executable(&other, &format!("#!/bin/sh\necho {version}"), 0o755);
    check().any_output().expect_status(0);
}

#[test]
fn a_cluster_user_who_cannot_wait_for_replicas_is_warned() {
    if !has("name its cluster port") {
        return;
    }
    let cluster = Cluster::start(0);
    for (rights, warns) in
        [("-wait", true), ("-cluster -info", true), ("-cluster +cluster|nodes", false)]
    {
        cluster.send_to_all(&format!("ACL SETUSER jobs reset on >pw ~* +@all {rights}"));
        let url = cluster.url(0).replace("//", "//jobs:pw@");
        let outcome = Run::without_url(["check", KEY, "--url", &url]).finish();
        let text = outcome.stdout_text();
        outcome.check(text.contains("locks do not wait for replicas") == warns, rights);
        outcome.check(
            text.contains("ACL SETUSER jobs +wait +cluster|nodes") == warns,
            "the line to paste",
        );
    }
}

/// Most of a condition's script runs only when it finds a record.
#[test]
fn each_condition_is_tried_twice() {
    let server = healthy();
    let proxy = Proxy::on_socket(&server);
    check(&server, &["--url", proxy.url()]).stdout_contains("ok ").expect_status(0);
    let sent = String::from_utf8_lossy(&proxy.seen().requests).into_owned();
    for condition in ["once_per", "newest"] {
        assert_eq!(sent.matches(&format!("\r\n{condition}\r\n")).count(), 2, "{condition}");
    }
}

/// Locks work without them, as they did before there was a line.
#[test]
fn missing_rights_for_the_line_are_named_but_are_no_warning() {
    let server = healthy();
    server.redis.send(&["ACL", "SETUSER", "default", "-zadd", "-zrank"]);
    let outcome = check(&server, &[]).stdout_contains("?     waiting ");
    outcome.stdout_contains("hint: grant this user +zadd +zrank\n").expect_status(0);
    server.redis.send(&["ACL", "SETUSER", "default", "+zadd", "+zrank", "-zrange", "-zrangebylex"]);
    check(&server, &[])
        .stdout_contains("hint: grant this user +zrange +zrangebylex\n")
        .expect_status(0);
}
