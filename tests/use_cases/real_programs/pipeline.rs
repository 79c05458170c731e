//! A repository with a CI example in it, and what must hold for two pipelines under any runner.

use std::fs;
use std::time::Duration;

use crate::support::jobs::write_executable;
use crate::support::wait::wait_for;
use crate::support::{JobDir, Process, Running, Server, wait_until};

use super::real;

/// The lease of all pipelines, which get it in `REDLOCK_RUN_TTL`.
pub(super) const LEASE: Duration = Duration::from_secs(5);

/// A runner may take this long to start on a busy machine.
pub(super) const SLOWLY: Duration = Duration::from_secs(90);

/// A repository with one commit. Its `deploy.sh` and `test.sh` write to a log that all pipelines of
/// the server share.
pub(super) struct Repository<'a> {
    pub(super) dir: JobDir,
    pub(super) server: &'a Server,
    name: &'static str,
}

impl<'a> Repository<'a> {
    /// The commit has `text` in `file`. Its `deploy.sh` outlasts all signals but KILL until
    /// [`Self::let_deploy_end`].
    pub(super) fn new(server: &'a Server, name: &'static str, file: &str, text: &str) -> Self {
        let (dir, shared) = (JobDir::new(), server.dir().display());
        let deploy = format!(
            "#!/bin/sh\ntrap '' HUP INT TERM\ncd {shared}\necho {name} deploys >>steps\necho $$ >{name}.pid\n\
             until [ -e {name}.ends ]; do sleep 0.05; done\necho {name} has deployed >>steps\n"
        );
        write_executable(&dir.path().join("deploy.sh"), &deploy, 0o755);
        let test = format!(
            "#!/bin/sh\necho {name} tests >>{shared}/steps\n[ ! -e {shared}/{name}.fails ]\n"
        );
        write_executable(&dir.path().join("test.sh"), &test, 0o755);
        fs::create_dir_all(dir.path().join(file).parent().expect("a directory"))
            .expect("a directory");
        dir.script(file, text);
        // Runners keep their caches in HOME, which is this directory.
        dir.script(".gitignore", ".cache\n.config\n.local\n.gitlab-ci-local\n");
        let commit = format!(
            "git init -q -b main && git config user.name Test && git config user.email test@example.com &&
             git remote add origin https://example.com/shop/{name}.git && git add . && git commit -q -m Start &&
             git update-ref refs/remotes/origin/main HEAD &&
             git symbolic-ref refs/remotes/origin/HEAD refs/remotes/origin/main"
        );
        // Another repository's newer commit must not keep this one from being deployed.
        let date = if name == "first" { "2027-01-08T03:00:00Z" } else { "2027-01-07T03:00:00Z" };
        let git = real(&dir, ["sh", "-c", &commit]).env("GIT_COMMITTER_DATE", date);
        git.finish().expect_status(0);
        Self { dir, server, name }
    }

    /// Waits until `deploy.sh` runs in `pipeline`, and returns that process.
    pub(super) fn deployment(&self, pipeline: &mut Running) -> Process {
        wait_for("deploy.sh runs", SLOWLY, || {
            assert!(pipeline.status().is_none(), "{}", output(pipeline));
            let pid =
                fs::read_to_string(self.server.dir().join(format!("{}.pid", self.name))).ok()?;
            Process::find(pid.strip_suffix('\n')?.parse().ok()?)
        })
    }

    pub(super) fn let_deploy_end(&self) {
        self.touch("ends");
    }

    pub(super) fn let_test_fail(&self) {
        self.touch("fails");
    }

    fn touch(&self, ending: &str) {
        fs::write(self.server.dir().join(format!("{}.{ending}", self.name)), "").expect("a file");
    }
}

pub(super) fn output(pipeline: &Running) -> String {
    pipeline.stdout_so_far() + &pipeline.stderr_so_far()
}

/// Starts a second pipeline while the first one deploys. Its log must name the holder of `key`,
/// with a `note` that links to the first pipeline. Returns what the steps of both have done, in
/// order.
pub(super) fn two_pipelines(
    [first, second]: &[Repository<'_>; 2],
    start: impl Fn(&Repository<'_>) -> Running,
    key: &str,
    note: &str,
) -> Vec<String> {
    let mut holder = start(first);
    first.deployment(&mut holder);
    second.let_deploy_end();
    let mut waiter = start(second);
    let line = wait_for("the waiting pipeline names the holder", SLOWLY, || {
        assert!(waiter.status().is_none(), "{}", output(&waiter));
        output(&waiter)
            .lines()
            .find(|line| line.contains(" in the wait queue, waited "))
            .map(str::to_owned)
    });
    println!("{line}");
    assert!(line.contains(&format!("lock '{key}' is held by ")) && line.contains(note), "{line}");
    first.let_deploy_end();
    for pipeline in [&mut holder, &mut waiter] {
        wait_until("the pipeline ends", SLOWLY, || pipeline.status().is_some());
        pipeline.finish().any_output().expect_status(0);
    }
    assert!(!first.server.redis.exists(key));
    fs::read_to_string(first.server.dir().join("steps"))
        .expect("the log")
        .lines()
        .map(str::to_owned)
        .collect()
}

/// What [`two_pipelines`] returns for an example that only deploys.
pub(super) const DEPLOYMENTS: [&str; 4] =
    ["first deploys", "first has deployed", "second deploys", "second has deployed"];

/// The same for an example that also tests.
pub(super) const DEPLOYMENTS_AND_TESTS: [&str; 6] = [
    "first deploys",
    "first has deployed",
    "first tests",
    "second deploys",
    "second has deployed",
    "second tests",
];

/// The pipeline of an example for several steps must fail if its test does, and must release its
/// lock all the same.
pub(super) fn a_failed_test_releases_the_lock(
    repository: &Repository<'_>,
    start: impl Fn(&Repository<'_>) -> Running,
) {
    repository.let_deploy_end();
    repository.let_test_fail();
    let mut pipeline = start(repository);
    wait_until("the pipeline ends", SLOWLY, || pipeline.status().is_some());
    assert!(!repository.server.redis.exists("staging"), "{}", output(&pipeline));
    pipeline.finish().any_output().expect_status(1);
    let steps = fs::read_to_string(repository.server.dir().join("steps")).expect("the log");
    assert!(steps.ends_with(" tests\n"), "{steps}");
}
