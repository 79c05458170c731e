//! Follows the manual's steps for changing the CA, under a job. The master, its replica, the
//! Sentinel and the host all verify each other's certificates.

use std::fs;
use std::time::Duration;

use super::section;
use super::steps::{ROTATION_PAGE, code_in, command_in, words};
use crate::support::certificates::Certificates;
use crate::support::configured::ConfiguredServer;
use crate::support::flavour::Flavour;
use crate::support::jobs::KEY;
use crate::support::sentinels::{MASTER, Sentinel};
use crate::support::server::free_port;
use crate::support::{Client, JobDir, Run, wait_until};

/// Covers a Sentinel that has to wait ten seconds for its next report from each server.
const RECONNECT_LIMIT: Duration = Duration::from_secs(40);

/// The old CA and the new one. Each has signed the certificates `server` and `client`.
fn authorities() -> Option<[Certificates; 2]> {
    let (old, new) = (Certificates::make()?, Certificates::make()?);
    for (from, to) in [("itself.crt", "ca.crt"), ("itself.key", "ca.key")] {
        fs::copy(new.file(from), new.file(to)).expect("a copy");
    }
    for authority in [&old, &new] {
        authority.add("server", "P-256", "subjectAltName=IP:127.0.0.1");
        authority.add("client", "P-256", "extendedKeyUsage=clientAuth");
    }
    Some([old, new])
}

/// Makes `file` in `dir` trust exactly these `authorities`.
fn trust(dir: &JobDir, file: &str, authorities: &[&Certificates]) {
    let read = |it: &&Certificates| fs::read_to_string(it.file("ca.crt")).expect("a certificate");
    dir.script(file, &authorities.iter().map(read).collect::<String>());
}

/// Copies the certificate `name` and its key into `dir`.
fn install(dir: &JobDir, name: &str, authority: &Certificates) {
    for file in [format!("{name}.crt"), format!("{name}.key")] {
        fs::copy(authority.file(&file), dir.path().join(file)).expect("a copy");
    }
}

struct Deployment {
    /// The master, then its replica.
    servers: [ConfiguredServer; 2],
    sentinel: Sentinel,
    /// Holds the files of the host, the servers and the Sentinel.
    dir: JobDir,
}

impl Deployment {
    fn start(authority: &Certificates) -> Self {
        let dir = JobDir::new();
        trust(&dir, "host-ca.crt", &[authority]);
        trust(&dir, "server-ca.crt", &[authority]);
        install(&dir, "server", authority);
        install(&dir, "client", authority);
        let home = dir.path().display();
        let tls = |port: u16| {
            format!(
                "port 0\ntls-port {port}\ntls-replication yes\ntls-auth-clients yes\n\
                 tls-cert-file {home}/server.crt\ntls-key-file {home}/server.key\n\
                 tls-ca-cert-file {home}/server-ca.crt\n"
            )
        };
        let [master, replica, sentinel] = [(); 3].map(|()| free_port());
        let servers = [
            ConfiguredServer::start(&format!("{}repl-diskless-sync-delay 0\n", tls(master))),
            ConfiguredServer::start(&format!("{}replicaof 127.0.0.1 {master}\n", tls(replica))),
        ];
        wait_until("the replica is up", RECONNECT_LIMIT, || {
            servers[1].reports("master_link_status:up")
        });
        dir.script(
            "config",
            &format!(
                "REDLOCK_RUN_URL=rediss://127.0.0.1:{sentinel}\nREDLOCK_RUN_SENTINEL={MASTER}\n\
                 REDLOCK_RUN_CACERT={home}/host-ca.crt\nREDLOCK_RUN_CERT={home}/client.crt\n\
                 REDLOCK_RUN_CERT_KEY={home}/client.key\n"
            ),
        );
        let settings = format!(
            "{}bind 127.0.0.1\nunixsocket {home}/sentinel.sock\n\
             sentinel monitor {MASTER} 127.0.0.1 {master} 1\n",
            tls(sentinel)
        );
        let mut sentinel = Sentinel::start(dir.path(), ("127.0.0.1", sentinel), &settings, None);
        sentinel.redis = Client::new(format!("unix://{home}/sentinel.sock"), None);
        let deployment = Self { servers, sentinel, dir };
        deployment.wait_for_sentinel();
        deployment
    }

    fn wait_for_sentinel(&self) {
        wait_until("the Sentinel is ready", RECONNECT_LIMIT, || self.sentinel.knows(1, 1));
    }

    fn run(&self, args: &[&str]) -> Run {
        Run::without_url(args).env("REDLOCK_RUN_CONFIG", "config").in_dir(self.dir.path())
    }

    /// Does what the text of `step` says, and nothing that it omits.
    fn follow(&mut self, step: &str, [old, new]: &[Certificates; 2]) {
        let trusts_both = step.contains("Put both CAs");
        let removes_old = step.contains("Remove the old CA from the files of step 1");
        for (file, name) in [("host-ca.crt", "`--cacert`"), ("server-ca.crt", "`tls-ca-cert-file`")]
        {
            if trusts_both && step.contains(name) {
                trust(&self.dir, file, &[old, new]);
            } else if removes_old {
                trust(&self.dir, file, &[new]);
            }
        }
        if step.contains("Replace the certificate and key of every server and Sentinel") {
            install(&self.dir, "server", new);
        }
        if step.contains("Replace the `--cert` and `--cert-key` files") {
            install(&self.dir, "client", new);
        }
        if step.contains("Reload.") {
            self.reload();
        }
    }

    fn reload(&mut self) {
        let file = self.dir.path().join("server.crt").display().to_string();
        let text = section(ROTATION_PAGE, "Change the CA");
        let command = command_in(&text, "CONFIG SET").replace("FILE", &file);
        for server in &self.servers {
            server.redis.send(&words(&command));
        }
        self.sentinel.restart();
        self.wait_for_sentinel();
    }

    /// Closes all connections, and waits until the replica, the Sentinel and the holder are back.
    fn assert_all_reconnect(&self, step: &str) {
        let [master, replica] = [0, 1].map(|index| &self.servers[index].redis);
        let text = section(ROTATION_PAGE, "Change the CA");
        let kills: Vec<_> = code_in(&text).filter(|it| it.starts_with("CLIENT KILL")).collect();
        assert_eq!(kills.len(), 3, "normal, pubsub and replica connections");
        for server in [master, replica, &self.sentinel.redis] {
            for kill in &kills {
                server.send(&words(kill));
            }
        }
        let wait = |what: &str, condition: &mut dyn FnMut() -> bool| {
            wait_until(&format!("{what} after: {step}"), RECONNECT_LIMIT, condition);
        };
        wait("the replica is back", &mut || {
            master.query::<String>(&["INFO", "replication"]).contains("state=online")
        });
        for server in [master, replica] {
            wait("the Sentinel is back", &mut || {
                server.query::<String>(&["CLIENT", "LIST"]).contains("name=sentinel-")
            });
        }
        let mut left = master.pttl(KEY);
        wait("the lock is renewed", &mut || {
            let before = std::mem::replace(&mut left, master.pttl(KEY));
            assert!(left > 0, "the lock is gone after: {step}");
            left > before
        });
        let another_job = self.run(&["--wait", "20s", "-k", "another", "true"]);
        another_job.finish().any_output().expect_status(0);
    }
}

/// The text of each numbered step, on one line.
fn steps() -> Vec<String> {
    let text = section(ROTATION_PAGE, "Change the CA").replace("\n   ", " ");
    let is_step = |line: &&str| line.starts_with(|c: char| c.is_ascii_digit());
    text.lines().filter(is_step).map(str::to_owned).collect()
}

#[test]
#[ignore = "make test-slow"]
fn slow_a_job_survives_a_new_ca_with_a_replica_a_sentinel_and_client_certificates() {
    if !Flavour::Redis7.needed_to("reload its certificates under their old names") {
        return;
    }
    let Some(authorities) = authorities() else { return };
    let [old, new] = &authorities;
    let mut deployment = Deployment::start(old);
    let job = "echo $$; until [ -e done ]; do sleep 0.1; done";
    let mut holder = deployment.run(&["--ttl", "60s", "-k", KEY, "-c", job]).spawn();
    holder.job();
    for step in steps() {
        deployment.follow(&step, &authorities);
        deployment.assert_all_reconnect(&step);
    }
    deployment.dir.script("done", "");
    holder.finish().any_output().expect_status(0);
    assert!(!deployment.servers[0].redis.exists(KEY), "the lock is released");

    // The old CA is worthless in both directions.
    for (trusted, signer) in [(old, new), (new, old)] {
        trust(&deployment.dir, "host-ca.crt", &[trusted]);
        install(&deployment.dir, "client", signer);
        deployment.run(&["-k", KEY, "true"]).finish().any_output().expect_status(77);
    }
}
