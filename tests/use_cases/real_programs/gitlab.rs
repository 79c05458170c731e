//! The GitLab examples under gitlab-ci-local, with its shell executor.

use std::fs;

use super::pipeline::{self, DEPLOYMENTS, DEPLOYMENTS_AND_TESTS, LEASE, Repository, two_pipelines};
use super::real;
use crate::support::{Running, Server};
use crate::use_cases::examples::example;

/// The link to the first pipeline's job.
const NOTE: &str = "/shop/first/-/jobs/";

fn repository<'a>(server: &'a Server, name: &'static str, file: &str) -> Repository<'a> {
    let text = fs::read_to_string(example("gitlab").join(file)).expect("the example");
    Repository::new(server, name, ".gitlab-ci.yml", &text)
}

fn gitlab_ci_local(repository: &Repository<'_>) -> Running {
    let line = format!(
        "gitlab-ci-local --no-color --variable REDLOCK_RUN_TTL={} --variable REDIS_URL={}",
        LEASE.as_secs(),
        repository.server.url()
    );
    real(&repository.dir, line.split(' ')).spawn()
}

#[test]
#[ignore = "make test-real"]
fn two_deployments_exclude_each_other() {
    let server = Server::start();
    let repositories = ["first", "second"].map(|name| repository(&server, name, "deploy.yml"));
    assert_eq!(
        two_pipelines(&repositories, gitlab_ci_local, "deploy-production", NOTE),
        DEPLOYMENTS
    );
}

#[test]
#[ignore = "make test-real"]
fn two_pipelines_of_several_steps_exclude_each_other() {
    let server = Server::start();
    let repositories =
        ["first", "second"].map(|name| repository(&server, name, "several-steps.yml"));
    assert_eq!(
        two_pipelines(&repositories, gitlab_ci_local, "staging", NOTE),
        DEPLOYMENTS_AND_TESTS
    );
}

#[test]
#[ignore = "make test-real"]
fn a_failed_test_releases_the_lock() {
    let server = Server::start();
    pipeline::a_failed_test_releases_the_lock(
        &repository(&server, "first", "several-steps.yml"),
        gitlab_ci_local,
    );
}
