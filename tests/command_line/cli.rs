//! The command line: which arguments belong to the job, duration syntax, and precedence of
//! settings.

use clap::Parser as _;
use redlock_run::cli::{RunArgs, parse_run_without_clap};

use crate::support::jobs::{KEY, raw, sh};
use crate::support::rng::Rng;
use crate::support::scratch::program;
use crate::support::{Run, Server, stalls};

/// Prints its arguments, each in brackets.
const PRINT_ARGS: [&str; 4] = ["sh", "-c", "for a in \"$@\"; do echo \"[$a]\"; done", "sh"];

#[test]
fn everything_from_the_first_non_option_on_belongs_to_the_job() {
    let server = Server::start();
    let job_args =
        ["-v", "-n", "--version", "-h", "--help", "--", "--key", "x", "", " ", "-", "--"];
    let expected = format!("[{}]\n", job_args.join("]\n["));
    for wrapper_args in [vec!["--key", KEY], vec!["--key", KEY, "--"]] {
        let args = wrapper_args.iter().chain(&PRINT_ARGS).chain(&job_args);
        Run::on(&server, args).finish().stdout(&expected).expect_status(0);
    }
}

#[test]
fn non_utf8_arguments_reach_the_job_unchanged() {
    let server = Server::start();
    let args = raw(&[b"--key", b"job", b"--", b"printf", b"%s", b"a\xff\xfe\x01b\n"]);
    Run::on(&server, args).finish().stdout(b"a\xff\xfe\x01b\n").expect_status(0);
}

/// Modelled on a bug in etcd's `lock`, which dropped a second `--`.
#[test]
fn a_second_double_dash_belongs_to_the_job() {
    let server = Server::start();
    Run::on(&server, ["--key", KEY, "--", "sh", "-c", "echo \"$1\"", "sh", "--"])
        .finish()
        .stdout("--\n")
        .expect_status(0);
}

#[test]
fn after_a_double_dash_a_command_may_look_like_an_option() {
    let server = Server::start();
    let outcome = Run::on(&server, ["--key", KEY, "--", "--help"]).finish();
    outcome.stderr_contains("--help").expect_status(127);
}

#[test]
fn a_nested_run_may_hold_another_key() {
    let server = Server::start();
    let args = ["--key", KEY, "--", program(), "--key", "inner", "--", "echo", "both"];
    Run::on(&server, args).finish().stdout("both\n").expect_status(0);
}

#[test]
fn a_verb_is_recognised_only_as_the_first_argument() {
    let server = Server::start();
    for word in ["status", "completions"] {
        // 127 shows that the word was looked up as a command.
        Run::on(&server, ["--key", KEY, word]).finish().stderr_contains(word).expect_status(127);
    }
}

#[test]
fn standard_input_reaches_the_job_byte_for_byte() {
    let server = Server::start();
    // 200 kB of all byte values: more than any pipe holds.
    let bytes: Vec<u8> = (0..=255).cycle().take(200_000).collect();
    Run::on(&server, ["--key", KEY, "cat"])
        .stdin_bytes(&bytes)
        .finish()
        .stdout(&bytes)
        .expect_status(0);
}

#[test]
fn common_duration_formats_are_accepted() {
    let server = Server::start();
    let script = "echo $REDLOCK_RUN_LEASE_MS";
    let table = [
        ("30", "30000"),
        ("0.5", "500"),
        (".5", "500"),
        ("1.5s", "1500"),
        ("500ms", "500"),
        ("1m30s", "90000"),
        ("1h", "3600000"),
        ("1d", "86400000"),
        ("24h", "86400000"),
        ("100ms", "100"),
    ];
    for (text, millis) in table {
        let expected = format!("{millis}\n");
        let joined = format!("-t{text}");
        for options in [&["--ttl", text][..], &[&joined]] {
            // The shortest lease is lost if one process waits 50 ms for a processor, which the
            // detector of stalls can miss. Such a run says nothing about the duration's format.
            let trial = || {
                let outcome = sh(&server, options, script).finish();
                let has_lost_lease =
                    outcome.code() == Some(79) || outcome.stderr_text().contains("could not renew");
                (!has_lost_lease).then_some(outcome)
            };
            let Some(outcome) = stalls::until_conclusive(trial) else { return };
            outcome.stdout(&expected).expect_status(0);
        }
    }
}

#[test]
fn a_wait_may_be_as_short_as_a_few_milliseconds() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "foreign"]);
    for wait in [".007", "7ms", "0.007s"] {
        sh(&server, &["-w", wait, "-q"], "echo ran").finish().expect_status(75);
    }
}

#[test]
fn an_option_overrides_the_environment_which_overrides_the_default() {
    let server = Server::start();
    let script = "echo $REDLOCK_RUN_LEASE_MS";
    let lease = |options: &[&str], expected: &str| {
        let run = sh(&server, options, script).env("REDLOCK_RUN_TTL", "7s");
        run.finish().stdout(expected).expect_status(0);
    };
    lease(&[], "7000\n");
    lease(&["--ttl", "9s"], "9000\n");
    sh(&server, &[], script).finish().stdout("30000\n").expect_status(0);
}

#[test]
fn flocks_option_names_are_accepted() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "foreign"]);
    for options in [
        &["--nb", "-q"][..],
        &["--nonblock", "-q"],
        &["--nonblocking", "-q"],
        &["--timeout", "50ms", "-q"],
        &["--wait", "50ms", "-q"],
    ] {
        sh(&server, options, "echo ran").finish().expect_status(75);
    }
    sh(&server, &["-nq", "--conflict-exit-code", "3"], "echo ran").finish().expect_status(3);
}

/// `-key make` would take the lock `ey`, and run `make`.
#[test]
fn a_likely_typo_exits_64_with_a_suggestion() {
    for (words, hint) in [
        (&["-key", "make", "build"][..], "did you mean --key?"),
        (&["-k", "job", "-ttl=5s", "make"], "did you mean --ttl?"),
        (&["stauts", "job"], "did you mean redlock-run status?"),
        (&["list"], "did you mean redlock-run status?"),
        (&["unlock", "job"], "did you mean redlock-run release?"),
        (&["--once-per", "1", "day", "--key", "job", "make"], "'day' was read as the command"),
    ] {
        Run::without_url(words).finish().stderr_contains(hint).expect_status(64);
    }
    // The job's arguments are not checked for typos.
    let server = Server::start();
    Run::on(&server, ["-k", "job", "--", "echo", "-key"])
        .finish()
        .stdout("-key\n")
        .expect_status(0);
    Run::on(&server, ["-k", "job", "echo", "-key"]).finish().stdout("-key\n").expect_status(0);
}

#[test]
fn units_may_be_words() {
    let server = Server::start();
    let options = ["--wait", "10min", "--ttl", "2 minutes", "--kill-after", "1hour"];
    sh(&server, &options, "true").finish().expect_status(0);
    sh(&server, &["--wait", "10 apples"], "true")
        .finish()
        .stderr_contains("ms, s, m")
        .expect_status(64);
}

#[test]
fn short_options_can_be_combined_and_take_attached_values() {
    let server = Server::start();
    let args = ["-nkjob", "-t5s", "-E9", "true"];
    Run::on(&server, args).finish().expect_status(0);
}

#[test]
fn help_never_shows_values_of_the_environment() {
    for option in ["-h", "--help"] {
        let outcome = Run::without_url([option])
            .env("REDLOCK_RUN_URL", "redis://:S3cret@h")
            .env("REDLOCK_RUN_PASSWORD", "S3cret")
            .env("REDISCLI_AUTH", "S3cret")
            .finish();
        outcome.check(!outcome.stdout_text().contains("S3cret"), "no password");
        outcome.any_output().expect_status(0);
    }
}

#[test]
fn version_prints_a_constant_name() {
    let expected = format!("redlock-run {}\n", env!("CARGO_PKG_VERSION"));
    Run::without_url(["--version"]).finish().stdout(&expected).expect_status(0);
    // The name does not depend on the executable's file name.
    let dir = crate::support::scratch::dir();
    let link = dir.path().join("other-name");
    std::os::unix::fs::symlink(program(), &link).expect("a link");
    Run::of(&link, ["--version"]).finish().stdout(&expected).expect_status(0);
}

#[test]
fn the_fast_path_agrees_with_clap_on_every_line_it_accepts() {
    // Of all options that clap knows, use those that the fast path knows too.
    let spellings = |option: &clap::Arg| {
        let long = option.get_long().map(|long| format!("--{long}"));
        long.into_iter().chain(option.get_short().map(|short| format!("-{short}")))
    };
    let is_fast = |option: &String| {
        let option = option.as_str();
        let lines =
            [&[option, "1", "--"][..], &[option, "1", "-k", "1", "--"], &[option, "-k", "1", "--"]];
        lines.iter().any(|line| {
            parse_run_without_clap(&line.iter().map(Into::into).collect::<Vec<_>>()).is_some()
        })
    };
    let command = <RunArgs as clap::CommandFactory>::command();
    let fast: Vec<_> = command.get_arguments().flat_map(spellings).filter(is_fast).collect();
    assert!(fast.iter().any(|option| option == "--time-limit"), "{fast:?}");
    let options: Vec<&str> = fast.iter().map(String::as_str).chain(["-v", "--key=a"]).collect();
    let values = ["job", "", "a b", "a,b", "=1", "status", "help", "5", "-", "-5", "--"];
    let (mut rng, mut parsed) = (Rng::new(19, 0), 0);
    for _ in 0..20_000 {
        let mut words = vec!["redlock-run"];
        for end in [Some("--"), None] {
            for _ in 0..rng.number(0..5) {
                words.push(rng.one_of(&options));
                words.extend(rng.chance(70).then(|| rng.one_of(&values)));
            }
            words.extend(end);
        }
        let Some(fast) =
            parse_run_without_clap(&words[1..].iter().map(Into::into).collect::<Vec<_>>())
        else {
            continue;
        };
        let slow =
            RunArgs::try_parse_from(&words).unwrap_or_else(|error| panic!("{words:?}: {error}"));
        assert_eq!(format!("{fast:?}"), format!("{slow:?}"), "{words:?}");
        parsed += 1;
    }
    assert!(parsed > 300, "the fast path accepted only {parsed} lines");
}
