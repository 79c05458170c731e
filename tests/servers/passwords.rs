//! Passwords: where they come from, which characters they may have, and what a wrong one does.

use std::fs;
use std::time::Duration;

use percent_encoding::NON_ALPHANUMERIC;

use crate::support::jobs::{Gate, KEY, sh};
use crate::support::wait::SOON;
use crate::support::{Proxy, Run, Server, wait_until};

const PASSWORD: &str = "S3cret";

#[test]
fn a_wrong_password_exits_77_at_once_even_with_wait() {
    let server = Server::start_with_password(PASSWORD);
    for options in [["-n", "-q"], ["-w", "60s"]] {
        let outcome =
            sh(&server, &options, "echo ran").env("REDLOCK_RUN_PASSWORD", "wr0ng").finish();
        let text = outcome.stderr_text();
        outcome.check(!text.contains("wr0ng"), "no password in the message");
        outcome.stderr_contains("redlock-run: ").within(Duration::from_secs(5)).expect_status(77);
    }
    assert!(!server.redis.exists(KEY));
}

#[test]
fn the_error_for_a_wrong_password_names_its_source() {
    let server = Server::start_on_port_with_password(&[], Some(PASSWORD));
    let file = server.dir().join("file");
    let name = file.to_str().expect("a path");
    let url = |password: &str| format!("redis://:{password}@127.0.0.1:{}", server.port());
    fs::write(&file, "wr0ng\n").expect("a file");
    let run = |args: &[&str]| Run::without_url([args, &["--key", KEY, "-n", "true"]].concat());
    let assert_rejected = |run: Run, source: &str| {
        let outcome = run.finish();
        let text = outcome.stderr_text();
        outcome.check(!text.contains("wr0ng"), "no password in the message");
        outcome
            .stderr_contains(&format!("(password from {source}); 'true' was not run\n"))
            .expect_status(77);
    };
    assert_rejected(run(&["--url", &server.tcp_url(), "--password-file", name]), name);
    assert_rejected(run(&["--url", &url("wr0ng")]), "--url");
    assert_rejected(run(&[]).env("REDLOCK_RUN_URL", url("wr0ng")), "REDLOCK_RUN_URL");
    assert_rejected(run(&[]).env("REDIS_URL", url("wr0ng")), "REDIS_URL");
    for name in ["REDLOCK_RUN_PASSWORD", "REDISCLI_AUTH"] {
        assert_rejected(run(&[]).env("REDLOCK_RUN_URL", server.tcp_url()).env(name, "wr0ng"), name);
    }
    for text in [
        format!("REDLOCK_RUN_URL={}\nREDLOCK_RUN_PASSWORD=wr0ng\n", server.tcp_url()),
        format!("REDLOCK_RUN_URL={}", url("wr0ng")),
    ] {
        fs::write(&file, text).expect("a file");
        assert_rejected(run(&[]).env("REDLOCK_RUN_CONFIG", &file), name);
    }
}

/// A comment or quotes could be part of the password, so it is sent unchanged.
#[test]
fn the_error_for_a_wrong_password_points_out_likely_stray_characters() {
    let server = Server::start_with_password(PASSWORD);
    let file = server.dir().join("file");
    let assert_rejected = |run: Run, hint: &str| {
        let outcome = run.finish();
        let text = outcome.stderr_text();
        outcome.check(!text.contains(PASSWORD), "no password in the message");
        outcome.stderr_contains(hint).expect_status(77);
    };
    let text =
        format!("REDLOCK_RUN_URL={}\nREDLOCK_RUN_PASSWORD={PASSWORD} # prod\n", server.url());
    fs::write(&file, text).expect("a file");
    let run = Run::without_url(["--key", KEY, "-n", "true"]).env("REDLOCK_RUN_CONFIG", &file);
    assert_rejected(run, "the value contains ' #'");
    let in_quotes =
        sh(&server, &["-n"], "true").env("REDLOCK_RUN_PASSWORD", format!("\"{PASSWORD}\""));
    assert_rejected(in_quotes, "quotation marks at both ends");
    for (text, hint) in [
        (format!("# the Redis of the jobs\n{PASSWORD}\n"), "several lines"),
        (format!("{PASSWORD} REDLOCK_RUN_USER=jobs\n"), "another setting"),
    ] {
        fs::write(&file, text).expect("a file");
        assert_rejected(
            sh(&server, &["-n", "--password-file", file.to_str().expect("a path")], "true"),
            hint,
        );
    }
}

#[test]
fn a_missing_password_exits_77_at_once() {
    let server = Server::start_with_password(PASSWORD);
    let outcome = sh(&server, &["-w", "60s"], "echo ran").finish();
    outcome.stderr_contains("hint: ").within(Duration::from_secs(5)).expect_status(77);
    // Redis replies with a different error to a command of more than ten words.
    for options in [["--once-per", "1h"], ["--newest", "1"]] {
        let outcome = sh(&server, &[&["-n"], &options[..]].concat(), "echo ran").finish();
        outcome.stderr_contains("authentication required").expect_status(77);
    }
}

/// `REDISCLI_AUTH` may have been set for another Redis.
#[test]
fn an_unneeded_password_exits_77_with_a_hint_to_remove_it() {
    let server = Server::start();
    let outcome = sh(&server, &["-n"], "echo ran").env("REDISCLI_AUTH", PASSWORD).finish();
    outcome
        .stderr_contains("if it should have one, follow \"A complete setup\"")
        .stderr_contains("hint: otherwise remove yours from")
        .expect_status(77);
}

/// The error for an unknown command echoes its arguments, here the password.
#[test]
fn the_password_is_not_printed_if_the_server_has_no_auth_command() {
    let server = Server::start_with(&["--rename-command", "AUTH", ""]);
    let outcome = sh(&server, &["-n"], "echo ran").env("REDLOCK_RUN_PASSWORD", PASSWORD).finish();
    let text = outcome.stderr_text();
    outcome.check(!text.contains(PASSWORD), "no password in the message");
    outcome.stderr_contains("unknown command").expect_status(77);
}

#[test]
fn a_password_is_read_from_a_file_or_variable_in_order_of_precedence() {
    let server = Server::start_with_password(PASSWORD);
    let file = server.dir().join("password");
    fs::write(&file, format!("{PASSWORD}\n")).expect("a file");
    let file = file.to_str().expect("a path");
    let assert_runs = |run: Run| run.finish().stdout("ran\n").expect_status(0);
    assert_runs(sh(&server, &["--password-file", file], "echo ran"));
    assert_runs(sh(&server, &[], "echo ran").env("REDLOCK_RUN_PASSWORD", PASSWORD));
    assert_runs(sh(&server, &[], "echo ran").env("REDISCLI_AUTH", PASSWORD));
    // The option wins over the environment.
    assert_runs(
        sh(&server, &["--password-file", file], "echo ran").env("REDLOCK_RUN_PASSWORD", "wr0ng"),
    );
    assert_runs(
        sh(&server, &[], "echo ran")
            .env("REDLOCK_RUN_PASSWORD", PASSWORD)
            .env("REDISCLI_AUTH", "wr0ng"),
    );
}

/// redis-rs#152, #517, redis/node-redis#1728 and others report failures with these characters.
#[test]
fn passwords_with_any_character_work() {
    let password = "p@s/w#r?d%41:=&+ é";
    let server = Server::start_on_port(&[]);
    server.redis.send(&["ACL", "SETUSER", "default", "resetpass", &format!(">{password}")]);
    let assert_runs = |run: Run| run.finish().stdout("ran\n").expect_status(0);
    assert_runs(sh(&server, &[], "echo ran").env("REDLOCK_RUN_PASSWORD", password));
    let encoded = percent_encoding::utf8_percent_encode(password, NON_ALPHANUMERIC);
    let url = format!("redis://:{encoded}@127.0.0.1:{}", server.port());
    assert_runs(sh(&server, &["--url", &url], "echo ran"));
}

#[test]
fn the_job_inherits_the_password_variables_for_nested_runs() {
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

#[test]
fn white_space_around_a_password_is_left_out_only_if_redis_refuses_it() {
    for (real, saved, is_refused_once, status) in [
        ("pw", "pw \t\n", true, 0),
        ("pw", " pw", true, 0),
        ("pw ", "pw \n", false, 0),
        ("other", "pw \n", true, 77),
    ] {
        let server = Server::start_with_password(real);
        let file = server.dir().join("password");
        std::fs::write(&file, saved).expect("a file");
        for database in [0, 2] {
            let url = format!("{}?db={database}", server.url());
            let args = [
                "-n",
                "--url",
                &url,
                "--password-file",
                file.to_str().expect("a path"),
                "-k",
                "job",
                "true",
            ];
            Run::without_url(args).finish().any_output().expect_status(status);
        }
        let log: Vec<redis::Value> = server.redis.query(&["ACL", "LOG"]);
        assert_eq!(log.is_empty(), !is_refused_once, "{saved:?}");
        let keyspace: String = server.redis.query(&["INFO", "keyspace"]);
        assert_eq!(keyspace.contains("db2:"), status == 0, "{keyspace}");
    }
}

/// The errors are those of Amazon's, Google's and Upstash's services.
#[test]
fn a_login_is_retried_only_while_the_login_service_is_unavailable() {
    let server = Server::start();
    server.redis.send(&["ACL", "SETUSER", "jobs", "on", ">pw", "> pw", "~*", "+@all"]);
    server.redis.send(&["ACL", "SETUSER", "default", "resetkeys"]);
    let proxy = Proxy::on_port(&server);
    let refuse_two_logins = |error| {
        let logins = || String::from_utf8_lossy(&proxy.seen().requests).matches("\nAUTH\r").count();
        proxy.refuse("AUTH", error);
        let before = logins();
        move || wait_until(error, SOON, || logins() > before + 2)
    };
    for (error, password, database) in [
        ("ERR IAM Authentication service is not available", "pw", 0),
        ("ERR (ERR_IAM_EXHAUSTED) Memorystore IAM authentication backend quota exceeded", "pw", 1),
        ("ERR_IAM_OTHER Memorystore IAM authentication backend error", "%20pw", 0),
        ("ERR max concurrent connections exceeded", "pw", 0),
    ] {
        let url =
            format!("{}/{database}", proxy.url().replace("//", &format!("//jobs:{password}@")));
        let gate = Gate::new(&server);
        let await_retries = refuse_two_logins(error);
        let script = format!("echo $$; {}", gate.wait());
        let mut run = sh(&server, &["-w", "60s", "--url", &url], &script).spawn();
        await_retries();
        proxy.restore();
        run.job();
        // The release must log in again.
        let await_retries = refuse_two_logins(error);
        server.redis.send(&["CLIENT", "KILL", "USER", "jobs"]);
        gate.open();
        await_retries();
        proxy.restore();
        run.finish().any_output().expect_status(0);
        sh(&server, &["-n", "--url", &url], "true").finish().expect_status(0);
    }
    let url = format!("{}/1", proxy.url().replace("//", "//jobs:pw@"));
    for (command, error) in
        [("AUTH", "ERR IAM token has expired"), ("SELECT", "ERR this service is not available")]
    {
        proxy.refuse(command, error);
        sh(&server, &["-w", "60s", "--url", &url], "true").finish().any_output().expect_status(77);
    }
}
