//! A lock on a majority of independent servers.

use std::time::{Duration, Instant, SystemTime};

use nix::sys::signal::Signal::SIGTERM;

use crate::support::flavour::Flavour;
use crate::support::jobs::{Gate, IGNORES_TERM, KEY, SLEEPS, WOKEN_WITHIN, await_new_wait};
use crate::support::lease::assert_dead_with_margin;
use crate::support::stalls;
use crate::support::wait::SOON;
use crate::support::{Mode, Outcome, Proxy, Run, Server, in_parallel, trials, wait_until};

fn servers(count: usize) -> Vec<Server> {
    (0..count).map(|_| Server::start_on_port(&[])).collect()
}

fn urls(servers: &[Server]) -> String {
    servers.iter().map(Server::tcp_url).collect::<Vec<_>>().join(" ")
}

/// `redlock-run --key job OPTIONS -- sh -c SCRIPT` on these addresses.
fn run_on(urls: &str, options: &[&str], script: &str) -> Run {
    let job = ["--", "sh", "-c", script];
    Run::without_url(["--key", KEY].iter().chain(options).chain(&job)).env("REDLOCK_RUN_URL", urls)
}

fn nodes_with_lock(servers: &[Server]) -> usize {
    servers.iter().filter(|server| server.redis.exists(KEY)).count()
}

#[test]
fn the_lock_is_acquired_and_released_on_every_node() {
    let servers = servers(3);
    let options: Vec<String> =
        servers.iter().flat_map(|server| ["--url".into(), server.tcp_url()]).collect();
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let mut run = run_on("redis://127.0.0.1:1", &options, SLEEPS).spawn();
    run.job();
    wait_until("all nodes have the lock", SOON, || nodes_with_lock(&servers) == 3);
    let values: Vec<_> = servers.iter().map(|server| server.redis.get(KEY)).collect();
    assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
    run_on(&urls(&servers), &["-n"], "true").finish().stderr_contains("held by").expect_status(75);
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
    wait_until("no node has the lock", SOON, || nodes_with_lock(&servers) == 0);
}

/// How a node of the minority fails.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    Stopped,
    /// Replies one byte at a time.
    Trickling,
    WrongPassword,
}

#[test]
fn a_failing_minority_does_not_affect_the_run() {
    let faults = [Fault::Killed, Fault::Stopped, Fault::Trickling, Fault::WrongPassword];
    in_parallel(8, |number| {
        let (count, fault) = ([3, 5][number as usize % 2], faults[number as usize / 2]);
        let mut servers = servers(count);
        let healthy = count / 2 + 1;
        let proxies: Vec<_> = servers[healthy..].iter().map(Proxy::on_port).collect();
        let faulty_urls = proxies.iter().map(|proxy| proxy.url().to_owned()).collect::<Vec<_>>();
        for (server, proxy) in servers[healthy..].iter_mut().zip(&proxies) {
            match fault {
                Fault::Killed => server.kill(),
                Fault::Stopped => server.pause(),
                Fault::Trickling => proxy.set(Mode::Trickle(Duration::from_millis(200))),
                Fault::WrongPassword => {
                    server.redis.send(&["CONFIG", "SET", "requirepass", "S3cret"]);
                }
            }
        }
        let all_urls = format!("{} {}", urls(&servers[..healthy]), faulty_urls.join(" "));
        // The job runs long enough to need a renewal.
        let outcome = run_on(&all_urls, &["-n", "--ttl", "2s"], "sleep 1; echo ran").finish();
        outcome.stdout("ran\n").within(Duration::from_millis(2500)).expect_status(0);
        assert_eq!(nodes_with_lock(&servers[..healthy]), 0, "{fault:?} of {count}");
        if let Fault::Stopped = fault {
            servers[healthy..].iter().for_each(Server::resume);
            let what = "the resumed nodes have executed their buffered requests";
            wait_until(what, SOON, || nodes_with_lock(&servers[healthy..]) == 0);
        }
    });
}

#[test]
fn the_lock_is_restored_on_a_node_that_restarts_empty() {
    let mut servers = servers(3);
    let mut run = run_on(&urls(&servers), &["--ttl", "3s"], SLEEPS).spawn();
    run.job();
    wait_until("all nodes have the lock", SOON, || nodes_with_lock(&servers) == 3);
    for server in &mut servers {
        server.kill();
        server.start_again();
        wait_until("the lock is restored", SOON, || server.redis.exists(KEY));
    }
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
    assert_eq!(nodes_with_lock(&servers), 0);
}

#[test]
fn a_lock_that_is_gone_from_a_majority_is_lost() {
    let servers = servers(3);
    let mut run = run_on(
        &urls(&servers),
        &["--ttl", "4s"],
        "trap 'exit 0' TERM; echo $$; while :; do sleep 0.05; done",
    )
    .spawn();
    run.job();
    wait_until("all nodes have the lock", SOON, || nodes_with_lock(&servers) == 3);
    for server in &servers[1..] {
        server.redis.send(&["SET", KEY, "another's", "PX", "60000"]);
    }
    let outcome = run.finish();
    outcome.any_output().expect_status(79);
    for server in &servers[1..] {
        assert_eq!(server.redis.get(KEY).as_deref(), Some("another's"));
    }
}

/// The job ignores TERM. The nodes are paused, so requests hang instead of failing at once.
#[test]
fn without_a_majority_the_job_is_dead_before_its_lease_ends() {
    in_parallel(trials(3), |trial| {
        let servers = servers(3);
        let mut run = run_on(&urls(&servers), &["--ttl", "2s"], IGNORES_TERM).spawn();
        let job = run.job();
        // Each trial picks a different moment between two renewals.
        std::thread::sleep(Duration::from_millis(u64::from(trial % 10) * 70));
        let stopped_at = SystemTime::now();
        servers[1..].iter().for_each(Server::pause);
        // Even a renewal in flight was sent before the pause, so its lease ends within 2 s.
        let end = stopped_at + Duration::from_secs(2);
        // KILL is due earlier by a drift of 22 ms and a margin of 50 ms.
        assert_dead_with_margin(end, Duration::from_millis(72), &[job]);
        run.finish().any_output().expect_status(79);
    });
}

#[test]
fn too_few_nodes_exit_69_and_report_each_nodes_error() {
    let mut servers = servers(3);
    servers[1].kill();
    servers[2].pause();
    let all_urls = urls(&servers);
    let (refused, silent) = (servers[1].port(), servers[2].port());
    let outcome = run_on(&all_urls, &["-n", "--command-timeout", "500ms"], "echo ran").finish();
    outcome
        .stderr_contains("only 1 of 3 servers granted lock 'job', 2 needed; ")
        .stderr_contains(&format!("127.0.0.1:{refused}: connection refused"))
        .stderr_contains(&format!("127.0.0.1:{silent}: timed out after 500ms"))
        .expect_status(69);
    assert!(!servers[0].redis.exists(KEY));
}

#[test]
fn the_same_node_under_two_names_is_refused() {
    let servers = servers(2);
    let port = servers[0].port();
    let twice = format!("127.0.0.1:{port} localhost:{port}");
    run_on(&twice, &["-n"], "echo ran").finish().stderr_contains("twice").expect_status(78);
    let twice = format!("127.0.0.1:{port} redis://127.0.0.1:{port}/3");
    run_on(&twice, &["-n"], "echo ran").finish().stderr_contains("twice").expect_status(78);
    assert!(!servers[0].redis.exists(KEY));
}

/// All runs start together with `-n`. After a split vote they retry until one has a majority.
#[test]
fn exactly_one_of_many_simultaneous_runs_gets_the_lock() {
    for _ in 0..trials(2) {
        let servers = servers(3);
        let all_urls = urls(&servers);
        let gate = Gate::new(&servers[0]);
        let script = format!(
            "{}; exec redlock-run -q -n -k {KEY} -- sh -c 'echo ran; sleep 3'",
            gate.wait()
        );
        let mut runs: Vec<_> = (0..30)
            .map(|_| Run::of("sh", ["-c", &script]).env("REDLOCK_RUN_URL", &all_urls).spawn())
            .collect();
        gate.open();
        let outcomes: Vec<Outcome> = runs.iter_mut().map(crate::support::Running::finish).collect();
        let ran = outcomes.iter().filter(|outcome| outcome.stdout_text() == "ran\n").count();
        let codes: Vec<_> = outcomes.iter().map(|outcome| outcome.code().unwrap_or(-1)).collect();
        assert!(
            ran == 1 && codes.iter().filter(|code| **code == 75).count() == 29,
            "{ran} ran: {codes:?}"
        );
    }
}

#[test]
fn a_waiter_is_woken_by_the_release() {
    stalls::assert_once_within("the hand-over", WOKEN_WITHIN, || {
        let servers = servers(3);
        let mut holder = run_on(&urls(&servers), &[], SLEEPS).spawn();
        holder.job();
        let mut waiter = run_on(&urls(&servers), &["-q"], "echo mine").spawn();
        let began = await_new_wait(&servers);
        holder.signal(SIGTERM);
        waiter.finish().stdout("mine\n").expect_status(0);
        began
    });
}

#[test]
fn a_no_wait_run_gives_up_early_if_nodes_hang_after_a_split_vote() {
    let servers = servers(3);
    // Two other clients hold one node each, so there is no majority. With `-n`, retries end after
    // 2 s, long before the command timeout.
    servers[0].redis.send(&["SET", KEY, "one", "PX", "60000"]);
    servers[1].redis.send(&["SET", KEY, "another", "PX", "60000"]);
    let began = Instant::now();
    let mut run = run_on(&urls(&servers), &["-n", "--command-timeout", "20s"], "echo ran").spawn();
    wait_until("the run has retried", SOON, || servers[2].redis.calls("eval") > 3);
    servers.iter().for_each(Server::pause);
    run.finish().any_output().expect_status(69);
    stalls::assert_within("the run", began, Duration::from_secs(10));
}

/// A nested run needs the outer run's lock on a majority of the nodes.
#[test]
fn a_nested_run_shares_the_outer_runs_lock() {
    let mut servers = servers(3);
    let all_urls = urls(&servers);
    let inner = format!("redlock-run -n -k {KEY} -c 'echo $REDLOCK_RUN_FENCING_TOKEN'");
    let script = format!("echo $REDLOCK_RUN_FENCING_TOKEN; {inner}");
    for one_node_down in [false, true] {
        if one_node_down {
            servers[0].kill();
        }
        let outcome = run_on(&all_urls, &[], &script).finish();
        let text = outcome.stdout_text();
        let tokens: Vec<&str> = text.lines().collect();
        outcome.check(
            tokens.len() == 2 && tokens[0] == tokens[1] && !tokens[0].is_empty(),
            "the same token in both runs",
        );
        outcome.any_output().expect_status(0);
    }
    assert_eq!(nodes_with_lock(&servers[1..]), 0);
    // A nested run with another key acquires its own lock.
    let other = "redlock-run -n -k other -c 'echo inside'";
    run_on(&all_urls, &[], other).finish().stdout("inside\n").expect_status(0);
}

#[test]
fn fencing_tokens_grow_whichever_majority_answers() {
    if !Flavour::Redis6_0.needed_to("catch up, after a stall, with a client that is gone") {
        return;
    }
    let servers = servers(3);
    let all_urls = urls(&servers);
    let mut last = 0;
    for number in 0..12 {
        let paused = &servers[number % 3];
        paused.pause();
        // Simulate a token from a clock that is ahead, stored on one node only.
        if number == 4 {
            servers[(number + 1) % 3].redis.send(&["SET", "job:fence", "4503599627370496"]);
        }
        let outcome = run_on(&all_urls, &["-w", "20s"], "echo $REDLOCK_RUN_FENCING_TOKEN").finish();
        let token: u64 = outcome.stdout_text().trim().parse().expect("a number");
        outcome.any_output().expect_status(0);
        assert!(token > last, "{token} after {last}");
        last = token;
        paused.resume();
    }
}

#[test]
fn status_reports_the_state_of_the_majority() {
    let servers = servers(3);
    let all_urls = urls(&servers);
    let status = || Run::without_url(["status", KEY]).env("REDLOCK_RUN_URL", &all_urls);
    servers[0].redis.send(&["SET", KEY, "left over"]);
    status().finish().stdout_contains("free").expect_status(1);
    let mut run = run_on(&urls(&servers[1..]), &[], SLEEPS).spawn();
    run.job();
    status().finish().stdout_contains("held").expect_status(0);
    servers[1..].iter().for_each(Server::pause);
    status().finish().stderr_contains("too few servers responded").expect_status(69);
}

/// Redis reads only the first 16 KiB from a client that has gone. If those end between an attempt
/// and its release, the lock stays on that node.
#[test]
fn a_waiter_leaves_no_lock_on_a_node_that_was_stalled() {
    if !Flavour::Redis6_0.needed_to("catch up, after a stall, with a client that is gone") {
        return;
    }
    for url in [Server::url, Server::tcp_url] {
        let servers = servers(3);
        for server in &servers[..2] {
            server.redis.send(&["SET", KEY, "foreign"]);
        }
        let stalled = &servers[2];
        stalled.pause();
        let urls = servers.iter().map(url).collect::<Vec<_>>().join(" ");
        let mut waiter = run_on(&urls, &["-q", "--ttl", "60s"], "true").spawn();
        wait_until("several attempts were made", SOON, || servers[0].redis.calls("eval") >= 10);
        waiter.signal(SIGTERM);
        waiter.finish().any_output().expect_signal(SIGTERM);
        stalled.resume();
        wait_until("the node has dropped the waiter's connections", SOON, || {
            stalled.redis.query::<String>(&["CLIENT", "LIST"]).lines().count() == 1
        });
        assert!(stalled.redis.calls("eval") >= 2 && !stalled.redis.exists(KEY), "{urls}");
    }
}

/// As in a rolling restart: one node was down when the lock was taken, and another is down now.
#[test]
fn a_lock_is_still_held_when_one_of_its_two_nodes_is_down() {
    let mut servers = servers(3);
    let urls = urls(&servers);
    let verb =
        |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", &urls).finish().any_output();
    verb(&["acquire", "--ttl", "1h", KEY]).expect_status(0);
    wait_until("each node has the lock", SOON, || nodes_with_lock(&servers) == 3);
    servers[2].redis.send(&["DEL", KEY]);
    servers[0].kill();
    run_on(&urls, &["-w", "2s"], "true")
        .finish()
        .stderr_contains("on a majority")
        .expect_status(69);
    assert!(servers[1].redis.calls("eval") < 100, "the waiter did not pause between attempts");
    verb(&["status", KEY]).stdout_contains("held").expect_status(0);
    verb(&["release", "--force", KEY]).expect_status(0);
    run_on(&urls, &["-n"], "true").finish().expect_status(0);
}

#[test]
fn a_slow_node_gets_the_lock_of_a_later_attempt_too() {
    let servers = servers(3);
    for server in &servers {
        server.redis.send(&["SET", KEY, "foreign"]);
    }
    let slow = Proxy::on_port(&servers[2]);
    slow.set(Mode::HoldReplies);
    let urls = format!("{} {}", urls(&servers[..2]), slow.url());
    let options = ["--slots", "2", "--ttl", "1h"];
    let mut run = run_on(&urls, &options, SLEEPS).env("REDLOCK_RUN_SLOT", "1").spawn();
    run.job();
    // The first renewal, which would restore it, is 15 s away.
    wait_until("the slow node has the lock", SOON / 2, || servers[2].redis.exists("job:slot:2"));
}

#[test]
fn a_run_that_does_not_wait_retries_a_split_vote_beside_a_hung_node() {
    let servers = servers(3);
    servers[0].redis.send(&["SET", KEY, "a competing attempt"]);
    servers[2].pause();
    let mut run = run_on(&urls(&servers), &["-n", "--command-timeout", "3s"], "true").spawn();
    wait_until("a second attempt was made", SOON, || servers[0].redis.calls("eval") >= 3);
    servers[0].redis.send(&["DEL", KEY]);
    run.finish().expect_status(0);
}
