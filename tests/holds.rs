//! `redlock-run acquire` and `release`: a lock over several steps.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGHUP, SIGTERM};

use crate::support::bash::Bash;
use crate::support::jobs::{KEY, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Outcome, Run, Server, wait_until};

fn run(server: &Server, args: &[&str]) -> Outcome {
    Run::on(server, args).finish()
}

#[test]
fn what_one_shell_acquires_another_releases() {
    let server = Server::start();
    let taken = run(&server, &["acquire", "--ttl", "1h", KEY]);
    let text = taken.stdout_text();
    let token = text.trim_end();
    taken.check(text.lines().count() == 1 && token.len() == 36, "the token alone");
    taken.stdout(&text).expect_status(0);
    sh(&server, &["-n"], "echo ran")
        .finish()
        .stderr_contains(", redlock-run acquire) for ")
        .expect_status(75);
    let other = "00000000-0000-4000-8000-000000000000";
    let before = server.redis.get(KEY);
    run(&server, &["release", "--token", other, KEY])
        .stderr_contains("nothing was changed")
        .expect_status(79);
    assert_eq!(server.redis.get(KEY), before);
    run(&server, &["release", "--token", token, KEY]).expect_status(0);
    assert!(!server.redis.exists(KEY));
    run(&server, &["release", "--token", token, KEY]).any_output().expect_status(79);
}

/// Takes the lock with `acquire --ttl 1h`, and returns its token.
fn taken_for_an_hour(server: &Server) -> String {
    let taken = run(server, &["acquire", "--ttl", "1h", KEY]);
    let text = taken.stdout_text();
    taken.stdout(&text).expect_status(0);
    text.trim_end().to_owned()
}

/// What was asked while Redis stood still is carried out later: that was this release, whatever the next try hears.
#[test]
fn a_release_waits_for_a_redis_that_is_away_for_some_seconds() {
    let server = Server::start();
    let token = taken_for_an_hour(&server);
    server.pause();
    let mut release = Run::on(&server, ["release", "--token", &token, KEY]).spawn();
    // Longer on purpose than the end of a run would wait.
    std::thread::sleep(Duration::from_secs(3));
    server.resume();
    release.finish().expect_status(0);
    assert!(!server.redis.exists(KEY));
}

fn run_date(args: &[&str]) -> String {
    Run::of("date", args).finish().stdout_text().trim_end().to_owned()
}

#[test]
fn a_release_that_gives_up_says_until_when_the_lock_stays() {
    let server = Server::start();
    let clock = || -> u64 { run_date(&["+%s"]).parse().expect("seconds") };
    let before = clock();
    let token = taken_for_an_hour(&server);
    let ends =
        (before..=clock()).map(|second| run_date(&["-d", &format!("@{}", second + 3600), "+%H:%M:%S on %F"]));
    let release = ["release", "--url", "unix:///no/such/socket", "--token", &token, KEY];
    let began = Instant::now();
    let outcome = Run::without_url(release).finish();
    let text = outcome.stderr_text();
    assert!(began.elapsed() > Duration::from_secs(9), "ten seconds of patience");
    outcome.check(
        ends.into_iter().any(|end| text.contains(&format!("lock 'job' stays until {end}\n"))),
        "its end",
    );
    outcome.stderr_contains("hint: run this again").expect_status(69);
}

#[test]
fn a_signal_ends_the_wait_and_leaves_nothing() {
    let server = Server::start();
    let _holder = holding(&server, &[]);
    let before = server.redis.get(KEY);
    let acquire = ["acquire", "--ttl", "1m", KEY];
    run(&server, &["acquire", "-n", "--ttl", "1m", KEY]).stderr_contains("held by").expect_status(75);
    let mut waiter = Run::on(&server, acquire).spawn();
    wait_until("it waits", SOON, || server.waiters() == 1);
    waiter.signal(SIGTERM);
    waiter.finish().expect_signal(SIGTERM);
    assert_eq!(server.redis.get(KEY), before);
}

#[test]
fn a_token_that_nobody_can_read_is_given_back() {
    let server = Server::start();
    let line = format!("redlock-run acquire --ttl 1m {KEY} >/dev/full");
    let outcome = Run::of("sh", ["-c", &line]).env("REDLOCK_RUN_URL", server.url()).finish();
    outcome.stderr_contains("standard output").expect_status(71);
    assert!(!server.redis.exists(KEY));
    let outcome =
        Run::of("sh", ["-c", &line.replace("/dev/full", "&-")]).env("REDLOCK_RUN_URL", server.url());
    outcome.finish().stderr_contains("standard output").expect_status(71);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn by_force_the_lock_of_an_owner_that_is_gone_is_released() {
    let server = Server::start();
    run(&server, &["release", "--force", KEY]).stderr_contains("is free").expect_status(1);
    run(&server, &["acquire", "--ttl", "1h", KEY]).any_output().expect_status(0);
    let mut waiter = sh(&server, &[], "echo mine").spawn();
    wait_until("it waits", SOON, || server.waiters() == 1);
    run(&server, &["release", "--force", KEY]).stderr_contains("is released").expect_status(0);
    waiter.finish().stdout("mine\n").expect_status(0);
    server.redis.tell(&["RPUSH", KEY, "a task"]);
    run(&server, &["release", "--force", KEY]).stderr_contains("holds a list").expect_status(76);
    assert!(server.redis.exists(KEY));
}

#[test]
fn on_a_terminal_force_asks_first() {
    let server = Server::start();
    run(&server, &["acquire", "--ttl", "1h", KEY]).any_output().expect_status(0);
    let mut bash = Bash::start(&server);
    for (answer, there) in [("no\n", true), ("\x03", true), ("yes\n", false)] {
        bash.type_line(&format!("redlock-run release --force {KEY}"));
        bash.pty.read_until("Type yes");
        bash.pty.write(answer);
        bash.next_prompt();
        assert_eq!(server.redis.exists(KEY), there);
    }
}

#[test]
fn force_needs_only_a_majority_of_the_nodes() {
    let mut servers = [(); 3].map(|()| Server::start());
    let urls = servers.each_ref().map(Server::url).join(" ");
    let run = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", &urls).finish();
    run(&["acquire", "--ttl", "1h", KEY]).any_output().expect_status(0);
    servers[1].kill();
    run(&["release", "--force", KEY]).stderr_contains("is released").expect_status(0);
    run(&["-n", "--key", KEY, "true"]).expect_status(0);
}

#[test]
fn under_nohup_acquire_goes_on_waiting_after_a_hang_up() {
    let server = Server::start();
    let holder = holding(&server, &[]);
    let line = ["redlock-run", "acquire", "--url", &server.url(), "--ttl", "1h", KEY];
    let mut waiter = Run::of("nohup", line).spawn();
    wait_until("it waits", SOON, || server.waiters() == 1);
    waiter.signal(SIGHUP);
    holder.signal(SIGTERM);
    waiter.finish().any_output().expect_status(0);
}

#[test]
fn a_length_and_a_token_must_be_given() {
    let server = Server::start();
    run(&server, &["acquire", KEY]).stderr_contains("--ttl").expect_status(64);
    run(&server, &["release", KEY]).stderr_contains("--token").expect_status(64);
    run(&server, &["release", "--token", "x", KEY]).stderr_contains("not a token").expect_status(64);
}
