//! Other tools on the same key: redis-py's `Lock` and redlock-run exclude each other.
//!
//! Needs python3 with venv, and PyPI. Without them these tests are skipped.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::{Duration, UNIX_EPOCH};

use crate::support::downloads::{self, succeeds};
use crate::support::jobs::{Gate, KEY, holding, sh};
use crate::support::{Run, Running, Server, stalls};

/// Python code that defines `lock`, and `say`, which prints a line and flushes it so that the test
/// sees it at once.
const PRELUDE: &str = "import sys, time, redis\n\
    r = redis.Redis(unix_socket_path=sys.argv[1])\n\
    lock = r.lock('job', timeout=float(sys.argv[2]) or None)\n\
    say = lambda *words: print(*words, flush=True)\n";

/// The interpreter of a venv with redis-py, or `None` if that cannot be installed.
fn python() -> Option<&'static Path> {
    static PYTHON: OnceLock<Option<PathBuf>> = OnceLock::new();
    let found = PYTHON.get_or_init(|| {
        let home = downloads::home("redis-py");
        let python = home.join("bin/python");
        let has_redis = || succeeds(Command::new(&python).args(["-c", "import redis"]));
        let install = || {
            succeeds(Command::new("python3").args(["-m", "venv"]).arg(&home))
                && succeeds(Command::new(&python).args([
                    "-m",
                    "pip",
                    "install",
                    "-q",
                    "--retries=0",
                    "--timeout=10",
                    "redis",
                ]))
        };
        downloads::once(&home, has_redis, install).then_some(python)
    });
    if found.is_none() {
        crate::support::skip("there is no python3 with venv, or redis-py cannot be installed");
    }
    found.as_deref()
}

/// Starts `code` after [`PRELUDE`]. `lease` is in seconds; 0 means no expiry, which is redis-py's
/// default.
fn redis_py(python: &Path, server: &Server, lease: &str, code: &str) -> Running {
    let socket = server.socket();
    let script = format!("{PRELUDE}{code}");
    Run::of(python, ["-c", &script, socket.to_str().expect("a path"), lease]).spawn()
}

#[test]
fn redis_py_cannot_acquire_a_lock_that_a_run_holds() {
    let Some(python) = python() else { return };
    let server = Server::start();
    let _run = holding(&server, &[]);
    let value = server.redis.get(KEY);
    redis_py(python, &server, "0", "say(lock.acquire(blocking=False), lock.locked())\n")
        .finish()
        .stdout("False True\n")
        .expect_status(0);
    assert_eq!(server.redis.get(KEY), value);
}

#[test]
fn redis_py_acquires_the_lock_after_a_run_releases_it() {
    let Some(python) = python() else { return };
    let server = Server::start();
    let run = holding(&server, &[]);
    let code =
        "say('waits'); say(lock.acquire(blocking_timeout=30)); lock.release(); say('done')\n";
    let mut other = redis_py(python, &server, "10", code);
    other.wait_for_stdout("waits\n");
    run.signal(nix::sys::signal::Signal::SIGTERM);
    other.wait_for_stdout("True\n");
    other.finish().stdout("waits\nTrue\ndone\n").expect_status(0);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn a_run_waits_for_redis_py_and_acquires_the_lock_soon_after_its_release() {
    let Some(python) = python() else { return };
    for lease in ["0", "30"] {
        let server = Server::start();
        let gate = Gate::new(&server);
        let waits = gate.wait_in_python();
        let code =
            format!("lock.acquire(); say('held'); {waits}\nlock.release(); say(time.time())\n");
        let mut other = redis_py(python, &server, lease, &code);
        other.wait_for_stdout("held\n");
        sh(&server, &["-n", "-q"], "echo ran").finish().expect_status(75);
        let mut ours = sh(&server, &["-v", "-w", "60s"], "date +%s.%N").spawn();
        ours.wait_for_stderr("held by");
        gate.open();
        let ours = ours.finish();
        let acquired_at: f64 = ours.stdout_text().trim().parse().expect("a time");
        ours.any_output().expect_status(0);
        let outcome = other.finish();
        let released_at: f64 = outcome
            .stdout_text()
            .lines()
            .nth(1)
            .and_then(|line| line.parse().ok())
            .expect("a time");
        outcome.any_output().expect_status(0);
        // The promise is 1.25 s. The extra second is for starting `date` on a busy machine.
        let at = |seconds: f64| UNIX_EPOCH + Duration::from_secs_f64(seconds);
        let limit = 2.25 + stalls::between(at(released_at), at(acquired_at)).as_secs_f64();
        assert!(
            acquired_at - released_at < limit,
            "{} s after the release",
            acquired_at - released_at
        );
    }
}

#[test]
fn redis_py_cannot_release_or_extend_a_lock_that_a_run_holds() {
    let Some(python) = python() else { return };
    let server = Server::start();
    let code = "lock.acquire(); say('held')\n\
                while r.get('job') in (None, lock.local.token): time.sleep(0.02)\n\
                for act in (lock.release, lambda: lock.extend(10)):\n\
                \x20   try: act(); say('done')\n\
                \x20   except redis.exceptions.LockError: say('refused')\n";
    let mut other = redis_py(python, &server, "1", code);
    other.wait_for_stdout("held\n");
    let mut run = sh(&server, &["-w", "30s", "-q"], "echo $$; exec sleep 600").spawn();
    run.job();
    other.wait_for_stdout("refused\n");
    assert!(!other.finish().stdout_text().contains("done"));
    assert!(server.redis.exists(KEY));
}
