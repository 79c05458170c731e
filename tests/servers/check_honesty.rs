//! What `check` must not overlook, and what it must not leave behind.

use std::time::{Duration, SystemTime};

use nix::sys::signal::Signal::SIGKILL;

use crate::support::cluster::Cluster;
use crate::support::flavour::Flavour;
use crate::support::jobs::{KEY, SLEEPS};
use crate::support::sentinels::Sentinel;
use crate::support::server::{SYNCS_AT_ONCE, free_port};
use crate::support::wait::SOON;
use crate::support::{Proxy, Run, Server, wait_until};

#[test]
fn the_keys_of_an_interrupted_check_expire_within_a_minute_and_are_never_listed() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    // The check then hangs in the middle, after it has completed one trial run and begun the next.
    proxy.replace("BLPOP", &["BLPOP", "nothing", "0"]);
    let mut check =
        Run::without_url(["check", "--command-timeout", "60s", "--url", proxy.url()]).spawn();
    wait_until("the check hangs", SOON, || server.waiters() == 1);
    check.signal(SIGKILL);
    check.finish().expect_signal(SIGKILL);
    assert_trial_keys_expire_and_are_not_listed(&server);
}

/// `check` tries SET, TIME and RPUSH in that order. RPUSH must still find the string of SET.
#[test]
fn the_keys_of_an_interrupted_check_expire_on_a_slow_link_too() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.replace("TIME", &["BLPOP", "reply", "0"]);
    let mut check =
        Run::without_url(["check", "--command-timeout", "60s", "--url", proxy.url()]).spawn();
    let has_sent = |command: &str| {
        String::from_utf8_lossy(&proxy.seen().requests).contains(&format!("\r\n{command}\r\n"))
    };
    wait_until("the check awaits TIME", SOON, || has_sent("time") && server.waiters() == 1);
    check.keeps_running(Duration::from_millis(1200));
    // The next script would erase the trial lock.
    proxy.replace("EVAL", &["BLPOP", "nothing", "0"]);
    server.redis.send(&["RPUSH", "reply", "late"]);
    wait_until("the check hangs after RPUSH", SOON, || has_sent("rpush") && server.waiters() == 1);
    check.signal(SIGKILL);
    check.finish().expect_signal(SIGKILL);
    assert_trial_keys_expire_and_are_not_listed(&server);
}

fn assert_trial_keys_expire_and_are_not_listed(server: &Server) {
    let left: Vec<String> = server.redis.query(&["KEYS", "*"]);
    assert!(left.iter().any(|key| key.ends_with(":last")), "{left:?}");
    for key in left {
        let ttl = server.redis.pttl(&key);
        assert!(ttl != -1 && ttl <= 60_000, "{key}: {ttl}");
    }
    Run::on(server, ["status"]).finish().expect_status(0);
}

#[test]
fn check_warns_if_the_clocks_of_the_servers_differ() {
    let servers = [(); 3].map(|()| Server::start_with(&["--appendonly", "yes"]));
    let proxy = Proxy::on_socket(&servers[1]);
    let urls = format!("{} {} {}", servers[0].url(), proxy.url(), servers[2].url());
    let check = || Run::without_url(["check"]).env("REDLOCK_RUN_URL", &urls).finish();
    check().any_output().expect_status(0);
    let ahead = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("a time")
        + Duration::from_secs(600);
    proxy.replace("TIME", &["EVAL", "return ARGV", "0", &ahead.as_secs().to_string(), "0"]);
    let outcome = check().stdout_contains("proxy.sock is 9m");
    outcome.stdout_contains("fencing tokens may go backwards").expect_status(1);
}

#[test]
fn check_says_what_follows_in_a_cluster_without_wait() {
    let cluster = Cluster::start_with(0, &["--rename-command", "WAIT", ""]);
    let outcome = Run::without_url(["check", "--url", &cluster.url(0)]).finish();
    outcome.check(!outcome.stdout_text().contains("Lua"), "no word of scripts, which work");
    outcome
        .stdout_contains(
            "does not support WAIT: replicas cannot confirm locks, so after a failover two jobs",
        )
        .expect_status(1);
}

#[test]
fn the_hint_for_one_address_with_replicas_ends_a_job_on_the_old_master() {
    let master = Server::start_on_port(&SYNCS_AT_ONCE);
    let replica = Server::start_on_port(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    wait_until("the replica is online", SOON, || {
        master.redis.query::<String>(&["INFO"]).contains("state=online")
    });
    Run::without_url(["check", "--command-timeout", "10s", "--url", &master.url()])
        .finish()
        .stdout_contains("a job keeps renewing on the old master")
        .stdout_contains("min-replicas-to-write 1")
        .expect_status(1);
    if !Flavour::Redis7.needed_to("be sure to apply min-replicas-to-write to scripts") {
        return;
    }
    master.redis.send(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    let mut run = Run::on(&master, ["--ttl", "5s", "-k", KEY, "-c", SLEEPS]).spawn();
    let job = run.job();
    replica.redis.send(&["REPLICAOF", "NO", "ONE"]);
    run.finish().stderr_contains("NOREPLICAS").any_output().expect_status(79);
    assert!(job.is_dead());
}

#[test]
fn a_run_with_sentinel_names_wait_if_the_master_lacks_it() {
    let master =
        Server::start_on_port(&[&["--rename-command", "WAIT", ""][..], &SYNCS_AT_ONCE].concat());
    let _replica = Server::start_on_port(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    wait_until("the replica is online", SOON, || {
        master.redis.query::<String>(&["INFO"]).contains("state=online")
    });
    let (port, settings) = (
        free_port(),
        format!("bind 127.0.0.1\nsentinel monitor m 127.0.0.1 {} 1\n", master.port()),
    );
    let sentinel = Sentinel::start(master.dir(), ("127.0.0.1", port), &settings, None);
    wait_until("the Sentinel knows the replica", SOON, || sentinel.knows(1, 1));
    let run = Run::without_url(["--sentinel", "m", "--command-timeout", "10s", "-k", KEY, "true"]);
    let outcome = run.env("REDLOCK_RUN_URL", format!("redis://127.0.0.1:{port}")).finish();
    outcome.stderr_contains("hint: replicas can confirm a lock only with WAIT").expect_status(77);
}
