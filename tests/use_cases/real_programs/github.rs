//! The GitHub workflows under actionlint, and under act with its steps on this host.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{self, SIGINT, SIGKILL, SIGTERM};

use super::pipeline::{
    self, DEPLOYMENTS, DEPLOYMENTS_AND_TESTS, LEASE, Repository, SLOWLY, two_pipelines,
};
use super::real;
use crate::support::wait::SOON;
use crate::support::{JobDir, Running, Server, scratch, stalls, wait_until};
use crate::use_cases::examples::example;

const WORKFLOW: &str = ".github/workflows/example.yml";

/// The link to the first pipeline.
const NOTE: &str = "/shop/first/actions/runs/";

fn several_steps<'a>(server: &'a Server, name: &'static str) -> Repository<'a> {
    let text = fs::read_to_string(example("github/several-steps.yml")).expect("the example");
    Repository::new(server, name, WORKFLOW, &text)
}

fn act(repository: &Repository<'_>) -> Running {
    let line = format!(
        "act push -P self-hosted=-self-hosted -P ubuntu-latest=-self-hosted --action-offline-mode --no-cache-server \
         --container-daemon-socket - --github-instance example.com --env REDLOCK_RUN_TTL={} -s REDIS_URL={}",
        LEASE.as_secs(),
        repository.server.url()
    );
    // act needs no Docker here, and must not find the host's.
    let no_docker = format!("unix://{}/no-docker", repository.dir.path().display());
    let run = real(&repository.dir, line.split(' ')).env("DOCKER_HOST", no_docker);
    run.env("ACT_DISABLE_VERSION_CHECK", "1").spawn()
}

#[test]
#[ignore = "make test-real"]
fn actionlint_accepts_the_examples_and_our_own_workflows() {
    let folders =
        [example("github"), Path::new(env!("CARGO_MANIFEST_DIR")).join(".github/workflows")];
    for folder in folders {
        let files =
            fs::read_dir(folder).expect("workflows").map(|file| file.expect("a file").path());
        real(&JobDir::new(), ["actionlint".into()].into_iter().chain(files))
            .finish()
            .expect_status(0);
    }
}

#[test]
#[ignore = "make test-real"]
fn two_deployments_exclude_each_other() {
    let (server, files) = (Server::start(), JobDir::new());
    let pack =
        r#"mkdir bin packed && ln -s "$0" packed/redlock-run && tar -czf archive.tar.gz packed"#;
    real(&files, ["sh", "-c", pack, scratch::program()]).finish().expect_status(0);
    // The download comes from a file, and does not go into the host's /usr/local/bin.
    let text = fs::read_to_string(example("github/deploy.yml")).expect("the example");
    let url = text
        .split_whitespace()
        .find(|word| word.starts_with("https://"))
        .expect("the archive's URL");
    let folder = files.path().display();
    let text = text.replace(url, &format!("file://{folder}/archive.tar.gz"));
    let text = text.replace("sudo tar -xz -C /usr/local/bin", &format!("tar -xz -C {folder}/bin"));
    assert!(!text.contains("sudo") && !text.contains("/usr/local"), "{text}");
    let repositories =
        ["first", "second"].map(|name| Repository::new(&server, name, WORKFLOW, &text));
    assert_eq!(two_pipelines(&repositories, act, "deploy-production", NOTE), DEPLOYMENTS);
    assert!(files.has("bin/redlock-run"));
}

#[test]
#[ignore = "make test-real"]
fn two_pipelines_of_several_steps_exclude_each_other() {
    let server = Server::start();
    let repositories = ["first", "second"].map(|name| several_steps(&server, name));
    assert_eq!(two_pipelines(&repositories, act, "staging", NOTE), DEPLOYMENTS_AND_TESTS);
}

#[test]
#[ignore = "make test-real"]
fn a_failed_test_releases_the_lock() {
    pipeline::a_failed_test_releases_the_lock(&several_steps(&Server::start(), "first"), act);
}

/// Signals act during a step. The lock must be held while that step runs, and free within a lease
/// after both have exited.
fn signal_during_a_step(signal: Signal) {
    let server = Server::start();
    let repository = several_steps(&server, "first");
    let mut runner = act(&repository);
    let step = repository.deployment(&mut runner);
    runner.signal(signal);
    let is_safe = || server.redis.exists("staging") || step.is_dead();
    let outlasts_a_lease = Instant::now() + LEASE * 3 / 2;
    wait_until("the step has run for a lease, or has been killed", SOON, || {
        assert!(is_safe(), "the lock is free while the step runs");
        step.is_dead() || Instant::now() >= outlasts_a_lease
    });
    let has_survived = !step.is_dead();
    repository.let_deploy_end();
    wait_until("act and the step have exited", SLOWLY, || {
        assert!(is_safe(), "the lock is free while the step runs");
        runner.status().is_some() && step.is_dead()
    });
    let exited = Instant::now();
    wait_until("the lock is free", SOON, || !server.redis.exists("staging"));
    println!(
        "{signal}: the step survived: {has_survived}; the lock was free {:.1?} after the exits",
        exited.elapsed()
    );
    // The step's wrapper may renew the lock until it has noticed the step's end.
    stalls::assert_within("the lock is free", exited, LEASE + Duration::from_millis(300));
}

#[test]
#[ignore = "make test-real"]
fn int_to_act_frees_the_lock_after_the_step() {
    signal_during_a_step(SIGINT);
}

#[test]
#[ignore = "make test-real"]
fn term_to_act_frees_the_lock_after_the_step() {
    signal_during_a_step(SIGTERM);
}

#[test]
#[ignore = "make test-real"]
fn kill_to_act_frees_the_lock_after_the_step() {
    signal_during_a_step(SIGKILL);
}

#[test]
#[ignore = "make test-real"]
fn a_question_in_a_step_ends_and_its_hint_works() {
    let server = Server::start();
    server.redis.send(&["SET", "staging", "another tool's", "EX", "600"]);
    let workflow = "on: push\njobs:\n  free:\n    runs-on: self-hosted\n    env:
      REDLOCK_RUN_URL: ${{ secrets.REDIS_URL }}\n    steps:
      - run: redlock-run release --force staging || echo \"exit code $?\"
      - run: redlock-run release --force staging </dev/null\n";
    let repository = Repository::new(&server, "first", WORKFLOW, workflow);
    let mut runner = act(&repository);
    wait_until("the pipeline ends", SLOWLY, || runner.status().is_some());
    let outcome = runner.finish().any_output();
    let log = pipeline::output(&runner);
    for part in ["no answer within 30s", "exit code 79", "released lock 'staging'"] {
        outcome.check(log.contains(part), part);
    }
    outcome.expect_status(0);
}
