//! A part of the answers is never taken for the whole, and an error is never read as "none".

use std::time::Duration;

use nix::sys::signal::Signal::SIGTERM;

use crate::support::flavour::Flavour;
use crate::support::jobs::{Gate, KEY, SLEEPS, holding};
use crate::support::wait::{SOON, stays};
use crate::support::{Mode, Outcome, Proxy, Run, Running, Server, wait_until};

struct Three {
    /// In front of the last server.
    proxy: Proxy,
    servers: Vec<Server>,
}

impl Three {
    fn start() -> Self {
        let servers: Vec<_> = (0..3).map(|_| Server::start()).collect();
        Self { proxy: Proxy::on_socket(&servers[2]), servers }
    }

    fn run(&self, args: &[&str]) -> Run {
        let urls =
            format!("{} {} {}", self.servers[0].url(), self.servers[1].url(), self.proxy.url());
        Run::without_url(args).env("REDLOCK_RUN_URL", urls)
    }

    /// Starts a run that will not renew its lease during the test, and waits until each node has
    /// its lock. A second script follows the grant, and would restore a key that the test deletes.
    fn hold(&self, script: &str) -> Running {
        let mut run = self.run(&["--key", KEY, "--ttl", "10m", "--", "sh", "-c", script]).spawn();
        run.job();
        wait_until("all nodes have the lock", SOON, || {
            self.servers.iter().all(|it| it.redis.calls("eval") >= 2 && it.redis.exists(KEY))
        });
        run
    }
}

fn run(server: &Server, args: &[&str]) -> Outcome {
    Run::on(server, args).finish()
}

fn token_of(outcome: Outcome) -> String {
    let token = outcome.stdout_text().trim_end().to_owned();
    outcome.any_output().expect_status(0);
    token
}

#[test]
fn a_slow_node_decides_that_the_lock_was_lost() {
    let three = Three::start();
    let gate = Gate::new(&three.servers[0]);
    let mut holder = three.hold(&format!("echo $$; {}", gate.wait()));
    three.servers[1..].iter().for_each(|server| server.redis.send(&["DEL", KEY]));
    three.proxy.set(Mode::Delay(Duration::from_millis(200)));
    gate.open();
    holder.finish().any_output().stderr_contains("lost").expect_status(79);
    three.run(&["status", KEY]).finish().stdout_contains("lost its lock").expect_status(1);
}

#[test]
fn a_run_says_when_the_node_that_would_decide_is_down() {
    let mut three = Three::start();
    let gate = Gate::new(&three.servers[0]);
    let mut holder = three.hold(&format!("echo $$; {}", gate.wait()));
    three.servers[1].redis.send(&["DEL", KEY]);
    three.servers[2].kill();
    gate.open();
    holder
        .finish()
        .any_output()
        .stderr_contains("cannot confirm that it was held")
        .expect_status(0);
}

#[test]
fn a_lock_is_held_although_only_one_of_its_nodes_has_the_stop_flag() {
    let three = Three::start();
    let _holder = three.hold(SLEEPS);
    three.servers[0].redis.send(&["DEL", KEY]);
    let flagged =
        three.servers[1].redis.get(KEY).expect("the lock").replace('}', ",\"stop\":true}");
    three.servers[1].redis.send(&["SET", KEY, &flagged, "KEEPTTL"]);
    three.run(&["status", KEY]).finish().stdout_contains("held").expect_status(0);
    three
        .run(&["stop", "-w", "0", KEY])
        .finish()
        .stderr_contains("is still running")
        .expect_status(75);
    three.servers[2].redis.send(&["SET", KEY, &flagged.replace(",\"stop\":true", ""), "KEEPTTL"]);
    three.run(&["release", "--force", KEY]).finish().any_output().expect_status(0);
    assert!(three.servers.iter().all(|server| !server.redis.exists(KEY)));
}

#[test]
fn a_slow_node_decides_that_the_lock_is_busy() {
    let mut three = Three::start();
    let _holder = three.hold(SLEEPS);
    three.servers[0].kill();
    three.proxy.set(Mode::Delay(Duration::from_millis(200)));
    three.run(&["-n", "--key", KEY, "true"]).finish().stderr_contains("held by").expect_status(75);
}

#[test]
fn a_failed_search_for_slots_is_not_taken_for_no_slots() {
    let server = Server::start();
    let line = ["--slots", "50", "--key", "import", "--", "sh", "-c", SLEEPS];
    let mut holder = Run::on(&server, line).env("REDLOCK_RUN_SLOT", "34").spawn();
    holder.job();
    let proxy = Proxy::on_socket(&server);
    proxy.refuse("SCAN", "LOADING Redis is loading the dataset in memory");
    // The slots of up to 100 names are probed one by one, without a search.
    let others: Vec<_> = (0..100).map(|number| format!("report{number}")).collect();
    let line = ["acquire", "-n", "--url", proxy.url(), "--ttl", "1h", "import"];
    let outcome =
        Run::on(&server, line.into_iter().chain(others.iter().map(String::as_str))).finish();
    outcome.stderr_contains("loading").expect_status(69);
    assert!(!server.redis.exists("import"));
}

#[test]
fn release_fails_if_the_same_names_free_fewer_locks_than_were_taken() {
    let server = Server::start();
    for key in ["prod-a", "prod-b", "prod-c"] {
        run(&server, &["--key", key, "true"]).expect_status(0);
    }
    let acquire = || token_of(run(&server, &["acquire", "-n", "--ttl", "1h", "prod-*"]));
    let token = acquire();
    server.redis.send(&["DEL", "prod-b"]);
    run(&server, &["release", "--token", &token, "prod-*"])
        .stderr_contains("2 of the 3")
        .expect_status(79);
    let token = acquire();
    run(&server, &["release", "--token", &token, "prod-[ab]*"])
        .stderr_contains("2 locks")
        .expect_status(0);
    run(&server, &["release", "--token", &token, "prod-c"]).expect_status(0);
}

#[test]
fn acquire_names_the_locks_that_it_leaves_and_the_line_that_frees_them() {
    let server = Server::start();
    let keys: Vec<_> = (1000..1015).map(|number| format!("job{number}")).collect();
    let proxy = Proxy::on_socket(&server);
    proxy.set(Mode::Delay(Duration::from_millis(80)));
    let line = ["acquire", "--url", proxy.url(), "-w", "20s", "--ttl", "1h"];
    let mut acquire =
        Run::on(&server, line.into_iter().chain(keys.iter().map(String::as_str))).spawn();
    wait_until("the first lock has its whole TTL", SOON, || server.redis.pttl("job1000") > 600_000);
    proxy.set(Mode::Reset);
    acquire.signal(SIGTERM);
    let outcome = acquire.finish();
    let stderr = outcome.stderr_text();
    outcome.stderr_contains("'job1000'").stderr_contains("may stay until").expect_signal(SIGTERM);
    let (_, line) = stderr.split_once("once Redis answers: ").expect("a line to paste");
    let pasted = Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url()).finish();
    pasted.any_output().expect_status(79);
    assert!(keys.iter().all(|key| server.redis.pttl(key) < 60_000), "no lock stays for its hour");
}

#[test]
fn acquire_names_the_token_of_an_attempt_whose_reply_was_lost() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.set(Mode::DropReplies);
    let outcome = run(&server, &["acquire", "-n", "--url", proxy.url(), "--ttl", "1h", KEY]);
    outcome.stderr_contains("redlock-run release --token ").expect_status(69);
}

#[test]
fn a_refusal_is_reported_and_not_the_wait_that_followed_it() {
    if !Flavour::Redis6_0.needed_to("have users") {
        return;
    }
    let server = Server::start();
    let _holder = holding(&server, &["--ttl", "10m"]);
    server.redis.send(&["SET", "b", "another tool's", "PX", "600000"]);
    let mut acquire = Run::on(&server, ["acquire", "--ttl", "1h", "-w", "60s", "a", "b"]).spawn();
    acquire.wait_for_stderr("waiting");
    let replica = Server::start();
    replica.redis.send(&["SET", KEY, &server.redis.get(KEY).expect("the lock")]);
    replica.redis.send(&["REPLICAOF", "127.0.0.1", "1"]);
    run(&replica, &["stop", "-w", "1s", KEY]).stderr_contains("READONLY").expect_status(69);
    // Only the lock that is taken already refuses its last step.
    server.redis.send(&["ACL", "SETUSER", "default", "resetkeys", "~b*", "~job*"]);
    server.redis.send(&["DEL", "b"]);
    acquire.finish().stderr_contains("no permission").expect_status(77);
}

#[test]
fn a_verb_that_may_wait_survives_an_outage_at_its_first_step() {
    let server = Server::start();
    run(&server, &["--key", "prod-a", "true"]).expect_status(0);
    let mut holder = holding(&server, &["--ttl", "3s"]);
    let proxy = Proxy::on_port(&server);
    proxy.set(Mode::Reset);
    let start = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", proxy.url()).spawn();
    let mut verbs =
        [start(&["acquire", "--wait", "10m", "--ttl", "1h", "prod-*"]), start(&["stop", KEY])];
    stays("both try again", Duration::from_secs(1), || {
        verbs.iter_mut().all(|verb| verb.status().is_none())
    });
    proxy.set(Mode::Pass);
    for verb in &mut verbs {
        verb.finish().any_output().expect_status(0);
    }
    holder.finish().any_output().expect_signal(SIGTERM);
}
