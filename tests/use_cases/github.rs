//! Runs `examples/github/several-steps.yml` as GitHub does: each step in its own shell, with the
//! variables that earlier steps have exported.

use std::fs;

use super::examples::{example, with_newest};
use crate::support::jobs::write_executable;
use crate::support::{JobDir, Outcome, Run, Server};

pub(super) struct Step {
    pub(super) script: String,
    /// It also runs after a failure or a cancellation, if the token has been exported.
    pub(super) cleans_up: bool,
}

pub(super) fn steps_of_the_example() -> Vec<Step> {
    let text = fs::read_to_string(example("github/several-steps.yml")).expect("the example");
    let step = |text: &str| {
        let (head, script) = text.split_once("run: ").expect("the step's commands");
        let condition = head.lines().find_map(|line| line.trim().strip_prefix("if: "));
        assert!(
            condition.is_none_or(|it| it == "always() && env.REDLOCK_RUN_HELD != ''"),
            "{head}"
        );
        Step { script: script.trim_start_matches('|').to_owned(), cleans_up: condition.is_some() }
    };
    text.split("- name: ").skip(1).map(step).collect()
}

fn checkout(test: &str) -> JobDir {
    let dir = JobDir::new();
    write_executable(&dir.path().join("deploy.sh"), "#!/bin/sh\necho deployed\n", 0o755);
    write_executable(&dir.path().join("test.sh"), &format!("#!/bin/sh\n{test}\n"), 0o755);
    dir.script("exported", "");
    dir
}

fn run_step(script: &str, server: &Server, dir: &JobDir) -> Outcome {
    let run = Run::of("bash", ["-ec", &format!("set -a; . ./exported; set +a\n{script}")]);
    let run = run.env("REDLOCK_RUN_URL", server.url()).env("GITHUB_ENV", "exported");
    run.in_dir(dir.path()).finish()
}

#[test]
fn a_workflow_holds_its_lock_between_steps_and_releases_it_after_a_failure() {
    let (server, dir) = (Server::start(), checkout("exit 3"));
    let steps = steps_of_the_example();
    assert!(steps.len() == 4 && steps[3].cleans_up);
    let results = [("", 0, true), ("deployed\n", 0, true), ("", 3, true), ("", 0, false)];
    for (step, (output, code, is_held)) in steps.iter().zip(results) {
        run_step(&step.script, &server, &dir).stdout(output).expect_status(code);
        assert_eq!(server.redis.exists("staging"), is_held, "{}", step.script);
    }
}

#[test]
fn with_newest_an_outdated_workflow_fails_in_its_first_step_and_a_rerun_deploys() {
    let (server, steps) = (Server::start(), steps_of_the_example());
    let deploy = |commit| {
        let dir = checkout("echo tested");
        for (step, output) in steps.iter().zip(["", "deployed\n", "tested\n", ""]) {
            let script = with_newest(&step.script, commit);
            run_step(&script, &server, &dir).stdout(output).expect_status(0);
        }
    };
    deploy(20);
    let outdated = checkout("echo tested");
    run_step(&with_newest(&steps[0].script, 10), &server, &outdated)
        .stderr_contains("started a newer run (20)")
        .expect_status(75);
    // GitHub skips the steps after a failed one, and without a token it skips the release too.
    assert!(!outdated.has("exported") && !server.redis.exists("staging"));
    deploy(20);
}
