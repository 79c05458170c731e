//! Follows the manual's steps for turning on TLS with Sentinel and in a cluster.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::steps::{ROTATION_PAGE, SETUP_PAGE, command_in};
use super::{blocks, section};
use crate::support::certificates::Certificates;
use crate::support::configured::ConfiguredServer;
use crate::support::sentinels::{MASTER, Sentinel};
use crate::support::server::{free_cluster_port, free_port};
use crate::support::wait::SOON;
use crate::support::{Client, JobDir, Run, tools, wait_until};

pub(super) const HEADING: &str = "Turn on TLS with replicas or a cluster";

/// Covers a split vote, and a Sentinel's ten seconds between two reports from a server.
const FAILOVER_LIMIT: Duration = Duration::from_secs(60);

/// Appends the manual's settings and the line `more` to the config `file` of the server on `port`.
pub(super) fn turn_on_tls(file: &Path, port: u16, more: &str, files: &Certificates) {
    let settings = blocks(&section(ROTATION_PAGE, HEADING)).remove(0).1;
    let settings = settings
        .replace("PORT", &port.to_string())
        .replace("/etc/redis/redis.", &files.file("ecdsa."))
        .replace("/etc/redis/ca.crt", &files.file("ca.crt"));
    let old = fs::read_to_string(file).expect("the config file");
    fs::write(file, format!("{old}\n{settings}\n{more}\n")).expect("the config file");
}

fn start_server(port: u16, settings: &str) -> ConfiguredServer {
    ConfiguredServer::start(&format!("port {port}\nrepl-diskless-sync-delay 0\n{settings}\n"))
}

fn restart_with_tls(
    servers: &mut [ConfiguredServer],
    ports: &[u16],
    more: &str,
    files: &Certificates,
) {
    servers.iter_mut().for_each(ConfiguredServer::shut_down);
    for (server, port) in servers.iter_mut().zip(ports) {
        turn_on_tls(&server.config_file(), *port, more, files);
        server.start_again();
    }
}

/// `redlock-run ARGS` on a host that has followed the manual.
fn call(ports: &[u16], files: &Certificates, args: &[&str]) -> Run {
    let scheme = command_in(&section(ROTATION_PAGE, HEADING), "rediss:").to_owned();
    let urls: Vec<_> = ports.iter().map(|port| format!("{scheme}127.0.0.1:{port}")).collect();
    let run = Run::without_url(args).env("REDLOCK_RUN_URL", urls.join(" "));
    run.env("REDLOCK_RUN_CACERT", files.file("ca.crt"))
}

#[track_caller]
fn assert_refuse_plain_clients(ports: &[u16]) {
    for port in ports {
        let client = Client::new(format!("redis://127.0.0.1:{port}"), None);
        client.connect().expect("an open port");
        let error = client.try_query::<String>(&["PING"]).expect_err("no reply");
        assert!(error.is_io_error(), "{port}: {error}");
    }
}

/// Runs a job under each of `keys`, and takes it with `acquire`. After `fail_over`, each must still
/// be held, and a job must run once it is released.
fn assert_locks_survive(keys: &[&str], call: impl Fn(&[&str]) -> Run, fail_over: impl FnOnce()) {
    let assert_runs = |key| {
        let job = call(&["-q", "-w", "60s", "-k", key, "echo", "ran"]);
        job.finish().stdout("ran\n").any_output().expect_status(0);
    };
    let acquire = |key| {
        assert_runs(key);
        call(&["acquire", "-w", "60s", "--ttl", "1h", key]).finish().stdout_text()
    };
    let tokens: Vec<_> = keys.iter().copied().map(acquire).collect();
    let findings = call(&["check"]).finish().stdout_text();
    assert!(findings.contains("ok    lock"), "{findings}");
    fail_over();
    for (key, token) in keys.iter().zip(tokens) {
        wait_until("the lock is held on the new master", FAILOVER_LIMIT, || {
            call(&["status", key]).finish().code() == Some(0)
        });
        call(&["release", "--token", token.trim(), key]).finish().any_output().expect_status(0);
        assert_runs(key);
    }
}

#[test]
fn the_complete_setup_leads_to_these_steps() {
    let setup = section(SETUP_PAGE, "A complete setup");
    assert!(setup.contains("(rotation.md#turn-on-tls-with-replicas-or-a-cluster)"), "{setup}");
}

#[test]
fn with_sentinel_every_port_needs_tls_and_a_failover_works() {
    let Some(files) = Certificates::make() else { return };
    let (dir, ports) = (JobDir::new(), [(); 4].map(|()| free_port()));
    let [master, .., watcher] = ports;
    let follows = format!("replicaof 127.0.0.1 {master}");
    let mut servers = [
        start_server(master, ""),
        start_server(ports[1], &follows),
        start_server(ports[2], &follows),
    ];
    wait_until("the replicas are up", SOON, || servers[0].reports("connected_slaves:2"));
    let socket = dir.path().join("sentinel.sock").display().to_string();
    let settings = format!(
        "bind 127.0.0.1\nunixsocket {socket}\nsentinel monitor {MASTER} 127.0.0.1 {master} 1\n\
         sentinel down-after-milliseconds {MASTER} 3000\nsentinel failover-timeout {MASTER} 4000\n"
    );
    let mut sentinel = Sentinel::start(dir.path(), ("127.0.0.1", watcher), &settings, None);
    sentinel.redis = Client::new(format!("unix://{socket}"), None);
    wait_until("the Sentinel is ready", FAILOVER_LIMIT, || sentinel.knows(2, 1));

    sentinel.restart_after(|config_file| {
        restart_with_tls(&mut servers, &ports, "", &files);
        turn_on_tls(config_file, watcher, "", &files);
    });
    wait_until("the Sentinel sees the replicas replicate", FAILOVER_LIMIT, || {
        sentinel.knows(2, 1)
            && sentinel.replicas().iter().all(|it| it["master-link-status"] == "ok")
    });
    assert_refuse_plain_clients(&ports);

    let call = |args: &[&str]| call(&[watcher], &files, args).env("REDLOCK_RUN_SENTINEL", MASTER);
    assert_locks_survive(&["job"], call, || {
        let old = sentinel.master_port().expect("a master");
        servers[ports.iter().position(|port| *port == old).expect("a server")].kill();
        wait_until("a replica is the master", FAILOVER_LIMIT, || {
            sentinel.master_port().is_some_and(|port| port != old)
        });
    });
}

#[test]
fn in_a_cluster_every_port_needs_tls_and_a_failover_works() {
    let Some((files, cli)) = Certificates::make().zip(tools::find("redis-cli")) else { return };
    let ports = [(); 6].map(|()| free_cluster_port());
    let settings =
        "cluster-enabled yes\ncluster-node-timeout 3000\ncluster-replica-validity-factor 0";
    let mut servers = ports.map(|port| start_server(port, settings));
    let addresses = ports.map(|port| format!("127.0.0.1:{port}")).join(" ");
    let create = format!("--cluster create {addresses} --cluster-replicas 1 --cluster-yes");
    Run::of(cli, create.split(' ')).finish().any_output().expect_status(0);
    let wait_until_whole = |servers: &[ConfiguredServer]| {
        wait_until("the cluster is whole", FAILOVER_LIMIT, || {
            let is_ready = |server: &ConfiguredServer| {
                let nodes: String = server.redis.query(&["CLUSTER", "NODES"]);
                nodes.matches("slave ").count() == 3
                    && server.redis.query::<String>(&["CLUSTER", "INFO"]).contains("state:ok")
                    && (server.reports("role:master") || server.reports("master_link_status:up"))
            };
            servers.iter().all(is_ready)
        });
    };
    wait_until_whole(&servers);

    let text = section(ROTATION_PAGE, HEADING);
    restart_with_tls(&mut servers, &ports, command_in(&text, "tls-cluster"), &files);
    wait_until_whole(&servers);
    assert_refuse_plain_clients(&ports);

    // Each master has one of these keys.
    assert_locks_survive(
        &["a", "b", "c"],
        |args| call(&ports, &files, args),
        || {
            servers.iter_mut().find(|it| it.reports("role:master")).expect("a master").kill();
        },
    );
}
