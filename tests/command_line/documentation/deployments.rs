//! Follows the recipes for deployments beside other pipelines, through failures and outages.

use std::fs;

use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGTERM};

use super::recipes::{WORKS, let_finish, starts, wait_for_a_waiter, working};
use super::{Reader, blocks, page, section};
use crate::support::wait::SOON;
use crate::support::wait_until;

/// The lock of a job that has run on every reader's server.
const JOB: &str = "prod-cron-web";

/// What protects a logger in the manual's recipes.
const IGNORES_SIGNALS: &str = r#"trap "" TERM INT;"#;

fn keep_jobs_out() -> String {
    blocks(&section("docs/guide/deployments.md", "Keep cron jobs out of a deployment")).remove(0).1
}

fn only_the_newest() -> String {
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
    recipe.replace("--wait 10m", "--wait 500ms")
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
    wait_for_a_waiter(&reader, JOB);
    assert_eq!(starts(&reader), 1);
    let_finish(&reader, [first, second]);
    assert_eq!(starts(&reader), 2);
    reader.run(&job).expect_status(0);
    assert_eq!(reader.server.redis.get("prod-cron-cart").as_deref(), Some("data"));
}

#[test]
fn a_failed_deployment_fails_its_step_and_blocks_nothing() {
    for recipe in [keep_jobs_out(), only_the_newest()] {
        let reader = Reader::new();
        reader.put("step", &recipe);
        reader.put("deploy.sh", "exit 3");
        for shell in ["sh", "sh -eu", "bash", "bash -eu"] {
            reader.run(&format!("{shell} step")).any_output().expect_status(3);
            assert!(!reader.server.redis.exists(JOB) && !reader.server.redis.exists("deploy-web"));
        }
    }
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

/// Only the shells get the signal: one while it deploys, and one while it waits.
#[test]
fn a_cancelled_deployment_gives_the_locks_back() {
    for line in ["exec sh step", "exec bash step"] {
        for signal in [SIGHUP, SIGINT, SIGTERM] {
            let reader = Reader::new();
            reader.put("step", &keep_jobs_out());
            reader.put("deploy.sh", WORKS);
            let steps = [working(&reader, line), reader.shell(line).spawn()];
            wait_for_a_waiter(&reader, JOB);
            for step in &steps {
                step.signal(signal);
            }
            reader.dir.script("ends", "");
            for mut step in steps {
                step.finish().stderr_contains("released 1 lock").expect_status(143);
            }
            assert!(starts(&reader) == 1 && !reader.server.redis.exists(JOB), "{line}, {signal}");
        }
    }
}

#[test]
fn of_five_commits_only_the_first_and_the_newest_are_deployed() {
    let reader = Reader::new();
    reader.put("bin/git", "echo $COMMIT");
    reader.put("deploy.sh", &format!("echo $COMMIT >>deployed; {WORKS}"));
    let pipeline = |commit| format!("export COMMIT={commit}\n{}", only_the_newest());
    let mut pipelines = vec![working(&reader, &pipeline(1))];
    for commit in 2..=5 {
        pipelines.push(reader.shell(&pipeline(commit)).spawn());
        wait_until("the pipeline waits", SOON, || reader.server.waiters() == commit - 1);
    }
    let_finish(&reader, pipelines);
    assert_eq!(reader.dir.read("deployed").lines().collect::<Vec<_>>(), ["1", "5"]);
}

#[test]
fn a_step_of_the_single_script_can_take_its_lock_and_that_of_an_outer_run() {
    let reference = blocks(&section("docs/reference/commands.md", "Never lose the token")).pop();
    let manual = page("src/subcommands/man/examples.txt");
    let in_manual = manual.split("\n\n").find(|block| block.contains("mktemp"));
    for script in [&reference.expect("the script").1, in_manual.expect("the script")] {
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
