//! What a move to an empty server must carry over by hand: a failure, a `--newest` number and a
//! pause.

use super::super::section;
use super::super::steps::command_in;
use super::{HOSTS, NEW, OLD, PAGE, Site, steps};
use crate::support::Outcome;
use crate::support::pty::Pty;

const HEADING: &str = "If the new server cannot copy the old one";
const PAUSE: &str = "redlock-run pause --for 4h report";

/// The outcomes of three calls after the move.
struct Aftermath {
    alert: Outcome,
    older_commit: Outcome,
    paused_job: Outcome,
}

impl Site {
    /// A site on which `nightly` has failed, commit 7 is deployed, and `report` is paused.
    fn with_history() -> Option<Self> {
        let mut site = Self::start(OLD)?;
        site.stop_daemons();
        site.run("redlock-run --schedule '0 3 * * *' --key nightly -- false").expect_status(1);
        site.run("redlock-run --newest 7 --key deploy -- true").expect_status(0);
        site.run(PAUSE).expect_status(0);
        Some(site)
    }

    fn run(&self, line: &str) -> Outcome {
        self.on(HOSTS[0], &self.adapt(line)).finish().any_output()
    }

    /// The `Newest` number that `status` shows on a terminal.
    fn newest_number(&self, key: &str) -> String {
        let status = self.on(HOSTS[0], &format!("NO_COLOR=1 redlock-run status {key}"));
        let mut terminal = Pty::spawn(status.into_command());
        terminal.read_until("Newest:");
        terminal.read_until(",").trim_matches([' ', ',']).into()
    }

    fn aftermath(&self) -> Aftermath {
        self.run("redlock-run -n --key other true").expect_status(0);
        assert!(self.new.redis.exists("other:last"), "the host does not use {NEW}");
        Aftermath {
            alert: self.run("redlock-run status --failed --overdue '*' nightly"),
            older_commit: self.run("redlock-run acquire --ttl 1h --newest 6 deploy"),
            paused_job: self.run("redlock-run -n --key report -- true"),
        }
    }
}

/// Follows the page's block of commands. `lines_for_fourth` runs before the third line, and returns
/// what to run in place of the fourth, with the exit codes.
fn move_with(lines_for_fourth: fn(&Site, &str) -> Vec<(String, i32)>) -> Option<Aftermath> {
    let mut site = Site::with_history()?;
    let [stop, pause, shut_down, fourth, edit, start] = &steps(&[HEADING])[..] else {
        panic!("six lines")
    };
    site.step(stop);
    site.run(pause).stderr_contains("already paused").expect_status(0);
    let lines = lines_for_fourth(&site, fourth);
    site.step(shut_down);
    for (line, code) in lines {
        site.run(&line).expect_status(code);
    }
    site.step(edit);
    site.step(start);
    Some(site.aftermath())
}

/// What the notes below the block say to run on the new server.
fn lines_of_notes(site: &Site, fourth: &str) -> Vec<(String, i32)> {
    let notes = section(PAGE, HEADING);
    let failed = fourth.replace("true", command_in(&notes, "false"));
    let newest = command_in(&notes, "redlock-run --url redis-new --newest")
        .replace(" N ", &format!(" {} ", site.newest_number("deploy")))
        .replace("KEY", "deploy");
    let pause = format!("{PAUSE} {}", command_in(&notes, "--url redis-new"));
    vec![(newest, 0), (failed, 1), (pause, 0)]
}

#[test]
fn a_failure_a_newest_number_and_a_pause_survive_the_move() {
    let Some(after) = move_with(lines_of_notes) else { return };
    after.alert.stdout_contains("nightly: last run exit 1").expect_status(1);
    after.older_commit.stderr_contains("a newer run (7)").expect_status(75);
    after.paused_job.stderr_contains("paused").expect_status(75);
}

/// This shows that the other test can fail.
#[test]
fn all_three_are_lost_without_the_notes() {
    let Some(after) = move_with(|_, fourth| vec![(fourth.into(), 0)]) else { return };
    for outcome in [after.alert, after.older_commit, after.paused_job] {
        outcome.expect_status(0);
    }
}
