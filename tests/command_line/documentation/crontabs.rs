//! Checks the manual's crontab lines, and follows the cron guide's alert through edits.

use super::{Reader, blocks, page, pages, section};
use crate::command_line::check_crontab::check;

const GUIDE: &str = "docs/guide/cron.md";

fn is_wrapped_job(line: &str) -> bool {
    let is_time = |word: &str| word.bytes().all(|byte| b"0123456789*/,-".contains(&byte));
    let has_times =
        line.trim_start().starts_with('@') || line.split_whitespace().take(3).all(is_time);
    has_times && line.contains("redlock-run")
}

#[test]
fn every_wrapped_line_of_the_docs_and_examples_passes_the_check() {
    let crontabs = ["examples/cron/crontab", "examples/prometheus/crontab"].map(page);
    for crontab in crontabs {
        check(crontab).expect_status(0);
    }
    let texts = pages().into_iter().map(|(_, text)| text);
    let text: String = texts.chain([page("src/subcommands/man/examples.txt")]).collect();
    let lines: Vec<_> = text.lines().filter(|line| is_wrapped_job(line)).collect();
    assert!(lines.len() > 15, "{lines:?}");
    for line in lines {
        let outcome = check(line);
        outcome.check(outcome.code() == Some(0), line);
        outcome.expect_status(0);
    }
}

#[test]
fn the_guide_quotes_a_real_finding() {
    let (_, example) = blocks(&section(GUIDE, "Check the result")).remove(0);
    let (_, finding) = example.split_once('\n').expect("a command");
    check("30 4 * * * redlock-run --schedule '30 2 * * *' -k a b").stdout(finding).expect_status(1);
}

#[test]
fn the_alert_pings_only_while_the_jobs_and_the_crontab_are_right() {
    let (_, line) = blocks(&section(GUIDE, "Add the alert")).remove(0);
    let alert = &line[line.find("redlock-run").expect("the alert")..];
    let reader = Reader::new();
    let pings = || {
        let _ = reader.run(alert).any_output();
        reader.calls() == ["curl"]
    };
    let run = |line: &str, code| reader.run(line).any_output().expect_status(code);
    let sync = "redlock-run --schedule '0 3 * * *' --key shop-sync -- true";
    let install = |times| reader.dir.script("crontab", &format!("{times} {sync}\n{line}"));
    install("0 3 * * *");
    assert!(!pings(), "Redis has no data");
    run(sync, 0);
    assert!(pings());
    install("0 4 * * *");
    assert!(!pings(), "the times differ");
    install("0 3 * * *");
    assert!(pings());
    for (key, remedy) in [("shop-a", "--key shop-a -- true"), ("shop-b", "forget shop-b")] {
        run(&format!("redlock-run --schedule '0 3 * * *' --key {key} -- false"), 1);
        assert!(!pings(), "a job has failed");
        run(&format!("redlock-run {remedy}"), 0);
        assert!(pings(), "{remedy}");
    }
}
