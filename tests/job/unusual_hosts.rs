//! A program on FUSE, an emulator with a thread of its own, and sandboxes that refuse a system call.

use std::path::PathBuf;
use std::time::Duration;

use nix::libc::{self, SYS_pidfd_open, SYS_pidfd_send_signal, SYS_prctl};
use nix::sys::signal::Signal::{SIGCONT, SIGSTOP, SIGTERM};

use crate::support::jobs::{KEY, holding, sh};
use crate::support::pty::Pty;
use crate::support::scratch::program;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Outcome, Run, Server, container, skip, tools, wait_until};

/// Starts a thread before `main`, with all signals blocked, as qemu-user does.
const STARTS_A_THREAD: &str = "
#include <pthread.h>
#include <signal.h>
#include <unistd.h>
static void *idle(void *unused) { for (;;) pause(); }
__attribute__((constructor)) static void start(void) {
    sigset_t all, before;
    pthread_t thread;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    pthread_create(&thread, 0, idle, 0);
    pthread_sigmask(SIG_SETMASK, &before, 0);
}";

/// Stretches the moment in which the wrapper tries to suspend itself.
const SUSPENDS_SLOWLY: &str = "
#include <signal.h>
#include <unistd.h>
int raise(int signal) {
    if (signal == SIGSTOP) sleep(1);
    return kill(getpid(), signal);
}";

/// Compiles `source` for `LD_PRELOAD`, which has no effect on a static program.
fn library(dir: &JobDir, source: &str) -> Option<PathBuf> {
    tools::find("cc")?;
    dir.script("library.c", source);
    let compile = Run::of("cc", ["-shared", "-fPIC", "-pthread", "-o", "library.so", "library.c"]);
    compile.in_dir(dir.path()).finish().any_output().expect_status(0);
    Some(dir.path().join("library.so"))
}

/// Runs `redlock-run ARGS` from a FUSE mount, as the first process of a container. The mount ends with
/// that container.
fn from_fuse(args: &[&str]) -> Option<Outcome> {
    container::possible().then(|| tools::find("bindfs"))??;
    let (server, dir) = (Server::start_with(&["--appendonly", "yes"]), JobDir::new());
    let script =
        r#"mkdir mount && bindfs "${0%/*}" mount || exit 100; exec mount/redlock-run "$@""#;
    let run = container::init(&server, &[&["sh", "-c", script, program()], args].concat());
    let outcome = run.env("REDLOCK_RUN_DEBUG_LOG", "log").in_dir(dir.path()).finish();
    if outcome.code() == Some(100) {
        skip("FUSE cannot be mounted here");
        return None;
    }
    Some(outcome)
}

#[test]
fn a_program_on_fuse_is_not_locked_in_memory() {
    let Some(outcome) = from_fuse(&["check"]) else { return };
    outcome
        .stdout_contains("(the program is on a FUSE mount), so a job that exhausts its memory")
        .expect_status(0);
}

#[test]
fn a_program_on_fuse_is_read_completely_while_its_job_runs() {
    // SAFETY: an empty range is not touched.
    if unsafe { libc::madvise(std::ptr::null_mut(), 0, libc::MADV_POPULATE_READ) } != 0 {
        return skip("it needs Linux 5.14");
    }
    let job = "until grep -q 'in memory' log; do sleep 0.1; done
        grep -A 9 'r-xp.*mount/redlock-run' /proc/1/smaps | awk '/^(Size|Rss):/ { print $2 }'";
    let Some(outcome) = from_fuse(&["--key", KEY, "-c", job]) else { return };
    let printed = outcome.stdout_text();
    let is_complete = matches!(printed.lines().collect::<Vec<_>>()[..], [size, rss] if size == rss);
    outcome.check(is_complete, "as many resident pages as there are");
    outcome.any_output().expect_status(0);
}

#[test]
fn a_thread_that_is_not_ours_does_not_prevent_a_run() {
    let (server, dir) = (Server::start(), JobDir::new());
    let Some(library) = library(&dir, STARTS_A_THREAD) else { return };
    sh(&server, &[], "exit 7").env("LD_PRELOAD", library).finish().expect_status(7);
}

#[test]
fn keep_alive_renews_its_lock_without_prctl() {
    let server = Server::start();
    let acquire = Run::on(&server, ["acquire", "--keep-alive", "--ttl", "1h", KEY]);
    let mut acquire = acquire.env("REDLOCK_RUN_TTL", "6s").without_call(SYS_prctl).spawn();
    acquire.finish().any_output().stderr("").expect_status(0);
    let before = server.redis.calls("pexpire");
    wait_until("the lock is renewed", SOON, || server.redis.calls("pexpire") > before);
    let token = acquire.stdout_so_far();
    Run::on(&server, ["release", "--token", token.trim(), KEY]).finish().expect_status(0);
}

#[test]
fn keep_alive_without_prctl_leaves_no_lock_if_it_was_terminated_while_waiting() {
    let server = Server::start();
    let mut holder = holding(&server, &[]);
    let acquire = Run::on(&server, ["acquire", "--keep-alive", "--ttl", "1h", KEY]);
    let mut acquire = acquire.env("REDLOCK_RUN_TTL", "1h").without_call(SYS_prctl).spawn();
    wait_until("acquire waits", SOON, || server.waiters() == 1);
    for run in [&mut acquire, &mut holder] {
        run.signal(SIGTERM);
        run.finish().any_output().expect_signal(SIGTERM);
    }
    wait_until("the background process has exited", SOON, || acquire.processes().is_empty());
    assert!(!server.redis.exists(KEY));
}

#[test]
fn a_process_outside_the_jobs_group_is_terminated_without_pidfd_send_signal() {
    let (server, dir) = (Server::start(), JobDir::new());
    let run = sh(&server, &[], "setsid sleep 600 & wait").without_call(SYS_pidfd_send_signal);
    let mut run = run.in_dir(dir.path()).spawn();
    let worker = dir.one("sleep");
    let mut stop = Run::on(&server, ["stop", "--force", KEY]).spawn();
    wait_until("the worker is dead", SOON, || worker.is_dead());
    stop.finish().any_output().expect_status(0);
    run.finish().any_output().expect_signal(SIGTERM);
}

#[test]
fn the_guard_of_process_1_survives_a_job_that_is_stopped_and_resumed_without_pidfds() {
    let (server, dir) = (Server::start(), JobDir::new());
    let (true, Some(library)) = (container::possible(), library(&dir, SUSPENDS_SLOWLY)) else {
        return;
    };
    for refused in [SYS_pidfd_open, SYS_pidfd_send_signal] {
        let run = container::init(&server, &[program(), "--key", KEY, "sleep", "600"]);
        let run = run.env("LD_PRELOAD", &library).without_call(refused).in_dir(dir.path());
        // On a terminal, the wrapper suspends itself whenever its job is stopped.
        let mut terminal = Pty::spawn(run.into_command());
        let job = dir.one("sleep");
        for signal in [SIGSTOP, SIGCONT] {
            job.signal(signal);
            stays("the job lives", Duration::from_millis(300), || !job.is_dead());
        }
        job.signal(SIGTERM);
        assert_eq!(terminal.wait().code(), Some(128 + SIGTERM as i32));
    }
}
