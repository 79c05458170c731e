//! Keys, addresses, passwords and notes with the quotes, white space and encodings that editors and
//! shells add.

use std::fs;

use crate::support::jobs::{KEY, sh};
use crate::support::{Run, Server};

const PASSWORD: &str = "S3cret";

/// `text` as programs on Windows save it: with a byte order mark, or in UTF-16.
fn saved_on_windows(text: &str) -> [Vec<u8>; 3] {
    let text = format!("\u{feff}{text}");
    let units = || text.encode_utf16();
    [
        text.clone().into_bytes(),
        units().flat_map(u16::to_le_bytes).collect(),
        units().flat_map(u16::to_be_bytes).collect(),
    ]
}

#[track_caller]
fn assert_runs(run: Run) {
    run.finish().stdout("ran\n").expect_status(0);
}

/// Otherwise hosts whose files have different line endings would use different locks.
#[test]
fn a_key_with_an_invisible_character_exits_64_and_names_it() {
    let server = Server::start();
    for (key, message) in [
        ("deploy\r", "ends with a carriage return (Windows line ending)"),
        ("deploy ", "ends with a space"),
        (" deploy", "begins with a space"),
        ("deploy\n", "ends with a line feed"),
        ("de\tploy", "contains a tab"),
        ("de\u{1b}ploy", "contains the control character \\x1b"),
        ("deploy\u{a0}", "ends with the character \\u{a0}"),
        ("\u{feff}deploy", "begins with a byte order mark"),
        ("\"deploy\"", "is enclosed in quotes"),
    ] {
        for args in [["--key", key, "--", "true"], ["acquire", "--ttl", "1m", key]] {
            Run::on(&server, args).finish().stderr_contains(message).expect_status(64);
        }
    }
    assert_eq!(server.redis.calls("eval"), 0, "no run may try to acquire a lock");
    assert_runs(Run::on(&server, ["--key", "a \"quoted\" key", "--", "echo", "ran"]));
}

/// `docker run --env-file` keeps the file's quotes and carriage returns in the values.
#[test]
fn quotes_and_white_space_around_a_value_are_stripped() {
    let server = Server::start();
    let run = || Run::without_url(["--key", KEY, "--", "sh", "-c", "echo $REDLOCK_RUN_LEASE_MS"]);
    for quoted in ["\"VALUE\"", "'VALUE'", "VALUE\r", " \"VALUE\"\r", "\u{feff}VALUE"] {
        let value = |text: &str| quoted.replace("VALUE", text);
        let run =
            run().env("REDLOCK_RUN_URL", value(&server.url())).env("REDLOCK_RUN_TTL", value("7s"));
        run.env("REDLOCK_RUN_WAIT", value("1m")).finish().stdout("7000\n").expect_status(0);
        let run = Run::without_url(["--key", KEY, "--", "echo", "ran"]);
        assert_runs(run.env("REDIS_URL", value(&server.url())));
        assert_runs(Run::without_url([
            "--url",
            &value(&server.url()),
            "--key",
            KEY,
            "--",
            "echo",
            "ran",
        ]));
    }
}

#[test]
fn settings_and_password_files_may_use_windows_encodings() {
    let server = Server::start_with_password(PASSWORD);
    let file = server.dir().join("saved");
    let settings =
        format!("REDLOCK_RUN_URL={}\r\nREDLOCK_RUN_PASSWORD={PASSWORD}\r\n", server.url());
    for saved in saved_on_windows(&settings) {
        fs::write(&file, saved).expect("a file");
        let run = Run::without_url(["--key", KEY, "--", "echo", "ran"]);
        assert_runs(run.env("REDLOCK_RUN_CONFIG", &file));
    }
    for saved in saved_on_windows(&format!("{PASSWORD}\r\n\r\n")) {
        fs::write(&file, saved).expect("a file");
        assert_runs(sh(&server, &["--password-file", file.to_str().expect("a path")], "echo ran"));
    }
    assert_runs(sh(&server, &[], "echo ran").env("REDLOCK_RUN_PASSWORD", format!("{PASSWORD}\r")));
}

#[test]
fn a_long_note_is_truncated_to_one_line_of_200_characters() {
    let server = Server::start();
    let note = format!("Mend it\n\n{}", "long ".repeat(100));
    let show = "redlock-run status --json job";
    for run in [
        sh(&server, &["--note", &note], show),
        sh(&server, &[], show).env("REDLOCK_RUN_NOTE", &note),
    ] {
        let outcome = run.env("REDLOCK_RUN_URL", server.url()).finish();
        let text = outcome.stdout_text();
        let state: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let shown = state["note"].as_str().expect("a note").to_owned();
        outcome.check(shown.starts_with("Mend it long long"), "one line");
        outcome.check(shown.chars().count() == 200, "200 characters");
        outcome.stdout(&text).expect_status(0);
    }
}
