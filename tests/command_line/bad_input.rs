//! Bad input gives one error line, hints and the right status. It never takes a lock, panics or
//! shows a password.

use std::time::Duration;

use crate::support::jobs::KEY;
use crate::support::{Run, Server};

/// Part of every password in this file. It must never appear in the output.
const SECRET: &str = "S3cret";

/// Asserts that `run` exits with `status` and a well-formed error that contains all `parts`.
#[track_caller]
fn refused(server: &Server, run: Run, status: i32, parts: &[&str]) {
    let mut outcome = run.finish().within(Duration::from_secs(10));
    let text = outcome.stderr_text();
    outcome.check(!text.contains(SECRET), "no password");
    outcome.check(!text.contains("panicked"), "no panic");
    let lines: Vec<&str> = text.lines().collect();
    let have_prefix = lines.iter().all(|line| line.starts_with("redlock-run: "));
    outcome.check(have_prefix && !lines.is_empty(), "lines that begin with redlock-run:");
    let are_hints = lines[1..].iter().all(|line| line.contains("  hint: "));
    outcome.check(are_hints && lines.len() <= 3, "one line, and hints after it");
    for part in parts {
        outcome = outcome.stderr_contains(part);
    }
    outcome.stderr_contains("redlock-run: ").expect_status(status);
    assert_eq!(server.redis.calls("eval"), 0, "no lock may be requested");
}

/// `redlock-run --key job OPTIONS -- true`.
fn with_options(server: &Server, options: &[&str]) -> Run {
    let args = ["--key", KEY].iter().chain(options).chain(&["--", "true"]);
    Run::on(server, args)
}

#[test]
fn an_invalid_or_out_of_range_value_exits_64() {
    let server = Server::start();
    let table: &[(&[&str], &[&str])] = &[
        (&["--ttl", "0"], &["--ttl", "'0'"]),
        (
            &["--ttl", "1M"],
            &[
                "--ttl '1M': unknown unit 'M'\nredlock-run:   hint: the units are ms, s, m (minutes), h and d",
            ],
        ),
        (&["--ttl", "50ms"], &["--ttl", "100ms"]),
        (&["--ttl", "25h"], &["--ttl", "24h"]),
        (&["--ttl", "-1"], &["-1"]),
        (&["--ttl=-1"], &["--ttl"]),
        (&["--ttl", "inf"], &["--ttl"]),
        (&["--ttl", "nan"], &["--ttl"]),
        (&["--ttl", "1e30"], &["--ttl"]),
        (&["--ttl", "99999999999999999999999999d"], &["--ttl"]),
        (&["--ttl", ""], &["--ttl"]),
        (&["--ttl", "5 minutes ago"], &["--ttl"]),
        (&["-w", "1M"], &["'1M'"]),
        (&["-w", "abc"], &["'abc'"]),
        (&["-w", "99999999999999999999d"], &["99999999999999999999d"]),
        (&["-E", "600"], &["600"]),
        (&["-E", "-1"], &["-1"]),
        (&["-E", "x"], &["'x'"]),
        (&["--on-lost", "explode"], &["explode"]),
        (&["--signal", "NOPE"], &["NOPE"]),
        (&["--kill-after", "x"], &["--kill-after"]),
        (&["--command-timeout", "0"], &["--command-timeout"]),
        (&["--connect-timeout", "0"], &["--connect-timeout"]),
        (&["--no-such-option"], &["--no-such-option"]),
        (&["--noti", "x"], &["--noti"]),
    ];
    for (options, parts) in table {
        refused(&server, with_options(&server, options), 64, parts);
    }
}

#[test]
fn an_empty_or_missing_key_exits_64() {
    let server = Server::start();
    refused(&server, Run::on(&server, ["--key", "", "true"]), 64, &["key"]);
    refused(&server, Run::on(&server, ["--key=", "true"]), 64, &["key"]);
    refused(&server, Run::on(&server, ["true"]), 64, &["--key"]);
}

#[test]
fn a_missing_command_exits_64() {
    let server = Server::start();
    refused(&server, Run::on(&server, ["--key", KEY]), 64, &["command"]);
    refused(&server, Run::on(&server, ["--key", KEY, "--"]), 64, &["command"]);
}

#[test]
fn an_invalid_url_exits_64_and_shows_no_password() {
    let server = Server::start();
    let table = [
        ("redis://:S3cret#x@127.0.0.1:6379", "%23"),
        ("redis://:S3cret@x@127.0.0.1:6379", "%23"),
        ("redis://:S3cret/x@127.0.0.1:6379", ""),
        ("redis://:S3cret?x@127.0.0.1:6379", ""),
        ("redis://:S3cret%zz@127.0.0.1:6379", "%"),
        ("unix://:S3cret@/run/r.sock", "unix:///run/redis.sock?password=PASSWORD"),
        ("/run/r.sock?password=S3cret", "unix:///run/redis.sock?password=PASSWORD"),
        ("redis://127.0.0.1?S3cret", "?"),
        ("http://127.0.0.1:6379", "redis://"),
        ("::1", "[::1]:6379"),
        ("redis://127.0.0.1:99999", "port"),
        ("redis://127.0.0.1:port", "port"),
        ("redis://127.0.0.1/x", "x"),
        ("redis://127.0.0.1/0?no_such_parameter=1", "no_such_parameter"),
        ("redis://", ""),
        ("", ""),
    ];
    for (url, part) in table {
        refused(&server, with_options(&server, &["--url", url]), 64, &[part]);
    }
}

#[test]
fn a_url_with_a_user_but_no_password_exits_78_with_a_hint() {
    let server = Server::start();
    // redis-rs takes this for a user without a password and sends no AUTH at all.
    let run = with_options(&server, &["--url", "redis://S3cret@127.0.0.1:6379"]);
    refused(&server, run, 78, &["  hint: "]);
}

#[test]
fn conflicting_options_or_a_missing_password_file_exit_78() {
    let server = Server::start();
    refused(&server, with_options(&server, &["-n", "-w", "5"]), 78, &["-n", "-w"]);
    let file = ["--password-file", "/etc/no-such-file"];
    refused(&server, with_options(&server, &file), 78, &["/etc/no-such-file"]);
}

#[test]
fn option_c_together_with_a_command_exits_78() {
    let server = Server::start();
    let run = Run::on(&server, ["--key", KEY, "-c", "true", "true"]);
    refused(&server, run, 78, &["-c"]);
}

#[test]
fn an_invalid_environment_variable_exits_78_and_is_named() {
    let server = Server::start();
    let table = [
        ("REDLOCK_RUN_TTL", "1M"),
        ("REDLOCK_RUN_WAIT", "soon"),
        ("REDLOCK_RUN_URL", "http://:S3cret@h"),
        ("REDLOCK_RUN_URL", "redis://:S3cret@x@h"),
    ];
    for (name, value) in table {
        let run = with_options(&server, &[]).env(name, value);
        refused(&server, run, 78, &[name]);
    }
}

#[test]
fn an_invalid_settings_file_exits_78_with_file_name_and_line() {
    let server = Server::start();
    let file = server.dir().join("settings");
    let name = file.to_str().expect("a path");
    let run = |file: &str| Run::without_url(["--key", KEY, "true"]).env("REDLOCK_RUN_CONFIG", file);
    refused(&server, run(name), 78, &[name, "no such file"]);
    refused(&server, run("/etc"), 78, &["/etc", "directory"]);
    for (text, part) in [
        ("\n# one\nREDLOCK_RUN_WAIT=5s\n", ", line 3: not a setting"),
        ("REDLOCK_RUN_TTL=5s\n", "REDLOCK_RUN_TTL requires REDLOCK_RUN_URL"),
        ("redis://:S3cret@h?db=1", ", line 1: not a setting"),
        ("REDLOCK_RUN_URL=redis://:S3cret@h:x", ", line 1: REDLOCK_RUN_URL: the port"),
        ("REDLOCK_RUN_URL=redis://:S3cret@a redis://b redis://a/2", "a:6379 is listed twice"),
        ("REDLOCK_RUN_PASSWORD=S3cret", "REDLOCK_RUN_URL"),
    ] {
        std::fs::write(&file, text).expect("a file");
        refused(&server, run(name), 78, &[name, part]);
    }
}

#[test]
fn a_key_that_is_another_locks_side_key_exits_78() {
    let server = Server::start();
    for suffix in ["wake", "fence", "last", "tick", "slot:3", "wake:2"] {
        let key = format!("job:{suffix}");
        let run = Run::on(&server, ["--key", &key, "true"]);
        refused(&server, run, 78, &[&key]);
    }
}

#[test]
fn a_directory_as_command_exits_126() {
    let server = Server::start();
    let args = ["--key", KEY, "--", "/tmp"];
    refused(&server, Run::on(&server, args), 126, &["/tmp"]);
}
