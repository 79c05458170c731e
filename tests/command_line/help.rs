//! The help: a short usage, one screen, and everything in groups.

use crate::support::{JobDir, Run, Server};

fn printed(args: &[&str]) -> String {
    let outcome = Run::without_url(args).finish();
    let text = outcome.stdout_text();
    outcome.check(text.lines().all(|line| line.chars().count() <= 80), "at most 80 columns");
    outcome.stdout(&text).expect_status(0);
    text
}

fn subcommands() -> Vec<String> {
    redlock_run::cli::full_clap_command()
        .get_subcommands()
        .map(|subcommand| subcommand.get_name().to_owned())
        .collect()
}

#[test]
fn the_program_alone_prints_a_short_usage_and_fails() {
    let outcome = Run::without_url([""; 0]).finish();
    let text = outcome.stderr_text();
    outcome.check(
        text.lines().count() <= 5 && text.lines().all(|line| line.len() <= 80),
        "a few short lines",
    );
    outcome
        .stderr_contains("Usage: redlock-run")
        .stderr_contains("status|")
        .stderr_contains(" -h")
        .expect_status(64);
}

#[test]
fn the_short_help_fits_one_screen_with_an_example_the_subcommands_and_the_usual_options() {
    let text = printed(&["-h"]);
    assert!(text.lines().count() <= 24, "{text}");
    for part in [
        "redlock-run --key deploy -- ",
        "[ARG]...\n  -k, --key KEY  ",
        "-u, --url URL",
        "-n, --nonblock",
        "\n  -E N  ",
        "--schedule EXPR",
        "--time-limit TIME",
        "-t, --ttl TIME",
        "-c, --command STRING",
        "--slots N",
        "redlock-run --help",
    ] {
        assert!(text.contains(part), "{part}:\n{text}");
    }
    for subcommand in subcommands()
        .iter()
        .filter(|subcommand| !["completions", "man"].contains(&subcommand.as_str()))
    {
        assert!(text.contains(&format!("\n  {subcommand}  ")), "{subcommand}:\n{text}");
    }
}

#[test]
fn the_help_the_manual_page_and_guarantees_describe_the_end_of_a_job_alike() {
    let words =
        |text: &str| text.replace(['`', '\\'], "").split_whitespace().collect::<Vec<_>>().join(" ");
    let help = printed(&["--help"]);
    assert!(help.starts_with("Run a command"), "{help}");
    let (_, section) = help.split_once("How a job ends:").expect("the section");
    let (section, _) = section.split_once("Subcommands,").expect("the next section");
    let documents =
        [include_str!("../../man/redlock-run.1"), include_str!("../../docs/design/guarantees.md")];
    for paragraph in section.trim().split("\n\n").map(words) {
        assert!(documents.iter().all(|text| words(text).contains(&paragraph)), "{paragraph}");
    }
}

#[test]
fn the_long_help_has_all_options_in_groups_and_all_subcommands() {
    let text = printed(&["--help"]);
    let command = redlock_run::cli::run_clap_command();
    for long in redlock_run::cli::visible_arguments(&command).filter_map(clap::Arg::get_long) {
        assert!(text.contains(&format!(" --{long}")), "{long}:\n{text}");
    }
    let at = |part: &str| text.find(part).unwrap_or_else(|| panic!("{part}:\n{text}"));
    let groups = ["Options", "Waiting", "Redis", "The lock", "The command", "Scheduled jobs"];
    assert!(groups.map(|group| at(&format!("\n{group}:\n"))).is_sorted(), "{text}");
    for subcommand in subcommands() {
        assert!(at(&format!("\n  {subcommand}  ")) > at("\nScheduled jobs:\n"), "{text}");
    }
}

#[test]
fn a_subcommands_own_options_come_before_those_of_the_connection() {
    for subcommand in subcommands() {
        for text in [printed(&[&subcommand, "-h"]), printed(&[&subcommand, "--help"])] {
            let (own, _) = text.split_once("\nRedis:\n").unwrap_or((&text, ""));
            assert!(own.contains("--help") && !own.contains("--url <"), "{text}");
        }
    }
}

/// The lines below `heading`, up to the next empty line.
fn block<'a>(help: &'a str, heading: &str) -> Vec<&'a str> {
    let lines = help.lines().skip_while(|line| *line != heading).skip(1);
    lines.take_while(|line| !line.is_empty()).map(str::trim).collect()
}

/// Shell code that makes `crontab -l` print the job of the example.
const CRONTAB_WITH_A_JOB: &str = r#"cat >crontab <<END
#!/bin/sh
env | grep -e ^PATH= -e ^REDLOCK_RUN_
echo @daily redlock-run --schedule @daily --key shop-backup true
END
chmod +x crontab; PATH="$PWD:$PATH""#;

#[test]
fn each_subcommands_help_has_its_exit_codes_and_examples_that_work() {
    for subcommand in subcommands() {
        let help = printed(&[&subcommand, "--help"]);
        let short_help = printed(&[&subcommand, "-h"]);
        for heading in ["Examples:", "Exit codes:"] {
            assert_eq!(block(&short_help, heading), block(&help, heading), "{subcommand}");
        }
        let code =
            |line: &&str| line.split(' ').next().and_then(|code| code.parse().ok()).expect(line);
        let codes: Vec<i32> = block(&help, "Exit codes:").iter().map(code).collect();
        assert!(codes.contains(&0) && codes.contains(&64), "{help}");
        let wrong = Run::without_url([&subcommand, "--no-such-option"]).finish();
        wrong.any_output().expect_status(64);

        let (server, dir) = (Server::start(), JobDir::new());
        for job in ["backup", "prod-web", "old-report"] {
            Run::on(&server, ["--key", job, "true"]).finish().expect_status(0);
        }
        let mut examples = block(&help, "Examples:");
        examples.retain(|line| !line.starts_with('#'));
        assert!(!examples.is_empty(), "{help}");
        for example in examples {
            assert!(example.contains(&format!("redlock-run {subcommand}")), "{example}");
            let before = if example.contains("$token") {
                "token=$(redlock-run acquire --ttl 1m staging)"
            } else if subcommand == "rerun" {
                CRONTAB_WITH_A_JOB
            } else {
                ""
            };
            let run = Run::of("bash", ["-c", &format!("{before}\n{example}")]);
            let outcome = run.env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path()).finish();
            // Exit code 1 is an answer, such as "the lock is free", if the help says so.
            let is_answer = outcome.code() == Some(1) && codes.contains(&1);
            outcome.any_output().expect_status(i32::from(is_answer));
        }
    }
}

#[test]
fn the_long_help_leaves_the_exceptions_of_a_wait_to_the_man_page() {
    let help = printed(&["--help"]).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(help.contains("gives up sooner; see the man page"), "{help}");
    let manual = Run::without_url(["man"]).finish().stdout_text().replace('\n', " ");
    for exception in ["the wait is silent, unless that is a container", "ends after 10 seconds"] {
        assert!(manual.contains(exception), "{exception}");
    }
}
