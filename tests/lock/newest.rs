//! `--newest`: an older deployment never comes after a newer one.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP};

use crate::support::jobs::{KEY, holding, sh};
use crate::support::rng::Rng;
use crate::support::wait::SOON;
use crate::support::{Run, Running, Server, in_parallel, trials, wait_until};

/// Starts a deployment whose job appends `number` to the file `live`.
fn deploy(urls: &str, dir: &Path, options: &[&str], number: u64) -> Running {
    let job = format!("echo {number} >>live; sleep 0.03");
    let args = [&["-q", "--ttl", "5s", "--key", KEY], options, &["--", "sh", "-c", &job]].concat();
    Run::without_url(args).env("REDLOCK_RUN_URL", urls).in_dir(dir).spawn()
}

/// The numbers of the deployments that started, in order.
fn started(dir: &Path) -> Vec<u64> {
    let live = fs::read_to_string(dir.join("live")).unwrap_or_default();
    live.lines().map(|line| line.parse().expect("a number")).collect()
}

/// Starts five deployments at about the same time, in random order, and kills some. Returns true if
/// an older one ran after a newer one, or if the last one to run is older than one that was not
/// killed.
fn burst_breaks_order(trial: u32, nodes: usize, use_newest: bool) -> bool {
    let mut rng = Rng::new(3, trial.into());
    let servers: Vec<_> = (0..nodes).map(|_| Server::start()).collect();
    let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
    let dir = servers[0].dir();
    let mut numbers = vec![1, 2, 3, 4, 5];
    let mut runs = Vec::new();
    while !numbers.is_empty() {
        let next = rng.number(0..numbers.len() as u64);
        let number = numbers.remove(usize::try_from(next).expect("a small number"));
        let text = number.to_string();
        let options = if use_newest { &["--newest", &text][..] } else { &[] };
        runs.push((number, rng.chance(20), deploy(&urls, dir, options, number)));
        sleep(rng.length(Duration::ZERO..Duration::from_millis(30)));
    }
    let mut newest = 0;
    for (number, is_killed, mut run) in runs {
        if is_killed {
            run.signal(SIGKILL);
        } else {
            newest = newest.max(number);
        }
        let _ = run.finish();
    }
    let started = started(dir);
    !started.is_sorted() || started.last().is_none_or(|last| *last < newest)
}

#[test]
fn an_older_run_never_follows_a_newer_one() {
    in_parallel(trials(6), |trial| {
        assert!(
            !burst_breaks_order(trial, if trial % 2 == 0 { 1 } else { 3 }, true),
            "trial {trial}"
        );
    });
}

/// Shows that the test above can fail.
#[test]
fn without_newest_runs_can_start_out_of_order() {
    assert!((0..40).any(|trial| burst_breaks_order(trial, 1, false)));
}

#[test]
fn an_older_run_is_skipped_with_status_0_and_names_the_newer_one() {
    let server = Server::start();
    let run = |number: &str, options: &[&str]| {
        sh(&server, &[&["--newest", number], options].concat(), "echo ran").finish()
    };
    run("7", &[]).stdout("ran\n").expect_status(0);
    // A retry with the same number runs.
    run("7", &[]).stdout("ran\n").expect_status(0);
    let outcome = run("6", &["-E", "9"]);
    outcome
        .stderr_contains("nothing to do: ")
        .stderr_contains("started a newer run (7) of 'job'")
        .stderr_contains(
            "  hint: to roll back, omit --newest; to restart the numbering, delete 'job:newest' in Redis\n",
        )
        .expect_status(0);
    sh(&server, &[], "echo back").finish().stdout("back\n").expect_status(0);
    run("6", &["-q"]).expect_status(0);
    // The number is checked first, so an older run is skipped even while the lock is held.
    let _holder = holding(&server, &[]);
    run("6", &["-n"]).any_output().expect_status(0);
    run("8", &["-n"]).any_output().expect_status(75);
    // Run 8 never started, so its number is not recorded.
    assert!(server.redis.query::<String>(&["GET", "job:newest"]).starts_with("{\"newest\":7,"));
}

#[test]
fn an_older_waiter_is_skipped_if_a_newer_run_starts_first() {
    let server = Server::start();
    let holder = holding(&server, &["--newest", "1"]);
    let mut older = sh(&server, &["--newest", "2"], "echo older").spawn();
    wait_until("the run waits for the lock", SOON, || server.waiters() == 1);
    older.signal(SIGSTOP);
    let mut newer = sh(&server, &["--newest", "3"], "echo newer").spawn();
    holder.signal(nix::sys::signal::Signal::SIGTERM);
    newer.finish().stdout("newer\n").expect_status(0);
    older.signal(SIGCONT);
    older.finish().stderr_contains("started a newer run (3)").expect_status(0);
}

#[test]
fn invalid_numbers_and_option_combinations_are_rejected() {
    let server = Server::start();
    for number in ["", "1.5", "abc", "9007199254740992", "1 2"] {
        let outcome = sh(&server, &["--newest", number], "true").finish();
        outcome.stderr_contains("not a whole number below 2^53").expect_status(64);
    }
    for other in [&["--slots", "2"][..], &["--once-per", "1h"], &["--no-trace"]] {
        let outcome = sh(&server, &[&["--newest", "1"], other].concat(), "true").finish();
        outcome.stderr_contains("cannot be combined").expect_status(78);
    }
    server.redis.send(&["SET", "job:newest", "another application's"]);
    let outcome = sh(&server, &["--newest", "1"], "true").finish();
    outcome.stderr_contains("'job:newest'").expect_status(76);
}

#[test]
fn a_run_that_shares_its_lock_obeys_newest_and_stores_its_number() {
    for count in [1, 3] {
        let servers: Vec<_> = (0..count).map(|_| Server::start()).collect();
        let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
        let script = "r() { redlock-run -q -k d \"$@\"; }
            r --newest 10 true
            r -- redlock-run -q --newest 5 -k d echo OLD
            r -- redlock-run --newest 20 -k d echo new
            r --newest 15 echo OLD
            export REDLOCK_RUN_HELD=$(redlock-run acquire --ttl 1m d)
            r -n --newest 15 echo OLD
            r -n --newest 30 echo newer";
        let run = Run::of("sh", ["-ec", script]).env("REDLOCK_RUN_URL", urls);
        run.finish().stdout("new\nnewer\n").expect_status(0);
    }
}

#[test]
fn acquire_of_an_older_number_prints_no_token_and_fails() {
    let server = Server::start();
    let acquire = |args: &[&str]| {
        Run::on(&server, [&["acquire", "-n", "--ttl", "1m", "--newest"], args].concat()).finish()
    };
    acquire(&["10", "d"]).any_output().expect_status(0);
    server.redis.send(&["DEL", "d"]);
    acquire(&["5", "d"]).stderr_contains("started a newer run (10)").expect_status(75);
    assert!(!server.redis.exists("d"));
    acquire(&["11", "d", "e"]).stderr_contains("several locks").expect_status(78);
}
