//! The URLs of a cluster may include a server that has left it.

use crate::support::cluster::Cluster;
use crate::support::jobs::KEY;
use crate::support::{Outcome, Run, Server};

fn call(urls: &[String], args: &[&str]) -> Outcome {
    Run::without_url(args).env("REDLOCK_RUN_URL", urls.join(" ")).finish()
}

/// Adds a server to the cluster, and removes it as `redis-cli --cluster del-node` does.
fn removed_server(cluster: &mut Cluster) -> Server {
    let index = cluster.add_master();
    cluster.remove(index)
}

#[test]
fn a_removed_server_beside_two_addresses_of_the_cluster_stops_no_command() {
    let mut cluster = Cluster::start(0);
    let mut removed = removed_server(&mut cluster);
    let urls = [removed.tcp_url(), cluster.url(0), cluster.url(1)];
    let warning = format!("warn  address      127.0.0.1:{}: ", removed.port());
    let all_commands_work = || {
        for key in [KEY, "{tag}"] {
            call(&urls, &["-n", "-k", key, "echo", "ran"]).stdout("ran\n").expect_status(0);
        }
        let token = call(&urls, &["acquire", "-n", "--ttl", "1h", KEY]).stdout_text();
        call(&urls[1..2], &["-n", "-k", KEY, "true"]).stderr_contains("held by").expect_status(75);
        for args in [
            &["status"][..],
            &["release", "--token", token.trim(), KEY],
            &["--dry-run", "-k", KEY, "true"],
            &["pause", KEY],
            &["resume", KEY],
            &["forget", KEY],
        ] {
            call(&urls, args).any_output().expect_status(0);
        }
        call(&urls, &["check"]).stdout_contains(&warning).expect_status(1);
    };
    all_commands_work();
    removed.pause();
    all_commands_work();
    removed.kill();
    all_commands_work();
}

#[test]
fn a_server_that_was_reset_does_not_stand_for_the_cluster_that_still_lists_it() {
    let mut cluster = Cluster::start(0);
    let reset = cluster.add_master();
    cluster.servers[reset].redis.send(&["CLUSTER", "RESET", "SOFT"]);
    call(&[cluster.url(reset), cluster.url(0)], &["-n", "-k", KEY, "true"]).expect_status(0);
}

#[test]
fn a_removed_server_beside_one_address_counts_and_gets_a_hint() {
    let mut cluster = Cluster::start(0);
    let mut removed = removed_server(&mut cluster);
    let urls = [cluster.url(0), removed.tcp_url()];
    let hint = format!("hint: if 127.0.0.1:{} has left the cluster", removed.port());
    let all_commands_hint = || {
        for args in [&["-n", "-k", KEY, "true"][..], &["status", KEY]] {
            call(&urls, args).any_output().stderr_contains(&hint).expect_status(69);
        }
        call(&urls, &["check"]).stdout_contains(&hint).expect_status(69);
    };
    all_commands_hint();
    removed.kill();
    all_commands_hint();
    call(&urls[..1], &["-w", "1m", "-q", "-k", KEY, "true"]).expect_status(0);
}
