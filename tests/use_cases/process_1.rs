//! The scripts in which a shell stays above redlock-run. As process 1, a shell ignores TERM unless
//! it has a trap.

use std::fs;
use std::path::Path;

use nix::sys::signal::Signal::SIGTERM;

use super::examples::example;
use crate::support::jobs::{SLEEPS, write_executable};
use crate::support::run::path_with_the_program;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Running, Server, container, proc, tools, wait_until};

/// After TERM it needs a moment to clean up, and then reports success.
const CLEANS_UP: &str = "#!/bin/sh
trap 'sleep 0.2; echo cleaned up; exit 0' TERM
echo working
while :; do sleep 0.05; done
";

/// Sends TERM to process 1 only, as `docker stop` does.
fn stop(container: &Running) {
    proc::children(container.pid()).first().expect("process 1").signal(SIGTERM);
}

fn start_entrypoint(server: &Server, dir: &JobDir) -> Running {
    write_executable(&dir.path().join("migrate"), CLEANS_UP, 0o755);
    let entrypoint = example("docker/entrypoint").display().to_string();
    container::init(server, &[&entrypoint, "echo", "started"]).in_dir(dir.path()).spawn()
}

#[test]
fn the_entrypoint_exits_on_term_while_it_waits() {
    if !container::possible() {
        return;
    }
    let (server, dir) = (Server::start(), JobDir::new());
    let mut holder = Run::on(&server, ["--key", "migrate-database", "-c", SLEEPS]).spawn();
    holder.job();
    let mut container = start_entrypoint(&server, &dir);
    wait_until("the container waits", SOON, || server.waiters() == 1);
    stop(&container);
    container.finish().stdout("").any_output().expect_status(143);
}

#[test]
fn the_entrypoint_passes_term_to_the_migration_and_does_not_start_the_application() {
    if !container::possible() {
        return;
    }
    let (server, dir) = (Server::start(), JobDir::new());
    let mut container = start_entrypoint(&server, &dir);
    container.wait_for_stdout("working");
    stop(&container);
    container.finish().stdout("working\ncleaned up\n").any_output().expect_status(143);
    assert!(!server.redis.exists("migrate-database"));
}

#[test]
fn the_entrypoint_exits_with_the_code_of_a_failed_migration() {
    let (server, dir) = (Server::start(), JobDir::new());
    write_executable(&dir.path().join("migrate"), "#!/bin/sh\nexit 3\n", 0o755);
    let run = Run::of(example("docker/entrypoint"), ["echo", "started"]);
    run.env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path()).finish().expect_status(3);
}

#[test]
fn the_script_with_a_sidecar_passes_term_on_and_stops_the_sidecar_last() {
    if !container::possible() {
        return;
    }
    let (server, dir) = (Server::start(), JobDir::new());
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/limits.md");
    let page = fs::read_to_string(page).expect("the page");
    let script =
        page.split("```").find(|block| block.contains("quitquitquit")).expect("the script");
    write_executable(&dir.path().join("report"), CLEANS_UP, 0o755);
    write_executable(&dir.path().join("curl"), "#!/bin/sh\necho sidecar stopped\n", 0o755);
    let run = container::init(&server, &["sh", "-c", script.trim_start_matches("sh\n")])
        .in_dir(dir.path());
    let mut container =
        run.env("PATH", format!("{}:{}", dir.path().display(), path_with_the_program())).spawn();
    container.wait_for_stdout("working");
    stop(&container);
    container
        .finish()
        .stdout("working\ncleaned up\nsidecar stopped\n")
        .any_output()
        .expect_status(143);
    assert!(!server.redis.exists("report"));
}

#[test]
fn a_worker_exits_on_term_after_its_present_task() {
    if !container::possible() || tools::find("redis-cli").is_none() {
        return;
    }
    let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
    let work = "#!/bin/sh\necho \"$1\" >>began; until [ -e ends ]; do sleep 0.05; done\n";
    write_executable(&dir.path().join("work"), work, 0o755);
    let start = || {
        let run =
            container::init(&server, &[&example("queue/worker").display().to_string(), "./work"]);
        run.env("QUEUE", "tasks")
            .env("REDLOCK_RUN_URL", server.tcp_url())
            .in_dir(dir.path())
            .spawn()
    };
    let mut idle = start();
    wait_until("the worker waits", SOON, || server.waiters() == 1);
    stop(&idle);
    idle.finish().expect_status(143);

    server.redis.send(&["RPUSH", "tasks", "customer-7 invoice", "customer-8 invoice"]);
    let mut busy = start();
    wait_until("a task has begun", SOON, || dir.has("began"));
    stop(&busy);
    dir.script("ends", "");
    busy.finish().expect_status(143);
    assert_eq!(
        server.redis.query::<Vec<String>>(&["LRANGE", "tasks", "0", "-1"]),
        ["customer-8 invoice"]
    );
}
