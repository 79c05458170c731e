//! Each state in which Redis refuses requests, in each phase of a run: acquisition, renewal and
//! release.

use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use super::faults::refused;
use crate::support::flavour::{Flavour, is_6_2_6_which};
use crate::support::jobs::{Gate, KEY, sh};
use crate::support::server;
use crate::support::wait::SOON;
use crate::support::{Server, wait_until};

/// A state in which a server refuses requests.
struct Refusal {
    /// Part of the expected error message.
    message: &'static str,
    /// The exit status of a run that cannot acquire the lock.
    status: i32,
    /// Commands that cause the state, written as for redis-cli. The last one may block until the
    /// state ends.
    begin: &'static [&'static str],
    /// Commands that end the state.
    end: &'static [&'static str],
}

/// Closes the runs' connections, so that they have to log in again.
const DISCONNECT_RUNS: &str = "CLIENT KILL USER default";

/// The test logs in as a separate user, so that it can still end each state.
const ADMIN_LOGIN: &str = "AUTH administrator x";

impl Refusal {
    fn check_each_phase(&self, server: &Server) {
        server.redis.send(&["ACL", "SETUSER", "administrator", "on", ">x", "~*", "+@all"]);
        let mut admin = UnixStream::connect(server.socket()).expect("a connection");
        let mut send = |lines: &[&str]| send_commands(&mut admin, lines);
        send(&[ADMIN_LOGIN]);

        let connection = self.begin(server);
        let wait: &[&str] = if self.status == 69 { &["-n"] } else { &["-w", "60s"] };
        let outcome = sh(server, wait, "echo ran").finish().within(Duration::from_secs(10));
        refused(outcome, self.status, self.message);
        let waiter = (self.status == 69).then(|| {
            let mut waiter = sh(server, &["-v", "-w", "60s"], "true").spawn();
            waiter.wait_for_stderr(self.message);
            waiter
        });
        send(self.end);
        drop(connection);
        if let Some(mut waiter) = waiter {
            waiter.finish().any_output().expect_status(0);
        }
        wait_until("the server accepts requests and the lock is free", SOON, || {
            server.redis.try_query::<bool>(&["EXISTS", KEY]) == Ok(false)
        });

        let gate = Gate::new(server);
        let script = format!("trap 'echo noticed' TERM; echo $$; {}", gate.wait());
        let mut run = sh(server, &["--ttl", "6s"], &script).spawn();
        run.job();
        let connection = self.begin(server);
        run.wait_for_stderr("cannot renew lock 'job'");
        run.wait_for_stderr(self.message);
        send(self.end);
        drop(connection);
        let ttl_ms = || server.redis.try_query::<i64>(&["PTTL", KEY]).unwrap_or_default();
        wait_until("the lease is renewed", SOON, || ttl_ms() > 5000);

        let _connection = self.begin(server);
        gate.open();
        let outcome = run.finish();
        outcome.check(outcome.stdout_text().lines().count() == 1, "no TERM for the job");
        outcome
            .any_output()
            .stderr_contains("could not confirm the release of lock 'job'")
            .expect_status(0);
        send(self.end);
    }

    /// Puts the server into this state. Keep the returned connection open until the state ends.
    fn begin(&self, server: &Server) -> UnixStream {
        let mut connection = UnixStream::connect(server.socket()).expect("a connection");
        send_commands(&mut connection, &[&[ADMIN_LOGIN], self.begin].concat());
        let write = ["EVAL", "return redis.call('SET', KEYS[1], '', 'PX', '1')", "1", "probe"];
        wait_until("the server refuses writes", SOON, || {
            server.redis.try_query::<redis::Value>(&write).is_err()
        });
        connection
    }
}

/// Sends lines without waiting for their replies.
fn send_commands(server: &mut UnixStream, lines: &[&str]) {
    let lines = lines.join("\r\n") + "\r\n";
    server.write_all(lines.as_bytes()).expect("an open connection");
}

#[test]
fn a_demoted_master_is_reported_in_each_phase() {
    let begin = &["REPLICAOF 127.0.0.1 1"];
    Refusal { message: "READONLY", status: 69, begin, end: &["REPLICAOF NO ONE"] }
        .check_each_phase(&Server::start());
}

#[test]
fn a_replica_without_its_master_is_reported_in_each_phase() {
    let begin = &["CONFIG SET replica-serve-stale-data no", "REPLICAOF 127.0.0.1 1"];
    Refusal { message: "MASTERDOWN", status: 69, begin, end: &["REPLICAOF NO ONE"] }
        .check_each_phase(&Server::start());
}

#[test]
fn a_lack_of_replicas_is_reported_in_each_phase() {
    if !Flavour::Redis6_2.needed_to("apply min-replicas-to-write to scripts")
        || is_6_2_6_which("ignores min-replicas-to-write in scripts")
    {
        return;
    }
    let begin = &["CONFIG SET min-replicas-to-write 1"];
    Refusal {
        message: "NOREPLICAS",
        status: 69,
        begin,
        end: &["CONFIG SET min-replicas-to-write 0"],
    }
    .check_each_phase(&Server::start());
}

/// The snapshot fails because files cannot be created in /proc.
#[test]
fn a_failed_snapshot_is_reported_in_each_phase() {
    if !server::has("refuse what a script writes after a failed snapshot") {
        return;
    }
    let begin = &["CONFIG SET dir /proc", "CONFIG SET save \"3600 1\"", "BGSAVE"];
    Refusal { message: "MISCONF", status: 69, begin, end: &["CONFIG SET save \"\""] }
        .check_each_phase(&Server::start_with_debug(&[]));
}

#[test]
fn a_server_busy_with_a_script_is_reported_in_each_phase() {
    let begin = &["CONFIG SET lua-time-limit 50", "EVAL \"while true do end\" 0"];
    Refusal { message: "BUSY", status: 69, begin, end: &["SCRIPT KILL"] }
        .check_each_phase(&Server::start());
}

#[test]
fn a_loading_server_is_reported_in_each_phase() {
    if !server::has("load slowly") {
        return;
    }
    let begin = &["DEBUG POPULATE 20000", "CONFIG SET key-load-delay 1000", "DEBUG RELOAD"];
    let server = Server::start_with_debug(&["--loading-process-events-interval-bytes", "1024"]);
    Refusal { message: "LOADING", status: 69, begin, end: &["CONFIG SET key-load-delay 0"] }
        .check_each_phase(&server);
}

#[test]
fn an_unassigned_hash_slot_is_reported_in_each_phase() {
    let server = Server::start_on_port(&["--cluster-enabled", "yes"]);
    let slots: Vec<String> = (0..16384).map(|slot| slot.to_string()).collect();
    let command: Vec<&str> =
        ["CLUSTER", "ADDSLOTS"].into_iter().chain(slots.iter().map(String::as_str)).collect();
    server.redis.send(&command);
    wait_until("the cluster is up", SOON, || {
        server.redis.try_query::<bool>(&["EXISTS", KEY]).is_ok()
    });
    let (begin, end) = (&["CLUSTER DELSLOTS 2906"], &["CLUSTER ADDSLOTS 2906"]);
    Refusal { message: "CLUSTERDOWN", status: 69, begin, end }.check_each_phase(&server);
}

#[test]
fn the_client_limit_is_reported_in_each_phase() {
    let begin = &["CONFIG SET maxclients 1", DISCONNECT_RUNS];
    Refusal {
        message: "max number of clients",
        status: 69,
        begin,
        end: &["CONFIG SET maxclients 1000"],
    }
    .check_each_phase(&Server::start());
}

#[test]
fn a_missing_password_is_reported_in_each_phase() {
    let begin = &["ACL SETUSER default resetpass >other", DISCONNECT_RUNS];
    Refusal { message: "authentication", status: 77, begin, end: &["ACL SETUSER default nopass"] }
        .check_each_phase(&Server::start());
}

#[test]
fn a_revoked_permission_is_reported_in_each_phase() {
    let begin = &["ACL SETUSER default -eval"];
    Refusal { message: "eval", status: 77, begin, end: &["ACL SETUSER default +eval"] }
        .check_each_phase(&Server::start());
}
