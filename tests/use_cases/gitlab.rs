//! Runs `examples/gitlab/several-steps.yml` in the shells that GitLab would start.

use std::fs;

use nix::sys::signal::Signal::SIGTERM;
use nix::sys::signal::killpg;
use nix::unistd::Pid;

use super::examples::{example, with_newest};
use crate::support::jobs::{SLEEPS, write_executable};
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Server, wait_until};

/// GitLab runs these two sections in one shell, and `after_script` in another.
const MAIN: &[&str] = &["before_script", "script"];
const AFTER: &[&str] = &["after_script"];

fn script(sections: &[&str]) -> String {
    let text = fs::read_to_string(example("gitlab/several-steps.yml")).expect("the example");
    let lines_of = |section: &&str| {
        let (_, below) = text.split_once(&format!("\n  {section}:\n")).expect("the section");
        below.lines().map_while(|line| line.strip_prefix("    - "))
    };
    sections.iter().flat_map(lines_of).collect::<Vec<_>>().join("\n")
}

fn shell(script: &str, server: &Server, dir: &JobDir) -> Run {
    let run = Run::of("bash", ["-eo", "pipefail", "-c", script]).in_own_process_group();
    run.env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path())
}

fn checkout(test: &str) -> JobDir {
    let dir = JobDir::new();
    write_executable(&dir.path().join("deploy.sh"), "#!/bin/sh\necho deployed\n", 0o755);
    write_executable(&dir.path().join("test.sh"), &format!("#!/bin/sh\n{test}\n"), 0o755);
    dir
}

#[test]
fn the_job_deploys_and_releases_its_lock_whether_or_not_its_test_passes() {
    for code in [0, 3] {
        let (server, dir) = (Server::start(), checkout(&format!("exit {code}")));
        let mut main = shell(&script(MAIN), &server, &dir).spawn();
        main.finish().stdout("deployed\n").expect_status(code);
        assert!(server.redis.exists("staging"));
        shell(&script(AFTER), &server, &dir).finish().expect_status(0);
        assert!(!server.redis.exists("staging"));
    }
}

#[test]
fn a_cancelled_job_releases_only_a_lock_that_it_has_taken() {
    let (server, dirs) = (Server::start(), [checkout(SLEEPS), checkout(SLEEPS)]);
    let holder = shell(&script(MAIN), &server, &dirs[0]).spawn();
    dirs[0].one("sleep");
    let waiter = shell(&script(MAIN), &server, &dirs[1]).spawn();
    wait_until("the second job waits", SOON, || server.waiters() == 1);
    for (job, dir, stays_held) in &mut [(waiter, &dirs[1], true), (holder, &dirs[0], false)] {
        killpg(Pid::from_raw(job.pid()), SIGTERM).expect("the process group to exist");
        job.finish().any_output().expect_signal(SIGTERM);
        wait_until("the step has exited", SOON, || dir.processes().is_empty());
        shell(&script(AFTER), &server, dir).finish().expect_status(0);
        assert_eq!(server.redis.exists("staging"), *stays_held);
    }
}

#[test]
fn with_newest_an_outdated_job_fails_before_it_deploys() {
    let server = Server::start();
    for (commit, output, code) in
        [(20, "deployed\ntested\n", 0), (10, "", 75), (30, "deployed\ntested\n", 0)]
    {
        let dir = checkout("echo tested");
        let mut main = shell(&with_newest(&script(MAIN), commit), &server, &dir).spawn();
        main.finish().stdout(output).any_output().expect_status(code);
        shell(&script(AFTER), &server, &dir).finish().expect_status(0);
        assert!(!server.redis.exists("staging"), "{commit}");
    }
}

/// A variable that `before_script` exports is empty in `after_script`.
#[test]
fn an_empty_token_is_called_empty() {
    let server = Server::start();
    for line in
        [&["release", "--token", "", "staging"][..], &["--token", "", "--key", "staging", "true"]]
    {
        Run::on(&server, line)
            .finish()
            .stderr_contains("--token: the token is empty")
            .expect_status(64);
    }
}
