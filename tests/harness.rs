//! Tests of the test harness: its assertions can fail, and its servers, proxies and terminals work.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::os::unix::thread::JoinHandleExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use nix::sys::termios::LocalFlags;

use crate::support::bash::Bash;
use crate::support::proc::{open_files, status_field};
use crate::support::wait::{SOON, stays};
use crate::support::{Client, Mode, Outcome, Process, Proxy, Run, Server, program, wait_until};

/// Applies `assertion` to a run of `sh -c script`, and returns its panic message.
fn failure_of(script: &str, assertion: fn(Outcome)) -> String {
    let outcome = Run::of("sh", ["-c", script]).finish();
    let failed = catch_unwind(AssertUnwindSafe(|| assertion(outcome)));
    let message = failed.expect_err("the assertion should fail");
    message.downcast_ref::<String>().expect("a panic message").clone()
}

#[test]
fn a_wrong_status_or_output_fails_and_shows_the_whole_outcome() {
    let message = failure_of("echo out; echo err >&2; exit 3", |outcome| {
        outcome.any_output().expect_status(0);
    });
    for part in ["expected status 0", "exit 3", "out", "err", "exit status: 3"] {
        assert!(message.contains(part), "{part:?} is not in {message}");
    }
    failure_of("echo out", |outcome| outcome.expect_status(0));
    failure_of("echo err >&2", |outcome| outcome.expect_status(0));
    failure_of("echo out", |outcome| {
        outcome.stdout("in\n").expect_status(0);
    });
    failure_of("kill -9 $$", |outcome| outcome.expect_status(137));
}

#[test]
fn wait_until_panics_on_timeout() {
    let failed = catch_unwind(|| {
        wait_until("the impossible", Duration::from_millis(5), || false);
    });
    assert!(failed.is_err(), "wait_until returned");
}

#[test]
fn dropping_a_run_kills_all_its_processes() {
    let script = "(setsid sleep 60 &) ; sleep 60 & echo ready; wait";
    let mut run = Run::of("sh", ["-c", script]).spawn();
    run.wait_for_stdout("ready\n");
    wait_until("the shell and both sleeps run", SOON, || run.processes().len() >= 3);
    let all = run.processes();
    drop(run);
    wait_until("all are dead", SOON, || all.iter().all(crate::support::Process::is_dead));
}

#[test]
fn a_server_can_be_paused_resumed_killed_and_restarted_with_its_data() {
    let mut server = Server::start_with(&["--appendonly", "yes", "--appendfsync", "always"]);
    server.redis.send(&["SET", "a", "1"]);
    server.pause();
    server.resume();
    server.kill();
    assert!(server.redis.try_query::<String>(&["PING"]).is_err());
    server.start_again();
    assert_eq!(server.redis.get("a").as_deref(), Some("1"));
    assert_eq!(server.redis.calls("get"), 1);
}

#[test]
fn the_proxy_forwards_injects_faults_and_counts_connections() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    let client = Client::new(proxy.url().into(), None);
    client.send(&["SET", "a", "1"]);
    assert_eq!(proxy.seen().connections, 1);
    proxy.set(Mode::DropReplies);
    let mut stream = UnixStream::connect(proxy.url().trim_start_matches("unix://")).expect("proxy");
    stream.write_all(b"INCR a\r\n").expect("a request");
    wait_until("Redis has executed the request", SOON, || {
        server.redis.get("a").as_deref() == Some("2")
    });
    proxy.set(Mode::Reset);
    let ended = stream.read(&mut [0; 8]);
    assert!(!matches!(ended, Ok(1..)), "a dropped reply arrived: {ended:?}");
    assert!(client.try_query::<String>(&["PING"]).is_err());
    proxy.set(Mode::Trickle(Duration::from_millis(1)));
    assert_eq!(client.get("a").as_deref(), Some("2"));
}

/// Each direction of a connection has its own thread, which may not run while the fault lasts.
#[test]
fn a_brief_reset_closes_open_connections_and_spares_later_ones() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    let path = proxy.url().trim_start_matches("unix://");
    for _ in 0..50 {
        let mut stream = UnixStream::connect(path).expect("proxy");
        stream.set_read_timeout(Some(SOON)).expect("a socket");
        stream.write_all(b"PING\r\n").expect("a request");
        let mut reply = [0; 7];
        stream.read_exact(&mut reply).expect("a reply");
        proxy.set(Mode::Reset);
        proxy.set(Mode::Pass);
        assert_eq!(stream.read(&mut reply).expect("a closed connection"), 0);
    }
}

#[test]
fn a_query_that_a_signal_interrupts_is_executed_once() {
    // Without a handler, the signal would not interrupt anything.
    signal_hook::flag::register(libc::SIGURG, Arc::default()).expect("a handler");
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.set(Mode::HoldReplies);
    let client = Client::new(proxy.url().into(), None);
    // Single queries use such a connection too.
    let mut connection = client.connect().expect("a connection");
    let query = thread::spawn(move || redis::cmd("INCR").arg("a").query::<u64>(&mut connection));
    wait_until("Redis has executed the request", SOON, || server.redis.exists("a"));
    stays("the request is not repeated", Duration::from_millis(100), || {
        // SAFETY: the thread has not been joined, so its id is valid.
        unsafe { libc::pthread_kill(query.as_pthread_t(), libc::SIGURG) };
        proxy.seen().connections == 1
    });
    proxy.set(Mode::Pass);
    assert_eq!(query.join().expect("no panic").expect("a reply"), 1);
}

#[test]
fn the_proxy_holds_replies_back_and_delivers_them_later() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.set(Mode::HoldReplies);
    let mut stream = UnixStream::connect(proxy.url().trim_start_matches("unix://")).expect("proxy");
    stream.write_all(b"INCR a\r\n").expect("a request");
    wait_until("Redis has executed the request", SOON, || {
        server.redis.get("a").as_deref() == Some("1")
    });
    stream.set_nonblocking(true).expect("a socket");
    assert!(stream.read(&mut [0; 8]).is_err(), "the reply was not held back");
    stream.set_nonblocking(false).expect("a socket");
    proxy.set(Mode::Pass);
    let mut reply = [0; 4];
    stream.read_exact(&mut reply).expect("the reply");
    assert_eq!(reply, *b":1\r\n");
}

#[test]
fn the_proxy_lets_a_later_connection_overtake() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.set(Mode::Overtake(Duration::from_secs(3600)));
    let connect = || UnixStream::connect(proxy.url().trim_start_matches("unix://")).expect("proxy");
    let (mut first, mut second) = (connect(), connect());
    let mut reply = [0; 4];
    first.write_all(b"INCR a\r\n").expect("a request");
    second.write_all(b"INCR a\r\n").expect("a request");
    second.read_exact(&mut reply).expect("a reply");
    assert_eq!(reply, *b":1\r\n");
    proxy.set(Mode::Pass);
    first.read_exact(&mut reply).expect("a reply");
    assert_eq!(reply, *b":2\r\n");
}

#[test]
fn the_proxy_refuses_one_pipelined_command_and_keeps_the_reply_order() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.refuse("SELECT", "one database only");
    let mut stream = UnixStream::connect(proxy.url().trim_start_matches("unix://")).expect("proxy");
    // The second command is split over two writes.
    for part in ["*1\r\n$4\r\nPING\r\n*2\r\n$6\r\nsel", "ect\r\n$1\r\n1\r\n*1\r\n$4\r\nPING\r\n"] {
        stream.write_all(part.as_bytes()).expect("a request");
    }
    let expected = b"+PONG\r\n-one database only\r\n+PONG\r\n";
    let mut replies = vec![0; expected.len()];
    stream.read_exact(&mut replies).expect("three replies");
    assert_eq!(replies, expected);
}

#[test]
fn a_shell_on_a_terminal_runs_commands_and_handles_ctrl_c() {
    let server = Server::start();
    let mut bash = Bash::start(&server);
    assert_eq!(bash.run("echo one$((1))").trim(), "one1");
    bash.type_line("sleep 60");
    bash.wait_for_foreground("sleep");
    bash.pty.write("\x03");
    bash.next_prompt();
    assert_eq!(bash.run("echo status=$?").trim(), "status=130");
    assert!(bash.exit().success());
}

#[test]
fn a_terminal_reports_its_modes_and_can_be_resized_and_hung_up() {
    let server = Server::start();
    let mut bash = Bash::start(&server);
    bash.type_line("trap 'echo resized' WINCH; stty -echo; cat");
    bash.wait_for_foreground("cat");
    let echoes = |bash: &Bash| bash.pty.modes().local_flags.contains(LocalFlags::ECHO);
    assert!(!echoes(&bash), "stty did not turn echo off");
    bash.pty.write("\x04");
    bash.next_prompt();
    bash.pty.resize(50, 120);
    assert_eq!(bash.run("stty size").trim(), "50 120");
    let shell = bash.pty.leader();
    bash.pty.hang_up();
    wait_until("the shell exits after the hang-up", SOON, || shell.is_dead());
}

#[test]
fn proc_reads_process_groups_signal_masks_and_open_files() {
    let script = "trap '' USR1; echo $$; exec sleep 60";
    let mut run = Run::of("sh", ["-c", script]).spawn();
    let job = run.job();
    let stat = job.stat().expect("a running process");
    let this_process = Process::find(std::process::id().cast_signed()).expect("this test");
    assert_eq!(stat.ppid, this_process.pid);
    assert_eq!(Some(stat.pgrp), this_process.stat().map(|stat| stat.pgrp));
    // USR1 is signal 10: bit 9.
    let ignored = status_field(job.pid, "SigIgn").expect("a mask");
    assert!(ignored.ends_with("200"), "{ignored}");
    assert_eq!(open_files(job.pid)[0].0, 0);
}

#[test]
fn a_run_starts_with_no_signal_ignored_or_blocked() {
    let run = Run::of("sleep", ["60"]).spawn();
    // Signals 32 and 33 belong to the C library, which ignores them in some of the processes it
    // starts.
    let others = !(0b11 << 31);
    for field in ["SigBlk", "SigIgn"] {
        let mask = status_field(run.pid(), field).expect("a mask");
        let mask = u64::from_str_radix(&mask, 16).expect("a mask in hexadecimal");
        assert_eq!(mask & others, 0, "{field} {mask:x}");
    }
}

#[test]
fn a_run_does_not_inherit_the_test_runners_ignored_or_blocked_signals() {
    let tests = std::env::current_exe().expect("the path of the test binary");
    let tests = tests.to_str().expect("a UTF-8 path");
    let start = "trap '' HUP INT QUIT TERM RTMIN+5; exec env --block-signal \"$@\"";
    let test_name = "harness::a_run_starts_with_no_signal_ignored_or_blocked";
    let run = Run::of("bash", ["-c", start, "bash", tests, "--exact", test_name]);
    run.finish().stdout_contains("1 passed").expect_status(0);
}

#[test]
fn a_test_program_is_selected_like_any_other_test() {
    for (args, is_selected) in [
        ("", true),
        ("--test-threads 4", true),
        ("--test-threads=4 tls", false),
        ("--color never --format terse -Z unstable-options", true),
        ("--logfile fuzz tls", false),
        ("--nocapture tls", false),
        ("tls fu", true),
        ("--skip tls", true),
        ("--skip fuzz", false),
        ("fuzz --skip=fu", false),
        ("--exact fu", false),
        ("--exact fuzz --skip fu", true),
        ("--ignored", false),
        ("--include-ignored", true),
    ] {
        let words: Vec<_> = args.split_whitespace().collect();
        assert_eq!(program::passes_filters("fuzz", &words), is_selected, "{args}");
    }
}

/// Python stands in for another test program.
#[test]
fn a_free_port_is_reserved_against_other_test_programs() {
    let Some(python) = crate::support::tools::python() else { return };
    let reserve = "import fcntl, sys\n\
        fcntl.lockf(open('/dev/zero', 'w'), fcntl.LOCK_EX | fcntl.LOCK_NB, 1, int(sys.argv[1]))";
    let port = crate::support::server::free_port().to_string();
    let outcome = Run::of(python, ["-c", reserve, &port]).finish();
    outcome.stderr_contains("BlockingIOError").expect_status(1);
}
