//! Independent servers, each behind a link of its own.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::support::certificates::Certificates;
use crate::support::jobs::KEY;
use crate::support::links::{Link, Links, SERVER_ADDRESS};
use crate::support::{Outcome, Run, Running, Server, skip, stalls};

/// A packet that a process has sent before its exit arrives within this time.
const DELIVERY_TIME: Duration = Duration::from_secs(3);

/// No call of these tests has a deadline further away, so later stalls explain nothing.
const LONGEST_TIME_LIMIT: Duration = Duration::from_secs(3);

/// The most distant login leaves this much of its timeout, so shorter stalls explain no miss.
pub(super) const SPARE_TIME: Duration = Duration::from_millis(400);

#[derive(Clone, Copy)]
pub(super) enum Access {
    Plain,
    TlsAndPassword,
}

pub(super) struct Regions {
    pub(super) servers: Vec<Server>,
    pub(super) links: Links,
    urls: Vec<String>,
    certificates: Option<Certificates>,
    last_call_at: Cell<Instant>,
}

impl Regions {
    /// Runs `test` with one server for each round trip, which is in milliseconds. The test returns
    /// `None` if it was skipped.
    pub(super) fn run(
        access: Access,
        round_trips: &[u64],
        test: impl FnOnce(Self) -> Option<()> + Send,
    ) {
        Links::run(|links| {
            Self::start(links, access, round_trips).and_then(test);
        });
    }

    fn start(links: Links, access: Access, round_trips: &[u64]) -> Option<Self> {
        let addresses: Vec<_> = (0..round_trips.len()).map(Links::address).collect();
        let certificates = match access {
            Access::Plain => None,
            Access::TlsAndPassword => Some(Certificates::make()?),
        };
        if let Some(certificates) = &certificates {
            let names = format!("subjectAltName=IP:{}", addresses.join(",IP:"));
            certificates.add("regions", "P-256", &names);
        }
        let (servers, urls) =
            addresses.iter().map(|address| start_server(address, certificates.as_ref())).unzip();
        let regions =
            Self { servers, links, urls, certificates, last_call_at: Instant::now().into() };
        regions.set_round_trips(round_trips);
        Some(regions)
    }

    pub(super) fn set_round_trips(&self, millis: &[u64]) {
        let links = millis.iter().map(|millis| Link::RoundTrip(Duration::from_millis(*millis)));
        self.links.set(&links.collect::<Vec<_>>());
    }

    /// Makes the last link drop all packets, and all others fast. Forgets the last server.
    pub(super) fn cut_off_last_server(&mut self) -> Server {
        let last = self.servers.pop().expect("a server");
        let mut links = vec![Link::RoundTrip(Duration::from_millis(1)); self.servers.len()];
        links.push(Link::DropsPackets);
        self.links.set(&links);
        last
    }

    /// Starts `run`, whose calls use the links.
    pub(super) fn start_run(&self, run: Run) -> Running {
        let mut run = run.env("REDLOCK_RUN_URL", self.urls.join(" "));
        if let Some(certificates) = &self.certificates {
            run = run.env("REDLOCK_RUN_CACERT", certificates.file("ca.crt"));
        }
        self.last_call_at.set(Instant::now());
        run.spawn()
    }

    /// A call that uses the links. Its arguments are the words of `line`, and then `more`.
    pub(super) fn spawn_with(&self, line: &str, more: &[&str]) -> Running {
        self.start_run(Run::without_url(line.split_whitespace().chain(more.iter().copied())))
    }

    pub(super) fn spawn(&self, line: &str) -> Running {
        self.spawn_with(line, &[])
    }

    #[track_caller]
    pub(super) fn call(&self, line: &str) -> Outcome {
        self.spawn(line).finish()
    }

    /// Takes the lock on all servers, and returns its token.
    #[track_caller]
    pub(super) fn acquire_everywhere(&self) -> Option<String> {
        let token = token_of(call_directly(&self.servers, "acquire -w 20s --ttl 1h job"));
        self.expect_everywhere(&token)?;
        Some(token)
    }

    #[track_caller]
    pub(super) fn expect_everywhere(&self, token: &str) -> Option<()> {
        self.expect("only this token", |server| tokens(server) == [token])
    }

    #[track_caller]
    pub(super) fn expect_no_lock(&self) -> Option<()> {
        self.expect("no lock", |server| tokens(server).is_empty())
    }

    /// Returns `outcome` if the last call has reached its `goal`. Otherwise the test fails, or is
    /// reported as skipped if the machine has stalled for longer than the call could `spare`.
    #[track_caller]
    pub(super) fn expect_goal(
        &self,
        outcome: Outcome,
        goal: &str,
        spare: Duration,
        is_reached: impl FnOnce(&Outcome) -> bool,
    ) -> Option<Outcome> {
        if is_reached(&outcome) {
            return Some(outcome);
        }
        stalls::await_probes();
        let stalled = stalls::most_within(LONGEST_TIME_LIMIT, self.last_call_at.get());
        outcome.check(stalled > spare, goal);
        let _ = outcome.any_output();
        skip(stalls::TOO_SLOW);
        None
    }

    /// Asserts that the last call leaves `what` on every server. If stalls can have made that call
    /// time out, reports the test as skipped instead.
    #[track_caller]
    fn expect(&self, what: &str, holds: impl Fn(&Server) -> bool) -> Option<()> {
        let (until, stalled) =
            (Instant::now() + DELIVERY_TIME, stalls::since(self.last_call_at.get()));
        while !self.servers.iter().all(&holds) {
            if Instant::now() >= until {
                let found: Vec<_> = self.servers.iter().map(tokens).collect();
                let stalled = stalled.max(stalls::longest_since(self.last_call_at.get()));
                assert!(stalled > SPARE_TIME, "expected {what} on every server: {found:?}");
                skip(stalls::TOO_SLOW);
                return None;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Some(())
    }
}

/// Returns the server with its URL.
fn start_server(address: &str, certificates: Option<&Certificates>) -> (Server, String) {
    let args = ["--bind", SERVER_ADDRESS, "--protected-mode", "no"];
    let Some(certificates) = certificates else {
        let server = Server::start_on_port(&args);
        let url = format!("redis://{address}:{}", server.port());
        return (server, url);
    };
    let (server, url) = certificates.server("regions", &args);
    server.redis.send(&["ACL", "SETUSER", "jobs", "on", ">pw", "~*", "+@all"]);
    (server, url.replace("127.0.0.1", &format!("jobs:pw@{address}")))
}

/// A call that reaches only `servers`, and without any delay.
#[track_caller]
pub(super) fn call_directly(servers: &[Server], line: &str) -> Outcome {
    let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
    Run::without_url(line.split_whitespace()).env("REDLOCK_RUN_URL", urls).finish()
}

#[track_caller]
pub(super) fn token_of(acquired: Outcome) -> String {
    let token = acquired.stdout_text().trim().to_owned();
    acquired.any_output().expect_status(0);
    token
}

/// The tokens that hold the lock on `server`.
pub(super) fn tokens(server: &Server) -> Vec<String> {
    tokens_at(server, KEY)
}

pub(super) fn tokens_at(server: &Server, key: &str) -> Vec<String> {
    let Some(value) = server.redis.get(key) else { return Vec::new() };
    let value: serde_json::Value = serde_json::from_str(&value).expect("a lock");
    value["token"].as_str().expect("tokens").split(' ').map(Into::into).collect()
}
