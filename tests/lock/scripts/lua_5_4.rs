//! The scripts under Lua 5.4, which Dragonfly and Garnet run. It converts no strings in
//! comparisons, tells integers from floats, and lacks some functions of the Lua 5.1 in Redis.

mod front;

use nix::sys::signal::Signal::SIGKILL;

use super::{KINDS, Row, Snapshot, TABLE, change, command, first_word, plant};
use crate::support::jobs::{KEY, SLEEPS};
use crate::support::wait::SOON;
use crate::support::{Client, Run, Server, wait_until};
use front::Front;

/// Another test makes sure that the table has every script.
#[test]
fn every_script_replies_as_the_table_says() {
    let server = Server::start();
    let Some(front) = Front::of(&server) else { return };
    let (redis, through_lua, mut wrong) =
        (&server.redis, Client::new(front.url.clone(), None), Vec::new());
    for Row(name, arguments, _, results) in TABLE {
        for (kind, expected) in KINDS.into_iter().zip(results) {
            plant(redis, kind);
            let before = Snapshot::of(redis);
            let reply = through_lua.try_query(&command(redis, name, arguments));
            let found = reply.map_or_else(|error| error.to_string(), |reply| first_word(&reply))
                + change(&before, &Snapshot::of(redis), redis.pttl(KEY));
            let broken = front.broken_rules();
            if found != *expected || !broken.is_empty() {
                wrong.push(format!(
                    "{name} {arguments:?} on {kind:?}: {found:?} {broken:?}, expected {expected:?}"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn what_only_lua_5_1_accepts_is_noticed_even_if_the_script_catches_the_error() {
    let server = Server::start();
    let Some(front) = Front::of(&server) else { return };
    for script in [
        "return math.max(1, ARGV[1])",
        "return unpack(ARGV)",
        "return 4 / 2",
        "redis.call('PEXPIRE', 'key', 4000 / 2)",
        "pcall(string.format, '%d', 1.5)",
    ] {
        let words = ["EVAL", script, "0", "2"];
        server.redis.send(&words);
        let _ = Client::new(front.url.clone(), None).try_query::<redis::Value>(&words);
        assert_eq!(front.broken_rules().len(), 1, "{script}");
    }
}

fn run(front: &Front, line: &str) -> Run {
    Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", &front.url)
}

#[test]
fn a_job_outlives_its_first_lease() {
    let server = Server::start();
    let Some(front) = Front::of(&server) else { return };
    run(&front, "-k job --ttl 2s sleep 2").finish().expect_status(0);
    assert_eq!(front.broken_rules(), [""; 0]);
}

/// The table has no side keys, so these lines reach the code that reads them.
#[test]
fn ticks_records_and_subcommands_work() {
    let server = Server::start();
    let Some(front) = Front::of(&server) else { return };
    let fill = format!("-k full --note {} true", "n".repeat(200));
    let lines = [
        ("-k yearly --schedule @yearly false", 1),
        ("-k yearly --schedule @yearly false", 75),
        ("-k yearly --schedule @yearly --dry-run false", 0),
        ("-k free --dry-run false", 0),
        ("-k missing --schedule @yearly ./missing", 127),
        ("-k missing --schedule @yearly ./missing", 127),
        ("-k hourly --once-per 1h true", 0),
        ("-k hourly --once-per 1h true", 0),
        ("-k deploy --newest 2 true", 0),
        ("-k deploy --newest 1 false", 0),
        ("-k daemon --standby true", 0),
        ("-k outer redlock-run -k outer true", 0),
        ("-k read --shared redlock-run -k read --shared true", 0),
        ("acquire --ttl 1m step", 0),
        ("release --force step", 0),
        ("pause yearly hourly", 0),
        ("resume yearly hourly", 0),
        ("status --failed --overdue", 1),
        ("forget yearly", 0),
    ];
    for (line, code) in [(&*fill, 0); 25].into_iter().chain(lines) {
        let outcome = run(&front, line).finish();
        assert_eq!(front.broken_rules(), [""; 0], "{line}");
        outcome.any_output().expect_status(code);
    }
    assert!(server.redis.get("full:runs").is_some_and(|runs| runs.ends_with("...")));
    let checked = run(&front, "check").finish();
    assert_eq!(front.broken_rules(), [""; 0], "{}", checked.stdout_text());
}

#[test]
fn waiters_take_over_from_a_killed_run_past_a_dead_waiter() {
    let server = Server::start();
    let Some(front) = Front::of(&server) else { return };
    let mut holder = Run::without_url(["-u", &front.url, "-k", KEY, "-c", SLEEPS]).spawn();
    holder.job();
    let mut waiters = [1, 2, 3].map(|place| {
        let waiter = run(&front, "-k job true").spawn();
        wait_until("it waits", SOON, || {
            server.redis.query::<u32>(&["ZCARD", "job:intent"]) == place
        });
        waiter
    });
    run(&front, "pause --wait 300ms job").finish().any_output().expect_status(75);
    waiters[0].signal(SIGKILL);
    holder.signal(SIGKILL);
    for waiter in &mut waiters[1..] {
        waiter.finish().expect_status(0);
    }
    assert_eq!(front.broken_rules(), [""; 0]);
}
