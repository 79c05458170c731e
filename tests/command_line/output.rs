//! What a run prints: stdout belongs to the job, and redlock-run writes its few messages to stderr.

use std::time::Duration;

use crate::support::jobs::{KEY, holding, sh};
use crate::support::wait::stays;
use crate::support::{Run, Running, Server, wait_until};

#[test]
fn success_prints_nothing_of_ours() {
    let server = Server::start();
    sh(&server, &[], "echo out; echo err >&2")
        .finish()
        .stdout("out\n")
        .stderr("err\n")
        .expect_status(0);
}

/// `etcdctl lock` prints the key on stdout; captured output must be the job's alone.
#[test]
fn captured_output_is_the_jobs_own() {
    let server = Server::start();
    let line = "[ \"$(redlock-run --key job -- echo hi)\" = hi ]";
    Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url()).finish().expect_status(0);
}

#[test]
fn a_busy_lock_prints_one_line_unless_quiet_or_the_conflict_status_is_0() {
    let server = Server::start();
    let holder = holding(&server, &[]);
    let outcome = sh(&server, &["-n"], "echo ran").finish();
    outcome.check(outcome.stderr_text().lines().count() == 1, "one line");
    let holder_text = format!("(pid {}, sh), acquired ", holder.pid());
    outcome
        .stderr_contains("redlock-run: lock 'job' is held by ")
        .stderr_contains(&holder_text)
        .stderr_contains("; it expires in ")
        .stderr_contains("s unless renewed\n")
        .expect_status(75);
    sh(&server, &["-n", "-E", "0"], "echo ran").finish().expect_status(0);
    sh(&server, &["-n", "-q"], "echo ran").finish().expect_status(75);
    sh(&server, &["-q", "-w", "600ms"], "echo ran").finish().expect_status(75);
}

#[test]
fn quiet_does_not_hide_errors() {
    let server = Server::start();
    Run::without_url(["-q", "-n", "--key", KEY, "true"])
        .env("REDLOCK_RUN_URL", "unix:///no/such/socket")
        .finish()
        .stderr_contains("redlock-run: cannot reach Redis")
        .expect_status(69);
    let mut run = sh(&server, &["-q", "--ttl", "4s"], "echo $$; exec sleep 600").spawn();
    run.job();
    server.redis.send(&["DEL", KEY]);
    run.finish()
        .stdout(run.stdout_so_far())
        .stderr_contains("redlock-run: lost lock 'job'")
        .expect_status(79);
}

/// Cron would mail any output.
#[test]
fn a_successful_wait_prints_nothing() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "foreign", "PX", "1500"]);
    sh(&server, &[], "echo ran").finish().stdout("ran\n").expect_status(0);
}

#[test]
fn with_verbose_a_wait_says_once_who_holds_the_lock() {
    let server = Server::start();
    let holder = holding(&server, &["--note", "https://ci.example.com/job/4711"]);
    let mut waiter = sh(&server, &["-v"], "echo ran").spawn();
    let holder_text = format!("(pid {}, sh), acquired ", holder.pid());
    waiter.wait_for_stderr("(https://ci.example.com/job/4711)");
    waiter.wait_for_stderr(&holder_text);
    // Watch for two seconds: the next line is due after 10 s, not after each attempt.
    stays("one line", Duration::from_secs(2), || waiter.stderr_so_far().lines().count() == 1);
    assert!(waiter.stderr_so_far().starts_with("redlock-run: lock 'job' is held by "));
    holder.signal(nix::sys::signal::Signal::SIGTERM);
    waiter.finish().any_output().expect_status(0);
}

#[test]
fn with_verbose_a_waiter_reports_each_new_holder() {
    let server = Server::start();
    let value = |holder: &str| {
        format!(
            r#"{{"token":"x","holder":"{holder}","pid":7,"program":"p","since":"2020-11-30T07:02:11Z"}}"#
        )
    };
    server.redis.send(&["SET", KEY, &value("one@a")]);
    let mut waiter = sh(&server, &["-v"], "echo ran").spawn();
    waiter.wait_for_stderr("one@a (pid 7, p)");
    server.redis.send(&["SET", KEY, &value("two@b")]);
    waiter.wait_for_stderr("two@b (pid 7, p)");
    server.redis.send(&["DEL", KEY]);
    waiter.finish().any_output().expect_status(0);
}

#[test]
fn the_locks_value_is_escaped_and_truncated_in_messages() {
    let server = Server::start();
    let values = [
        "\u{1b}]0;title\u{7}\u{1b}[31mred\r\nredlock-run: forged line".to_string(),
        r#"{"token":"x","holder":"\u001b[31m\u202eevil\n","pid":1,"program":"\u0007","since":"2020-11-30T07:02:11Z"}"#.to_string(),
        format!("{}\u{9b}31m", "long".repeat(1000)),
    ];
    for value in values {
        server.redis.send(&["SET", KEY, &value]);
        let outcome = sh(&server, &["-n"], "echo ran").finish();
        let text = outcome.stderr_text();
        let bad = |c: char| (c.is_control() && c != '\n') || c == '\u{202e}';
        outcome.check(!text.contains(bad), "no control character");
        outcome.check(!text.contains("\nredlock-run: forged"), "no forged line");
        outcome.check(text.len() < 1500, "fewer than 1500 bytes");
        outcome.any_output().expect_status(75);
    }
}

#[test]
fn a_key_with_control_characters_is_escaped() {
    let server = Server::start();
    let key = "a\u{1b}[31m\nb";
    let outcome = Run::on(&server, ["-n", "--key", key, "true"]).finish();
    let text = outcome.stderr_text();
    outcome.check(!text.contains('\u{1b}'), "no escape character");
    outcome.check(!text.contains("\nb"), "no line break from the key");
    outcome.any_output().expect_status(64);
}

#[test]
fn verbose_shows_at_most_the_first_eight_characters_of_a_token() {
    let server = Server::start();
    let outcome = sh(&server, &["-v"], "echo $REDLOCK_RUN_TOKEN").finish();
    let token = outcome.stdout_text().trim().to_string();
    let text = outcome.stderr_text();
    outcome.check(!text.contains(&token[..9]), "at most eight characters of the token");
    let all_prefixed = text.lines().all(|line| line.starts_with("redlock-run: "));
    outcome.check(all_prefixed && !text.is_empty(), "only lines with the program's prefix");
    outcome.any_output().expect_status(0);
}

#[test]
fn errors_have_no_backtrace_even_with_rust_backtrace_set() {
    let server = Server::start();
    // This error passes through anyhow, which records a backtrace.
    let run = Run::of("sh", ["-c", "exec redlock-run acquire --ttl 1m job >/dev/full"]);
    let outcome = run.env("REDLOCK_RUN_URL", server.url()).env("RUST_BACKTRACE", "1").finish();
    let whole = "redlock-run: cannot write to standard output: no space left on device\n\
                 redlock-run:   hint: free space on the disk\n";
    outcome.stderr(whole).expect_status(71);
}

/// ClusterLabs/resource-agents#1400 and others: passwords in logs and cron mails.
#[test]
fn no_message_shows_a_password() {
    let server = Server::start_on_port(&[]);
    let port = server.port();
    let urls = [
        format!("redis://:S3cret@127.0.0.1:{port}"),
        "redis://:S3cret@127.0.0.1:1".to_string(),
        "redis://user:S3cret@no-such-host.invalid".to_string(),
        "rediss://:S3cret@127.0.0.1:1".to_string(),
        format!("redis://:S3cret@127.0.0.1:{port}/99"),
        "redis://:S3cret@[::1".to_string(),
    ];
    for url in urls {
        let outcome = sh(&server, &["-n", "-v", "--url", &url], "true").finish();
        outcome.check(!outcome.stderr_text().contains("S3cret"), "no password in the message");
        outcome.check(!outcome.stderr_text().contains("panicked"), "no panic");
        outcome.check(!outcome.stderr.is_empty(), "an error message");
    }
}

/// A CI job has no terminal, but people read its log.
#[test]
fn in_a_ci_log_a_long_wait_is_reported_after_ten_seconds() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "foreign"]);
    let waiter = sh(&server, &["-w", "60s"], "echo ran").env("CI", "true").spawn();
    let reports = |waiter: &Running| waiter.stderr_so_far().matches("is held by").count();
    // The delay is what is being tested, so the test has to take ten seconds.
    wait_until("the wait is reported", Duration::from_secs(16), || reports(&waiter) == 1);
    let after = waiter.started().elapsed();
    assert!(after > Duration::from_secs(9), "reported too early, after {after:?}");
}

#[test]
fn redirected_stderr_has_no_colour_codes_even_with_a_colour_term() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "foreign"]);
    let outcome = sh(&server, &["-n"], "true").env("TERM", "xterm-256color").finish();
    outcome.check(!outcome.stderr.contains(&0x1b), "no escape character");
    outcome.stderr_contains("job").expect_status(75);
}
