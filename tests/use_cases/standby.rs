//! A daemon with `--standby`: what its hosts print, and what monitoring says of hand-overs and
//! crashes.

mod supervised;

use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGKILL, SIGSTOP, SIGTERM};
use serde_json::json;

use super::fleet::{DAY, Fleet, Holding};
use crate::support::bash::Bash;
use crate::support::jobs::{KEY, SLEEPS};
use crate::support::wait::SOON;
use crate::support::{Run, Running, wait_until};

fn leader(fleet: &Fleet) -> Holding {
    fleet.once_it_holds(fleet.job(&["--standby"], "./backup", SLEEPS).spawn())
}

fn standing_by(fleet: &Fleet) -> Running {
    let mut run =
        fleet.job(&["--standby"], "./backup", SLEEPS).env("REDLOCK_RUN_WAIT", "0").spawn();
    run.wait_for_stderr("standing by");
    run
}

/// Ends the leader by `action`, and returns the host that takes over.
fn hand_over(fleet: &Fleet, old: Holding, action: impl FnOnce(&Holding)) -> Holding {
    let next = standing_by(fleet);
    fleet.end(old, action);
    fleet.once_it_holds(next)
}

fn crash(leader: &Holding) {
    leader.job.signal(SIGKILL);
}

fn terminate(leader: &Holding) {
    leader.run.signal(SIGTERM);
}

#[test]
fn a_host_says_once_that_it_stands_by_and_once_that_it_is_active() {
    let fleet = Fleet::new(1);
    let first = leader(&fleet);
    let active = "redlock-run: active: holding lock 'job', starting 'backup'\n";
    assert_eq!(first.run.stderr_so_far(), active);
    assert!(fleet.nodes[0].redis.get(KEY).expect("a value").ends_with(r#"Z","standby":true}"#));
    let third = standing_by(&fleet);
    let quiet = fleet.job(&["--standby", "-q"], "./backup", SLEEPS).spawn();
    wait_until("both wait", SOON, || fleet.nodes[0].waiters() == 2);
    fleet.end(first, terminate);
    let mut second = fleet.once_it_holds(third);
    second.run.wait_for_stderr(active);
    let said = second.run.stderr_so_far();
    assert!(
        said.starts_with("redlock-run: standing by: lock 'job' is held by ")
            && said.lines().count() == 2,
        "{said}"
    );
    fleet.end(second, terminate);
    assert_eq!(fleet.once_it_holds(quiet).run.stderr_so_far(), "");
}

#[test]
fn an_orderly_hand_over_is_green_throughout() {
    for nodes in [1, 3] {
        let fleet = Fleet::new(nodes);
        let mut current = leader(&fleet);
        fleet.pass(DAY);
        for signal in [SIGTERM, SIGINT, SIGHUP] {
            fleet.is_green();
            current = hand_over(&fleet, current, |old| old.run.signal(signal));
        }
        current = hand_over(&fleet, current, |_| {
            fleet.run(&["stop", KEY]).finish().any_output().expect_status(0);
        });
        fleet.is_green();
        assert_eq!(
            fleet.status(&["--failed", "--overdue", "--max-age", "10m", KEY]),
            (0, String::new())
        );
        // A restart on the only host.
        fleet.end(current, terminate);
        fleet.is_green();
    }
}

#[test]
fn a_crash_after_a_week_is_red_for_a_minute() {
    let fleet = Fleet::new(1);
    let mut current = leader(&fleet);
    let lose_host = |old: &Holding| {
        old.run.lose_host();
        fleet.expire_lock();
    };
    let kill_wrapper = |old: &Holding| old.run.signal(SIGKILL);
    let ends = [
        (&crash as &dyn Fn(&Holding), "died of SIGKILL"),
        (&kill_wrapper, "redlock-run was killed"),
        (&lose_host, "no end"),
    ];
    for (action, shown) in ends {
        fleet.pass(8 * DAY);
        current = hand_over(&fleet, current, action);
        fleet.is_red(&format!("job: last run {shown}"));
        fleet.pass(1);
        fleet.is_green();
    }
}

#[test]
fn a_crash_every_five_minutes_is_red_throughout() {
    let fleet = Fleet::new(1);
    let mut current = leader(&fleet);
    fleet.pass(5);
    for _ in 0..2 {
        current = hand_over(&fleet, current, crash);
        for minutes in [2, 3] {
            fleet.pass(minutes);
            fleet.is_red("died of SIGKILL");
        }
    }
    fleet.pass(5);
    fleet.is_green();
}

#[test]
fn a_daemon_that_exits_with_0_by_itself_has_crashed() {
    let fleet = Fleet::new(1);
    fleet.job(&["--standby", "-q"], "./backup", "true").finish().expect_status(0);
    fleet.is_red("job: last run exit 0");
    assert_eq!(fleet.status(&["--max-age", "1h"]).0, 1);
}

#[test]
fn a_daemon_whose_hosts_have_all_shut_down_is_red_after_a_minute_until_one_starts_or_it_is_forgotten()
 {
    let fleet = Fleet::new(1);
    fleet.end(leader(&fleet), terminate);
    fleet.is_green();
    fleet.pass(1);
    fleet.is_red("job: down since today 03:00");
    let shown = fleet.json();
    assert_eq!([&shown["standby"], &shown["failed"], &shown["overdue"]], [&json!(true); 3]);
    let (_, metrics) = fleet.status(&["--metrics"]);
    for gauge in ["standby", "failed", "overdue"] {
        assert!(metrics.contains(&format!("redlock_run_{gauge}{{lock=\"job\"}} 1")), "{metrics}");
    }
    assert!(Bash::start(&fleet.nodes[0]).run("redlock-run status job").contains("down"));
    // Neither time nor another program under the key clears it.
    fleet.job(&[], "./cleanup", "true").finish().expect_status(0);
    fleet.pass(390 * DAY);
    fleet.is_red("job: down since");
    let again = leader(&fleet);
    fleet.is_green();
    fleet.end(again, terminate);
    fleet.pass(1);
    fleet.run(&["forget", KEY]).finish().any_output().expect_status(0);
    fleet.is_green();
}

#[test]
fn a_paused_daemon_is_down_but_has_not_failed() {
    let fleet = Fleet::new(1);
    fleet.end(leader(&fleet), terminate);
    fleet.run(&["pause", KEY]).finish().any_output().expect_status(0);
    fleet.pass(2);
    assert_eq!((fleet.status(&["--failed"]).0, fleet.status(&["--overdue"]).0), (0, 1));
    assert_eq!(fleet.json()["failed"], false);
}

#[test]
fn a_daemon_whose_only_host_is_lost_is_down_as_soon_as_the_lock_is_free() {
    let fleet = Fleet::new(1);
    leader(&fleet).run.lose_host();
    fleet.is_green();
    fleet.expire_lock();
    assert_eq!(fleet.status(&["--overdue"]), (1, "job: down\n".to_owned()));
    fleet.pass(390 * DAY);
    fleet.is_red("no end");
}

#[test]
fn a_daemon_whose_leader_is_lost_is_not_down_while_a_standby_waits() {
    let fleet = Fleet::new(1);
    let first = leader(&fleet);
    let next = standing_by(&fleet);
    wait_until("it waits", SOON, || fleet.nodes[0].waiters() == 1);
    next.signal(SIGSTOP);
    first.run.lose_host();
    fleet.nodes[0].redis.send(&["DEL", KEY]);
    let (code, report) = fleet.status(&["--failed"]);
    assert!(code == 1 && report.contains("no end") && !report.contains("down"), "{report}");
}

#[test]
fn a_host_that_does_not_have_the_option_yet_counts_as_running_the_daemon() {
    let fleet = Fleet::new(1);
    fleet.end(leader(&fleet), terminate);
    let _plain = fleet.hold(&[], "./backup");
    fleet.pass(DAY);
    fleet.is_green();
}

#[test]
fn a_standby_inside_a_run_of_the_same_key_is_refused() {
    let fleet = Fleet::new(1);
    let nested = fleet.job(&[], "./backup", "redlock-run --standby --key job -- echo ran").finish();
    nested.stderr_contains("cannot use --standby").expect_status(78);
    assert!(!fleet.nodes[0].redis.exists(KEY));
    let other = Run::on(
        &fleet.nodes[0],
        ["-k", "other", "-c", "redlock-run -q --standby -k job -- echo ran"],
    );
    other.finish().stdout("ran\n").expect_status(0);
}

#[test]
fn a_leader_without_the_option_hands_over_in_order_or_crashes() {
    for (end, has_crashed) in [(terminate as fn(&Holding), false), (crash, true)] {
        let fleet = Fleet::new(1);
        let first = fleet.once_it_holds(fleet.job(&[], "./backup", SLEEPS).spawn());
        let _second = hand_over(&fleet, first, end);
        fleet.must_say(has_crashed, false, "the first leader had no --standby");
        assert_eq!(fleet.status(&["--history", "--failed"]).0 == 0, has_crashed);
    }
}
