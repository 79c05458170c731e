//! `--slots N`: up to N runs of a key at once.

use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal::SIGKILL;

use crate::support::jobs::{KEY, sh};
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Running, Server, trials, wait_until};

/// Counts concurrent jobs: locks the first free file of `1` to `9`, and appends its number to
/// `seen`. The kernel releases that lock even if the job is killed.
const COUNTS_JOBS: &str = r#"
echo "$REDLOCK_RUN_SLOT" >>slots # first, because a job that is killed later may still take a place
for place in 1 2 3 4 5 6 7 8 9; do
    exec 9>"$place"
    flock -n 9 && break
done
echo "$place" >>seen
until grep -qx 3 seen; do sleep 0.05; done # so three meet, however slow the machine is
sleep 0.1"$(($$ % 10))"
"#;

#[test]
fn concurrent_runs_never_exceed_the_slots_even_if_holders_are_killed() {
    let server = Server::start();
    let dir = JobDir::new();
    let runs = trials(60) as usize / 12;
    let work = |worker: usize| {
        for number in 0..runs {
            let mut run = sh(&server, &["--slots", "3"], COUNTS_JOBS).in_dir(dir.path()).spawn();
            if (number * 12 + worker) % 10 == 3 {
                thread::sleep(Duration::from_millis(30));
                run.signal(SIGKILL);
                let _ = run.finish();
            } else {
                run.finish().expect_status(0);
            }
        }
    };
    thread::scope(|scope| (0..12).for_each(|worker| drop(scope.spawn(move || work(worker)))));
    let seen = dir.read("seen");
    assert!(seen.lines().all(|place| ["1", "2", "3"].contains(&place)), "{seen}");
    assert!(seen.lines().any(|place| place == "3"), "three jobs never ran at once: {seen}");
    let slots = dir.read("slots");
    assert!(["1", "2", "3"].iter().all(|slot| slots.lines().any(|seen| seen == *slot)), "{slots}");
}

#[test]
fn a_waiter_takes_whichever_slot_is_free_first() {
    for freed in 0..2 {
        let server = Server::start();
        let two_slots = ["--slots", "2"];
        let script = "echo $$; exec sleep 600";
        let mut holders: Vec<Running> =
            (0..2).map(|_| sh(&server, &two_slots, script).spawn()).collect();
        for holder in &mut holders {
            holder.job();
        }
        sh(&server, &["-n", "--slots", "2"], "true").finish().any_output().expect_status(75);
        let mut waiter = sh(&server, &two_slots, "echo mine").spawn();
        wait_until("the waiter is blocked", SOON, || server.waiters() > 0);
        holders[freed].signal(nix::sys::signal::Signal::SIGTERM);
        waiter.finish().stdout("mine\n").expect_status(0);
    }
}

/// Otherwise it could deadlock, waiting for the slot that the outer run holds.
#[test]
fn a_nested_run_shares_the_outer_runs_slot() {
    let server = Server::start();
    let inner = "redlock-run -n --slots 3 --key job -- sh -c 'echo $REDLOCK_RUN_SLOT'; echo $REDLOCK_RUN_SLOT";
    for _ in 0..5 {
        let outcome = sh(&server, &["--slots", "3"], inner).finish();
        let text = outcome.stdout_text();
        let slots: Vec<&str> = text.lines().collect();
        outcome.check(slots.len() == 2 && slots[0] == slots[1], "the same slot");
        outcome.any_output().expect_status(0);
    }
    assert!(!server.redis.exists(KEY));
}

#[test]
fn status_with_slots_checks_every_slot() {
    let server = Server::start();
    let slots = ["--slots", "3"];
    let mut run =
        sh(&server, &slots, "echo $$; exec sleep 600").env("REDLOCK_RUN_SLOT", "3").spawn();
    run.job();
    let status = |options: &[&str]| {
        Run::on(&server, ["status", KEY].iter().chain(&slots).chain(options)).finish()
    };
    status(&[]).stdout_contains("job\tfree").stdout_contains("job:slot:3\theld").expect_status(1);
    drop(run);
    sh(&server, &slots, "true").env("REDLOCK_RUN_SLOT", "2").finish().expect_status(0);
    status(&["--max-age", "1h"]).expect_status(0);
}

#[test]
fn a_slot_count_outside_1_to_1000_exits_64() {
    let server = Server::start();
    for number in ["0", "1001", "-1", "many"] {
        let option = format!("--slots={number}");
        sh(&server, &[&option], "true").finish().stderr_contains("1 to 1000").expect_status(64);
    }
}
