//! A search whose connection is replaced finds every lock, or fails.

use redlock_run::client::NoInterrupt;
use redlock_run::key::{Pattern, PatternSet};
use redlock_run::lock::LockSearch;
use redlock_run::protocol::{KEYS_PER_SCAN_CALL, SearchTarget};

use crate::support::balancer::{self, Route};
use crate::support::cluster::Cluster;
use crate::support::wait::SOON;
use crate::support::{Outcome, Proxy, Run, Server, wait_until};

const JOBS: [&str; 8] = ["job1", "job2", "job3", "job4", "job5", "job6", "job7", "job8"];

fn call(url: &str, line: &str) -> Outcome {
    Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", url).finish()
}

fn record_failures(url: &str) {
    for job in JOBS {
        call(url, &format!("-k {job} false")).expect_status(1);
    }
}

/// The first page has most keys, so its cursor skips most keys of any other server.
fn server_with_two_pages() -> Server {
    let server = Server::start();
    let fill = "for n = 1, tonumber(ARGV[1]) do redis.call('SET', 'other' .. n, '') end";
    server.redis.send(&["EVAL", fill, "0", &(KEYS_PER_SCAN_CALL + 300).to_string()]);
    server
}

fn cluster_with_failures() -> Cluster {
    // A stall must not make the masters give each other up.
    let cluster = Cluster::start_with(0, &["--cluster-node-timeout", "600000"]);
    record_failures(&cluster.url(0));
    assert!(JOBS.iter().any(|job| cluster.initial_master_of(job) != 0));
    cluster
}

fn names_all_jobs(outcome: &Outcome) -> bool {
    JOBS.iter().all(|job| outcome.stdout_text().contains(job))
}

/// Runs each subcommand that searches, with a fresh `url`. The jobs' records are on `servers`.
fn assert_subcommands_find_all_jobs(servers: &[Server], url: impl Fn() -> String) {
    for (line, status) in [("status", 0), ("status --failed", 1), ("status --json job*", 0)] {
        let outcome = call(&url(), line);
        outcome.check(names_all_jobs(&outcome), "all jobs");
        outcome.any_output().expect_status(status);
    }
    // Completion gives up after half a second.
    wait_until("all jobs are completed", SOON, || names_all_jobs(&call(&url(), "complete stop j")));
    let count = |pattern: &str| -> usize {
        servers.iter().map(|it| it.redis.query::<Vec<String>>(&["KEYS", pattern]).len()).sum()
    };
    let assert_locks_after = |line: &str, expected: usize| {
        let outcome = call(&url(), line);
        let printed = outcome.stdout_text();
        outcome.any_output().expect_status(0);
        assert_eq!(count("job?"), expected, "after {line}");
        printed
    };
    assert_locks_after("pause job*", JOBS.len());
    assert_locks_after("resume job*", 0);
    let token = assert_locks_after("acquire -w 10s --ttl 1h job*", JOBS.len());
    assert_locks_after(&format!("release --token {} job*", token.trim()), 0);
    assert_eq!(count("*:last*"), JOBS.len());
    assert_locks_after("forget job*", 0);
    assert_eq!(count("*:last*"), 0);
}

#[test]
fn a_search_restarts_if_the_address_moves_to_another_server() {
    let (old, new) = (server_with_two_pages(), Server::start());
    record_failures(&new.url());
    let routes = [Route::ForOnePage(old.socket()), Route::To(new.socket())];
    assert_subcommands_find_all_jobs(&[new], || balancer::start(&routes));
}

#[test]
fn a_search_fails_if_its_connection_keeps_closing_unless_a_majority_is_left() {
    let servers = [server_with_two_pages(), Server::start(), Server::start()];
    let url = balancer::start(&[Route::ForOnePage(servers[0].socket())]);
    call(&url, "status --failed").stderr_contains("the connection kept closing").expect_status(69);
    let urls = format!("{url} {} {}", servers[1].url(), servers[2].url());
    record_failures(&urls);
    let outcome = call(&urls, "status --failed");
    outcome.check(names_all_jobs(&outcome), "all jobs");
    outcome.any_output().expect_status(1);
}

#[test]
fn a_cluster_that_hangs_up_twice_is_not_mistaken_for_one_server() {
    let cluster = cluster_with_failures();
    let mut routes = vec![Route::HangUp, Route::HangUp, Route::To(cluster.servers[0].socket())];
    assert_subcommands_find_all_jobs(&cluster.servers, || balancer::start(&routes));
    routes.insert(0, Route::HangUp);
    call(&balancer::start(&routes), "status --failed").any_output().expect_status(69);
}

/// A connection that a master has closed is reopened to the configured address.
#[test]
fn a_master_that_closes_its_connection_before_the_first_page_is_still_searched() {
    let cluster = cluster_with_failures();
    let mut nodes = super::nodes_of(&cluster.servers[0]);
    let patterns = PatternSet::new(&[Pattern::new(b"job*")]);
    let mut search =
        LockSearch::begin(&mut nodes, &patterns, SearchTarget::UsedLocks, &mut NoInterrupt)
            .expect("a search");
    for server in &cluster.servers {
        server.redis.send(&["CLIENT", "KILL", "TYPE", "normal"]);
    }
    while search.scan_next_page(&mut nodes, &mut NoInterrupt).expect("a page") {}
    assert_eq!(search.found.locks.len(), JOBS.len());
}

#[test]
fn a_search_works_behind_a_proxy_that_always_hangs_up_on_other_commands() {
    let server = server_with_two_pages();
    record_failures(&server.url());
    let proxy = Proxy::on_port(&server);
    // Redis takes this word for an HTTP request, and closes the connection without a reply.
    proxy.replace("CLUSTER|HELLO|PING", &["POST"]);
    assert_subcommands_find_all_jobs(&[server], || proxy.url().to_owned());
}

#[test]
fn a_healthy_server_is_asked_once_for_its_cluster_and_once_for_each_page() {
    let server = server_with_two_pages();
    let proxy = Proxy::on_socket(&server);
    call(proxy.url(), "status").expect_status(0);
    assert_eq!((server.redis.calls("scan"), proxy.seen().round_trips), (2, 3));
}
