//! The settings file: when it is read, and what is taken from it.

use crate::support::job_dir::chmod;
use std::fs;

use crate::support::jobs::KEY;
use crate::support::{Run, Server, container};

const PASSWORD: &str = "S3cret";

/// The address of a socket that does not exist.
const DEAD: &str = "unix:///no/such/socket";

/// A run with `text` as its settings file, and no other Redis address.
fn with_settings(server: &Server, text: &str) -> Run {
    let file = server.dir().join("settings");
    fs::write(&file, text).expect("a file");
    Run::without_url(["--key", KEY, "-n", "--", "echo", "ran"]).env("REDLOCK_RUN_CONFIG", file)
}

#[track_caller]
fn assert_runs(run: Run) {
    run.finish().stdout("ran\n").expect_status(0);
}

#[test]
fn the_file_overrides_redis_url_but_not_redlock_run_url() {
    let server = Server::start();
    let alive = format!("REDLOCK_RUN_URL={}\n", server.url());
    assert_runs(with_settings(&server, &alive).env("REDIS_URL", DEAD));
    assert_runs(
        with_settings(&server, &format!("REDLOCK_RUN_URL={DEAD}\n"))
            .env("REDLOCK_RUN_URL", server.url()),
    );
    assert_runs(with_settings(&server, "# nothing\n").env("REDIS_URL", server.url()));
}

#[test]
fn a_file_that_is_not_needed_is_not_read() {
    let server = Server::start();
    assert_runs(with_settings(&server, "nonsense\n").env("REDLOCK_RUN_URL", server.url()));
}

#[test]
fn values_extend_to_the_end_of_the_line_and_may_be_quoted() {
    let server = Server::start_with_password("p=# 'w\"");
    for (url_quote, password_quote) in [("'", "\""), ("", ""), ("\"", "'")] {
        let text = format!(
            "# A comment\r\n\r\n  REDLOCK_RUN_URL = {url_quote}{}{url_quote}\r\n\
             REDLOCK_RUN_PASSWORD=older\nREDLOCK_RUN_PASSWORD={password_quote}p=# 'w\"{password_quote}  ",
            server.url()
        );
        assert_runs(with_settings(&server, &text));
    }
}

#[test]
fn a_comment_may_follow_a_quoted_or_non_secret_value() {
    let server = Server::start_with_password("S3 #cret");
    let text = format!(
        "export REDLOCK_RUN_URL={} # the first one\nREDLOCK_RUN_PASSWORD='S3 #cret' # 'prod'\n",
        server.url()
    );
    assert_runs(with_settings(&server, &text));
    assert_runs(with_settings(&server, &text.replace('\n', "\r")));
}

/// As in sysctl.d. This lets hosts with old and new versions share one file.
#[test]
fn an_unknown_setting_with_a_leading_dash_is_ignored() {
    let server = Server::start_with_password(PASSWORD);
    let text = format!("-REDLOCK_RUN_LATER=x\nREDLOCK_RUN_URL={}\n", server.url());
    assert_runs(with_settings(&server, &format!("{text}-REDLOCK_RUN_PASSWORD={PASSWORD}\n")));
    let unmarked = with_settings(&server, &text[1..]).finish();
    unmarked.stderr_contains("line 1: not a setting").expect_status(78);
    with_settings(&server, "-s3cret\n").finish().stderr_contains("not a setting").expect_status(78);
}

#[test]
fn the_files_password_is_only_for_the_files_address() {
    let server = Server::start_with_password(PASSWORD);
    let password = format!("REDLOCK_RUN_PASSWORD={PASSWORD}\n");
    let text = format!("{password}REDLOCK_RUN_URL={}\n", server.url());
    assert_runs(with_settings(&server, &text));
    // The environment overrides the file.
    let wrong = text.replace(PASSWORD, "wr0ng");
    assert_runs(with_settings(&server, &wrong).env("REDLOCK_RUN_PASSWORD", PASSWORD));
    let elsewhere = with_settings(&server, &text).env("REDLOCK_RUN_URL", server.url());
    elsewhere.finish().stderr_contains("password").expect_status(77);
}

/// Runs in a mount namespace with a private `/etc`.
#[test]
fn the_default_settings_file_is_in_etc() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let script = "mount -t tmpfs none /etc && echo \"REDLOCK_RUN_URL=$1\" >/etc/redlock-run.conf &&
        unset REDLOCK_RUN_CONFIG REDLOCK_RUN_URL && exec redlock-run -n --key job -- echo ran";
    assert_runs(container::init(&server, &["sh", "-c", script, "sh", &server.url()]));
}

/// As after `cat` of two files that an editor on Windows has saved.
#[test]
fn any_line_may_begin_with_a_byte_order_mark() {
    let server = Server::start_with_password(PASSWORD);
    let text = format!(
        "# ours\n\u{feff}REDLOCK_RUN_URL={}\n\u{feff}\u{a0}export\tREDLOCK_RUN_PASSWORD={PASSWORD}\n",
        server.url()
    );
    assert_runs(with_settings(&server, &text));
}

#[test]
fn the_file_can_set_the_user_and_the_environment_cannot() {
    let server = Server::start_with_password(PASSWORD);
    server.redis.send(&["ACL", "SETUSER", "jobs", "on", ">other", "~*", "+@all"]);
    let url = format!("REDLOCK_RUN_URL={}\n", server.url());
    assert_runs(with_settings(
        &server,
        &format!("{url}REDLOCK_RUN_USER=jobs\nREDLOCK_RUN_PASSWORD=other\n"),
    ));
    let as_default_user =
        with_settings(&server, &format!("{url}REDLOCK_RUN_PASSWORD={PASSWORD}\n"));
    assert_runs(as_default_user.env("REDLOCK_RUN_USER", "jobs"));
}

#[test]
fn check_names_a_variable_that_is_ignored_in_the_environment() {
    let server = Server::start_with(&["--appendonly", "yes"]);
    Run::on(&server, ["check"]).finish().any_output().expect_status(0);
    for name in ["REDLOCK_RUN_USER", "REDLOCK_RUN_PASSWORD_FILE"] {
        let outcome = Run::on(&server, ["check"]).env(name, "jobs").finish();
        outcome.stdout_contains(&format!("{name} is set, but it is ignored")).expect_status(1);
    }
}

#[test]
fn colour_codes_from_a_terminal_are_named() {
    let server = Server::start();
    let text = format!("\x1b[32mREDLOCK_RUN_URL={}\x1b[0m\n", server.url());
    with_settings(&server, &text)
        .finish()
        .stderr_contains("line 1: contains terminal escape codes")
        .expect_status(78);
}

#[test]
fn check_warns_of_a_password_anywhere_in_a_file_that_all_can_read() {
    let [server, other] = [(); 2].map(|()| Server::start_on_port(&[]));
    let (file, at) = (server.dir().join("settings"), format!("127.0.0.1:{}", server.port()));
    let warning =
        format!("{} contains a password and is accessible to other users", file.display());
    for (text, has_password) in [
        (format!("redis://{at}\nREDLOCK_RUN_PASSWORD=secret"), true),
        (format!("redis://:secret@{at}"), true),
        (format!("'redis://{at}, redis://jobs:secret@127.0.0.1:{}'", other.port()), true),
        (format!("{}?password=secret", server.url()), true),
        (format!("redis://{at}\nREDLOCK_RUN_SENTINEL=redis://:secret@master"), true),
        (format!("redis://default@{at}\nREDLOCK_RUN_SENTINEL=master"), false),
    ] {
        fs::write(&file, format!("REDLOCK_RUN_URL={text}")).expect("a file");
        for (mode, warns) in [(0o644, has_password), (0o640, false)] {
            chmod(&file, mode);
            let outcome = Run::without_url(["check"]).env("REDLOCK_RUN_CONFIG", &file).finish();
            outcome.check(outcome.stdout_text().contains(&warning) == warns, &text);
        }
    }
}

#[test]
fn check_does_not_warn_of_a_readable_config_file_that_it_does_not_use() {
    let server = Server::start();
    let file = server.dir().join("settings");
    fs::write(&file, "REDLOCK_RUN_URL=redis://:secret@other").expect("a file");
    chmod(&file, 0o644);
    for run in [Run::without_url(["check", "--url", &server.url()]), Run::on(&server, ["check"])] {
        let outcome = run.env("REDLOCK_RUN_CONFIG", &file).finish();
        outcome.check(!outcome.stdout_text().contains("accessible to other users"), "no warning");
    }
}

#[test]
fn check_names_a_repeated_setting_and_still_exits_0() {
    let server = Server::start_with(&["--appendonly", "yes"]);
    let file = server.dir().join("settings");
    let check = |text: String| {
        fs::write(&file, text).expect("a file");
        let outcome = Run::without_url(["check"]).env("REDLOCK_RUN_CONFIG", &file).finish();
        let printed = outcome.stdout_text().replace(&file.display().to_string(), "FILE");
        outcome.any_output().expect_status(0);
        printed.lines().filter(|line| line.contains("FILE")).map(str::to_owned).collect::<Vec<_>>()
    };
    let url = format!("REDLOCK_RUN_URL={}\n", server.url());
    assert_eq!(
        check(format!("REDLOCK_RUN_URL={DEAD}\n{url}REDLOCK_RUN_TTL=1m\nREDLOCK_RUN_TTL=2m\n")),
        [
            "ok    config       FILE, line 2: REDLOCK_RUN_URL overrides an earlier line; \
             to use several servers, put them on one line",
            "ok    config       FILE, line 4: REDLOCK_RUN_TTL overrides an earlier line",
        ]
    );
    assert_eq!(check(url), [""; 0]);
}

#[test]
fn check_warns_of_a_pasted_line_that_runs_skip_because_of_its_dash() {
    let server = Server::start_with(&["--appendonly", "yes"]);
    for (start, is_malformed) in [
        ("- REDLOCK_RUN_URL", true),
        ("    - \"REDLOCK_RUN_URL", true),
        ("--url", true),
        ("-e REDLOCK_RUN_URL", true),
        ("-", true),
        ("-NEWER_NAME", false),
        ("export -REDLOCK_RUN_2FA ", false),
    ] {
        let text = format!("\u{feff}# Redis\r\n{start}=redis://:{PASSWORD}@db\r\n");
        assert_runs(with_settings(&server, &text).env("REDIS_URL", server.url()));
        let outcome = Run::without_url(["check"])
            .env("REDLOCK_RUN_CONFIG", server.dir().join("settings"))
            .env("REDIS_URL", server.url())
            .finish();
        let report = outcome.stdout_text();
        assert_eq!(
            report.contains("settings, line 2 is ignored"),
            is_malformed,
            "{start}: {report}"
        );
        assert!(!report.contains(PASSWORD), "{report}");
        outcome.stdout_contains("a lock was taken").expect_status(is_malformed.into());
    }
}
