//! Where `CI` is set, a terminal may be a log that shows only whole lines, and at which nobody
//! answers.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::SIGSTOP;

use crate::support::jobs::{KEY, holding};
use crate::support::pty::Pty;
use crate::support::wait::{SOON, stays};
use crate::support::{Run, Server, wait_until};

fn step(server: &Server, line: &str) -> Pty {
    let run = Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url());
    Pty::spawn(run.env("CI", "true").env("TERM", "xterm").into_command())
}

#[test]
fn a_waiter_names_the_holder_in_a_whole_line() {
    let server = Server::start();
    let _holder = holding(&server, &["--note", "pipeline 7"]);
    for line in [
        "exec redlock-run --key job true",
        "exec redlock-run acquire --ttl 1h job",
        // timeout(1) takes its command out of the terminal's foreground.
        "timeout 60 redlock-run acquire --ttl 1h job; exit",
    ] {
        let log = step(&server, line).read_until("\n");
        assert!(
            log.starts_with("redlock-run: lock 'job' is held by ") && log.contains("pipeline 7"),
            "{log:?}"
        );
    }
}

#[test]
fn a_waiting_pause_redraws_no_line() {
    let server = Server::start();
    let _holder = holding(&server, &[]);
    let log = step(&server, "redlock-run pause --wait 3s job; echo done").read_until("done");
    assert!(log.contains("waiting for") && !log.contains('\x1b'), "{log:?}");
}

#[test]
fn a_waiting_acquire_says_that_it_has_stored_a_lock_delay() {
    let server = Server::start();
    let holder = holding(&server, &[]);
    let mut waiter = Run::on(&server, ["acquire", "--ttl", "1h", KEY]).env("CI", "true").spawn();
    wait_until("acquire waits", SOON, || server.waiters() == 1);
    holder.signal(SIGSTOP);
    server.redis.send(&["FLUSHALL"]);
    waiter.wait_for_stderr("Redis has forgotten lock 'job'; keeping it blocked because ");
}

#[test]
fn a_waiting_acquire_says_that_redis_is_down() {
    let mut server = Server::start();
    let _holder = holding(&server, &[]);
    let mut waiter = step(&server, "exec redlock-run acquire --ttl 1h job");
    waiter.read_until("is held by");
    server.kill();
    waiter.read_until("; trying again");
}

#[test]
fn a_person_is_still_asked_before_a_lock_is_forced() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "another tool's", "EX", "600"]);
    let mut terminal = step(&server, "exec redlock-run release --force job");
    terminal.read_until("Type yes");
    assert!(server.redis.exists(KEY));
    terminal.write("yes\n");
    assert_eq!(terminal.wait().code(), Some(0));
    assert!(!server.redis.exists(KEY));
}

#[test]
#[ignore = "make test-slow"]
fn slow_an_unanswered_question_ends_after_30_seconds_and_changes_nothing() {
    let (server, started) = (Server::start(), Instant::now());
    server.redis.send(&["SET", KEY, "another tool's", "EX", "600"]);
    let mut terminal = step(&server, "exec redlock-run release --force job");
    let mut at_a_desk = Pty::spawn(Run::on(&server, ["release", "--force", KEY]).into_command());
    at_a_desk.read_until("Type yes");
    terminal.read_until("Type yes");
    stays("the lock is held", Duration::from_secs(25), || server.redis.exists(KEY));
    terminal.read_until("no answer within 30s");
    assert!(started.elapsed() >= Duration::from_secs(30));
    terminal.read_until("</dev/null");
    terminal.read_until("nothing was changed");
    assert_eq!(terminal.wait().code(), Some(79));
    stays("without CI, the question stays", Duration::from_secs(2), || {
        !at_a_desk.leader().is_dead()
    });
    assert!(server.redis.exists(KEY));
    assert_eq!(step(&server, "redlock-run release --force job </dev/null").wait().code(), Some(0));
    assert!(!server.redis.exists(KEY));
}
