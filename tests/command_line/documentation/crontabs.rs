//! Checks the manual's crontab lines, and follows the cron guide through failures and edits.

use super::{Reader, blocks, page, pages, section};
use crate::command_line::check_crontab::check;
use crate::support::Outcome;
use crate::support::jobs::write_executable;
use crate::support::run::path_with_the_program;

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
fn the_reference_quotes_a_real_finding() {
    let (_, example) = blocks(&page("docs/reference/check-crontab.md")).remove(1);
    let (command, finding) = example.split_once('\n').expect("a command");
    Reader::new().run(&command[2..]).stdout(finding).expect_status(1);
}

/// These are the alerts that earlier versions of the guide had.
#[test]
fn the_alert_lines_of_earlier_guides_still_pass_the_check() {
    check(include_str!("../../fixtures/old-alerts.cron")).expect_status(0);
}

/// The code blocks below `heading`, with the reader's directory for `/srv/shop`.
fn code_in_guide(heading: &str) -> Vec<String> {
    let code = blocks(&section(GUIDE, heading)).into_iter();
    code.map(|(_, code)| code.replace("/srv/shop", ".")).collect()
}

/// A host on which the guide has been followed up to the alert.
struct Shop {
    reader: Reader,
    job: String,
    alert: String,
}

impl Shop {
    fn new() -> Self {
        let reader = Reader::new();
        let example = code_in_guide("Convert a crontab").remove(1);
        let job = example.lines().last().expect("the converted line");
        let [script, alert] = &code_in_guide("Add the alert")[..] else { panic!("two blocks") };
        write_executable(&reader.dir.path().join("alert"), script, 0o755);
        let (home, url) = (reader.dir.path().display(), reader.server.tcp_url());
        let (path, zone) = (path_with_the_program(), &reader.zone);
        let variables = format!("HOME={home}\nPATH={path}\nREDLOCK_RUN_URL={url}\nTZ={zone}");
        reader.dir.script("shop.cron", &format!("{variables}\n{job}\n{alert}"));
        let shop = Self { reader, job: command_of(job).into(), alert: command_of(alert).into() };
        shop.deploy().expect_status(0);
        shop
    }

    fn deploy(&self) -> Outcome {
        self.reader.run(&code_in_guide("Install it on each host")[0])
    }

    fn run(&self, line: &str, code: i32) {
        self.reader.run(line).any_output().expect_status(code);
    }

    fn pings(&self) -> bool {
        let outcome = self.reader.run(&self.alert);
        let has_pinged = self.reader.calls() == ["curl"];
        // Cron mails the reason of a missing ping, and nothing otherwise.
        assert_eq!(outcome.stdout.is_empty() && outcome.stderr.is_empty(), has_pinged);
        outcome.any_output().expect_status((!has_pinged).into());
        has_pinged
    }
}

fn command_of(line: &str) -> &str {
    line.splitn(6, ' ').last().expect("a command")
}

#[test]
fn the_guide_prints_the_alert_of_the_examples() {
    assert_eq!(blocks(&section(GUIDE, "Add the alert"))[0].1, page("examples/cron/alert"));
}

#[test]
fn the_alert_stops_for_a_failed_job_until_a_rerun_has_succeeded() {
    let (shop, rerun) = (Shop::new(), code_in_guide("Run a job again").remove(0));
    assert!(shop.pings());
    shop.reader.put("backup", "exit 3");
    shop.run(&shop.job, 3);
    assert!(!shop.pings());
    shop.run(&rerun, 3);
    assert!(!shop.pings());
    shop.reader.put("backup", "echo saved");
    shop.run(&shop.job, 75);
    shop.run(&rerun, 0);
    assert!(shop.pings());
    assert_eq!(shop.reader.dir.read("backup.log"), "saved");
}

#[test]
fn the_test_of_the_alert_stops_the_pings_until_it_is_forgotten() {
    let (shop, advice) = (Shop::new(), section(GUIDE, "Add the alert"));
    let mut commands = advice.split('`').filter(|code| code.contains("alert-test"));
    shop.run(commands.next().expect("a run that fails"), 1);
    assert!(!shop.pings());
    shop.run(commands.next().expect("its remedy"), 0);
    assert!(shop.pings());
}

#[test]
fn the_alert_stops_after_an_edit_on_its_host_until_the_next_deployment() {
    let shop = Shop::new();
    for edit in ["s/^30 2/30 4/", "s/30 2/30 4/g", "/backup/d", "s/^30/#30/", "$a @daily report"] {
        shop.run(&format!("sed -i '{edit}' crontab"), 0);
        assert!(!shop.pings(), "{edit}");
        shop.deploy().expect_status(0);
        assert!(shop.pings(), "{edit}");
    }
}

#[test]
fn a_bad_edit_is_not_deployed() {
    let shop = Shop::new();
    let installed = shop.reader.dir.read("crontab");
    shop.run("sed -i 's/^30 2/30 4/' shop.cron", 0);
    shop.deploy().stdout_contains("differ").expect_status(1);
    assert_eq!(shop.reader.dir.read("crontab"), installed);
}
