//! `check` names each address without TLS in a setup that otherwise uses it, and keeps its exit code.
//!
//! Each test has its own network, so its ports are fixed: 70xx with TLS, and 71xx without.

use serde_json::Value;

use crate::support::certificates::Certificates;
use crate::support::configured::ConfiguredServer;
use crate::support::flavour::Flavour;
use crate::support::network::{self, Network};
use crate::support::sentinels::Sentinel;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, wait_until};

const PASSWORD: &str = "hunter2";

/// A host whose servers listen on loopback and on `address`.
struct Host {
    files: Certificates,
    address: String,
}

fn on_a_host(test: impl FnOnce(&Host)) {
    if !(network::possible() && Flavour::Redis6_2.needed_to("give a Sentinel users")) {
        return;
    }
    let Some(files) = Certificates::make() else { return };
    let network = Network::new(1);
    network.on(0, || test(&Host { files, address: network.address(0) }));
}

impl Host {
    fn settings(&self, number: u16) -> String {
        let [cert, key, ca] = ["ecdsa.crt", "ecdsa.key", "ca.crt"].map(|it| self.files.file(it));
        format!(
            "bind 127.0.0.1 {}\nprotected-mode no\nport 710{number}\ntls-port 700{number}\n\
             tls-cert-file {cert}\ntls-key-file {key}\ntls-ca-cert-file {ca}\ntls-auth-clients no\n\
             user jobs on >{PASSWORD} ~* +@all\n",
            self.address
        )
    }

    fn server(&self, number: u16, more: &str) -> ConfiguredServer {
        ConfiguredServer::start(&format!("{}appendonly yes\n{more}\n", self.settings(number)))
    }

    /// A cluster of one master and its replica.
    fn cluster(&self) -> [ConfiguredServer; 2] {
        let more =
            "cluster-enabled yes\ntls-cluster yes\ntls-replication yes\nrepl-diskless-sync-delay 0";
        let [master, replica] = [1, 2].map(|number| self.server(number, more));
        let slots = (0..16384).map(|slot| slot.to_string());
        let words: Vec<_> =
            ["CLUSTER".into(), "ADDSLOTS".into()].into_iter().chain(slots).collect();
        master.redis.query::<()>(&words);
        master.redis.send(&["CLUSTER", "MEET", "127.0.0.1", "7002"]);
        let id: String = master.redis.query(&["CLUSTER", "MYID"]);
        wait_until("the replica knows its master", SOON, || {
            replica.redis.try_query::<()>(&["CLUSTER", "REPLICATE", &id]).is_ok()
        });
        [master, replica]
    }

    fn sentinel(&self, dir: &JobDir, master_port: u16, more: &str) -> Sentinel {
        let settings =
            format!("{}{more}\nsentinel monitor m 127.0.0.1 {master_port} 1\n", self.settings(2));
        let sentinel = Sentinel::start(dir.path(), ("127.0.0.1", 7102), &settings, None);
        wait_until("the Sentinel is ready", SOON, || sentinel.knows(0, 1));
        sentinel
    }

    /// Runs `check`, and returns its exit code and the addresses in its `encryption` warnings.
    /// `HOST` stands for the host's address, and `LOGIN` for the user and password.
    #[track_caller]
    fn check(&self, urls: &str, options: &[&str]) -> (Option<i32>, String) {
        let urls =
            urls.replace("HOST", &self.address).replace("LOGIN", &format!("jobs:{PASSWORD}"));
        let mut run = Run::without_url([&["check", "--json", "--user", "jobs"], options].concat());
        if [&urls, &options.concat()].iter().any(|text| text.contains("rediss:")) {
            run = run.env("REDLOCK_RUN_CACERT", self.files.file("ca.crt"));
        }
        let run = run.env("REDLOCK_RUN_URL", urls).env("REDLOCK_RUN_PASSWORD", PASSWORD);
        let outcome = run.env("REDLOCK_RUN_TTL", "75s").finish();
        let text = outcome.stdout_text();
        outcome.check(!(outcome.stderr_text() + &text).contains(PASSWORD), "no password");
        let findings = text.lines().map(|line| line.parse::<Value>().expect("JSON"));
        let mut named = Vec::new();
        for finding in findings.filter(|finding| finding["about"] == "encryption") {
            let advises_tls = finding["hint"].to_string().contains("rediss://");
            outcome.check(finding["verdict"] == "warn" && advises_tls, "a warning with advice");
            named.push(finding["node"].as_str().expect("a node").replace(&self.address, "HOST"));
        }
        (outcome.code(), named.join(" "))
    }
}

#[test]
fn in_a_cluster_it_names_each_remote_address_without_tls_and_still_exits_with_0() {
    on_a_host(|host| {
        let servers = host.cluster();
        let check = |others: &str| host.check(&format!("rediss://127.0.0.1:7001 {others}"), &[]);
        for (others, named) in [
            ("rediss://127.0.0.1:7002", ""),
            ("HOST:7101 redis://LOGIN@HOST:7102", "HOST:7101 HOST:7102"),
            ("127.0.0.1:7101 localhost:7102", ""),
            (&servers[1].url(), ""),
        ] {
            // There are other warnings until the replica is ready, or if the first address is slow.
            wait_until(others, SOON, || check(others) == (Some(0), named.into()));
        }
    });
}

#[test]
fn an_independent_server_is_named_once_whether_or_not_it_grants_the_lock() {
    on_a_host(|host| {
        let _servers = [1, 2, 3].map(|number| host.server(number, ""));
        for last in ["HOST:7103", "HOST:7003"] {
            let urls = format!("rediss://127.0.0.1:7001 rediss://127.0.0.1:7002 {last}");
            assert_eq!(host.check(&urls, &[]), (Some(1), last.into()));
        }
    });
}

#[test]
fn a_sentinel_is_named_only_if_it_is_remote_and_gets_a_password_without_tls() {
    on_a_host(|host| {
        let (dir, _master) = (JobDir::new(), host.server(1, ""));
        let _sentinel = host.sentinel(&dir, 7001, "tls-replication yes");
        for (url, named) in [
            ("redis://LOGIN@HOST:7102", "HOST:7102"),
            ("redis://HOST:7102", ""),
            ("redis://LOGIN@127.0.0.1:7102", ""),
            ("rediss://LOGIN@127.0.0.1:7002", ""),
        ] {
            // The master has no replica, which causes exit code 1.
            let found = host.check(url, &["--sentinel", "rediss://m"]);
            assert_eq!(found, (Some(1), named.into()), "{url}");
        }
    });
}

#[test]
fn without_any_tls_only_the_servers_that_grant_the_lock_are_named() {
    on_a_host(|host| {
        let (dir, _servers) = (JobDir::new(), [1, 3].map(|number| host.server(number, "")));
        let _sentinel = host.sentinel(&dir, 7101, "");
        for (urls, options, named) in [
            ("HOST:7101", &[][..], "HOST:7101"),
            ("HOST:7101 HOST:7103 HOST:7104", &[], "HOST:7101 HOST:7103"),
            ("redis://LOGIN@HOST:7102", &["--sentinel", "m"], ""),
        ] {
            assert_eq!(host.check(urls, options), (Some(1), named.into()), "{urls}");
        }
    });
}
