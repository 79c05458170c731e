//! Checks the manual's crontab lines, and follows the cron guide's alert through edits.

use super::{Reader, blocks, page, pages, section};
use crate::command_line::check_crontab::check;
use crate::support::Outcome;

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

/// Hosts with the guide's two alert lines. They take turns in one directory.
struct AlertedHosts {
    reader: Reader,
    lines: String,
}

const JOB: &str = "0 3 * * * redlock-run --schedule '0 3 * * *' --key shop-sync -- true";

impl AlertedHosts {
    fn new() -> Self {
        let (_, lines) = blocks(&section(GUIDE, "Add the alert")).remove(0);
        // The reader's clock shows 03:00, so this is a tick, and the next is far away.
        Self { reader: Reader::new(), lines: lines.replace("5-55/10 *", "0 3") }
    }

    /// Runs one of the two lines on a host that has `jobs`.
    fn run_line(&self, index: usize, jobs: &str) -> Outcome {
        self.reader.dir.script("crontab", &format!("{jobs}\n{}", self.lines));
        self.reader.run(command_of(self.lines.lines().nth(index).expect("two lines")))
    }

    fn compare(&self, jobs: &str) -> Outcome {
        self.run_line(1, jobs)
    }

    fn pings(&self, jobs: &str) -> bool {
        let outcome = self.run_line(0, jobs);
        let has_pinged = self.reader.calls() == ["curl"];
        // Cron mails the reason of a missing ping, and nothing otherwise.
        assert_eq!(outcome.stdout_text().is_empty(), has_pinged);
        outcome.stdout_contains("").expect_status((!has_pinged).into());
        has_pinged
    }

    fn begin_next_tick(&self) {
        self.reader.server.redis.send(&["DEL", "shop-same-crontab:tick"]);
    }
}

fn command_of(line: &str) -> &str {
    line.splitn(6, ' ').last().expect("a command")
}

#[test]
fn the_alert_pings_only_while_the_jobs_and_the_crontab_are_right() {
    let hosts = AlertedHosts::new();
    let run = |line: &str, code| hosts.reader.run(line).any_output().expect_status(code);
    assert!(!hosts.pings(JOB), "Redis has no data");
    hosts.compare(JOB).expect_status(0);
    assert!(hosts.pings(JOB));
    assert!(!hosts.pings(&JOB.replacen("0 3", "0 4", 1)), "the times differ");
    assert!(hosts.pings(JOB));
    for (key, remedy) in [("shop-a", "--key shop-a -- true"), ("shpo-b", "forget shpo-b")] {
        run(&format!("redlock-run --schedule '0 3 * * *' --key {key} -- false"), 1);
        assert!(!hosts.pings(JOB), "a job has failed");
        run(&format!("redlock-run {remedy}"), 0);
        assert!(hosts.pings(JOB), "{remedy}");
    }
}

#[test]
fn no_host_pings_while_an_edit_is_missing_on_one() {
    let hosts = AlertedHosts::new();
    let moved = JOB.replace("0 3", "0 4");
    let added = format!("{JOB}\n{}", JOB.replace("sync", "new"));
    let with_comment = format!("# web2\n\n{JOB}");
    for edited in [
        &moved,
        &added,
        "",
        &format!("#{JOB}"),
        &format!("{JOB} -v"),
        &format!("  a = 1\n{JOB}"),
        &format!("{JOB}\n@daily logrotate # redlock-run: ignore"),
    ] {
        hosts.begin_next_tick();
        hosts.compare(JOB).expect_status(0);
        hosts.compare(edited).stdout_contains("crontabs differ").expect_status(1);
        // A third host that agrees with the first must not clear the failure.
        hosts.compare(JOB).any_output().expect_status(1);
        assert!(!hosts.pings(JOB) && !hosts.pings(edited), "{edited}");

        hosts.begin_next_tick();
        hosts.compare(JOB).expect_status(0);
        hosts.compare(&with_comment).expect_status(0);
        assert!(hosts.pings(JOB));
    }
}

#[test]
fn hosts_may_have_their_own_url_and_the_reference_lets_them_have_their_own_jobs() {
    let mut hosts = AlertedHosts::new();
    hosts.compare(JOB).expect_status(0);
    hosts.lines = hosts.lines.replace("$(hostname)", "web2");
    hosts.compare(JOB).expect_status(0);

    let (usual, adapted) = ("grep -v", "grep -v -e '# own'");
    assert!(page("docs/reference/check-crontab.md").contains(adapted));
    hosts.lines = hosts.lines.replace(usual, adapted);
    let own_job = JOB.replace("sync", "web2");
    let jobs = format!("{JOB}\n{own_job} # own\n@daily logrotate # redlock-run: ignore # own");
    hosts.compare(&jobs).expect_status(0);
    assert!(hosts.pings(&jobs));
}

#[test]
fn a_pause_does_not_count_as_a_difference_between_hosts() {
    let mut hosts = AlertedHosts::new();
    // This stands for the wait that the next tick ends.
    hosts.lines = hosts.lines.replace("--note", "-n --note");
    let pause = "redlock-run pause --for 1h shop-same-crontab";
    hosts.reader.run(pause).any_output().expect_status(0);
    hosts.compare(JOB).expect_status(75);
}

#[test]
fn a_rerun_gets_what_cron_gives_although_its_tick_is_done() {
    let (_, script) = blocks(&section(GUIDE, "Change a job")).remove(0);
    let reader = Reader::new();
    reader.dir.script("rerun", &script);
    let job =
        r#"redlock-run --schedule '0 3 * * *' --key a-1 -c 'echo "5\% 6\% $A,$B,$C,$D" */curl'"#;
    let crontab = format!(
        "A=a b\n B = \"$b \"\nC='c'\nD=\n#0 3 * * * {job} old\n# 0 3 * * {job} old\n\
         @daily redlock-run --schedule @daily --key a-12 -- false\n0 3 * * *\t{job} # note\nA=later"
    );
    reader.dir.script("crontab", &crontab);
    reader.run(job).any_output().expect_status(0);
    reader.run("cd bin; bash ../rerun a-1").stdout("5% 6% a b,$b ,c, bin/curl\n").expect_status(0);
    for key in ["a", "''"] {
        reader.run(&format!("bash rerun {key}")).stderr_contains("has the key").expect_status(1);
    }
}
