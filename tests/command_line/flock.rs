//! Lines that were written for flock(1).

use crate::support::jobs::{KEY, holding, sh};
use crate::support::{Run, Server};

#[test]
fn the_options_for_an_exclusive_lock_are_accepted() {
    let server = Server::start();
    for option in ["-x", "-e", "--exclusive"] {
        let _holder = holding(&server, &[option]);
        sh(&server, &["-xn", "-q"], "echo ran").finish().expect_status(75);
        server.redis.send(&["DEL", KEY]);
    }
}

#[test]
fn a_line_in_flocks_form_is_answered_with_the_same_line_corrected() {
    let server = Server::start();
    let long = "x".repeat(300);
    for (line, corrected, left_out, prints) in [
        ("-n /run/lock/x echo 'a  b' c", "-n --key /run/lock/x -- echo …", "'a  b' c", "a  b c"),
        (
            "-w 10 /tmp/x.lock -c 'echo a | cat'",
            "-w 10 --key /tmp/x.lock -c '…'",
            "echo a | cat",
            "a",
        ),
        ("-xn -E 0 \"a';b\" echo", r"-xn -E 0 --key 'a'\'';b' -- echo", "", ""),
        ("-s /run/lock/x echo -k", "-s --key /run/lock/x -- echo …", "-k", "-k"),
        ("-- /tmp echo a", "--key /tmp -- echo …", "a", "a"),
        (&format!("/{long} true"), &format!("--key /{long} -- true"), "", ""),
    ] {
        let run = |line: &str| {
            Run::of("sh", ["-c", &format!("redlock-run {line}")])
                .env("REDLOCK_RUN_URL", server.url())
                .finish()
        };
        run(line).stderr_contains(&format!("hint: redlock-run {corrected}\n")).expect_status(64);
        assert_eq!(run(&corrected.replace('…', left_out)).stdout_text().trim(), prints);
    }
}

#[test]
fn the_corrected_line_repeats_no_password_and_takes_no_command_for_a_file() {
    let server = Server::start();
    for (line, hint) in [
        (
            "-u redis://:S3cret@h /run/x true --password S3cret TOKEN=S3cret -v",
            "-u 'redis://:…@h' --key /run/x -- true …\n",
        ),
        ("/bin/echo true", "--key NAME -- COMMAND"),
        ("sh -c true", "--key NAME -- COMMAND"),
        ("-n 9", "a file descriptor cannot hold a lock"),
        ("-o /run/x true", "omit it"),
    ] {
        Run::on(&server, line.split(' ')).finish().stderr_contains(hint).expect_status(64);
    }
}

/// For redis-cli, `-s` names a socket.
#[test]
fn a_socket_behind_the_option_for_readers_is_taken_for_neither_a_lock_file_nor_a_command() {
    let server = Server::start();
    let socket = server.socket().display().to_string();
    for line in [["-s", &socket, "-k", KEY, "true"], ["-k", KEY, "-s", &socket, "true"]] {
        Run::on(&server, line)
            .finish()
            .stderr_contains("did you mean --url PATH?")
            .expect_status(64);
    }
}

/// flock(1) gives the string of `-c` to `$SHELL`, which is often bash.
#[test]
fn a_redirection_that_dash_takes_for_a_background_job_gets_one_warning() {
    let server = Server::start();
    let is_dash = std::fs::canonicalize("/bin/sh").expect("a shell").ends_with("dash");
    for (words, warns) in [
        (&["-c", "true &>/dev/null"][..], is_dash),
        (&["-q", "-c", "true &>>/dev/null"], is_dash),
        (&["nice", "/bin/sh", "-e", "-c", "true &>/dev/null"], is_dash),
        (&["/bin/sh", "-o", "errexit", "-c", "true &>/dev/null"], is_dash),
        (&["-c", "true '&>' >/dev/null 2>&1"], false),
        (&["bash", "-c", "true &>/dev/null"], false),
    ] {
        let outcome = Run::on(&server, [&["--key", KEY], words].concat()).finish();
        let warnings = outcome.stderr_text().matches("in the background, without the lock").count();
        assert_eq!(warnings, usize::from(warns), "{words:?}");
        outcome.any_output().expect_status(0);
    }
}
