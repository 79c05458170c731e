//! `--signal-main`: the command's own process shuts its children down, and still none of them
//! outlives the lease.

use std::time::Duration;

use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP, SIGTERM, SIGUSR1};

use crate::support::job_dir::untouched;
use crate::support::jobs::{KEY, sh};
use crate::support::pty::Pty;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Process, Run, Running, Server, proc, wait_until};

/// Keeps a shell running, and lets it run its traps.
const IDLES: &str = "while :; do wait; done";

/// A run with `--signal-main`. Its job has come as far as its processes called `sleep`.
struct Job {
    run: Running,
    sleepers: Vec<Process>,
    dir: JobDir,
    server: Server,
}

impl Job {
    fn start(options: &[&str], script: &str, sleepers: usize) -> Self {
        let (server, dir) = (Server::start(), JobDir::new());
        let run =
            sh(&server, &[&["--signal-main"], options].concat(), script).in_dir(dir.path()).spawn();
        Self { run, sleepers: dir.all("sleep", sleepers), dir, server }
    }

    /// Asks the job to end, without waiting for that.
    fn stop(&self, options: &[&str]) {
        let _ = Run::on(&self.server, [&["stop", "--wait", "1ms", KEY], options].concat())
            .finish()
            .any_output();
    }

    /// Waits until the lock is free, and checks that no process of the job is left then.
    #[track_caller]
    fn ends_before_its_lock(&self) {
        wait_until("the lock is free", SOON, || !self.server.redis.exists(KEY));
        assert_eq!(self.dir.jobs(), []);
    }
}

#[test]
fn only_the_main_process_gets_a_signal_whatever_its_cause() {
    type Cause = fn(&Job);
    let causes: [(&str, Cause); 6] = [
        ("TERM", |job| job.run.signal(SIGTERM)),
        ("USR1", |job| job.run.signal(SIGUSR1)),
        ("TERM", |job| job.stop(&[])),
        ("TERM", |job| job.stop(&["--force"])),
        ("TERM", |job| job.server.redis.send(&["DEL", KEY])),
        ("TERM", |job| job.run.signal(SIGKILL)),
    ];
    // All start first, because a run hears of `stop` only some seconds after its start.
    let jobs = causes.map(|(signal, _)| {
        // A TERM or USR1 that reaches such a child stays pending.
        let child = "env --block-signal=TERM,USR1 sleep 600";
        let script = format!("trap 'echo got it' {signal}; {child} & setsid {child} & {IDLES}");
        Job::start(&["--ttl", "10m", "--kill-after", "5m"], &script, 2)
    });
    for ((_, cause), job) in causes.into_iter().zip(jobs) {
        cause(&job);
        // After KILL, the guard sends the signal when the run has already exited.
        wait_until("the job has the signal", SOON, || job.run.stdout_so_far().contains("got it"));
        stays("the children live", Duration::from_millis(100), || {
            !job.sleepers.iter().any(Process::is_dead)
        });
        job.sleepers.iter().for_each(untouched);
    }
}

#[test]
fn at_the_time_limit_the_main_process_can_let_its_child_finish() {
    let (server, dir) = (Server::start(), JobDir::new());
    let script = "trap 'echo >asked; wait $!; echo child: $?; exit' TERM
        until [ -e asked ]; do sleep 0.05; done & wait";
    let options = ["--signal-main", "--time-limit", "2s", "--kill-after", "1m"];
    let outcome = sh(&server, &options, script).in_dir(dir.path()).finish();
    outcome.stdout("child: 0\n").stderr_contains("time limit").expect_status(124);
}

#[test]
fn kill_reaches_every_process_at_the_time_limit() {
    let (server, dir) = (Server::start(), JobDir::new());
    let script = "trap '' TERM; sleep 600 & setsid sleep 600 & echo started; wait";
    let options = ["--signal-main", "--time-limit", "2s", "--kill-after", "100ms"];
    sh(&server, &options, script)
        .in_dir(dir.path())
        .finish()
        .stdout("started\n")
        .stderr_contains("time limit")
        .expect_status(124);
    assert_eq!(dir.jobs(), []);
}

#[test]
fn no_process_outlives_the_lease_of_a_killed_or_stopped_wrapper() {
    // The main process ignores TERM, dies of it, or exits and leaves its children behind.
    for on_term in ["''", "-", "exit"] {
        for signal in [SIGKILL, SIGSTOP] {
            let script = format!(
                "trap '' TERM; sleep 600 & setsid sleep 600 & trap {on_term} TERM; sleep 600 & wait"
            );
            let job = Job::start(&["--ttl", "4s"], &script, 3);
            job.run.signal(signal);
            wait_until("the lock is free", SOON, || !job.server.redis.exists(KEY));
            // A process that has KILL pending may need a moment to die, but can no longer run.
            let has_kill_pending = |process: &Process| {
                let pending = proc::status_field(process.pid, "ShdPnd");
                pending
                    .is_none_or(|mask| u64::from_str_radix(&mask, 16).expect("a mask") & 0x100 != 0)
            };
            assert!(
                job.dir.jobs().iter().all(|process| has_kill_pending(process) || process.is_dead())
            );
        }
    }
}

#[test]
fn no_process_outlives_a_run_that_has_lost_its_lock() {
    for on_term in ["''", "-", "exit"] {
        let script = format!(
            "trap '' TERM; sleep 600 & setsid sleep 600 & trap {on_term} TERM; sleep 600 & wait"
        );
        let mut job = Job::start(&["--ttl", "4s", "--kill-after", "200ms"], &script, 3);
        job.server.redis.send(&["DEL", KEY]);
        job.run.finish().stderr_contains("lost lock").expect_status(79);
        assert_eq!(job.dir.jobs(), []);
    }
}

/// KILL would come only after ten minutes.
#[test]
fn the_children_get_term_at_once_if_the_signal_kills_the_main_process() {
    let options = ["--kill-after", "10m"];
    let mut job = Job::start(&options, "sleep 600 & timeout 600 sleep 600 & wait", 2);
    job.run.signal(SIGTERM);
    job.ends_before_its_lock();
    job.run.finish().expect_signal(SIGTERM);

    let job = Job::start(&options, "sleep 600 & setsid sleep 600 & wait", 2);
    job.stop(&["--force"]);
    job.ends_before_its_lock();
}

#[test]
fn the_children_get_term_halfway_to_kill_if_the_main_process_exits() {
    let script = "trap 'exit 0' TERM; (trap 'echo TERM; exit' TERM; sleep 600 & wait) & wait";
    let mut job = Job::start(&["--kill-after", "6s"], script, 1);
    job.run.signal(SIGTERM);
    job.ends_before_its_lock();
    job.run.finish().stdout("TERM\n").expect_status(0);
}

/// The lease is renewed meanwhile, so its end is not the time of their KILL.
#[test]
fn a_short_lease_does_not_shorten_the_clean_up_of_the_children() {
    let job =
        Job::start(&["--ttl", "3s", "--kill-after", "10m"], "trap exit TERM; sleep 600 & wait", 1);
    job.run.signal(SIGTERM);
    job.dir.all("sh", 0);
    stays("the child lives", Duration::from_millis(3500), || !job.sleepers[0].is_dead());
    // There is no main process any more, so a second signal goes to the others.
    job.run.signal(SIGTERM);
    job.ends_before_its_lock();
}

#[test]
fn cont_reaches_the_children() {
    let job = Job::start(&[], "sleep 600 & wait", 1);
    job.sleepers[0].signal(SIGSTOP);
    wait_until("the child is stopped", SOON, || job.sleepers[0].state() == 'T');
    job.run.signal(SIGCONT);
    wait_until("the child goes on", SOON, || job.sleepers[0].state() != 'T');
}

/// The job has a process group of its own here, so ^C reaches it only through the wrapper.
#[test]
fn ctrl_c_reaches_the_children() {
    let (server, dir) = (Server::start(), JobDir::new());
    let args = [
        "--signal-main",
        "--key",
        KEY,
        "setsid",
        "sh",
        "-c",
        "trap : INT; sleep 600; echo child: $?",
    ];
    let mut terminal = Pty::spawn(Run::on(&server, args).in_dir(dir.path()).into_command());
    dir.one("sleep");
    terminal.write("\x03");
    terminal.read_until("child: 130");
}
