//! If client tracking is supported and permitted, Redis notifies a run when its lock changes. The
//! run then detects a loss without waiting for its next renewal.

use std::os::unix::fs::symlink;
use std::time::{Duration, Instant, UNIX_EPOCH};

use crate::support::cluster::Cluster;
use crate::support::fake::Fake;
use crate::support::flavour::{Flavour, is_6_2_6_which};
use crate::support::jobs::{KEY, SLEEPS, sh};
use crate::support::sentinels::{MASTER, SentinelGroup};
use crate::support::wait::{SOON, stays};
use crate::support::{Mode, Proxy, Run, Running, Server, trials, wait_until};

fn subscribers(server: &Server) -> u64 {
    let info: String = server.redis.query(&["INFO", "clients"]);
    let line = info.lines().find_map(|line| line.strip_prefix("tracking_clients:"));
    line.and_then(|count| count.parse().ok()).expect("a count")
}

/// Calls `lose_lock`, asserts that `run` exits with 79, and returns how long that took.
fn time_to_exit(mut run: Running, lose_lock: impl FnOnce()) -> Duration {
    let began = Instant::now();
    lose_lock();
    let outcome = run.finish();
    outcome.any_output().expect_status(79);
    began.elapsed()
}

#[test]
fn a_lock_that_is_deleted_or_taken_ends_its_job_at_once() {
    if !Flavour::Redis6_0.needed_to("notify clients") {
        return;
    }
    let server = Server::start();
    for args in [&["DEL", KEY][..], &["SET", KEY, "another's"], &["PEXPIRE", KEY, "1"]] {
        let run = sh(&server, &[], SLEEPS).spawn();
        wait_until("the run has subscribed", SOON, || subscribers(&server) == 1);
        let took = time_to_exit(run, || server.redis.send(args));
        println!("{args:?}: {took:?}");
        assert!(took < Duration::from_secs(3), "{took:?}");
        server.redis.send(&["DEL", KEY]);
        wait_until("the subscription has ended", SOON, || subscribers(&server) == 0);
    }
}

/// Ends half of the jobs with `stop` and half by deleting their locks, and prints how soon they get
/// TERM. Each run subscribes on `nodes` of the `servers`.
///
/// To measure: `REDLOCK_TRIALS=50 make test-built ARGS='term_comes --nocapture --test-threads 1'`.
fn measure_term_latency(servers: &[Server], nodes: u64, urls: &str, options: &[&str]) {
    let job = "trap 'echo $EPOCHREALTIME; exit 0' TERM; echo $$; sleep 600 & wait";
    let run = |args: [&[&str]; 3]| Run::without_url(args.concat()).env("REDLOCK_RUN_URL", urls);
    let keys: Vec<String> = (0..2 * trials(1)).map(|number| format!("job-{number}")).collect();
    let start = |key: &String| run([&["--key", key], options, &["--", "bash", "-c", job]]).spawn();
    let runs: Vec<Running> = keys.iter().map(start).collect();
    wait_until("all runs have subscribed", SOON, || {
        servers.iter().map(subscribers).sum::<u64>() == nodes * keys.len() as u64
    });
    let mut times = [("stop", Vec::new()), ("DEL", Vec::new())];
    for (number, (key, mut holder)) in keys.iter().zip(runs).enumerate() {
        holder.job();
        let (how, times) = &mut times[number % 2];
        let began = UNIX_EPOCH.elapsed().expect("after 1970").as_secs_f64();
        if *how == "stop" {
            run([&["stop"], options, &[key]]).finish().any_output().expect_status(0);
        } else {
            // A run restores a key that is deleted on one node while the others still have it.
            for server in servers.iter().filter(|_| nodes > 1) {
                server.redis.send(&["SET", key, "gone", "XX"]);
            }
            // Replicas and the other masters of a cluster refuse it.
            let deleted = servers
                .iter()
                .filter_map(|server| server.redis.try_query::<u64>(&["DEL", key]).ok());
            assert_eq!(deleted.sum::<u64>(), nodes);
        }
        let outcome = holder.finish();
        let term_at =
            outcome.stdout_text().lines().nth(1).and_then(|line| line.parse::<f64>().ok());
        times.push(term_at.expect("the time of TERM") - began);
        outcome.any_output().expect_status(if *how == "stop" { 0 } else { 79 });
    }
    for (how, mut times) in times {
        times.sort_by(f64::total_cmp);
        let median = times[times.len() / 2];
        println!("{how}: TERM after {:.1} ms, the median of {}", median * 1e3, times.len());
        assert!(median < 5.0, "{times:?}");
    }
}

#[test]
fn term_comes_at_once_on_one_node() {
    if !Flavour::Redis6_0.needed_to("notify clients") {
        return;
    }
    let servers = [Server::start()];
    measure_term_latency(&servers, 1, &servers[0].url(), &[]);
}

#[test]
fn term_comes_at_once_on_three_nodes() {
    if !Flavour::Redis6_0.needed_to("notify clients") {
        return;
    }
    let servers = [(); 3].map(|()| Server::start());
    measure_term_latency(&servers, 3, &servers.each_ref().map(Server::url).join(" "), &[]);
}

#[test]
fn term_comes_at_once_with_sentinel() {
    if !Flavour::Redis6_0.needed_to("notify clients") {
        return;
    }
    let watched = SentinelGroup::start(2, None, None);
    measure_term_latency(&watched.servers, 1, &watched.urls(), &["--sentinel", MASTER]);
}

#[test]
fn term_comes_at_once_in_a_cluster() {
    if !Flavour::Redis6_0.needed_to("notify clients") {
        return;
    }
    let cluster = Cluster::start(0);
    measure_term_latency(&cluster.servers, 1, &cluster.url(0), &[]);
}

/// Each renewal of the shared lock notifies the other run.
#[test]
fn runs_that_share_a_lock_do_not_notify_each_other_in_a_loop() {
    if !Flavour::Redis6_0.needed_to("notify clients") {
        return;
    }
    let server = Server::start();
    let inner = format!("redlock-run --key {KEY} --ttl 20s -- sh -c '{SLEEPS}'");
    let mut run = sh(&server, &["--ttl", "20s"], &inner).spawn();
    run.job();
    wait_until("both runs have subscribed", SOON, || subscribers(&server) == 2);
    let before = server.redis.calls("eval");
    stays("the runs continue", Duration::from_secs(4), || run.status().is_none());
    let requests = server.redis.calls("eval") - before;
    assert!(requests <= 8, "{requests} requests in 4 s");
}

/// The renewals of the outer run find a longer TTL, and must write all the same. Each notifies the
/// nested run.
#[test]
fn an_outer_and_a_nested_run_renew_no_more_often_than_their_ttls_call_for() {
    if is_6_2_6_which("also notifies the run that has written") {
        return;
    }
    let server = Server::start();
    let inner = format!("redlock-run --key {KEY} --ttl 12s -- sh -c '{SLEEPS}'");
    let mut run = sh(&server, &["--ttl", "6s"], &inner).spawn();
    run.job();
    let (began, before) =
        (Instant::now(), ["pexpire", "eval"].map(|name| server.redis.calls(name)));
    stays("the runs continue", Duration::from_secs(6), || run.status().is_none());
    let (renewals, requests) =
        (server.redis.calls("pexpire") - before[0], server.redis.calls("eval") - before[1]);
    // They renew every 1.4 s and 2.8 s, and the first time after half of that.
    let called_for = [1400, 2800].map(|every| began.elapsed().as_millis() / every + 1).iter().sum();
    assert!(
        (4..=called_for).contains(&renewals.into()),
        "{renewals} renewals, {called_for} called for"
    );
    // A notification costs one check.
    assert!(requests <= 3 * renewals + 2, "{requests} requests for {renewals} renewals");
}

#[test]
fn without_acl_rights_for_tracking_a_renewal_detects_the_loss() {
    if !Flavour::Redis6_0.needed_to("notify clients") {
        return;
    }
    let server = Server::start();
    let rights =
        "+eval +zrem +type +getrange +pttl +pexpire +del +set +time +blpop +rpush +lpush +lrange";
    let args =
        ["ACL", "SETUSER", "jobs", "on", ">secret", "~*"].into_iter().chain(rights.split(' '));
    server.redis.send(&args.collect::<Vec<_>>());
    let args = ["--key", KEY, "--ttl", "8s", "--user", "jobs", "--", "sh", "-c", SLEEPS];
    let run = || Run::on(&server, args).env("REDLOCK_RUN_PASSWORD", "secret").spawn();
    let mut run = run();
    run.job();
    let before = server.redis.calls("pexpire");
    wait_until("the lease is renewed", SOON, || server.redis.calls("pexpire") > before + 1);
    assert_eq!(subscribers(&server), 0);
    time_to_exit(run, || server.redis.send(&["DEL", KEY]));
}

/// twemproxy closes the connection on any unknown command.
#[test]
fn a_job_survives_a_proxy_that_disconnects_on_hello() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.replace("HELLO", &["QUIT"]);
    let run = sh(&server, &["-q", "--ttl", "6s"], "sleep 7").env("REDLOCK_RUN_URL", proxy.url());
    run.finish().expect_status(0);
    let sent = String::from_utf8_lossy(&proxy.seen().requests).into_owned();
    assert_eq!(sent.matches("\r\nHELLO\r\n").count(), 1, "each try costs a failed renewal");
}

/// While its server is down, a TCP proxy accepts connections and hangs up.
#[test]
fn a_run_subscribes_after_an_outage_that_covers_its_first_try() {
    if !Flavour::Redis6_0.needed_to("notify clients") {
        return;
    }
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    // Redis takes this word for an HTTP request, and closes the connection without a reply.
    proxy.replace("HELLO", &["POST"]);
    let run = sh(&server, &["--no-trace", "--ttl", "15s"], SLEEPS);
    let mut run = run.env("REDLOCK_RUN_URL", proxy.url()).spawn();
    run.job();
    proxy.also_replace("EVAL", &["POST"]);
    wait_until("the retries fail too", SOON, || proxy.seen().connections > 3);
    proxy.restore();
    wait_until("the run has subscribed", SOON, || subscribers(&server) == 1);
}

#[test]
fn a_run_resubscribes_after_an_outage() {
    if !Flavour::Redis6_0.needed_to("notify clients") {
        return;
    }
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    let _run = sh(&server, &["--ttl", "15s"], SLEEPS).env("REDLOCK_RUN_URL", proxy.url()).spawn();
    // Wait for the second renewal, so that the subscription is known to work. The grant and the record
    // of the start are scripts too.
    wait_until("the run has subscribed", SOON, || {
        subscribers(&server) == 1 && server.redis.calls("eval") >= 4
    });
    proxy.set(Mode::Reset);
    wait_until("new connections fail, too", SOON, || {
        proxy.seen().connections > 2 && subscribers(&server) == 0
    });
    proxy.set(Mode::Pass);
    wait_until("the run has resubscribed", SOON, || subscribers(&server) == 1);
}

/// Simulates a proxy that keeps no connection open.
#[test]
fn a_server_that_keeps_disconnecting_is_not_flooded_with_requests() {
    if !Flavour::Redis6_0.needed_to("notify clients") {
        return;
    }
    let server = Server::start();
    let mut run = sh(&server, &["--ttl", "40s"], SLEEPS).spawn();
    run.job();
    wait_until("the run has subscribed", SOON, || subscribers(&server) == 1);
    let before = server.redis.calls("eval");
    stays("the run continues", Duration::from_secs(5), || {
        server.redis.query::<u64>(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
        run.status().is_none()
    });
    let requests = server.redis.calls("eval") - before;
    assert!(requests <= 15, "{requests} requests in 5 s");
}

/// After the acquisition, a fake server takes over that sends a notification with every reply.
#[test]
fn constant_notifications_do_not_prevent_renewals() {
    let (server, fake) =
        (Server::start(), Fake::answering(">2\r\n+invalidate\r\n*1\r\n+job\r\n+ours\r\n"));
    let link = server.dir().join("link");
    symlink(server.socket(), &link).expect("a link");
    let mut run = sh(&server, &["--ttl", "4s"], SLEEPS).env("REDLOCK_RUN_URL", &link).spawn();
    let job = run.job();
    std::fs::remove_file(&link).expect("the link");
    symlink(fake.url().trim_start_matches("unix://"), &link).expect("a link");
    server.redis.send(&["CLIENT", "KILL", "TYPE", "normal"]);
    stays("the job runs", Duration::from_secs(6), || !job.is_dead());
}
