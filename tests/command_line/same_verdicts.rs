//! The alert and the metrics judge random histories as 1.3.0 does. That release selects the
//! deciding runs in Redis, so it is an independent check of which runs `status` reads.

mod random_lock;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::SystemTime;

use redlock_run::duration::millis_since_1970;

use super::compatibility::releases;
use crate::support::rng::Rng;
use crate::support::scratch::program;
use crate::support::{Run, Server, crowd, trials};
use random_lock::{RandomLock, TickModels};

/// The commit of 1.3.0.
const RELEASE: &str = "6ab18f6";

/// So few locks are read soon after they were written, while their last runs are still recent.
const LOCKS_PER_ROUND: u64 = 200;

const ALERTS: [&str; 4] = ["--failed --overdue", "--failed", "--overdue", "--max-age 2h"];

const LAST_SUCCESS: &str = "redlock_run_last_success_timestamp_seconds";

/// For each lock, the alerts that report it and its samples of the metrics.
type Verdicts = BTreeMap<String, BTreeSet<String>>;

fn verdicts(program: &Path, servers: &[Server]) -> Verdicts {
    let url = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
    let status = |options: &str| {
        let run = Run::of(program, ["status"].into_iter().chain(options.split(' ')));
        let outcome = run.env("REDLOCK_RUN_URL", &url).finish();
        outcome.check(matches!(outcome.code(), Some(0 | 1)), "a verdict");
        outcome.stdout_text()
    };
    let mut verdicts = Verdicts::new();
    for alert in ALERTS {
        for line in status(alert).lines() {
            let (lock, _) = line.split_once(": ").expect("a lock and its problems");
            verdicts.entry(lock.into()).or_default().insert(alert.into());
        }
    }
    let began = millis_since_1970(SystemTime::now()) / 1000;
    for line in status("--metrics").lines().filter(|line| !line.starts_with('#')) {
        let (gauge, rest) = line.split_once("{lock=\"").expect("a sample");
        let (lock, value) = rest.split_once("\"} ").expect("a sample");
        // The last success of a daemon that is working is the present moment.
        let seconds = value.split('.').next().and_then(|whole| whole.parse::<u64>().ok());
        let is_now = gauge == LAST_SUCCESS && seconds >= Some(began);
        let value = if is_now { "now" } else { value };
        verdicts.entry(lock.into()).or_default().insert(format!("{gauge} {value}"));
    }
    verdicts
}

/// The verdicts that only one of the programs gives for a lock. The old program is asked before and
/// after ours, because a verdict may change with time, as when a daemon has been down for a minute.
fn differences([before, ours, after]: [&BTreeSet<String>; 3]) -> Vec<&String> {
    let added = ours.difference(before).filter(|verdict| !after.contains(*verdict));
    added.chain(before.intersection(after).filter(|verdict| !ours.contains(*verdict))).collect()
}

/// Whether 1.3.0 has overlooked the last success of a daemon, which we have found. That release
/// does not search for it on a server whose history has no run with `--standby`.
fn has_found_later_success(histories: &[String], [before, ours]: [&BTreeSet<String>; 2]) -> bool {
    let [then, now] = [before, ours].map(|all| all.iter().find(|it| it.starts_with(LAST_SUCCESS)));
    let has_daemon = |history: &String| history.contains(r#""standby":true"#);
    now > then && histories.iter().any(has_daemon) && !histories.iter().all(has_daemon)
}

/// `REDLOCK_TRIALS` is the number of rounds.
fn compare_on(count: usize) {
    let releases = releases();
    if releases.is_empty() {
        return;
    }
    let old = &releases.iter().find(|old| old.is(RELEASE)).expect("1.3.0").program;
    crowd();
    let servers: Vec<_> = (0..count).map(|_| Server::start()).collect();
    let (models, rounds) = (TickModels::new(&servers[0]), u64::from(trials(15)));
    let (mut reports, mut later_successes, mut wrong) = (ALERTS.map(|_| 0), 0, Vec::new());
    for round in 0..rounds {
        for server in &servers {
            server.redis.send(&["FLUSHALL"]);
        }
        let numbers = round * LOCKS_PER_ROUND..(round + 1) * LOCKS_PER_ROUND;
        for number in numbers.clone() {
            let lock = RandomLock::draw(Rng::new(count as u64, number), count, &models);
            lock.store(&format!("job-{number}"), &servers);
        }
        let (before, ours) = (verdicts(old, &servers), verdicts(program().as_ref(), &servers));
        let after = if ours == before { before.clone() } else { verdicts(old, &servers) };
        for lock in numbers.map(|number| format!("job-{number}")) {
            let [before, ours, after] = [&before, &ours, &after].map(|all| &all[&lock]);
            for (alert, reports) in ALERTS.iter().zip(&mut reports) {
                *reports += u64::from(ours.contains(*alert));
            }
            let differing = differences([before, ours, after]);
            if differing.is_empty() {
                continue;
            }
            let history = |server: &Server| server.redis.get(&format!("{lock}:runs"));
            let histories: Vec<_> = servers.iter().filter_map(history).collect();
            if differing.iter().all(|verdict| verdict.starts_with(LAST_SUCCESS))
                && has_found_later_success(&histories, [before, ours])
            {
                later_successes += 1;
            } else {
                wrong.push(format!("{lock}: {differing:?}\n{ours:?}\n{}", histories.join("\n\n")));
            }
        }
    }
    let locks = rounds * LOCKS_PER_ROUND;
    println!("of {locks} locks on {count} servers, {ALERTS:?} report {reports:?}");
    println!("of those locks, {later_successes} have a later success than 1.3.0 finds");
    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
    let is_mixed = |reports: &u64| (locks / 10..locks * 9 / 10).contains(reports);
    assert!(reports.iter().all(is_mixed), "each alert must report some locks and pass others");
}

#[test]
fn on_one_server() {
    compare_on(1);
}

#[test]
fn on_three_servers_that_have_missed_some_runs() {
    compare_on(3);
}
