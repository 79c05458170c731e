//! The recipe for Python holds its lock for as long as the program works.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use nix::sys::signal::killpg;
use nix::unistd::Pid;

use super::{Reader, WORKS, let_finish, recipe, wait_for_a_waiter, working};
use crate::support::{Running, stalls, tools};

const HEADING: &str = "Hold a lock from Python, Node or another language";

/// Handlers, because the child would inherit ignored signals.
const SURVIVES_SIGNALS: &str = "import os, signal, time
for name in 'SIGTERM', 'SIGINT', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2':
    signal.signal(signal.Signals[name], lambda *_: None)
";

/// Works until the file `ends` exists, and watches the child as the manual advises.
const TASK: &str = "print('working', flush=True)
    while not os.path.exists('ends'):
        if lock.returncode is None and lock.poll() is not None:
            print('the child exited', flush=True)
        time.sleep(0.02)";

/// Starts the recipe in a worker that finishes its task after a signal.
fn start_worker(reader: &Reader, python: &str) -> Running {
    let program = recipe(HEADING).replace(r#"print("working under the lock")"#, TASK);
    reader.dir.script("program.py", &format!("{SURVIVES_SIGNALS}{program}"));
    let line = format!("exec {python} program.py");
    let mut worker = reader.shell(&line).in_own_process_group().spawn();
    worker.wait_for_stdout("working\n");
    worker
}

#[test]
fn a_rival_is_refused_while_a_signalled_program_finishes_its_task() {
    let Some(python) = tools::python() else { return };
    let reader = Reader::new();
    let worker = start_worker(&reader, &python);
    for signal in [SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2] {
        killpg(Pid::from_raw(worker.pid()), signal).expect("the program's group");
        reader.run("redlock-run --wait 500ms --key job true").any_output().expect_status(75);
    }
    let_finish(&reader, [worker]);
    reader.run("redlock-run -n --key job true").expect_status(0);
}

#[test]
fn a_killed_program_releases_its_lock() {
    let Some(python) = tools::python() else { return };
    let reader = Reader::new();
    let worker = start_worker(&reader, &python);
    worker.signal(SIGKILL);
    reader.run("redlock-run --wait 20s --key job true").any_output().expect_status(0);
}

#[test]
fn stop_ends_the_child_despite_its_trap() {
    let Some(python) = tools::python() else { return };
    let reader = Reader::new();
    let mut worker = start_worker(&reader, &python);
    let stop = reader.shell("redlock-run stop job").spawn();
    worker.wait_for_stdout("the child exited\n");
    let_finish(&reader, [stop, worker]);
}

/// The program watches for the child's exit, which a grace period would delay by 5 s.
#[test]
fn a_lost_lock_ends_the_child_at_once() {
    let Some(python) = tools::python() else { return };
    stalls::watch();
    let reader = Reader::new();
    let mut worker = start_worker(&reader, &python);
    reader.server.redis.send(&["DEL", "job"]);
    worker.wait_for_stderr("lost");
    let noticed = Instant::now();
    worker.wait_for_stdout("the child exited\n");
    stalls::assert_within("the child's exit", noticed, Duration::from_secs(2));
    let_finish(&reader, [worker]);
}

#[test]
fn a_python_program_that_exits_while_it_waits_does_not_hang() {
    let Some(python) = tools::python() else { return };
    let reader = Reader::new();
    let handler = "import signal, sys\nsignal.signal(signal.SIGTERM, lambda *_: sys.exit(7))\n";
    let program = recipe(HEADING);
    reader.dir.script("program.py", &format!("{handler}{program}"));
    reader.put("sync", WORKS);
    let holder = working(&reader, "redlock-run --key job ./sync");
    let mut waiter = reader.shell(&format!("exec {python} program.py")).spawn();
    wait_for_a_waiter(&reader, "job");
    waiter.signal(SIGTERM);
    waiter.finish().stdout("").any_output().expect_status(7);
    let_finish(&reader, [holder]);

    // A program that gets the lock ends its run in order.
    let was_interrupted = || {
        let history = reader.run("redlock-run status --history --json job").stdout_text();
        history.lines().next().expect("a run").contains(r#""cause":"signal""#)
    };
    let mut interrupted = reader.shell("exec redlock-run -k job -c 'echo $$; exec nap 60'").spawn();
    interrupted.job();
    interrupted.signal(SIGTERM);
    interrupted.finish().any_output().expect_signal(SIGTERM);
    assert!(was_interrupted());
    reader.run(&format!("{python} program.py")).stdout("working under the lock\n").expect_status(0);
    assert!(!was_interrupted());
}
