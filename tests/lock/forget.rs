//! `forget`: a retired job raises no more alarms.

use super::bulk::at;
use crate::support::Server;
use crate::support::cluster::Cluster;
use crate::support::flavour::Flavour;
use crate::support::jobs::{KEY, SLEEPS};
use crate::support::pty::Pty;
use crate::support::wait::SOON;
use crate::support::{Run, wait_until};

/// Leaves every kind of record of `old`, forgets it, and asserts that `keys` then has none of it.
fn assert_forgets(url: &str, keys: impl Fn() -> Vec<String>) {
    for options in [&["--once-per", "1h"][..], &["--newest", "7"]] {
        at(url, &[options, &["-k", "old", "false"]].concat()).expect_status(1);
    }
    let in_slot =
        Run::without_url(["--slots", "40", "-k", "old", "false"]).env("REDLOCK_RUN_SLOT", "34");
    in_slot.env("REDLOCK_RUN_URL", url).finish().expect_status(1);
    at(url, &["-k", "older", "true"]).expect_status(0);
    at(url, &["status", "--failed"]).stdout_contains("old: ").expect_status(1);
    at(url, &["forget", "old"]).stderr("redlock-run: forgot job 'old'\n").expect_status(0);
    at(url, &["status", "--failed"]).expect_status(0);
    wait_until("only the other lock has keys", SOON, || {
        keys().iter().all(|key| key.starts_with("older:"))
    });
    at(url, &["status"]).stdout_contains("older\t").expect_status(0);
    at(url, &["forget", "old"])
        .stderr_contains("there is no record of lock 'old'")
        .stderr_contains("hint: give the whole key; redlock-run status lists")
        .expect_status(1);
}

#[test]
fn all_records_of_all_slots_go_on_every_node() {
    let servers: Vec<_> = (0..3).map(|_| Server::start()).collect();
    let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
    assert_forgets(&urls, || {
        servers.iter().flat_map(|one| one.redis.query::<Vec<String>>(&["KEYS", "*"])).collect()
    });
    std::fs::remove_file(servers[2].socket()).expect("a socket");
    at(&urls, &["forget", "older"]).stderr_contains("records may remain").expect_status(69);
}

#[test]
fn they_go_under_their_names_in_a_cluster() {
    if Flavour::Redis6_0.needed_to("form a cluster by itself") {
        let cluster = Cluster::start(0);
        assert_forgets(&cluster.url(0), || cluster.keys());
    }
}

#[test]
fn other_data_under_our_names_stays() {
    let server = Server::start();
    let theirs = [
        ("job:last", "1"),
        ("job:fence", "1798227771914299"),
        ("job:tick", "{}"),
        ("job:newest", "x"),
    ];
    for (key, value) in theirs {
        server.redis.send(&["SET", key, value]);
    }
    server.redis.send(&["RPUSH", "job:runs", "x"]);
    at(&server.url(), &["forget", KEY]).any_output().expect_status(1);
    assert_eq!(server.redis.query::<Vec<String>>(&["KEYS", "*"]).len(), 5);
}

#[test]
fn nothing_is_forgotten_while_one_of_the_locks_is_held() {
    let server = Server::start();
    let url = &server.url();
    at(url, &["-k", "idle", "true"]).expect_status(0);
    let mut job = Run::on(&server, ["--slots", "3", "-k", KEY, "-c", SLEEPS])
        .env("REDLOCK_RUN_SLOT", "2")
        .spawn();
    job.job();
    at(url, &["forget", "idle", KEY]).stderr_contains("'job:slot:2' is held by").expect_status(75);
    at(url, &["pause", "idle"]).any_output().expect_status(0);
    at(url, &["forget", "idle"]).stderr_contains("redlock-run resume idle").expect_status(75);
    assert!(server.redis.exists("idle:last"));
}

#[test]
fn a_terminal_is_told_which_jobs_are_forgotten_and_that_they_can_run_again() {
    let server = Server::start();
    for key in ["a1", "a2"] {
        Run::on(&server, ["-k", key, "true"]).finish().expect_status(0);
    }
    let mut terminal = Pty::spawn(Run::on(&server, ["forget", "a*"]).into_command());
    terminal.read_until("forgot 2 jobs: 'a1', 'a2'");
    terminal.read_until("hint: this only deletes records");
    assert_eq!(terminal.wait().code(), Some(0));
}
