//! `pause` from 20 ms away: beside busy workers, and cut short at each of its steps. `REDLOCK_TRIALS=20` repeats the first.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::sys::signal::Signal::{self, SIGKILL, SIGTERM};

use super::bulk::at;
use crate::support::cluster::Cluster;
use crate::support::far::{Far, ROUND_TRIP};
use crate::support::flavour::Flavour;
use crate::support::jobs::{Gate, KEY, sh};
use crate::support::wait::{SOON, stays};
use crate::support::{Mode, Proxy, Run, Server, in_parallel, trials, wait_until};

const JOB: Duration = Duration::from_secs(1);

/// Ten workers loop on three slots at `near`, three of them with `-n`. The pause reaches Redis at `far`.
fn assert_pauses_beside_workers(near: &str, far: &str, dir: &Path) {
    let worker = |number| {
        let (option, rest) = if number < 3 { ("-n", 0.05) } else { ("-w1m", 0.0) };
        let job = format!("echo $REDLOCK_RUN_FENCING_TOKEN >>started; sleep {}; echo >>ended", JOB.as_secs());
        let script =
            format!("while :; do redlock-run -q {option} --slots 3 -k work -c '{job}'; sleep {rest}; done");
        Run::of("sh", ["-c", &script]).env("REDLOCK_RUN_URL", near).in_dir(dir).spawn()
    };
    let _workers: Vec<_> = (0..10).map(worker).collect();
    let read = |file| std::fs::read_to_string(dir.join(file)).unwrap_or_default();
    let mut slowest = Duration::ZERO;
    for _ in 0..trials(1) {
        let before = read("started").lines().count();
        wait_until("all slots are at work", SOON, || read("started").lines().count() >= before + 4);
        let mut pause = Run::without_url(["pause", "wor*"]).env("REDLOCK_RUN_URL", far).spawn();
        pause.wait_for_stderr("job 'work' is paused");
        let told = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_micros();
        let outcome = pause.finish().within(JOB + Duration::from_secs(2));
        slowest = slowest.max(outcome.took);
        outcome.any_output().expect_status(0);
        stays("no job runs", JOB / 2, || read("started").lines().count() == read("ended").lines().count());
        // A fencing token is the time at which Redis has granted the lock.
        let last = read("started").lines().map(|token| token.parse::<u128>().expect("a token")).max();
        assert!(last < Some(told), "a run got its lock at {last:?}, after the first line at {told}");
        at(far, &["resume", "work"]).stderr_contains("resumed job 'work'").expect_status(0);
    }
    println!("{} pauses, the slowest in {slowest:.2?}", trials(1));
}

fn on_independent_nodes(count: usize) {
    let servers: Vec<_> = (0..count).map(|_| Server::start()).collect();
    let near: Vec<_> = servers.iter().map(Server::url).collect();
    let far: Vec<_> = servers.iter().map(|server| Far::from(&server.socket()).url()).collect();
    assert_pauses_beside_workers(&near.join(" "), &far.join(" "), servers[0].dir());
}

#[test]
fn no_busy_worker_gets_a_lock_after_the_first_line_on_one_node() {
    on_independent_nodes(1);
}

#[test]
fn no_busy_worker_gets_a_lock_after_the_first_line_on_three_nodes() {
    on_independent_nodes(3);
}

/// The cluster sends everybody to the proxies, so here the workers are far away too.
#[test]
fn no_busy_worker_gets_a_lock_after_the_first_line_in_a_cluster() {
    if !Flavour::Redis6_2.needed_to("announce another port while it runs") {
        return;
    }
    let cluster = Cluster::start(0);
    let proxies: Vec<_> = cluster.servers.iter().map(Proxy::on_port).collect();
    let ports: Vec<_> = proxies.iter().map(|proxy| proxy.url().rsplit(':').next().expect("a port")).collect();
    for ((server, proxy), port) in cluster.servers.iter().zip(&proxies).zip(&ports) {
        proxy.set(Mode::Delay(ROUND_TRIP));
        server.redis.send(&["CONFIG", "SET", "cluster-announce-port", port]);
    }
    wait_until("each server knows the proxies", SOON, || {
        let known = |server: &Server| server.redis.query::<String>(&["CLUSTER", "NODES"]);
        cluster
            .servers
            .iter()
            .map(known)
            .all(|known| ports.iter().all(|port| known.contains(&format!(":{port}@"))))
    });
    assert_pauses_beside_workers(proxies[0].url(), proxies[0].url(), cluster.servers[0].dir());
}

/// Loses the reply to round trip `step`, and sends `signal` meanwhile. Returns false if the pause has no such step.
fn cut_short(step: usize, signal: Option<Signal>) -> bool {
    let server = Server::start();
    Run::on(&server, ["-k", "idle", "true"]).finish().expect_status(0);
    let gate = Gate::new(&server);
    let mut job = sh(&server, &[], &format!("echo $$; {}", gate.wait())).spawn();
    job.job();
    let (far, url, names) = (Far::from(&server.socket()), server.url(), ["id*", KEY, "new"]);
    far.lose_reply(step);
    let mut pause = Run::without_url([&["pause", "--url", &far.url()], &names[..]].concat()).spawn();
    wait_until("it has come to the step", SOON, || {
        if pause.stderr_so_far().contains("waiting for") {
            gate.open();
        }
        far.has_lost_reply() || pause.status().is_some()
    });
    if !far.has_lost_reply() {
        return false;
    }
    signal.inspect(|signal| pause.signal(*signal));
    far.hang_up();
    gate.open();
    job.finish().any_output().expect_status(0);
    let (outcome, locks) = (pause.finish().any_output(), ["idle", KEY, "new"]);
    let held: Vec<_> = locks.into_iter().filter(|key| server.redis.exists(key)).collect();
    match signal {
        Some(SIGKILL) => outcome.expect_signal(SIGKILL),
        Some(_) => outcome.check(outcome.code() == Some(75) && held.is_empty(), "75, and all given back"),
        None => outcome.check(outcome.code() == Some(0) && held == locks, "0, and all paused"),
    }
    let shown = at(&url, &["status", "--json"]).stdout_text();
    assert_eq!(shown.matches(r#""paused":true"#).count(), held.len(), "step {step}: {shown}");
    at(&url, &[&["resume"], &names[..]].concat()).any_output().expect_status(0);
    for key in locks {
        at(&url, &["-n", "-k", key, "true"]).expect_status(0);
    }
    true
}

#[test]
fn whatever_cuts_a_pause_short_status_shows_and_resume_lifts_what_is_left() {
    in_parallel(3, |fault| {
        let signal = [Some(SIGTERM), Some(SIGKILL), None][fault as usize];
        let steps = (1..20).take_while(|step| cut_short(*step, signal)).count();
        assert!(steps >= 9, "only {steps} steps");
    });
}

#[test]
fn resume_outlasts_a_lost_reply_at_each_of_its_steps() {
    let server = Server::start();
    let far = Far::from(&server.socket());
    for step in 1.. {
        at(&server.url(), &["pause", KEY]).any_output().expect_status(0);
        far.lose_reply(step);
        let mut resume = Run::without_url(["resume", "--url", &far.url(), KEY]).spawn();
        wait_until("it has come to the step", SOON, || far.has_lost_reply() || resume.status().is_some());
        let was_cut = far.has_lost_reply();
        far.hang_up();
        let outcome = resume.finish();
        outcome.check(!outcome.stderr_text().contains("nothing was paused"), "no denial of the pause");
        outcome.any_output().expect_status(0);
        assert!(!server.redis.exists(KEY) && (was_cut || step > 3));
        if !was_cut {
            return;
        }
    }
}
