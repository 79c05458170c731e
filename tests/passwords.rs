//! Passwords: where they come from, which characters they may have, and what a wrong one does.

use std::fs;
use std::time::Duration;

use percent_encoding::NON_ALPHANUMERIC;

use crate::support::jobs::{KEY, sh};
use crate::support::{Run, Server};

const PASSWORD: &str = "S3cret";

#[test]
fn a_wrong_password_is_77_at_once_even_with_a_wait() {
    let server = Server::start_with_password(PASSWORD);
    for options in [["-n", "-q"], ["-w", "60s"]] {
        let outcome = sh(&server, &options, "echo ran").env("REDLOCK_RUN_PASSWORD", "wr0ng").finish();
        let text = outcome.stderr_text();
        outcome.check(!text.contains("wr0ng"), "no password");
        outcome.stderr_contains("redlock-run: ").within(Duration::from_secs(5)).expect_status(77);
    }
    assert!(!server.redis.exists(KEY));
}

#[test]
fn a_wrong_password_is_told_with_the_place_where_it_stands() {
    let server = Server::start_on_port_with_password(&[], Some(PASSWORD));
    let file = server.dir().join("file");
    let name = file.to_str().expect("a path");
    let url = |password: &str| format!("redis://:{password}@127.0.0.1:{}", server.port());
    fs::write(&file, "wr0ng\n").expect("a file");
    let run = |args: &[&str]| Run::without_url([args, &["--key", KEY, "-n", "true"]].concat());
    let refused = |run: Run, place: &str| {
        let outcome = run.finish();
        let text = outcome.stderr_text();
        outcome.check(!text.contains("wr0ng"), "no password");
        outcome.stderr_contains(&format!("(password from {place}); 'true' was not run\n")).expect_status(77);
    };
    refused(run(&["--url", &server.tcp_url(), "--password-file", name]), name);
    refused(run(&["--url", &url("wr0ng")]), "--url");
    refused(run(&[]).env("REDLOCK_RUN_URL", url("wr0ng")), "REDLOCK_RUN_URL");
    refused(run(&[]).env("REDIS_URL", url("wr0ng")), "REDIS_URL");
    for name in ["REDLOCK_RUN_PASSWORD", "REDISCLI_AUTH"] {
        refused(run(&[]).env("REDLOCK_RUN_URL", server.tcp_url()).env(name, "wr0ng"), name);
    }
    for text in [
        format!("REDLOCK_RUN_URL={}\nREDLOCK_RUN_PASSWORD=wr0ng\n", server.tcp_url()),
        format!("REDLOCK_RUN_URL={}", url("wr0ng")),
    ] {
        fs::write(&file, text).expect("a file");
        refused(run(&[]).env("REDLOCK_RUN_CONFIG", &file), name);
    }
}

/// Each of these may be meant, so the password is tried as it is.
#[test]
fn what_may_be_too_much_in_a_refused_password_is_named() {
    let server = Server::start_with_password(PASSWORD);
    let file = server.dir().join("file");
    let refused = |run: Run, hint: &str| {
        let outcome = run.finish();
        let text = outcome.stderr_text();
        outcome.check(!text.contains(PASSWORD), "no password");
        outcome.stderr_contains(hint).expect_status(77);
    };
    let text = format!("REDLOCK_RUN_URL={}\nREDLOCK_RUN_PASSWORD={PASSWORD} # prod\n", server.url());
    fs::write(&file, text).expect("a file");
    let run = Run::without_url(["--key", KEY, "-n", "true"]).env("REDLOCK_RUN_CONFIG", &file);
    refused(run, "the value contains ' #'");
    let in_quotes = sh(&server, &["-n"], "true").env("REDLOCK_RUN_PASSWORD", format!("\"{PASSWORD}\""));
    refused(in_quotes, "quotation marks at both ends");
    for (text, hint) in [
        (format!("{PASSWORD} \n"), "white space"),
        (format!("# the Redis of the jobs\n{PASSWORD}\n"), "several lines"),
    ] {
        fs::write(&file, text).expect("a file");
        refused(sh(&server, &["-n", "--password-file", file.to_str().expect("a path")], "true"), hint);
    }
}

#[test]
fn a_missing_password_is_77_at_once() {
    let server = Server::start_with_password(PASSWORD);
    let outcome = sh(&server, &["-w", "60s"], "echo ran").finish();
    outcome.stderr_contains("hint: ").within(Duration::from_secs(5)).expect_status(77);
    // Redis has other words for a request of more than ten.
    for options in [["--once-per", "1h"], ["--newest", "1"]] {
        let outcome = sh(&server, &[&["-n"], &options[..]].concat(), "echo ran").finish();
        outcome.stderr_contains("authentication required").expect_status(77);
    }
}

/// `REDISCLI_AUTH` may be there for another Redis.
#[test]
fn a_password_for_a_redis_without_one_is_to_be_taken_away() {
    let server = Server::start();
    let outcome = sh(&server, &["-n"], "echo ran").env("REDISCLI_AUTH", PASSWORD).finish();
    outcome.stderr_contains("hint: this Redis has no password: remove yours").expect_status(77);
}

/// A Redis that does not know AUTH repeats what it does not know.
#[test]
fn a_server_without_auth_does_not_make_us_print_the_password() {
    let server = Server::start_with(&["--rename-command", "AUTH", ""]);
    let outcome = sh(&server, &["-n"], "echo ran").env("REDLOCK_RUN_PASSWORD", PASSWORD).finish();
    let text = outcome.stderr_text();
    outcome.check(!text.contains(PASSWORD), "no password");
    outcome.stderr_contains("unknown command").expect_status(77);
}

#[test]
fn a_password_comes_from_a_file_a_variable_or_the_url() {
    let server = Server::start_with_password(PASSWORD);
    let file = server.dir().join("password");
    fs::write(&file, format!("{PASSWORD}\n")).expect("a file");
    let file = file.to_str().expect("a path");
    let ok = |run: Run| run.finish().stdout("ran\n").expect_status(0);
    ok(sh(&server, &["--password-file", file], "echo ran"));
    ok(sh(&server, &[], "echo ran").env("REDLOCK_RUN_PASSWORD", PASSWORD));
    ok(sh(&server, &[], "echo ran").env("REDISCLI_AUTH", PASSWORD));
    // The option wins over the environment.
    ok(sh(&server, &["--password-file", file], "echo ran").env("REDLOCK_RUN_PASSWORD", "wr0ng"));
    ok(sh(&server, &[], "echo ran").env("REDLOCK_RUN_PASSWORD", PASSWORD).env("REDISCLI_AUTH", "wr0ng"));
}

/// redis-rs#152, #517, redis/node-redis#1728 and others: every one of these has been reported.
#[test]
fn passwords_with_any_character_work() {
    let password = "p@s/w#r?d%41:=&+ é";
    let server = Server::start_on_port(&[]);
    server.redis.tell(&["ACL", "SETUSER", "default", "resetpass", &format!(">{password}")]);
    let ok = |run: Run| run.finish().stdout("ran\n").expect_status(0);
    ok(sh(&server, &[], "echo ran").env("REDLOCK_RUN_PASSWORD", password));
    let encoded = percent_encoding::utf8_percent_encode(password, NON_ALPHANUMERIC);
    let url = format!("redis://:{encoded}@127.0.0.1:{}", server.port());
    ok(sh(&server, &["--url", &url], "echo ran"));
}

#[test]
fn the_job_keeps_every_password_since_a_run_inside_it_needs_them() {
    let server = Server::start_with_password(PASSWORD);
    let script = "echo \"[$REDLOCK_RUN_PASSWORD] [$REDISCLI_AUTH] [$REDIS_URL]\"";
    sh(&server, &[], script)
        .env("REDLOCK_RUN_PASSWORD", PASSWORD)
        .env("REDISCLI_AUTH", "app")
        .env("REDIS_URL", "redis://app")
        .finish()
        .stdout("[S3cret] [app] [redis://app]\n")
        .expect_status(0);
}
