//! Proxies and managed servers that support fewer commands than Redis.

use std::time::Duration;

use nix::sys::signal::Signal;

use super::faults::refused;
use crate::support::cluster::Cluster;
use crate::support::jobs::{KEY, holding, sh};
use crate::support::wait::{SOON, stays};
use crate::support::{Mode, Proxy, Run, Server, wait_until};

/// The errors for a refused command from Envoy, Codis, Predixy, Redis Cluster Proxy, Tair (two) and
/// Redis (two). `{}` stands for the command's name.
const REFUSALS: [&str; 8] = [
    "unsupported command '{}'",
    "ERR handle request, command '{}' is not allowed",
    "ERR unknown command",
    "ERR unsupported command: '{}'",
    "ERR command {} not support for normal user",
    "ERR command '{}' not support for your account",
    "ERR unknown command '{}', with args beginning with: 'x' ",
    "NOPERM this user has no permissions to run the '{}' command",
];

/// Asserts that a run exits at once when `command` is refused, despite `-w 30s`: a retry cannot
/// help.
fn assert_exits_at_once_without(command: &str, database: &str) {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    for refusal in REFUSALS {
        proxy.refuse(command, &refusal.replace("{}", command));
        let url = format!("{}{database}", proxy.url());
        let outcome = sh(&server, &["-w", "30s"], "echo ran").env("REDLOCK_RUN_URL", url).finish();
        refused(outcome.within(Duration::from_secs(5)), 77, "");
    }
    assert!(!server.redis.exists(KEY));
}

#[test]
fn the_run_exits_77_at_once_if_a_proxy_refuses_eval() {
    assert_exits_at_once_without("EVAL", "");
}

#[test]
fn the_run_exits_77_at_once_if_a_proxy_refuses_select() {
    assert_exits_at_once_without("SELECT", "?db=2");
}

/// A cluster has only database 0. The error may count as a missing right (77) or as a wrong setting
/// (78).
#[test]
fn selecting_a_database_in_a_cluster_fails_at_once() {
    let server = Server::start_on_port(&["--cluster-enabled", "yes"]);
    let url = format!("{}/2", server.tcp_url());
    let outcome = sh(&server, &["-w", "30s"], "echo ran").env("REDLOCK_RUN_URL", url).finish();
    let status = outcome.code().unwrap_or_default();
    outcome.check([77, 78].contains(&status), "status 77 or 78");
    refused(outcome.within(Duration::from_secs(5)), status, "");
}

/// Some proxies reply to BLPOP at once, as if it had timed out.
#[test]
fn a_waiter_does_not_busy_loop_if_blpop_returns_at_once() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.replace("BLPOP", &["LPOP", "nothing", "1"]);
    let holder = holding(&server, &[]);
    let waiter = sh(&server, &["-w", "60s"], "echo mine").env("REDLOCK_RUN_URL", proxy.url());
    let mut waiter = waiter.spawn();
    // Measure the request rate over two seconds.
    stays("waiting", Duration::from_secs(2), || true);
    let requests = proxy.seen().round_trips;
    assert!(requests <= 30, "{requests} requests in two seconds");
    holder.signal(Signal::SIGTERM);
    waiter.wait_for_stdout("mine\n");
    waiter.finish().any_output().expect_status(0);
}

#[test]
fn a_lock_is_restored_behind_a_proxy_that_was_down_and_hangs_up_on_cluster_nodes() {
    let servers = [(); 3].map(|()| Server::start());
    let proxy = Proxy::on_port(&servers[2]);
    // Redis takes this word for an HTTP request, and closes the connection without a reply.
    proxy.replace("CLUSTER", &["POST"]);
    proxy.set(Mode::Reset);
    let urls = format!("{} {} {}", servers[0].url(), servers[1].url(), proxy.url());
    let _holder = holding(&servers[0], &["--url", &urls, "--no-trace", "--ttl", "8s"]);
    proxy.set(Mode::Pass);
    wait_until("the lock is restored", SOON, || servers[2].redis.exists(KEY));
}

#[test]
fn a_user_with_few_keys_stops_and_pauses_behind_a_proxy_that_hangs_up_on_cluster_nodes() {
    for keys in [&["~job", "~job:wake"][..], &["~job"]] {
        let server = Server::start();
        server.redis.send(&[&["ACL", "SETUSER", "few", "on", ">pw", "+@all"], keys].concat());
        let proxy = Proxy::on_port(&server);
        proxy.replace("CLUSTER", &["POST"]);
        let url = proxy.url().replace("//", "//few:pw@");
        let _holder = holding(&server, &[]);
        for subcommand in ["stop", "pause"] {
            let call = Run::without_url([subcommand, "--url", &url, "--wait", "10s", KEY]);
            call.finish().any_output().expect_status(0);
        }
        sh(&server, &["-n"], "true").finish().any_output().expect_status(75);
        for line in [&["resume"][..], &["pause", "--wait", "0"]] {
            Run::without_url([line, &["--url", &url, KEY]].concat())
                .finish()
                .any_output()
                .expect_status(0);
        }
    }
}

/// Behaves like twemproxy in front of Kvrocks: hangs up on the command, and forbids it in scripts.
fn proxy_without_cluster_nodes(server: &Server) -> Proxy {
    let proxy = Proxy::on_port(server);
    let script = "EVAL return redis.pcall('CLUSTER','NODES')";
    proxy.refuse(script, "ERR This Redis command is not allowed from script");
    proxy.also_replace("CLUSTER", &["POST"]);
    proxy
}

/// The keys of these calls lie in one hash slot, so their success does not rule out a cluster.
fn assert_hash_tags_work(proxy: &Proxy, wait: &str) {
    for line in [
        format!("{wait} -k {{a}}job true"),
        format!("acquire {wait} --ttl 1m {{b}}job"),
        "pause --wait 0 {a}job".to_owned(),
        "resume {a}job".to_owned(),
    ] {
        let call = Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", proxy.url());
        call.finish().any_output().expect_status(0);
    }
}

#[test]
fn a_hash_tag_works_if_cluster_nodes_is_refused_by_the_proxy_and_in_scripts() {
    let server = Server::start();
    let proxy = proxy_without_cluster_nodes(&server);
    assert_hash_tags_work(&proxy, "-w 10s");
    // A proxy routes a script by its first key, and its other servers may be down.
    let probe = "return 1\r\n$1\r\n3\r\n$6\r\n{a}job";
    assert!(String::from_utf8_lossy(&proxy.seen().requests).contains(probe));
}

/// Envoy routes commands by their key, so `CLUSTER NODES` needs a catch-all route.
#[test]
fn a_hash_tag_works_if_the_proxy_has_no_route_for_cluster_nodes() {
    let server = Server::start();
    let proxy = Proxy::on_port(&server);
    proxy.refuse("CLUSTER", "no upstream host");
    assert_hash_tags_work(&proxy, "-n");
}

#[test]
fn stop_and_pause_work_if_cluster_nodes_is_refused_by_the_proxy_and_in_scripts() {
    let server = Server::start();
    let proxy = proxy_without_cluster_nodes(&server);
    server.redis.send(&["ACL", "SETUSER", "few", "on", ">pw", "+@all", "~job"]);
    let url = proxy.url().replace("//", "//few:pw@");
    let mut holder = holding(&server, &[]);
    let call = |line: &[&str]| Run::without_url([line, &["--url", &url, KEY]].concat()).finish();
    call(&["stop", "--wait", "10s"]).any_output().expect_status(0);
    holder.finish().any_output().expect_signal(Signal::SIGTERM);
    call(&["pause", "--wait", "0"]).any_output().expect_status(0);
}

/// The hang-ups may be an outage, so they must not turn off the replicas' confirmation of a job.
#[test]
fn no_job_starts_while_nothing_tells_whether_the_server_is_a_cluster() {
    let server = Server::start();
    let proxy = proxy_without_cluster_nodes(&server);
    server.redis.send(&["ACL", "SETUSER", "few", "on", ">pw", "+@all", "~*job*"]);
    assert_no_job_starts(&proxy.url().replace("//", "//few:pw@"));
}

#[test]
fn no_job_starts_in_a_cluster_that_cannot_list_its_replicas() {
    let cluster = Cluster::start(1);
    assert_no_job_starts(proxy_without_cluster_nodes(&cluster.servers[0]).url());
}

fn assert_no_job_starts(url: &str) {
    for line in ["-w 2s -k {b}job echo ran", "acquire -w 2s --ttl 1m {b}job2"] {
        let call = Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", url);
        call.finish().any_output().stdout("").expect_status(69);
    }
}

#[test]
fn a_hang_up_on_cluster_nodes_does_not_hide_a_cluster() {
    let cluster = Cluster::start(1);
    cluster.send_to_all("CONFIG SET cluster-node-timeout 120000");
    let proxy = Proxy::on_port(&cluster.servers[0]);
    proxy.replace("CLUSTER", &["POST"]);
    cluster.servers[3].pause();
    let run = Run::without_url(["--url", proxy.url(), "-w", "2s", "-k", "{b}job", "echo", "ran"]);
    run.finish().any_output().stdout("").expect_status(69);
    assert!(cluster.servers[0].redis.calls("wait") > 0);
}

#[test]
fn a_cluster_that_forbids_cluster_nodes_in_scripts_is_asked_again_after_a_reset() {
    let cluster = Cluster::start(1);
    let proxy = Proxy::on_port(&cluster.servers[0]);
    let script = "EVAL return redis.pcall('CLUSTER','NODES')";
    proxy.refuse(script, "ERR This Redis command is not allowed from script");
    proxy.set(Mode::DropReplies);
    let args =
        ["--url", proxy.url(), "-w", "60s", "--command-timeout", "30s", "-k", "{b}job", "true"];
    let mut run = Run::without_url(args).spawn();
    wait_until("the lock is taken", SOON, || cluster.servers[0].redis.exists("{b}job"));
    proxy.set(Mode::Pass);
    run.finish().any_output().expect_status(0);
    assert!(cluster.servers[0].redis.calls("wait") > 0);
}
