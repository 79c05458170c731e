//! Follows the recipes for deployments beside other pipelines, through failures and outages.

use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal::{self, SIGHUP, SIGINT, SIGTERM};
use nix::sys::signal::killpg;
use nix::unistd::Pid;

use super::recipes::{WORKS, let_finish, starts, wait_for_a_waiter, working};
use super::{Reader, blocks, code_below, page, section};
use crate::support::wait::{SOON, watch_until};
use crate::support::{Mode, Proxy, stalls, tools, wait_until};

/// The lock of a job that has run on every reader's server.
pub(super) const JOB: &str = "prod-cron-web";

/// What protects a logger in the manual's recipes.
const IGNORES_SIGNALS: &str = r#"trap "" TERM INT;"#;

/// The scripts with traps from the reference and the man page of 1.8.3, which people have copied.
pub(crate) const COPIED_TRAP_SCRIPTS: [&str; 2] = [
    r#"set -e
    file=$(mktemp)
    trap 'token=$(cat "$file"); rm "$file"; test -z "$token" ||
        redlock-run release --token "$token" staging' EXIT
    trap 'exit 143' HUP INT TERM
    redlock-run acquire --wait 20m --ttl 1h staging >"$file"
    token=$(cat "$file")
    export REDLOCK_RUN_HELD="$token ${REDLOCK_RUN_HELD-}"
    ./deploy.sh
    ./test.sh"#,
    r#"file=$(mktemp) || exit
    trap 'token=$(cat "$file"); rm "$file"; test -z "$token" ||
        redlock-run release --token "$token" staging' EXIT
    trap 'exit 143' HUP INT TERM
    redlock-run acquire --ttl 1h staging >"$file" || exit
    export REDLOCK_RUN_HELD="$(cat "$file") ${REDLOCK_RUN_HELD-}"
    ./deploy && ./test"#,
];

/// Shell code that saves the guide's script unless it exists, and then runs the guide's command.
pub(crate) fn keep_jobs_out() -> String {
    let mut code = code_below("docs/guide/deployments.md", "Keep cron jobs out of a deployment");
    let (command, script) = (code.pop().expect("a command"), code.concat());
    let file = "without-cron.sh";
    // The `chmod` in a reader's PATH is a stub.
    format!("[ -e {file} ] || cat >{file} <<\\END\n{script}END\n/bin/chmod +x {file}\n{command}")
}

pub(super) fn several_steps_in_man_page() -> String {
    let examples = page("src/subcommands/man/examples.txt");
    let mut parts = examples.split("\n\n").skip_while(|it| !it.starts_with("Hold a lock across"));
    parts.nth(1).expect("the script").into()
}

pub(crate) fn only_the_newest() -> String {
    let heading = "Deploy only the newest waiting commit";
    blocks(&section("docs/reference/commands.md", heading)).remove(0).1
}

fn clean_up_advice() -> String {
    section("docs/guide/deployments.md", "Give a clean-up enough time")
}

/// The inline code of that advice that contains `part`.
fn advised(part: &str) -> String {
    clean_up_advice().split('`').find(|code| code.contains(part)).expect(part).into()
}

fn script_with_a_trap() -> String {
    blocks(&clean_up_advice()).remove(0).1
}

/// Shortens the waits of `recipe`, for a test that must see their end.
fn impatient(recipe: &str) -> String {
    recipe.replace("--wait 10m", "--wait 500ms").replace("--wait 20m", "--wait 500ms")
}

#[test]
fn two_deployments_take_turns_and_only_they_can_run_a_job_meanwhile() {
    let reader = Reader::new();
    reader.server.redis.send(&["SET", "prod-cron-cart", "data"]);
    reader.put("deploy.sh", &format!("redlock-run -n -k {JOB} true || exit; {WORKS}"));
    let job = format!("redlock-run -qn -k {JOB} true");
    let first = working(&reader, &keep_jobs_out());
    reader.run(&job).expect_status(75);
    let second = reader.shell(&keep_jobs_out()).spawn();
    wait_for_a_waiter(&reader, "deploy");
    assert_eq!(starts(&reader), 1);
    let_finish(&reader, [first, second]);
    assert_eq!(starts(&reader), 2);
    reader.run(&job).expect_status(0);
    assert_eq!(reader.server.redis.get("prod-cron-cart").as_deref(), Some("data"));
}

#[test]
fn a_deployment_fails_while_redis_is_down() {
    let mut reader = Reader::new();
    reader.server.kill();
    for recipe in [keep_jobs_out(), only_the_newest()] {
        reader.run(&impatient(&recipe)).stderr_contains("cannot reach Redis").expect_status(69);
    }
    assert!(reader.calls().is_empty());
}

#[test]
fn a_deployment_leaves_a_colleagues_pause_alone() {
    let reader = Reader::new();
    reader.run("redlock-run pause --for 2d --note audit prod-cron-x").any_output().expect_status(0);
    let pause = reader.server.redis.get("prod-cron-x");
    reader.run(&impatient(&keep_jobs_out())).stderr_contains("(audit)").expect_status(75);
    assert_eq!(reader.server.redis.get("prod-cron-x"), pause);
    assert!(reader.calls().is_empty() && !reader.server.redis.exists(JOB));
}

#[test]
fn a_deployment_fails_before_any_job_has_run() {
    let reader = Reader::new();
    reader.server.redis.send(&["FLUSHALL"]);
    reader.run(&keep_jobs_out()).stderr_contains("no lock matches").expect_status(64);
    assert!(reader.calls().is_empty());
}

/// Returns `None` if the release was nearly over before the signal.
fn cancel_during_release(signal: Signal) -> Option<()> {
    let reader = Reader::new();
    let (redis, proxy) = (&reader.server.redis, Proxy::on_port(&reader.server));
    let keys: Vec<_> = (0..30).map(|number| format!("prod-cron-{number}")).collect();
    for key in &keys {
        redis.send(&["SET", &format!("{key}:fence"), "1798226275225092", "EX", "600"]);
    }
    let held = || redis.query::<usize>(&[&["EXISTS".into()], &keys[..]].concat());
    reader.put("deploy.sh", WORKS);
    let step = reader.shell(&keep_jobs_out()).env("REDLOCK_RUN_URL", proxy.url());
    let mut step = step.without_terminal().spawn();
    wait_until("the deployment has started", SOON, || starts(&reader) == 1);
    assert_eq!(held(), keys.len());
    proxy.set(Mode::Delay(Duration::from_millis(40)));
    reader.dir.script("ends", "");
    watch_until("the release has begun", || held() < keys.len());
    step.signal(signal);
    if held() < keys.len() / 2 {
        return None;
    }
    let outcome = step.finish();
    assert_eq!(held(), 0, "locks left after {signal}");
    assert!(!redis.exists(JOB) && !redis.exists("deploy"), "{signal}");
    outcome.stderr_contains("released 31 locks").expect_status(143);
    Some(())
}

#[test]
fn a_deployment_that_is_cancelled_during_its_release_frees_all_locks_and_fails() {
    for signal in [SIGTERM, SIGINT, SIGHUP] {
        stalls::until_conclusive(|| cancel_during_release(signal));
    }
}

/// The step outlives tee(1), so the shell reports the step's death to a closed pipe.
fn cancel_behind_tee(shell: &str, signal: Signal) {
    let reader = Reader::new();
    fs::remove_file(reader.dir.path().join("bin/tee")).expect("the stub");
    let number = signal as i32;
    let dies_late = format!("trap '{WORKS}; trap - {number}; kill -{number} $$' {number}");
    reader.put("deploy.sh", &format!("exec 2>/dev/null; {dies_late}; {WORKS}"));
    let recipe = keep_jobs_out().replace("#!/bin/sh", &format!("#!/usr/bin/env {shell}"));
    let pipeline = reader.shell(&format!("{} 2>&1 | tee log", recipe.trim_end()));
    let mut pipeline = pipeline.in_own_process_group().spawn();
    wait_until("the deployment has started", SOON, || starts(&reader) == 1);
    let (redis, tee) = (&reader.server.redis, reader.dir.one("tee"));
    assert!(redis.exists(JOB) && redis.exists("deploy"));
    killpg(Pid::from_raw(pipeline.pid()), signal).expect("a process group");
    wait_until("the signal has had its effect", SOON, || tee.is_dead() && starts(&reader) > 1);
    reader.dir.script("ends", "");
    pipeline.finish().any_output().expect_signal(signal);
    wait_until("the pipeline has ended", SOON, || reader.dir.processes().is_empty());
    for key in [JOB, "deploy"] {
        assert!(!redis.exists(key), "{key} is still held: {shell}, {signal}");
    }
}

#[test]
fn a_deployment_that_is_cancelled_together_with_its_tee_frees_all_locks() {
    for shell in ["dash", "bash"].into_iter().filter(|shell| tools::find(shell).is_some()) {
        for signal in [SIGHUP, SIGTERM] {
            cancel_behind_tee(shell, signal);
        }
    }
}

#[test]
fn a_deployment_that_is_cancelled_while_it_waits_for_a_job_leaves_no_lock() {
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        let reader = Reader::new();
        reader.put("sync", WORKS);
        let job = working(&reader, "redlock-run --key prod-cron-x ./sync");
        let mut step = reader.shell(&keep_jobs_out()).without_terminal().spawn();
        wait_for_a_waiter(&reader, "prod-cron-x");
        step.signal(signal);
        step.finish().any_output().expect_status(143);
        let_finish(&reader, [job]);
        assert!(reader.calls().is_empty(), "{signal}");
        for key in [JOB, "prod-cron-x", "deploy"] {
            assert!(!reader.server.redis.exists(key), "{key}, {signal}");
        }
    }
}

#[test]
fn of_five_commits_only_the_first_and_the_newest_are_deployed() {
    let reader = Reader::new();
    reader.put("bin/git", "echo $COMMIT");
    reader.put("deploy.sh", &format!("echo $COMMIT >>deployed; {WORKS}"));
    let pipeline = |commit| format!("set -eu; export COMMIT={commit}\n{}", only_the_newest());
    let mut pipelines = vec![working(&reader, &pipeline(1))];
    for commit in 2..=5 {
        pipelines.push(reader.shell(&pipeline(commit)).spawn());
        wait_until("the pipeline waits", SOON, || reader.server.waiters() == commit - 1);
    }
    let_finish(&reader, pipelines);
    assert_eq!(reader.dir.read("deployed").lines().collect::<Vec<_>>(), ["1", "5"]);
}

#[test]
fn a_step_of_a_copied_trap_script_can_take_its_lock_and_that_of_an_outer_run() {
    for script in COPIED_TRAP_SCRIPTS {
        let reader = Reader::new();
        reader.put("script", script);
        for step in ["deploy.sh", "test.sh", "deploy", "test"] {
            reader.put(step, "redlock-run -n -k staging -- redlock-run -n -k outer -- echo ran");
        }
        for line in ["./script", "redlock-run -k outer ./script"] {
            reader.run(line).stdout("ran\nran\n").expect_status(0);
            assert!(!reader.server.redis.exists("staging"));
        }
    }
}

/// Stops a run of `script` whose output goes through a logger, and returns whether the roll-back got
/// past printing a line.
fn rolls_back_with_a_logger(arguments: &str, script: &str) -> bool {
    let reader = Reader::new();
    fs::remove_file(reader.dir.path().join("bin/tee")).expect("the stub");
    reader.put("bin/logger", "exec tee -a log");
    reader.put("job", script);
    reader.put("migrate", "exec sleep 600");
    reader.put("roll-back", &format!("{WORKS}; echo rolling back && echo done >rolled-back"));
    let mut run = reader.shell(&format!("redlock-run --key deploy {arguments}")).spawn();
    let (migration, logger) = (reader.dir.one("sleep"), reader.dir.one("tee"));
    let is_protected = [arguments, script].concat().contains(IGNORES_SIGNALS);
    let stop = reader.shell("redlock-run stop deploy").spawn();
    wait_until("TERM has had its effect", SOON, || {
        migration.is_dead() && (is_protected || logger.is_dead())
    });
    let_finish(&reader, [stop]);
    let _ = run.finish().any_output();
    let rolled_back = reader.dir.has("rolled-back");
    assert_eq!(reader.dir.read("log").contains("rolling back"), rolled_back, "the log");
    rolled_back
}

#[test]
fn a_clean_up_finishes_only_if_the_logger_behind_its_pipe_is_protected() {
    let (protected, script) = (advised("exec logger"), script_with_a_trap());
    assert!(rolls_back_with_a_logger(&protected, &script));
    assert!(!rolls_back_with_a_logger(&protected.replace(IGNORES_SIGNALS, ""), &script));
}

#[test]
fn a_clean_up_finishes_only_if_the_scripts_own_tee_is_protected() {
    let protected = format!("{}\n{}", advised("exec tee"), script_with_a_trap());
    assert!(rolls_back_with_a_logger("-- bash job", &protected));
    assert!(!rolls_back_with_a_logger("-- bash job", &protected.replace(IGNORES_SIGNALS, "")));
}

#[test]
fn a_stop_interrupts_a_step_under_timeout_and_the_clean_up_runs() {
    let reader = Reader::new();
    reader.put("job", &script_with_a_trap().replace("./migrate", &advised("1h ./migrate")));
    reader.put("migrate", WORKS);
    reader.put("roll-back", "echo done >rolled-back");
    let mut run = working(&reader, "redlock-run --key deploy -- ./job");
    let mut stop = reader.shell("redlock-run stop deploy").spawn();
    wait_until("the roll-back has run", SOON, || reader.dir.has("rolled-back"));
    stop.finish().any_output().expect_status(0);
    run.finish().any_output().expect_status(1);
}
