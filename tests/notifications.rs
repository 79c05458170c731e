//! Redis tells a run when its lock has changed, where it can and may: the run need not wait for its next renewal.

use std::time::{Duration, Instant, UNIX_EPOCH};

use crate::support::cluster::Cluster;
use crate::support::jobs::{KEY, SLEEPS, sh};
use crate::support::sentinels::{MASTER, Watched};
use crate::support::wait::{SOON, stays};
use crate::support::{Mode, Proxy, Run, Running, Server, trials, wait_until};

fn listeners(server: &Server) -> u64 {
    let info: String = server.redis.query(&["INFO", "clients"]);
    let line = info.lines().find_map(|line| line.strip_prefix("tracking_clients:"));
    line.and_then(|count| count.parse().ok()).expect("a count")
}

/// How long the job of `run` lives on.
fn ends_after(mut run: Running, what: impl FnOnce()) -> Duration {
    let began = Instant::now();
    what();
    let outcome = run.finish();
    outcome.any_output().expect_status(79);
    began.elapsed()
}

#[test]
fn a_lock_that_is_deleted_or_taken_ends_its_job_at_once() {
    let server = Server::start();
    for words in [&["DEL", KEY][..], &["SET", KEY, "another's"], &["PEXPIRE", KEY, "1"]] {
        let run = sh(&server, &[], SLEEPS).spawn();
        wait_until("it hears of changes", SOON, || listeners(&server) == 1);
        let took = ends_after(run, || server.redis.tell(words));
        println!("{words:?}: {took:?}");
        assert!(took < Duration::from_secs(3), "{took:?}");
        server.redis.tell(&["DEL", KEY]);
        wait_until("nobody listens", SOON, || listeners(&server) == 0);
    }
}

/// Ends jobs with `stop`, and others by deleting their locks, and prints how soon they get TERM. Each run listens at `nodes`
/// of the `servers`. To measure: `REDLOCK_TRIALS=50 make test-built ARGS='term_comes --nocapture --test-threads 1'`.
fn time_term(servers: &[Server], nodes: u64, urls: &str, options: &[&str]) {
    let job = "trap 'echo $EPOCHREALTIME; exit 0' TERM; echo $$; sleep 600 & wait";
    let run = |words: [&[&str]; 3]| Run::without_url(words.concat()).env("REDLOCK_RUN_URL", urls);
    let keys: Vec<String> = (0..2 * trials(1)).map(|number| format!("job-{number}")).collect();
    let start = |key: &String| run([&["--key", key], options, &["--", "bash", "-c", job]]).spawn();
    let runs: Vec<Running> = keys.iter().map(start).collect();
    wait_until("all listen", SOON, || {
        servers.iter().map(listeners).sum::<u64>() == nodes * keys.len() as u64
    });
    let mut times = [("stop", Vec::new()), ("DEL", Vec::new())];
    for (number, (key, mut holder)) in keys.iter().zip(runs).enumerate() {
        holder.job();
        let (how, times) = &mut times[number % 2];
        let began = UNIX_EPOCH.elapsed().expect("after 1970").as_secs_f64();
        if *how == "stop" {
            run([&["stop"], options, &[key]]).finish().any_output().expect_status(0);
        } else {
            // Replicas and the other masters of a cluster refuse it.
            let deleted =
                servers.iter().filter_map(|server| server.redis.try_query::<u64>(&["DEL", key]).ok());
            assert_eq!(deleted.sum::<u64>(), nodes);
        }
        let outcome = holder.finish();
        let termed = outcome.stdout_text().lines().nth(1).and_then(|line| line.parse::<f64>().ok());
        times.push(termed.expect("the time of TERM") - began);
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
    let servers = [Server::start()];
    time_term(&servers, 1, &servers[0].url(), &[]);
}

#[test]
fn term_comes_at_once_on_three_nodes() {
    let servers = [(); 3].map(|()| Server::start());
    time_term(&servers, 3, &servers.each_ref().map(Server::url).join(" "), &[]);
}

#[test]
fn term_comes_at_once_with_sentinel() {
    let watched = Watched::start(2, None, None);
    time_term(&watched.servers, 1, &watched.urls(), &["--sentinel", MASTER]);
}

#[test]
fn term_comes_at_once_in_a_cluster() {
    let cluster = Cluster::start(0);
    time_term(&cluster.servers, 1, &cluster.url(0), &[]);
}

/// Each extends the lock that both have, and hears of the other.
#[test]
fn runs_that_share_a_lock_do_not_wake_each_other_for_ever() {
    let server = Server::start();
    let inner = format!("redlock-run --key {KEY} --ttl 20s -- sh -c '{SLEEPS}'");
    let mut run = sh(&server, &["--ttl", "20s"], &inner).spawn();
    run.job();
    wait_until("both hear of changes", SOON, || listeners(&server) == 2);
    let before = server.redis.calls("eval");
    stays("they go on", Duration::from_secs(4), || run.status().is_none());
    let asked = server.redis.calls("eval") - before;
    assert!(asked <= 8, "{asked} requests in 4 s");
}

#[test]
fn without_the_right_to_it_a_run_hears_of_a_loss_with_its_next_renewal() {
    let server = Server::start();
    let rights = "+eval +zrem +type +getrange +pttl +pexpire +del +set +time +blpop +rpush +lpush +lrange";
    let words = ["ACL", "SETUSER", "jobs", "on", ">secret", "~*"].into_iter().chain(rights.split(' '));
    server.redis.tell(&words.collect::<Vec<_>>());
    let args = ["--key", KEY, "--ttl", "8s", "--user", "jobs", "--", "sh", "-c", SLEEPS];
    let run = || Run::on(&server, args).env("REDLOCK_RUN_PASSWORD", "secret").spawn();
    let mut run = run();
    run.job();
    let before = server.redis.calls("pexpire");
    wait_until("it is renewed", SOON, || server.redis.calls("pexpire") > before + 1);
    assert_eq!(listeners(&server), 0);
    ends_after(run, || server.redis.tell(&["DEL", KEY]));
}

/// As twemproxy does on any command that it does not know.
#[test]
fn a_proxy_that_hangs_up_on_hello_ends_no_job() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.replace("HELLO", &["QUIT"]);
    let run = sh(&server, &["-q", "--ttl", "6s"], "sleep 7").env("REDLOCK_RUN_URL", proxy.url());
    run.finish().expect_status(0);
}

#[test]
fn a_run_listens_again_after_an_outage() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    let _run = sh(&server, &["--ttl", "15s"], SLEEPS).env("REDLOCK_RUN_URL", proxy.url()).spawn();
    // Until the second renewal: an outage during the first subscription looks like a proxy that cannot subscribe.
    wait_until("it listens", SOON, || listeners(&server) == 1 && server.redis.calls("eval") >= 3);
    proxy.set(Mode::Reset);
    wait_until("new connections fail, too", SOON, || proxy.seen().connections > 2 && listeners(&server) == 0);
    proxy.set(Mode::Pass);
    wait_until("it listens again", SOON, || listeners(&server) == 1);
}

/// As a proxy does that keeps no connection.
#[test]
fn a_server_that_hangs_up_all_the_time_is_not_asked_all_the_time() {
    let server = Server::start();
    let mut run = sh(&server, &["--ttl", "40s"], SLEEPS).spawn();
    run.job();
    wait_until("it hears of changes", SOON, || listeners(&server) == 1);
    let before = server.redis.calls("eval");
    stays("it goes on", Duration::from_secs(5), || {
        server.redis.query::<u64>(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
        run.status().is_none()
    });
    let asked = server.redis.calls("eval") - before;
    assert!(asked <= 15, "{asked} requests in 5 s");
}
