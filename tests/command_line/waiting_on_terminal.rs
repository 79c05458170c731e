//! What a person at a terminal sees of a wait, and of a failing server.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::SIGTERM;

use crate::support::jobs::{KEY, holding, sh};
use crate::support::pty::Pty;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Server, stalls, wait_until};

const NOTE: &str = "https://ci.example.com/shop/deployments/pipelines/1234567/jobs/7654321";

/// Starts the shell code `line` on a terminal of 80 columns that can redraw a line.
fn on_terminal(urls: &str, line: &str) -> Pty {
    let run = Run::of("sh", ["-c", &format!("stty cols 80 rows 24; {line}")]);
    Pty::spawn(run.env("REDLOCK_RUN_URL", urls).env("TERM", "xterm").into_command())
}

#[test]
fn each_holder_is_named_once_in_full_and_only_the_short_rest_is_redrawn() {
    for line in ["-k job true", "acquire --ttl 1h job", "acquire --ttl 1h -w 1h job other"] {
        let server = Server::start();
        let first = holding(&server, &["--note", NOTE]);
        let mut next = sh(&server, &["-q", "--note", "next"], "echo $$; exec sleep 600").spawn();
        wait_until("it waits", SOON, || server.waiters() == 1);
        let mut terminal = on_terminal(&server.url(), &format!("exec redlock-run {line}"));
        let redrawn = "\r\x1b[?7lredlock-run: 2nd in the wait queue, waited ";
        let shown = terminal.read_until(redrawn) + &terminal.read_until(redrawn);
        assert!(shown.contains(&format!("(pid {}, sh), acquired ", first.pid())), "{shown:?}");
        assert_eq!(shown.matches(&format!(" ({NOTE})\r\n")).count(), 1, "{shown:?}");
        first.signal(SIGTERM);
        next.job();
        terminal.read_until(&format!("(pid {}, sh), acquired ", next.pid()));
        terminal.read_until(" (next)\r\n\r\x1b[?7lredlock-run: 1st in the wait queue, waited ");
    }
}

/// Lets a run with `arguments` show its progress line, stops the terminal's output, and then frees
/// the lock. Returns the terminal, and a moment before the lock was free.
fn take_over_on_stopped_terminal(server: &Server, arguments: &str) -> (Pty, Instant) {
    let mut holder = holding(server, &[]);
    let mut terminal = on_terminal(&server.url(), &format!("exec redlock-run -k job {arguments}"));
    terminal.read_until(" in the wait queue, waited ");
    terminal.stop_output();
    let before_release = Instant::now();
    holder.signal(SIGTERM);
    holder.finish().any_output().expect_signal(SIGTERM);
    (terminal, before_release)
}

/// If the line were erased after the job's start, the job's first prompt could be erased with it.
#[test]
fn a_run_waits_half_a_second_for_a_stopped_terminal_to_erase_the_progress_line() {
    let (server, dir) = (Server::start(), JobDir::new());
    let arguments = format!("-c 'echo yes >{}/started'", dir.path().display());
    let (mut terminal, before_release) = take_over_on_stopped_terminal(&server, &arguments);
    wait_until("the job has started", SOON, || dir.has("started"));
    let delay = before_release.elapsed();
    assert!(delay >= Duration::from_millis(500), "the job started after only {delay:?}");
    assert_eq!(terminal.wait().code(), Some(0));
}

#[test]
fn a_stopped_terminal_does_not_use_up_a_short_lease() {
    stalls::until_conclusive(|| {
        let server = Server::start();
        let (mut terminal, _) = take_over_on_stopped_terminal(&server, "--ttl 500ms sleep 0.5");
        terminal.wait().success().then_some(())
    });
}

#[test]
fn a_run_that_gives_up_shows_the_note() {
    let server = Server::start();
    let holder = holding(&server, &["--note", NOTE]);
    let outcome = sh(&server, &["--wait", "100ms"], "true").finish();
    outcome.stderr_contains(&format!("(pid {}, sh) ({NOTE})\n", holder.pid())).expect_status(75);
}

#[test]
fn status_names_a_failing_server_but_only_on_a_terminal() {
    let mut servers = [(); 3].map(|()| Server::start_on_port(&[]));
    let urls = servers.each_ref().map(Server::tcp_url).join(" ");
    let shown = |options: &str| {
        on_terminal(&urls, &format!("redlock-run status {options}; echo END")).read_until("END")
    };
    let warning = format!("1 of 3 servers is failing; 127.0.0.1:{}: ", servers[2].port());
    let assert_named = |options: &str, reason: &str| {
        let text = shown(&format!("{options} >/dev/null"));
        let is_one_line = text.lines().count() == 2;
        assert!(
            is_one_line && text.starts_with(&format!("redlock-run: {warning}{reason}")),
            "{text}"
        );
        assert_eq!(shown(&format!("{options} 2>&1 >/dev/null | cat")), "END");
    };
    for options in [KEY, ""] {
        assert!(!shown(options).contains("failing"));
    }
    servers[2].redis.send(&["ACL", "SETUSER", "default", "-eval"]);
    assert_named(KEY, "user 'default'");
    servers[2].pause();
    assert_named("--command-timeout 1s job", "timed out");
    servers[2].kill();
    assert_named(KEY, "connection refused");
    assert_named("--failed --overdue", "connection refused");
    let mut watch = on_terminal(&urls, "exec redlock-run status --watch job");
    for _ in 0..2 {
        watch.read_until(&warning);
    }
}
