//! `--verbose` and the alert explain what happens.

use nix::sys::signal::Signal::SIGTERM;

use crate::support::jobs::{KEY, holding, sh};
use crate::support::{Run, Server};

/// The delay is limited to a quarter of the time until the next tick. Tests run at noon in their
/// time zone, so two hours fit on every day of the year.
#[test]
fn verbose_announces_the_delay_of_splay() {
    let server = Server::start();
    let mut run = sh(&server, &["-v", "--splay", "2h", "--schedule", "@daily"], "true").spawn();
    run.wait_for_stderr("(--splay adds a random delay of up to 2h)");
    run.signal(SIGTERM);
    run.finish().stderr_contains("sleeping ").expect_signal(SIGTERM);
}

#[test]
fn verbose_names_a_dead_or_hung_server_of_three_once() {
    let mut servers = [(); 3].map(|()| Server::start());
    let urls = servers.each_ref().map(Server::url).join(" ");
    let name = servers[1].socket().display().to_string();
    let expect_named = || {
        let run = |option| {
            Run::without_url([option, "-k", KEY, "true"]).env("REDLOCK_RUN_URL", &urls).finish()
        };
        let outcome = run("-v");
        outcome.check(outcome.stderr_text().matches(&name).count() == 1, "the server's name, once");
        outcome.any_output().expect_status(0);
        run("-n").stderr("").expect_status(0);
    };
    servers[1].pause();
    expect_named();
    servers[1].kill();
    expect_named();
}

#[test]
fn the_alert_says_what_holds_the_lock() {
    let server = Server::start();
    let run = |line: &str| Run::on(&server, line.split(' ')).finish();
    let expect = |words: &str| {
        run("status --failed").stdout_contains(words).expect_status(1);
        server.redis.send(&["DEL", KEY]);
    };
    run("-k job false").expect_status(1);
    run("acquire --ttl 1h job").any_output().expect_status(0);
    run("status --failed").stdout_contains(", redlock-run acquire)").expect_status(1);
    expect("; held for ");
    run("pause job").any_output().expect_status(0);
    expect("; paused for ");
    server.redis.send(&["SET", KEY, "theirs", "EX", "3600"]);
    expect("; held by another tool");
    let _reader = holding(&server, &["--shared", "--ttl", "1h"]);
    expect("; held by runs with --shared");
}
