//! Follows each recipe that decides whether a job runs, with a second host or a second call.

mod python;
mod rollout;

use nix::sys::signal::Signal::SIGKILL;
use nix::sys::signal::killpg;
use nix::unistd::Pid;

use super::{Reader, blocks, page, section};
use crate::support::run::path_with_the_program;
use crate::support::wait::SOON;
use crate::support::{Running, wait_until};

/// Logs its start, and runs until the file `ends` exists.
pub(super) const WORKS: &str = "echo start >>starts; until [ -e ends ]; do sleep 0.1; done";

/// The code below `heading`, without the times of a crontab line.
fn recipe(heading: &str) -> String {
    let (kind, code) = blocks(&section("docs/guide/recipes.md", heading)).remove(0);
    let start = if kind == "crontab" { code.find("redlock-run").expect("a run") } else { 0 };
    code[start..].to_owned()
}

pub(super) fn starts(reader: &Reader) -> usize {
    if reader.dir.has("starts") { reader.dir.read("starts").lines().count() } else { 0 }
}

/// Starts `line`, and returns when one more job is working.
pub(super) fn working(reader: &Reader, line: &str) -> Running {
    let before = starts(reader);
    let run = reader.shell(line).spawn();
    wait_until("the job has started", SOON, || starts(reader) > before);
    run
}

pub(super) fn wait_for_a_waiter(reader: &Reader, key: &str) {
    wait_until("a run waits", SOON, || reader.server.redis.exists(&format!("{key}:intent")));
}

pub(super) fn let_finish(reader: &Reader, runs: impl IntoIterator<Item = Running>) {
    reader.dir.script("ends", "");
    for mut run in runs {
        run.finish().any_output().expect_status(0);
    }
}

#[test]
fn a_job_that_is_already_running_is_skipped_silently() {
    let (reader, line) = (Reader::new(), recipe("Skip a job if it is already running"));
    reader.put("sync", WORKS);
    let first = working(&reader, &line);
    reader.run(&line).expect_status(0);
    let_finish(&reader, [first]);
    assert_eq!(starts(&reader), 1);
}

#[test]
fn a_wait_for_a_free_lock_ends_after_the_job_and_leaves_no_record() {
    let reader = Reader::new();
    reader.put("deploy.sh", WORKS);
    let deployment = working(&reader, "redlock-run --key deploy ./deploy.sh");
    let line = format!("{}test -e ends", recipe("Wait until a lock is free"));
    let wait = reader.shell(&line).spawn();
    wait_for_a_waiter(&reader, "deploy");
    let_finish(&reader, [deployment, wait]);
    let count = "redlock-run status --history --json deploy | wc -l";
    reader.run(count).stdout("1\n").expect_status(0);
}

#[test]
fn a_pause_of_the_workers_waits_for_their_tasks_and_holds_back_the_next() {
    let text = section("docs/guide/recipes.md", "Process a queue, one task per customer at a time");
    let commands: Vec<_> = text.split('`').filter(|it| it.starts_with("redlock-run ")).collect();
    let [prefix, pause] = commands[..] else { panic!("{commands:?}") };
    let task = |customer| format!("{prefix} redlock-run --no-trace -n --key {customer} ./import");
    let reader = Reader::new();
    reader.put("import", WORKS);
    let [first, second] = ["a", "b"].map(|customer| working(&reader, &task(customer)));
    let pause = reader.shell(&format!("{pause} && test -e ends")).spawn();
    wait_for_a_waiter(&reader, "workers");
    let_finish(&reader, [first, second, pause]);

    let third = reader.shell(&task("c")).spawn();
    wait_for_a_waiter(&reader, "workers");
    assert_eq!(starts(&reader), 2);
    reader.run("redlock-run resume workers").any_output().expect_status(0);
    let_finish(&reader, [third]);
    assert_eq!(starts(&reader), 3);
}

#[test]
fn a_burst_of_triggers_causes_one_further_run() {
    let (reader, lines) = (Reader::new(), recipe("Collapse a burst of triggers"));
    reader.put("reindex", WORKS);
    let first = working(&reader, &lines);
    // The recipe must override this limit, or the waiter would give up at once.
    let second = reader.shell(&lines).env("REDLOCK_RUN_WAIT", "0").spawn();
    wait_for_a_waiter(&reader, "index");
    for _ in 0..3 {
        reader.run(&lines).any_output().expect_status(0);
    }
    let_finish(&reader, [first, second]);
    assert_eq!(starts(&reader), 2);
    reader.run(&lines).any_output().expect_status(0);
    assert_eq!(starts(&reader), 3);
}

#[test]
fn a_trigger_fails_if_its_job_fails_or_redis_is_down() {
    let (mut reader, lines) = (Reader::new(), recipe("Collapse a burst of triggers"));
    reader.put("reindex", "echo start >>starts; exit 3");
    for _ in 0..2 {
        reader.run(&lines).expect_status(3);
    }
    reader.server.kill();
    reader.run(&lines).stderr_contains("cannot reach Redis").expect_status(1);
    assert_eq!(starts(&reader), 2);
}

#[test]
fn a_killed_waiter_drops_triggers_for_only_one_lease() {
    let (reader, lines) = (Reader::new(), recipe("Collapse a burst of triggers"));
    reader.put("reindex", WORKS);
    let first = working(&reader, &lines);
    let mut waiter =
        reader.shell(&lines).env("REDLOCK_RUN_TTL", "2s").in_own_process_group().spawn();
    wait_for_a_waiter(&reader, "index");
    killpg(Pid::from_raw(waiter.pid()), SIGKILL).expect("the waiter's processes");
    wait_until("the waiter's place is free", SOON, || {
        waiter.status().is_some() && !reader.server.redis.exists("index-next")
    });
    let_finish(&reader, [first, reader.shell(&lines).spawn()]);
    assert_eq!(starts(&reader), 2);
}

#[test]
fn a_second_alert_is_sent_only_when_the_lock_has_expired() {
    let (reader, line) = (Reader::new(), recipe("Do something at most once in ten minutes"));
    for code in [0, 75] {
        reader.run(&line).any_output().expect_status(code);
    }
    assert_eq!(reader.calls(), ["send-alert"]);
    assert!((300_000..=600_000).contains(&reader.server.redis.pttl("alert")));
    reader.server.redis.send(&["PEXPIRE", "alert", "0"]);
    reader.run(&line).any_output().expect_status(0);
    assert_eq!(reader.calls(), ["send-alert"]);
}

#[test]
fn a_start_after_an_outage_catches_up_once() {
    let (reader, line) = (Reader::new(), recipe("Catch up after an outage"));
    // It is three o'clock in the reader's zone, so this tick was hours ago.
    let line = line.replace("0 3 ", "0 20 ");
    for _ in 0..3 {
        reader.run(&line).any_output().expect_status(0);
    }
    assert_eq!(reader.calls(), ["backup"]);
}

#[test]
fn a_failed_job_is_retried_until_a_host_succeeds() {
    // A daily tick cannot pass during the test.
    let line = recipe("Retry on another host").replace("*/5 * ", "0 3 ");
    let reader = Reader::new();
    for (job_code, run_code) in [(3, 75), (3, 75), (0, 0), (3, 0)] {
        reader.put("bin/report", &format!("echo start >>starts; exit {job_code}"));
        reader.run(&line).any_output().expect_status(run_code);
    }
    assert_eq!(starts(&reader), 3);
}

#[test]
fn a_failed_job_is_retried_at_each_later_start_until_it_succeeds() {
    let (_, line) = blocks(&section("docs/guide/recipes.md", "Retry on another host")).remove(1);
    // It is three o'clock in the reader's zone, so this tick was hours ago.
    let line = line[line.find("redlock-run").expect("a run")..].replace("0 3 ", "0 20 ");
    let reader = Reader::new();
    for (job_code, run_code) in [(3, 75), (0, 0), (3, 0)] {
        reader.put("bin/backup", &format!("echo start >>starts; exit {job_code}"));
        reader.run(&line).any_output().expect_status(run_code);
    }
    assert_eq!(starts(&reader), 2);
}

/// Whatever today is, it is the wrong answer for some of these ticks.
#[test]
fn a_late_run_and_a_rerun_bill_only_if_their_tick_is_the_last_day_of_a_month() {
    for (day_and_month, is_last) in
        [("30 1", false), ("31 1", true), ("29 2", true), ("30 4", true)]
    {
        let reader = Reader::new();
        reader.put("script", &recipe("Run on the last day of the month"));
        let (home, url) = (reader.dir.path().display(), reader.server.tcp_url());
        let times = format!("0 3 {day_and_month} *");
        let line = format!("redlock-run --schedule '{times}' --key bill ./script");
        let variables = format!(
            "HOME={home}\nPATH={home}/bin:{}\nREDLOCK_RUN_URL={url}\nTZ={}",
            path_with_the_program(),
            reader.zone
        );
        reader.dir.script("crontab", &format!("{variables}\n{times} {line}\n"));
        for (line, bill_code) in [(&*line, 3), ("redlock-run rerun bill", 0)] {
            reader.put("bin/bill", &format!("echo start >>starts; exit {bill_code}"));
            let alert = reader.run(&format!("{line}; redlock-run status --failed"));
            alert.any_output().expect_status((is_last && bill_code != 0).into());
        }
        assert_eq!(starts(&reader), 2 * usize::from(is_last), "{times}");
    }
}

#[test]
fn the_script_for_the_last_day_bills_on_a_day_without_a_midnight() {
    // The clocks jump from 00:00 to 01:00 on the last Friday of April.
    const CAIRO: &str = "EET-2EEST,M4.5.5/0,M10.5.4/24";
    let reader = Reader::new();
    reader.put("script", &recipe("Run on the last day of the month"));
    for (tick, bills) in
        [("2027-04-29T03:00:00+02:00", 0), ("2027-04-30T03:00:00+03:00", 1), ("2027-01-31", 1)]
    {
        reader.run(&format!("TZ={CAIRO} REDLOCK_RUN_TICK={tick} ./script")).expect_status(0);
        assert_eq!(reader.calls().len(), bills, "{tick}");
    }
}

#[test]
fn the_script_for_the_last_day_fails_without_a_tick_or_a_date() {
    let reader = Reader::new();
    reader.put("script", &recipe("Run on the last day of the month"));
    reader.run("bash script").stderr_contains("use --schedule").expect_status(1);
    reader.put("bin/date", "exit 1");
    reader.run("redlock-run --schedule @daily -k bill ./script").any_output().expect_status(1);
    assert!(reader.calls().is_empty());
}

/// A script that wraps itself as the manual says, and then runs `lines`.
fn put_script_that_wraps_itself(reader: &Reader, lines: &str) {
    let text = page("docs/design/comparison.md");
    let line = text.split('`').find(|code| code.contains("exec redlock-run")).expect("the line");
    reader.put("script", &format!("set -u\n{line}\n{lines}"));
}

#[test]
fn a_script_that_wraps_itself_runs_once_and_has_the_lock() {
    let reader = Reader::new();
    put_script_that_wraps_itself(&reader, "echo \"$# $*\"; redlock-run status job >/dev/null");
    reader.run("./script 'a b'").stdout("1 a b\n").expect_status(0);
    reader.run("./script").stdout("0 \n").expect_status(0);
}

/// `$0` then has no slash, so it would be searched for in `PATH`.
#[test]
fn a_script_that_wraps_itself_can_be_passed_to_a_shell_by_its_bare_name() {
    let reader = Reader::new();
    put_script_that_wraps_itself(&reader, "echo \"$REDLOCK_RUN_KEY $*\"");
    reader.run("mv script 'the job.sh'").expect_status(0);
    for shell in ["sh", "bash"] {
        reader.run(&format!("{shell} 'the job.sh' a")).stdout("job a\n").expect_status(0);
    }
}

/// That is the environment of a daemon which the script has started.
#[test]
fn a_script_that_wraps_itself_takes_the_lock_despite_the_variables_of_an_earlier_run() {
    let reader = Reader::new();
    put_script_that_wraps_itself(&reader, "export -p >variables; redlock-run status job");
    let lines = "./script >/dev/null && . ./variables && ./script";
    reader.run(lines).stdout_contains("job\theld").any_output().expect_status(0);
}
