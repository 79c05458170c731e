//! What the manual says of locks of `acquire` long after the call: when an extension holds, and how
//! to free a lock that several servers have kept.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::steps::{command_in, words};
use super::{inline_code, section};
use crate::support::wait::SOON;
use crate::support::{Outcome, Run, Server, stalls, wait_until};

const HOUR_IN_MILLIS: i64 = 3_600_000;

/// Acquires a lock with `options`, extends it by two hours in a step, and returns its server once
/// `acquire`'s `--ttl` has ended. Returns `None` if the machine was too slow for the step.
fn outlast_ttl_of_extended_lock(options: &str) -> Option<Server> {
    const TTL: Duration = Duration::from_secs(3);
    let step = inline_code("docs/reference/commands.md", "`acquire`", "redlock-run --token");
    let server = Server::start();
    let began = Instant::now();
    let line = format!("acquire {options} --ttl {} staging", TTL.as_secs());
    let mut acquire = Run::on(&server, words(&line)).spawn();
    let acquired = acquire.finish().any_output();
    let latest_end = Instant::now() + TTL;
    let extended = Run::of("sh", ["-c", &step])
        .env("REDLOCK_RUN_URL", server.url())
        .env("REDLOCK_RUN_HELD", acquired.stdout_text().trim())
        .finish();
    let left = server.redis.pttl("staging");
    if began.elapsed() > TTL * 2 / 3 {
        return None;
    }
    acquired.expect_status(0);
    extended.expect_status(0);
    assert!(left > HOUR_IN_MILLIS, "{left}");
    sleep(latest_end.saturating_duration_since(Instant::now()));
    wait_until("no process of acquire is left", SOON, || acquire.processes().is_empty());
    Some(server)
}

fn rival(server: &Server) -> Outcome {
    Run::on(server, ["-n", "--key", "staging", "true"]).finish().any_output()
}

#[test]
fn a_plain_lock_keeps_the_extension_of_a_step() {
    let Some(server) = stalls::until_conclusive(|| outlast_ttl_of_extended_lock("")) else {
        return;
    };
    assert!(server.redis.pttl("staging") > HOUR_IN_MILLIS);
    rival(&server).expect_status(75);
}

#[test]
fn a_renewed_lock_is_free_at_the_end_of_its_ttl_despite_an_extension() {
    for options in [&format!("--pid {}", std::process::id()), "--keep-alive"] {
        let trial = || outlast_ttl_of_extended_lock(options);
        let Some(server) = stalls::until_conclusive(trial) else { return };
        rival(&server).expect_status(0);
    }
}

#[test]
fn the_cure_of_troubleshooting_frees_a_lock_whose_releases_two_servers_have_missed() {
    let persistent = ["--appendonly", "yes", "--appendfsync", "always"];
    let mut servers = [(); 3].map(|()| Server::start_with(&persistent));
    let urls = servers.each_ref().map(Server::url).join(" ");
    let run = |line: &str| {
        Run::without_url(words(line)).env("REDLOCK_RUN_URL", &urls).finish().any_output()
    };
    // A rolling restart, in which a pipeline ends while each of two servers is down.
    for server in &mut servers[..2] {
        let acquired = run("acquire --ttl 1h staging");
        let token = acquired.stdout_text();
        acquired.expect_status(0);
        wait_until("the server has the lock", SOON, || server.redis.exists("staging"));
        server.kill();
        run(&format!("release --token {token} staging")).expect_status(0);
        server.start_again();
    }

    run("status staging").stdout_contains("staging\tfree").expect_status(1);
    run("release --force staging").expect_status(1);
    run("-n --key staging true").stderr_contains("is held").expect_status(75);
    assert!(servers[..2].iter().all(|server| server.redis.pttl("staging") > HOUR_IN_MILLIS / 2));

    let table = section("docs/guide/troubleshooting.md", "A lock is stuck");
    let row = table.lines().find(|row| row.contains("missed a release")).expect("the row");
    let cure = command_in(row, "DEL ").replace("KEY", "staging");
    for server in &servers {
        server.redis.send(&words(&cure));
    }
    run("-n --key staging echo ran").stdout("ran\n").expect_status(0);
}
