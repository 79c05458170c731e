//! `man`: builds the manual page from the text files in `man/` and from the definition of the
//! command line.

use crate::cli::{self, ArgumentHelp};
use anyhow::{Context, Result};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, italic, roman};

/// Title and text of the sections that follow SUBCOMMANDS. [`append_paragraphs`] describes the
/// format.
const CLOSING_SECTIONS: &[(&str, &str)] = &[
    ("KINDS OF LOCKS", include_str!("locks.txt")),
    ("SCHEDULED JOBS", include_str!("schedules.txt")),
    ("REDIS", include_str!("redis.txt")),
    ("EXIT STATUS", include_str!("exit_status.txt")),
    ("ENVIRONMENT", include_str!("environment.txt")),
    ("FILES", include_str!("files.txt")),
    ("SIGNALS", include_str!("signals.txt")),
    ("GUARANTEES", include_str!("guarantees.txt")),
    ("BUGS", include_str!("bugs.txt")),
    (
        "SEE ALSO",
        "flock(1), timeout(1), env(1), redis-cli(1), signal(7), \
         https://redis.io/docs/latest/develop/use/patterns/distributed-locks/",
    ),
];

/// The source of the manual's SUBCOMMANDS section: an introduction, and then a text for each
/// subcommand under the subheading `# NAME`.
const SUBCOMMANDS_TEXT: &str = include_str!("subcommands.txt");

/// When the manual page was last changed in substance.
const LAST_CHANGE_DATE: &str = "2027-01-04";

pub(super) fn render_man_page() -> Result<Vec<u8>> {
    let mut page = Vec::new();
    let command = cli::run_clap_command();
    let man = Man::new(command).title("REDLOCK-RUN").section("1").date(LAST_CHANGE_DATE);
    man.render_title(&mut page)?;
    // Turn off hyphenation, so that addresses and options can be copied intact.
    Roff::new().control("nh", []).control("ad", ["l"]).to_writer(&mut page)?;
    man.render_name_section(&mut page)?;
    synopsis_section().to_writer(&mut page)?;
    section_from_text("DESCRIPTION", include_str!("description.txt")).to_writer(&mut page)?;
    section_from_text("EXAMPLES", include_str!("examples.txt")).to_writer(&mut page)?;
    options_section().to_writer(&mut page)?;
    subcommands_section()?.to_writer(&mut page)?;
    for (title, text) in CLOSING_SECTIONS {
        section_from_text(title, text).to_writer(&mut page)?;
    }
    Ok(wrap_long_lines(&String::from_utf8(page)?).into_bytes())
}

/// Wraps the long lines of the roff source at spaces, as man page tools expect. Roff requests, the
/// terms of tagged paragraphs, and verbatim lines are not wrapped.
fn wrap_long_lines(page: &str) -> String {
    const MAX_LINE_WIDTH: usize = 80;
    let mut folded = String::new();
    let mut is_verbatim = false;
    for line in page.lines().map(str::trim_end) {
        let mut rest = line;
        is_verbatim = line == ".nf" || is_verbatim && line != ".fi";
        while rest.len() > MAX_LINE_WIDTH
            && !line.starts_with('.')
            && !is_verbatim
            && !is_next_line_a_paragraph_tag(&folded)
        {
            let Some(space) = rest[..MAX_LINE_WIDTH].rfind(' ').or_else(|| rest.find(' ')) else {
                break;
            };
            folded.push_str(&rest[..space]);
            folded.push('\n');
            rest = &rest[space + 1..];
            if rest.starts_with(['.', '\'']) {
                folded.push_str("\\&");
            }
        }
        folded.push_str(rest);
        folded.push('\n');
    }
    folded
}

/// Whether the next line to be appended to `page` is the term of a tagged paragraph. That is so if
/// `page` ends with the roff request `.TP`.
fn is_next_line_a_paragraph_tag(page: &str) -> bool {
    page.lines().next_back().is_some_and(|line| line.starts_with(".TP"))
}

fn synopsis_section() -> Roff {
    let mut roff = Roff::new();
    roff.control("SH", ["SYNOPSIS"]);
    roff.text([bold("redlock-run"), roman(" [OPTIONS] --key KEY [--] COMMAND [ARG]...")]);
    for line in [
        "status [--history | --watch] [--json] [OPTIONS] [KEY]...",
        "status [--failed] [--overdue] [--max-age TIME] [OPTIONS] [KEY]...",
        "status --metrics [OPTIONS] [KEY]...",
        "check [--json] [OPTIONS] [KEY]",
        "acquire --ttl TIME [OPTIONS] KEY...",
        "release --token TOKEN [OPTIONS] KEY...",
        "release --force [OPTIONS] KEY",
        "stop [--force] [--all-slots] [--wait TIME] [OPTIONS] KEY",
        "pause [--for TIME] [--wait TIME] [OPTIONS] KEY...",
        "resume [OPTIONS] KEY...",
        "forget [OPTIONS] KEY...",
        "convert-crontab --name NAME [OPTIONS] [FILE]",
        "check-crontab [--system] [FILE]",
        "rerun KEY",
        "completions SHELL",
        "man",
    ] {
        roff.control("br", []).text([bold("redlock-run"), roman(format!(" {line}"))]);
    }
    roff
}

/// Builds the manual's OPTIONS section, which lists the options of a run in the same groups as
/// `--help`.
fn options_section() -> Roff {
    let arguments = cli::help_of_run_arguments();
    let mut groups = Vec::new();
    for argument in &arguments {
        if !groups.contains(&&argument.group) {
            groups.push(&argument.group);
        }
    }
    let mut roff = Roff::new();
    roff.control("SH", ["OPTIONS"]);
    for group in groups {
        roff.control("SS", [group.as_deref().unwrap_or("General")]);
        for argument in arguments.iter().filter(|argument| argument.group == *group) {
            append_argument_help(&mut roff, argument);
        }
    }
    roff
}

fn subcommands_section() -> Result<Roff> {
    let mut parts = SUBCOMMANDS_TEXT.split("\n# ");
    let mut roff = section_from_text("SUBCOMMANDS", parts.next().unwrap_or_default());
    let texts: Vec<_> = parts.filter_map(|part| part.split_once("\n\n")).collect();
    for subcommand in cli::help_of_all_subcommands() {
        let name = &subcommand.name;
        let (_, text) = texts
            .iter()
            .find(|(heading, _)| heading == name)
            .with_context(|| format!("the man page has no text for {name}"))?;
        roff.control("SS", [format!("redlock-run {name}").as_str()]);
        append_paragraphs(&mut roff, text);
        for argument in &subcommand.arguments {
            append_argument_help(&mut roff, argument);
        }
        roff.control("PP", []).text([roman("Examples:")]);
        append_verbatim(&mut roff, subcommand.examples.iter().map(String::as_str));
        roff.control("PP", [])
            .text([roman("Exit codes:")])
            .control("RS", ["4"])
            .control("PD", ["0"]);
        for (code, meaning) in &subcommand.exit_codes {
            roff.control("TP", ["4"]).text([bold(code)]).text([roman(meaning)]);
        }
        roff.control("PD", []).control("RE", []);
    }
    Ok(roff)
}

fn append_argument_help(roff: &mut Roff, argument: &ArgumentHelp) {
    let mut tag = Vec::new();
    if !argument.names.is_empty() {
        tag.push(bold(argument.names.join(", ")));
        tag.extend(argument.value.as_ref().map(|_| roman(" ")));
    }
    tag.extend(argument.value.as_ref().map(italic));
    // Set the indentation to 7 explicitly. Otherwise roff would reuse the indentation of a list
    // that comes before this paragraph.
    roff.control("TP", ["7"]).text(tag).text([roman(&argument.help)]);
}

fn section_from_text(title: &str, text: &str) -> Roff {
    let mut roff = Roff::new();
    roff.control("SH", [title]);
    append_paragraphs(&mut roff, text);
    roff
}

/// Converts `text` to roff. Empty lines separate paragraphs. `# Title` is a subheading,
/// `term<TAB>text` is a tagged paragraph, `- text` is an item of a list, and an indented paragraph
/// is printed verbatim.
fn append_paragraphs(roff: &mut Roff, text: &str) {
    let mut follows_heading = true;
    for paragraph in text.trim_end().split("\n\n") {
        let joined = |text: &str| [roman(text.replace('\n', " "))];
        if let Some(title) = paragraph.strip_prefix("# ") {
            roff.control("SS", [title]);
        } else if let Some((term, text)) = paragraph.split_once('\t') {
            roff.control("TP", []).text([bold(term)]).text(joined(text));
        } else if let Some(item) = paragraph.strip_prefix("- ") {
            roff.control("IP", ["\\(bu", "2"]).text(joined(item));
        } else {
            if !follows_heading {
                roff.control("PP", []);
            }
            if paragraph.starts_with("    ") {
                append_verbatim(
                    roff,
                    paragraph.lines().map(|line| line.strip_prefix("    ").unwrap_or(line)),
                );
            } else {
                roff.text(joined(paragraph));
            }
        }
        follows_heading = paragraph.starts_with("# ");
    }
}

fn append_verbatim<'a>(roff: &mut Roff, lines: impl Iterator<Item = &'a str>) {
    roff.control("nf", []).control("RS", ["4"]);
    for line in lines {
        roff.text([roman(line)]);
    }
    roff.control("RE", []).control("fi", []);
}
