//! The man page: every option has a text, the examples come early, and groff accepts the page.

use clap::Command;

use crate::support::{Run, tools};

fn page() -> String {
    let outcome = Run::without_url(["man"]).finish();
    let text = outcome.stdout_text();
    outcome.stdout(&text).expect_status(0);
    text
}

/// The text from the line `heading` up to the next line that begins with one of `ends`.
fn part(page: &str, heading: &str, ends: &[&str]) -> String {
    let lines = page.lines().skip_while(|line| *line != heading).skip(1);
    let lines = lines.take_while(|line| !ends.iter().any(|end| line.starts_with(end)));
    lines
        .map(|line| line.replace("\\-", "-").replace("\\fB", "").replace("\\fR", "") + "\n")
        .collect()
}

/// Whether `part` has a tagged paragraph for the option, with some words below the tag.
fn describes(part: &str, long: &str) -> bool {
    part.split(".TP 7\n").skip(1).filter_map(|entry| entry.split_once('\n')).any(|(tag, rest)| {
        let text = rest.lines().take_while(|line| !line.starts_with('.'));
        tag.split([' ', ',']).any(|name| name.strip_prefix("--") == Some(long))
            && text.flat_map(str::split_whitespace).count() >= 4
    })
}

fn options(command: &Command) -> impl Iterator<Item = (&str, Option<&str>)> {
    redlock_run::cli::visible_arguments(command)
        .filter_map(|option| Some((option.get_long()?, option.get_help_heading())))
}

#[test]
fn every_option_of_a_run_and_of_each_subcommand_has_a_text() {
    let page = page();
    let of_a_run = part(&page, ".SH OPTIONS", &[".SH"]);
    let run = redlock_run::cli::run_clap_command();
    assert!(options(&run).count() > 30);
    for (long, _) in options(&run) {
        assert!(describes(&of_a_run, long), "--{long}");
    }
    for subcommand in redlock_run::cli::full_clap_command().get_subcommands() {
        let name = subcommand.get_name();
        let own = part(&page, &format!(".SS \"redlock-run {name}\""), &[".SH", ".SS"]);
        assert!(own.contains("Examples:") && own.contains("Exit codes:"), "{name}: {own}");
        for (long, heading) in options(subcommand) {
            let part = if heading == Some("Redis") { &of_a_run } else { &own };
            assert!(describes(part, long), "{name} --{long}");
        }
    }
}

#[test]
fn the_examples_come_early_and_no_stretch_lacks_a_heading() {
    let page = page();
    let examples = page.lines().position(|line| line == ".SH EXAMPLES");
    assert!(examples.is_some_and(|line| line < 100), "{examples:?}");
    for stretch in page.split("\n.SH ").flat_map(|section| section.split("\n.SS ")) {
        assert!(stretch.lines().filter(|line| !line.starts_with('.')).count() <= 80, "{stretch}");
    }
}

#[test]
fn groff_formats_the_page_without_a_warning() {
    let Some(groff) = tools::find("groff") else { return };
    let run = Run::of(groff, ["-man", "-Tutf8", "-ww", "-z"]).stdin_bytes(page().as_bytes());
    run.finish().expect_status(0);
}
