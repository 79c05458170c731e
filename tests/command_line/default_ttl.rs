//! `REDLOCK_RUN_TTL` in the config file acts like the variable, for the URL in that file.

use crate::support::jobs::KEY;
use crate::support::{Run, Server};

const PRINTS_LEASE: [&str; 4] = ["-k", KEY, "-c", "echo $REDLOCK_RUN_LEASE_MS"];

/// A call with `text` as its config file, in which `URL` stands for the line with the server's URL.
fn with_file(server: &Server, text: &str, args: &[&str]) -> Run {
    let file = server.dir().join("settings");
    let text = text.replace("URL", &format!("REDLOCK_RUN_URL={}", server.url()));
    std::fs::write(&file, text).expect("a file");
    Run::without_url(args).env("REDLOCK_RUN_CONFIG", file)
}

#[test]
fn the_option_wins_over_the_variable_and_the_variable_over_the_file() {
    let server = Server::start();
    for text in
        ["URL\nREDLOCK_RUN_TTL=1m", "\u{feff}-REDLOCK_RUN_TTL = '60s' # Sentinel\r\nURL\r\n"]
    {
        let run = |options: &[&str]| with_file(&server, text, &[options, &PRINTS_LEASE].concat());
        for (run, lease) in [
            (run(&[]), "60000\n"),
            (run(&[]).env("REDLOCK_RUN_TTL", "40s"), "40000\n"),
            (run(&["--ttl", "20s"]).env("REDLOCK_RUN_TTL", "40s"), "20000\n"),
            (run(&["--url", &server.url()]), "30000\n"),
        ] {
            run.finish().stdout(lease).expect_status(0);
        }
    }
}

#[test]
fn the_file_sets_the_lease_of_keep_alive() {
    let server = Server::start();
    let call = |args: &[&str]| with_file(&server, "URL\nREDLOCK_RUN_TTL=5m", args).finish();
    let pid = std::process::id().to_string();
    let token = call(&["acquire", "--pid", &pid, "--ttl", "1h", KEY]).stdout_text();
    assert!((200_000..=300_000).contains(&server.redis.pttl(KEY)));
    call(&["release", "--token", token.trim(), KEY]).expect_status(0);
}

#[test]
fn an_invalid_line_stops_only_the_jobs_that_need_it() {
    let server = Server::start();
    let call = |args: &[&str]| with_file(&server, "URL\n-REDLOCK_RUN_TTL=2d", args).finish();
    let cause = "settings, line 2: REDLOCK_RUN_TTL '2d': a TTL must be";
    call(&PRINTS_LEASE).stderr_contains(cause).expect_status(78);
    call(&["check"]).stdout_contains(cause).expect_status(1);
    call(&["--ttl", "9s", "-k", KEY, "true"]).expect_status(0);
}

#[test]
fn a_line_with_a_dash_is_harmless_in_a_file_without_a_url() {
    let server = Server::start();
    let call = |text, args: &[&str]| {
        with_file(&server, text, args).env("REDIS_URL", server.url()).finish()
    };
    let line = "-REDLOCK_RUN_TTL=60s";
    call(line, &PRINTS_LEASE).stdout("30000\n").expect_status(0);
    let without = call("", &["check"]).code().expect("an exit code");
    call(line, &["check"])
        .stdout_contains("line 1: REDLOCK_RUN_TTL is ignored")
        .expect_status(without);
}
