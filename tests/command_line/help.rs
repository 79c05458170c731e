//! The help: a short usage, one screen, and everything in groups.

use crate::support::Run;

fn printed(args: &[&str]) -> String {
    let outcome = Run::without_url(args).finish();
    let text = outcome.stdout_text();
    outcome.check(text.lines().all(|line| line.chars().count() <= 80), "at most 80 columns");
    outcome.stdout(&text).expect_status(0);
    text
}

fn verbs() -> Vec<String> {
    redlock_run::cli::command().get_subcommands().map(|verb| verb.get_name().to_owned()).collect()
}

#[test]
fn the_program_alone_prints_a_short_usage_and_fails() {
    let outcome = Run::without_url([""; 0]).finish();
    let text = outcome.stderr_text();
    outcome
        .check(text.lines().count() <= 5 && text.lines().all(|line| line.len() <= 80), "a few short lines");
    outcome
        .stderr_contains("Usage: redlock-run")
        .stderr_contains("status|")
        .stderr_contains(" -h")
        .expect_status(64);
}

#[test]
fn the_short_help_fits_one_screen_with_an_example_the_verbs_and_the_usual_options() {
    let text = printed(&["-h"]);
    // The prompt needs a line too.
    assert!(text.lines().count() < 24, "{text}");
    for part in [
        "redlock-run --key deploy -- ",
        "-u, --url URL",
        "-n, --nonblock",
        "--schedule EXPR",
        "--time-limit TIME",
    ] {
        assert!(text.contains(part), "{part}:\n{text}");
    }
    for verb in verbs().iter().filter(|verb| !["completions", "man"].contains(&verb.as_str())) {
        assert!(text.contains(&format!("\n  {verb}  ")), "{verb}:\n{text}");
    }
}

#[test]
fn the_long_help_has_all_options_in_groups_and_all_verbs() {
    let text = printed(&["--help"]);
    let command = redlock_run::cli::run_command();
    for long in command.get_arguments().filter_map(clap::Arg::get_long) {
        assert!(text.contains(&format!(" --{long}")), "{long}:\n{text}");
    }
    let at = |part: &str| text.find(part).unwrap_or_else(|| panic!("{part}:\n{text}"));
    let groups = ["Options", "The lock", "Waiting", "The command", "One run per tick", "Redis"];
    assert!(groups.map(|group| at(&format!("\n{group}:\n"))).is_sorted(), "{text}");
    for verb in verbs() {
        assert!(at(&format!("\n  {verb}  ")) > at("\nRedis:\n"), "{text}");
    }
}

#[test]
fn a_verbs_own_options_come_before_those_of_the_connection() {
    for verb in verbs() {
        for text in [printed(&[&verb, "-h"]), printed(&[&verb, "--help"])] {
            let (own, _) = text.split_once("\nRedis:\n").unwrap_or((&text, ""));
            assert!(own.contains("--help") && !own.contains("--url <"), "{text}");
        }
    }
}
