//! The cron guide's warning about scripts that check for a running copy of themselves.

use super::Reader;
use crate::support::tools;

#[derive(Debug, PartialEq, Eq)]
enum Work {
    Done,
    Skipped,
}

/// Runs `command`, which must succeed silently whether or not its script does the work.
fn work_of(reader: &Reader, command: &str) -> Work {
    reader.run(command).expect_status(0);
    if reader.calls() == ["backup"] { Work::Done } else { Work::Skipped }
}

/// Converts and runs a crontab line whose script exits early if `check` finds another copy. In
/// `check`, `NAME` stands for the script's name.
fn work_after_conversion(check: &str) -> Work {
    let reader = Reader::new();
    // The checks see the processes of all tests, so the name must be unique. It must also fit the
    // 15 bytes of a process name.
    let name = format!("job{}.sh", reader.server.port());
    reader.put(&name, &format!("if {}; then exit 0; fi\nbackup", check.replace("NAME", &name)));
    // With exec, no shell remains whose command line has the name.
    assert_eq!(work_of(&reader, &format!("exec ./{name}")), Work::Done, "unwrapped");

    reader.dir.script("old.cron", &format!("0 3 * * * ./{name}\n"));
    let conversion = "redlock-run convert-crontab --name shop old.cron >shop.cron";
    reader.run(conversion).any_output().expect_status(0);
    let line = reader.dir.read("shop.cron");
    let command = line.strip_prefix("0 3 * * * ").expect("the same times");
    let work = work_of(&reader, &format!("exec {command}"));
    reader.run("redlock-run status").stdout_contains("\tfree\tok, ").expect_status(0);
    reader.run("redlock-run status --failed --overdue").expect_status(0);
    work
}

#[test]
fn a_script_that_looks_for_itself_with_pgrep_skips_its_work_and_succeeds() {
    if tools::find("pgrep").is_some() {
        let check = "pgrep -f NAME >found; grep -qvx $$ found";
        assert_eq!(work_after_conversion(check), Work::Skipped);
    }
}

#[test]
fn a_script_that_looks_for_itself_with_ps_and_grep_skips_its_work_and_succeeds() {
    if tools::find("ps").is_some() {
        let check = "ps -eww -o pid,args >all; grep -F NAME all | grep -qv \"^ *$$ \"";
        assert_eq!(work_after_conversion(check), Work::Skipped);
    }
}

#[test]
fn a_script_that_looks_for_itself_with_pidof_does_its_work() {
    if tools::find("pidof").is_some() {
        // The first call shows that pidof can find the script.
        let check = "pidof -x NAME >/dev/null || exit 1; pidof -x -o $$ NAME >/dev/null";
        assert_eq!(work_after_conversion(check), Work::Done);
    }
}
