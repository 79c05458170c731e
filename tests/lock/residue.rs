//! Repeating a call does not make Redis grow outside its keys: in tracked entries, connections or
//! cached scripts.

use std::{fs, thread};

use nix::sys::signal::Signal::{self, SIGKILL, SIGTERM};

use crate::support::cluster::Cluster;
use crate::support::flavour::Flavour;
use crate::support::lanes::spawn_for_test;
use crate::support::sentinels::{MASTER, SentinelGroup};
use crate::support::wait::SOON;
use crate::support::{JobDir, Proxy, Run, Server, wait_until};

/// Each call is made with these lock names in turn.
const NAMES: [&str; 4] = ["same", "same", "new", "newer"];

/// Exits with the status that the test writes to the file `status`.
const JOB: &str = "echo $$; until [ -s status ]; do sleep 0.1; done; exit $(cat status)";

#[derive(Clone, Copy, Debug)]
enum End {
    /// The job exits with this status.
    Exit(i32),
    /// The wrapper gets this signal.
    Signal(Signal),
    /// This subcommand is called with the lock's name.
    Subcommand(&'static str),
    TimeLimit,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    /// A shell line that runs `job` under the lock `$K`.
    line: &'static str,
    /// How many of its processes subscribe to notifications.
    subscribers: usize,
    end: End,
    /// `None` if the call dies from a signal.
    status: Option<i32>,
    /// How many tracked entries may remain for each name. docs/reference/limits.md lists these cases.
    remainder: usize,
}

const fn holder(line: &'static str) -> Call {
    Call { line, subscribers: 1, end: End::Exit(0), status: Some(0), remainder: 0 }
}

const PLAIN: Call = holder("exec redlock-run -k $K sh job");

const HOLDERS: [Call; 12] = [
    PLAIN,
    holder("redlock-run --no-trace -k $K sh job"),
    holder("REDLOCK_RUN_SLOT=2 redlock-run --slots 2 -k $K sh job"),
    holder("redlock-run --newest 7 -k $K sh job"),
    holder("redlock-run --rerun --schedule @yearly -k $K sh job"),
    holder("redlock-run --rerun --once-per 1d -k $K sh job"),
    holder("redlock-run --standby -k $K sh job"),
    holder(
        "redlock-run check $K >&2; redlock-run pause $K >&2 && redlock-run resume $K &&
         redlock-run -k $K sh job",
    ),
    Call { subscribers: 2, ..holder("redlock-run -k $K redlock-run -k $K sh job") },
    Call { subscribers: 0, ..holder("redlock-run --shared -k $K sh job") },
    holder(
        "t=$(redlock-run acquire --ttl 1h $K) && redlock-run --token $t -k $K sh job &&
         redlock-run release --token $t $K",
    ),
    Call {
        remainder: 1,
        ..holder(
            "t=$(redlock-run acquire --ttl 1h --keep-alive $K) && sh job &&
             redlock-run release --token $t $K",
        )
    },
];

const ENDS: [Call; 7] = [
    Call { end: End::Exit(3), status: Some(3), ..PLAIN },
    Call { end: End::Signal(SIGTERM), status: None, ..PLAIN },
    Call { end: End::Signal(SIGKILL), status: None, ..PLAIN },
    Call { end: End::Subcommand("stop"), status: None, ..PLAIN },
    Call { end: End::Subcommand("stop --force"), status: None, ..PLAIN },
    Call { end: End::Subcommand("release --force"), status: Some(79), remainder: 1, ..PLAIN },
    Call {
        end: End::TimeLimit,
        status: Some(124),
        ..holder("redlock-run --time-limit 5s -k $K sh job")
    },
];

/// A host, and the servers that it uses.
struct Site<'a> {
    servers: &'a [Server],
    /// How many of the servers grant each lock.
    copies: usize,
    urls: String,
    sentinel_master: Option<&'a str>,
}

impl<'a> Site<'a> {
    fn new(servers: &'a [Server]) -> Self {
        let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
        Self { servers, copies: servers.len(), urls, sentinel_master: None }
    }

    fn sh(&self, line: &str, name: &str) -> Run {
        Run::of("sh", ["-c", line])
            .env("K", name)
            .env("REDLOCK_RUN_URL", &self.urls)
            .env("REDLOCK_RUN_SENTINEL", self.sentinel_master.unwrap_or_default())
            // A run subscribes with its first renewal.
            .env("REDLOCK_RUN_TTL", "6s")
    }

    /// The sum of a field of INFO over all servers.
    fn total(&self, field: &str) -> usize {
        let value = |server: &Server| {
            server.redis.query::<redis::InfoDict>(&["INFO"]).get::<usize>(field).expect(field)
        };
        self.servers.iter().map(value).sum()
    }

    /// Whether a server has a client other than the Sentinels, its replicas and this query.
    fn has_connections(&self) -> bool {
        self.servers.iter().any(|server| {
            let clients: String = server.redis.query(&["CLIENT", "LIST", "TYPE", "normal"]);
            clients.lines().filter(|client| !client.contains("name=sentinel-")).count() > 1
        })
    }

    fn make(&self, call: Call, name: &str) {
        let dir = JobDir::new();
        dir.script("job", JOB);
        let mut run = self.sh(call.line, name).in_dir(dir.path()).spawn();
        wait_until(&format!("{call:?} has started and subscribed"), SOON, || {
            !run.stdout_so_far().is_empty()
                && self.total("tracking_clients") == call.subscribers * self.copies
        });
        if call.subscribers == 0 {
            let scripts = self.servers[0].redis.calls("eval");
            wait_until("the lock is renewed", SOON, || {
                self.servers[0].redis.calls("eval") > scripts
            });
        }
        match call.end {
            End::Exit(status) => {
                fs::write(dir.path().join("status"), status.to_string()).expect("a file");
            }
            End::Signal(signal) => run.signal(signal),
            End::Subcommand(words) => {
                self.sh(&format!("redlock-run {words} $K"), name)
                    .finish()
                    .any_output()
                    .expect_status(0);
            }
            End::TimeLimit => {}
        }
        let outcome = run.finish();
        outcome.check(outcome.code() == call.status, &format!("the status of {call:?}"));
        wait_until(&format!("{call:?} has left no process or connection"), SOON, || {
            run.processes().is_empty() && !self.has_connections()
        });
    }

    fn assert_no_growth(&self, call: Call) {
        if !Flavour::Redis6_0.needed_to("track keys") {
            return;
        }
        let mut scripts = Vec::new();
        for (repeat, name) in NAMES.into_iter().enumerate() {
            self.make(call, name);
            let (entries, names) = (self.total("tracking_total_items"), repeat.max(1));
            assert!(entries <= call.remainder * names, "{entries} tracked entries after {call:?}");
            scripts.push(self.total("number_of_cached_scripts"));
        }
        // Any one call may be the first to need a script, such as that of a repair.
        let keeps_growing = scripts[1..].is_sorted_by(|before, after| before < after);
        assert!(!keeps_growing, "{scripts:?} cached scripts after {call:?}");
    }
}

/// The calls mostly wait, so they run at once, each on its own server.
fn assert_no_growth_on_one_server(calls: &[Call]) {
    let servers: Vec<_> = calls.iter().map(|_| [Server::start()]).collect();
    thread::scope(|scope| {
        for (call, server) in calls.iter().zip(&servers) {
            spawn_for_test(scope, || Site::new(server).assert_no_growth(*call));
        }
    });
}

#[test]
fn no_kind_of_holder_makes_redis_grow() {
    assert_no_growth_on_one_server(&HOLDERS);
}

#[test]
fn no_way_to_end_makes_redis_grow() {
    assert_no_growth_on_one_server(&ENDS);
}

#[test]
fn a_run_leaves_nothing_on_three_servers() {
    Site::new(&[(); 3].map(|()| Server::start())).assert_no_growth(PLAIN);
}

#[test]
fn a_run_leaves_nothing_with_sentinel() {
    let group = SentinelGroup::start(1, None, None);
    Site { servers: &group.servers, copies: 1, urls: group.urls(), sentinel_master: Some(MASTER) }
        .assert_no_growth(PLAIN);
}

#[test]
fn a_run_leaves_nothing_in_a_cluster() {
    // A stall must not make the masters give each other up.
    let cluster = Cluster::start_with(0, &["--cluster-node-timeout", "600000"]);
    Site { copies: 1, urls: cluster.url(0), ..Site::new(&cluster.servers) }.assert_no_growth(PLAIN);
}

/// Redis then tracks the keys, although it cannot send notifications.
#[test]
fn a_run_leaves_nothing_if_hello_is_refused() {
    let servers = [Server::start()];
    let proxy = Proxy::on_socket(&servers[0]);
    proxy.refuse("HELLO", "ERR unknown command");
    Site { urls: proxy.url().to_owned(), ..Site::new(&servers) }.assert_no_growth(PLAIN);
}
