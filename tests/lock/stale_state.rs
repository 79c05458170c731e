//! A server that has missed a request does not outvote the majority, and a late request does not
//! undo a release.

use std::time::Duration;

use nix::sys::signal::Signal::SIGTERM;

use crate::support::jobs::{Gate, KEY, SLEEPS};
use crate::support::wait::{SOON, stays};
use crate::support::{Mode, Proxy, Run, Running, Server, wait_until};

/// The first word of a shared lock.
const READERS: &str = "00000000-0000-0000-0000-000000000000";

/// Independent servers, each of which can also be reached through a proxy.
struct Nodes {
    proxies: Vec<Proxy>,
    servers: Vec<Server>,
}

impl Nodes {
    fn start(count: usize) -> Self {
        let servers: Vec<_> = (0..count).map(|_| Server::start()).collect();
        Self { proxies: servers.iter().map(Proxy::on_socket).collect(), servers }
    }

    fn run(&self, args: &[&str]) -> Run {
        let urls: Vec<_> = self.servers.iter().map(Server::url).collect();
        Run::without_url(args).env("REDLOCK_RUN_URL", urls.join(" "))
    }

    fn through_proxies(&self, args: &[&str]) -> Run {
        let urls: Vec<_> = self.proxies.iter().map(Proxy::url).collect();
        Run::without_url(args).env("REDLOCK_RUN_URL", urls.join(" "))
    }

    fn until_all_have_the_lock(&self) {
        wait_until("all nodes have the lock", SOON, || {
            self.servers.iter().all(|it| it.redis.exists(KEY))
        });
    }

    /// Starts a run with a sleeping job.
    fn hold(&self, options: &[&str], outer: &str) -> Running {
        let args = [&["--key", KEY], options, &["--", "sh", "-c", SLEEPS]].concat();
        let mut run = self.run(&args).env("REDLOCK_RUN_HELD", outer).spawn();
        run.job();
        self.until_all_have_the_lock();
        run
    }

    fn acquire(&self) -> String {
        let token =
            self.run(&["acquire", "--ttl", "1h", KEY]).finish().stdout_text().trim().to_owned();
        self.until_all_have_the_lock();
        token
    }

    fn release(&self, token: &str) {
        self.run(&["release", "--token", token, KEY]).finish().expect_status(0);
    }

    fn value(&self, node: usize) -> String {
        self.servers[node].redis.get(KEY).unwrap_or_default()
    }

    fn store(&self, node: usize, value: &str) {
        self.servers[node].redis.send(&["SET", KEY, value, "PX", "600000"]);
    }

    /// Starts a subcommand, lets it read the only node, calls `meanwhile`, and only then lets it
    /// have the reply.
    fn after_its_first_read<T>(
        &self,
        args: &[&str],
        meanwhile: impl FnOnce() -> T,
    ) -> (Running, T) {
        let reads = || self.servers[0].redis.calls("eval");
        let before = reads();
        self.proxies[0].set(Mode::HoldReplies);
        let run = self.through_proxies(args).spawn();
        wait_until("it has read the lock", SOON, || {
            self.proxies[0].seen().round_trips > 0 && reads() > before
        });
        let result = meanwhile();
        self.proxies[0].set(Mode::Pass);
        (run, result)
    }
}

fn millis(server: &Server) -> u64 {
    server.redis.query::<(u64, u64)>(&["TIME"]).0 * 1000
}

#[test]
fn an_old_request_to_stop_on_one_server_does_not_end_a_later_step() {
    let nodes = Nodes::start(3);
    let token = nodes.acquire();
    nodes.store(2, &nodes.value(2).replace('}', r#","stop":true}"#));
    let mut step = nodes.hold(&["--ttl", "3s"], &token);
    let renewals = || nodes.servers[2].redis.calls("pexpire");
    let before = renewals();
    wait_until("it has renewed twice", SOON, || renewals() > before + 1 || step.status().is_some());
    assert_eq!(step.stderr_so_far(), "");
    let status = nodes.run(&["status", "--json", KEY]).finish();
    status
        .stdout_contains(r#""state":"held""#)
        .stdout_contains(r#""stopping":false"#)
        .expect_status(0);
}

#[test]
fn a_nested_run_takes_a_lock_although_one_server_has_missed_the_release_of_its_outer_run() {
    let nodes = Nodes::start(3);
    let (token, old) = (nodes.acquire(), nodes.value(2));
    nodes.release(&token);
    nodes.store(2, &old);
    let run = nodes.run(&[
        "-k",
        KEY,
        "-w",
        "5s",
        "--",
        "sh",
        "-c",
        "test -n \"$REDLOCK_RUN_FENCING_TOKEN\"",
    ]);
    run.env("REDLOCK_RUN_HELD", &token).finish().expect_status(0);
    wait_until("it has left nothing on that server", SOON, || nodes.value(2) == old);
}

#[test]
fn a_renewal_that_arrives_after_the_end_of_its_step_adds_no_holder() {
    let nodes = Nodes::start(1);
    let (token, gate) = (nodes.acquire(), Gate::new(&nodes.servers[0]));
    let step = nodes.through_proxies(&["-k", KEY, "--ttl", "3s", "--", "sh", "-c", &gate.wait()]);
    let mut step = step.env("REDLOCK_RUN_HELD", &token).spawn();
    // A renewal is the only script with one key that ends with the TTL.
    let renewal = || {
        let (sent, mut parser) = (nodes.proxies[0].seen().requests, redis::Parser::new());
        let mut sent = sent.as_slice();
        std::iter::from_fn(|| {
            redis::from_redis_value::<Vec<String>>(parser.parse_value(&mut sent).ok()?).ok()
        })
        .find(|words| words.len() == 7 && words[2] == "1" && words[6] == "3000")
    };
    wait_until("the step has renewed its lease", SOON, || renewal().is_some());
    gate.open();
    step.finish().expect_status(0);
    nodes.servers[0].redis.query::<String>(&renewal().expect("a renewal"));
    nodes.release(&token);
    assert_eq!(nodes.value(0), "");
}

#[test]
fn a_step_joins_again_when_its_only_server_returns_to_the_time_before_the_step() {
    let nodes = Nodes::start(1);
    let (token, before) = (nodes.acquire(), nodes.value(0));
    let mut step = nodes.hold(&["--ttl", "3s"], &token);
    let joined = nodes.value(0);
    nodes.store(0, &before);
    wait_until("the step has joined again", SOON, || nodes.value(0) == joined);
    assert!(step.status().is_none());
}

#[test]
fn a_holder_cannot_outrun_release_force_by_restoring_one_server_after_the_other() {
    let nodes = Nodes::start(3);
    let holder = nodes.hold(&["--ttl", "3s"], "");
    wait_until("it listens for changes", SOON, || nodes.servers[2].redis.calls("hello") > 0);
    assert_release_force_outruns(holder, &nodes);
}

#[test]
fn a_token_step_cannot_outrun_release_force_either() {
    let nodes = Nodes::start(3);
    let token = nodes.acquire();
    let step = nodes.hold(&["--ttl", "3s", "--shared", "--token", &token], "");
    // A step restores the lock only once it is the last holder.
    nodes.release(&token);
    assert_release_force_outruns(step, &nodes);
}

/// The deletions arrive so far apart that `holder` restores each before the next.
fn assert_release_force_outruns(mut holder: Running, nodes: &Nodes) {
    nodes.proxies[1].set(Mode::DelayRequests(Duration::from_millis(1200)));
    nodes.proxies[2].set(Mode::DelayRequests(Duration::from_millis(2400)));
    let deletions = || nodes.servers[2].redis.calls("del");
    let before = deletions();
    let mut force =
        nodes.through_proxies(&["release", "--command-timeout", "9s", "--force", KEY]).spawn();
    wait_until("the last deletion has arrived", SOON, || deletions() > before);
    nodes.proxies.iter().for_each(|proxy| proxy.set(Mode::Pass));
    force.finish().stderr_contains("released lock ").expect_status(0);
    assert!(
        (0..3).filter(|node| !nodes.value(*node).is_empty()).count() < 2,
        "a majority has the lock"
    );
    holder.finish().any_output().expect_status(79);
}

#[test]
fn a_lock_that_is_kept_alive_is_restored_only_after_a_release_would_be_over() {
    let nodes = Nodes::start(3);
    let acquire =
        nodes.run(&["acquire", "--keep-alive", "--ttl", "1m", KEY]).env("REDLOCK_RUN_TTL", "5s");
    let mut acquire = acquire.spawn();
    let token = acquire.finish().stdout_text().trim().to_owned();
    nodes.until_all_have_the_lock();
    nodes.servers[0].redis.send(&["DEL", KEY]);
    stays("the server lacks the lock", Duration::from_secs(10), || nodes.value(0).is_empty());
    wait_until("the lock is restored", SOON, || nodes.value(0) == nodes.value(1));
    nodes.release(&token);
}

#[test]
fn a_tie_between_a_new_holder_and_an_old_one_is_no_answer() {
    let nodes = Nodes::start(3);
    let old = nodes.hold(&["--note", "an old run with a long note"], "");
    let value = nodes.value(2);
    super::waiters::end(old);
    wait_until("all nodes are free", SOON, || (0..3).all(|node| nodes.value(node).is_empty()));
    nodes.store(2, &value);
    let mut holder = nodes.hold(&[], "");
    nodes.proxies[0].set(Mode::Reset);
    for args in [&["status", KEY][..], &["release", "--force", KEY]] {
        nodes
            .through_proxies(args)
            .finish()
            .any_output()
            .stderr_contains("different holders")
            .expect_status(69);
    }
    let before = nodes.proxies[0].seen().connections;
    let mut stop = nodes.through_proxies(&["stop", KEY]).spawn();
    wait_until("stop has tried again", SOON, || nodes.proxies[0].seen().connections > before + 2);
    nodes.proxies[0].set(Mode::Pass);
    stop.finish().stderr_contains("job ended after").expect_status(0);
    holder.finish().any_output().expect_signal(SIGTERM);
}

/// Leaves `value` on the last of three servers, and makes the first one unreachable.
fn make_a_tie(nodes: &Nodes, value: &str) {
    nodes.store(2, value);
    nodes.proxies[0].set(Mode::Reset);
}

#[test]
fn two_different_pauses_are_no_tie() {
    let nodes = Nodes::start(3);
    let pause = |run: Run| run.finish().any_output().expect_status(0);
    pause(nodes.run(&["pause", "--for", "1h", "--note", "first", KEY]));
    nodes.until_all_have_the_lock();
    let first = nodes.value(2);
    pause(nodes.run(&["pause", "--for", "2h", "--note", "second", KEY]));
    wait_until("all nodes have the second pause", SOON, || {
        (0..3).all(|it| nodes.value(it).contains("second"))
    });
    make_a_tie(&nodes, &first);
    nodes
        .through_proxies(&["status", KEY])
        .finish()
        .any_output()
        .stdout_contains("held")
        .expect_status(0);
    pause(nodes.through_proxies(&["pause", "--for", "3h", KEY]));
}

#[test]
fn a_tie_at_one_lock_does_not_keep_release_and_resume_from_the_others() {
    let nodes = Nodes::start(3);
    let old_token = nodes.acquire();
    let old = nodes.value(2);
    nodes.release(&old_token);
    wait_until("all nodes are free", SOON, || (0..3).all(|node| nodes.value(node).is_empty()));
    let token = nodes
        .run(&["acquire", "--ttl", "1h", "--wait", "10s", KEY, "other"])
        .finish()
        .stdout_text();
    nodes.run(&["pause", "--for", "1h", "paused"]).finish().any_output().expect_status(0);
    make_a_tie(&nodes, &old);
    nodes
        .through_proxies(&["status", KEY])
        .finish()
        .any_output()
        .stdout_contains("unknown")
        .expect_status(69);
    let is_free = |key| !nodes.servers[1].redis.exists(key) && !nodes.servers[2].redis.exists(key);
    // `resume` fails in the end, because the pause may remain on the first server.
    let resumed = nodes.through_proxies(&["resume", KEY, "paused"]).finish();
    resumed.stderr_contains("resumed job 'paused'").expect_status(69);
    assert!(is_free("paused"));
    let released =
        nodes.through_proxies(&["release", "--token", token.trim(), KEY, "other"]).finish();
    released.expect_status(0);
    assert!(is_free("other") && nodes.value(1).is_empty());
}

#[test]
fn stop_ends_a_step_although_its_token_is_released_at_that_moment() {
    let nodes = Nodes::start(1);
    let token = nodes.acquire();
    let mut step = nodes.hold(&[], &token);
    let (mut stop, ()) = nodes.after_its_first_read(&["stop", KEY], || nodes.release(&token));
    stop.finish().stderr_contains("stop requested for the run using the token").expect_status(0);
    step.finish().any_output().expect_signal(SIGTERM);
}

#[test]
fn the_words_of_a_shared_or_paused_lock_give_nobody_a_right_to_it() {
    let nodes = Nodes::start(1);
    let refuses = |word: &str| {
        let writer = nodes.run(&["-nq", "-k", KEY, "true"]).env("REDLOCK_RUN_HELD", word);
        writer.finish().expect_status(75);
    };
    let reader = nodes.hold(&["--shared"], "");
    refuses(READERS);
    nodes
        .run(&["release", "--token", READERS, KEY])
        .finish()
        .stderr_contains("not held")
        .expect_status(79);
    super::waiters::end(reader);
    nodes.run(&["pause", KEY]).finish().any_output().expect_status(0);
    refuses(nodes.value(0).split('"').nth(3).expect("the token of the pause"));
}

#[test]
fn a_nested_reader_with_a_long_name_does_not_overfill_the_value() {
    let nodes = Nodes::start(1);
    let outer = "11111111-1111-4111-8111-111111111111";
    let start =
        format!(r#"{{"token":"{READERS} {outer}:{}:me,1,"#, millis(&nodes.servers[0]) + 600_000);
    let end = r#"","shared":true,"holder":"several runs","program":"--shared"}"#;
    let value = format!("{start}{}{end}", "x".repeat(64_990 - start.len() - end.len()));
    nodes.store(0, &value);
    let program = nodes.servers[0].dir().join("锁".repeat(64));
    std::os::unix::fs::symlink("/bin/true", &program).expect("a link");
    for (program, status) in [("/bin/true", 0), (program.to_str().expect("UTF-8"), 75)] {
        let reader = nodes.run(&["-nqs", "-k", KEY, program]).env("REDLOCK_RUN_HELD", outer);
        reader.finish().expect_status(status);
        assert_eq!(nodes.value(0), value);
    }
}

#[test]
fn the_entry_of_a_dead_pause_does_not_hide_that_of_a_live_one() {
    let nodes = Nodes::start(1);
    let (redis, now) = (&nodes.servers[0].redis, millis(&nodes.servers[0]));
    for (expiry, status) in [(now - 1000, 0), (now + 9000, 75)] {
        redis.send(&[
            "ZADD",
            "job:intent",
            "0",
            &format!(r#"{:020} {expiry} - {{"pause":true}}"#, 0),
        ]);
        redis.send(&["PEXPIRE", "job:intent", "10000"]);
        nodes.run(&["-nq", "-k", KEY, "true"]).finish().expect_status(status);
    }
}

#[test]
fn release_force_leaves_a_reader_alone_that_it_has_not_shown() {
    let nodes = Nodes::start(1);
    let mut shown = nodes.hold(&["--shared"], "");
    let (mut force, later) =
        nodes.after_its_first_read(&["release", "--force", KEY], || nodes.hold(&["--shared"], ""));
    force.finish().any_output().expect_status(0);
    assert!(nodes.value(0).contains(&format!(",{},", later.pid())), "{}", nodes.value(0));
    shown.finish().any_output().expect_status(79);
    super::waiters::end(later);
}

/// A release also goes out on a connection that was given up, so that it follows the attempt there.
#[test]
fn a_release_that_arrives_twice_is_not_taken_for_a_lost_lock() {
    let nodes = Nodes::start(3);
    let gate = Gate::new(&nodes.servers[0]);
    nodes.proxies[0].set(Mode::HoldReplies);
    let job = format!("echo $$; {}", gate.wait());
    let mut run =
        nodes.through_proxies(&["-k", KEY, "--ttl", "6s", "--", "sh", "-c", &job]).spawn();
    run.job();
    wait_until("it has given up its first connection", SOON, || {
        nodes.proxies[0].seen().connections > 1
    });
    nodes.proxies[0].set(Mode::Pass);
    let renewals = || nodes.servers[0].redis.calls("pexpire");
    let before = renewals();
    wait_until("it renews on another", SOON, || renewals() > before + 1);
    // Now the first server decides.
    nodes.store(2, "another tool");
    gate.open();
    run.finish().any_output().expect_status(0);
}
