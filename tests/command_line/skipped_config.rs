//! A failed login names a config file that was not read.

use std::fs;

use crate::support::sentinels::{MASTER, SentinelGroup};
use crate::support::{JobDir, Outcome, Run, Server};

const SKIPPED: &str = "was not read";

/// Runs `lines` on a host whose config file has these `settings`.
fn with_config(settings: &str, lines: &str) -> Outcome {
    let dir = JobDir::new();
    dir.script("config", settings);
    Run::of("sh", ["-c", lines]).env("REDLOCK_RUN_CONFIG", "config").in_dir(dir.path()).finish()
}

#[test]
fn a_refused_login_names_the_skipped_file_and_the_remedy_works() {
    let server = Server::start_with_password("S3cret");
    let settings = format!("REDLOCK_RUN_URL={}\nREDLOCK_RUN_PASSWORD=S3cret\n", server.url());
    let (export, option) =
        (format!("export REDLOCK_RUN_URL={};", server.url()), format!("--url {}", server.url()));
    for (export, option, cause, remedy) in [
        (&*export, "", "REDLOCK_RUN_URL is set", "unset REDLOCK_RUN_URL"),
        ("", &*option, "--url was given", "omit --url"),
        (&*export, &*option, "--url was given", "omit --url and unset REDLOCK_RUN_URL"),
    ] {
        let hint = format!(
            "hint: config {SKIPPED}, because {cause}; if that file has this server's password, {remedy}\n"
        );
        for call in ["-k job true", "status", "acquire --ttl 1m job"] {
            let refused = with_config(&settings, &format!("{export} redlock-run {option} {call}"));
            refused.stderr_contains("set the password").stderr_contains(&hint).expect_status(77);
        }
        let checked = with_config(&settings, &format!("{export} redlock-run check {option}"));
        checked.stdout_contains(&hint).expect_status(77);

        let unset = remedy.find("unset").map_or(":", |at| &remedy[at..]);
        let followed = format!("{export} {unset}; redlock-run -k job echo ran");
        with_config(&settings, &followed).stdout("ran\n").expect_status(0);
    }
}

#[test]
fn a_user_without_a_password_gets_the_hint_too() {
    let outcome = with_config("", "redlock-run --url unix:///no/socket --user jobs status");
    outcome.stderr_contains("add --password-file").stderr_contains(SKIPPED).expect_status(78);
}

#[test]
fn a_refusal_by_the_sentinels_or_by_their_master_gets_the_hint_too() {
    let watched = SentinelGroup::start(0, Some("master"), Some("sentinel"));
    for urls in [watched.urls(), watched.urls().replace("://", "://:sentinel@")] {
        let line = format!("REDLOCK_RUN_URL='{urls}' redlock-run --sentinel {MASTER} -k job true");
        with_config("", &line).stderr_contains(SKIPPED).expect_status(77);
    }
}

#[test]
fn a_file_that_was_read_or_does_not_exist_is_not_called_skipped() {
    let server = Server::start_with_password("S3cret");
    let url = format!("REDLOCK_RUN_URL={}", server.url());
    for prefix in
        [String::new(), format!("rm config; {url}"), format!("REDLOCK_RUN_CONFIG=/dev/null {url}")]
    {
        let outcome = with_config(&url, &format!("{prefix} redlock-run -k job true"));
        outcome.check(!outcome.stderr_text().contains(SKIPPED), "no word of the config file");
        outcome.stderr_contains("set the password").expect_status(77);
    }
}

#[test]
fn neither_a_success_nor_a_missing_permission_mentions_the_file() {
    let server = Server::start();
    let file = server.dir().join("config");
    fs::write(&file, "nonsense").expect("a file");
    let run = || Run::on(&server, ["-k", "job", "true"]).env("REDLOCK_RUN_CONFIG", &file).finish();
    run().stderr("").expect_status(0);
    server.redis.send(&["ACL", "SETUSER", "default", "-eval"]);
    let denied = run();
    denied.check(!denied.stderr_text().contains(SKIPPED), "no word of the config file");
    denied.stderr_contains("ACL SETUSER").expect_status(77);
}
