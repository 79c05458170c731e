//! The jobs that tests run, and runs that are known to hold the lock.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use super::outcome::Outcome;
use super::run::Run;
use super::running::Running;
use super::server::Server;
use super::stalls;
use super::wait::{SOON, wait_until};

/// The key of nearly every test: each has a server of its own.
pub(crate) const KEY: &str = "job";

/// Prints its pid and sleeps for longer than any test lasts.
pub(crate) const SLEEPS: &str = "echo $$; exec sleep 600";

/// Prints its pid and can only be ended by SIGKILL.
pub(crate) const IGNORES_TERM: &str = "trap '' TERM; echo $$; while :; do sleep 0.2; done";

/// A Python job that prints how many RTMIN+5 signals it received before an RTMIN+6. Real-time
/// signals never merge, so a signal that is forwarded twice is counted twice.
pub(crate) const COUNTS_SIGNALS: &str = "
import signal
counted, last = signal.SIGRTMIN + 5, signal.SIGRTMIN + 6
signal.pthread_sigmask(signal.SIG_BLOCK, {counted, last})
print('ready', flush=True)
count = 0
while signal.sigwait({counted, last}) == counted:
    count += 1
print('count=%d' % count, flush=True)
";

/// `redlock-run --key job OPTIONS -- sh -c SCRIPT`.
pub(crate) fn sh(server: &Server, options: &[&str], script: &str) -> Run {
    let mut args = vec!["--key", KEY];
    args.extend(options);
    args.extend(["--", "sh", "-c", script]);
    Run::on(server, args)
}

/// Starts a run with a sleeping job, and waits until the job has started.
#[track_caller]
pub(crate) fn holding(server: &Server, options: &[&str]) -> Running {
    let mut run = sh(server, options, SLEEPS).spawn();
    run.job();
    run
}

/// Returns the outcome of a run whose lease is so short that a machine stall of `stall` can make it
/// expire. The run is repeated if it has lost its lock (79) and a single stall was that long.
/// See [`stalls::until_conclusive`].
pub(crate) fn retry_if_stalled(stall: Duration, run: impl Fn() -> Outcome) -> Option<Outcome> {
    stalls::until_conclusive_or_stalled_for(stall, || {
        let started = Instant::now();
        Some(run()).filter(|outcome| {
            outcome.code() != Some(79) || {
                stalls::await_probes();
                stalls::longest_since(started) < stall
            }
        })
    })
}

/// The maximum number of waits that a waiter can begin within `length`. Each lasts at least 0.75 s,
/// unless a wake-up ends it.
pub(crate) fn max_waits_in(length: Duration) -> u64 {
    u64::try_from(length.as_millis() / 750).expect("a short time") + 1
}

/// A waiter whose job starts this soon after [`await_new_wait`] was woken, because its wait lasts
/// at least 0.75 s.
pub(crate) const WOKEN_WITHIN: Duration = Duration::from_millis(700);

/// Waits until a waiter on one of `servers` begins another BLPOP, other than its short first one.
/// Returns a moment before that BLPOP began.
#[track_caller]
pub(crate) fn await_new_wait(servers: &[Server]) -> Instant {
    let waits = || servers.iter().map(|server| server.redis.calls("blpop")).sum::<u64>();
    let mut before = Instant::now();
    let known = waits().max(1);
    wait_until("the waiter begins another BLPOP", SOON, || {
        let now = Instant::now();
        let has_begun = waits() > known;
        if !has_begun {
            before = now;
        }
        has_begun
    });
    before
}

/// Lets the test decide when a job continues: the job waits for a file to appear.
pub(crate) struct Gate {
    file: PathBuf,
}

impl Gate {
    /// A closed gate.
    pub(crate) fn new(server: &Server) -> Self {
        let file = server.dir().join("gate");
        // An earlier gate on the same server may have left the file.
        let _ = fs::remove_file(&file);
        Self { file }
    }

    /// A shell command that polls until the gate is open.
    pub(crate) fn wait(&self) -> String {
        format!("while [ ! -e '{}' ]; do sleep 0.05; done", self.file.display())
    }

    /// Python code that polls until the gate is open.
    pub(crate) fn wait_in_python(&self) -> String {
        format!(
            "import os, time\nwhile not os.path.exists('{}'): time.sleep(0.02)",
            self.file.display()
        )
    }

    /// Opens the gate.
    pub(crate) fn open(&self) {
        fs::write(&self.file, "").expect("a file in the server's directory");
    }
}

/// Checks a lock's whole life cycle: acquire, renew, wait, release and handover. `run` builds a run
/// from options and a script.
#[track_caller]
pub(crate) fn assert_life_cycle(server: &Server, run: impl Fn(&[&str], &str) -> Run) {
    let gate = Gate::new(server);
    let script = format!("echo $$; {}", gate.wait());
    let mut holder = run(&["--ttl", "3s"], &script).spawn();
    let job = holder.job();
    let before = server.redis.calls("pexpire");
    let mut waiter = run(&["-w", "30s", "-q"], "echo mine").spawn();
    wait_until("the waiter waits in BLPOP", SOON, || server.waiters() > 0);
    wait_until("the holder has renewed", SOON, || server.redis.calls("pexpire") > before);
    gate.open();
    holder.finish().stdout(format!("{}\n", job.pid)).expect_status(0);
    waiter.finish().stdout("mine\n").expect_status(0);
    assert!(!server.redis.exists(KEY));
}

/// Writes an executable file, from a child process. If this process wrote it, a concurrent fork by
/// another test would inherit the open file, and executing it would fail with ETXTBSY.
pub(crate) fn write_executable(path: &Path, text: &str, mode: u32) {
    let write = "printf %s \"$1\" >\"$2\" && chmod \"$3\" \"$2\"";
    let mode = format!("{mode:o}");
    let status = Command::new("sh").args(["-c", write, "sh", text]).arg(path).arg(mode).status();
    assert!(status.expect("a shell").success(), "cannot write {}", path.display());
}

/// Arguments from bytes, which need not be UTF-8.
pub(crate) fn raw(args: &[&[u8]]) -> Vec<OsString> {
    use std::os::unix::ffi::OsStringExt as _;
    let owned = args.iter().map(|bytes| bytes.to_vec());
    owned.map(OsString::from_vec).collect()
}

/// A value for `TZ` in which it is 03:00:00 now: a run of `--schedule '0 3 * * *'` is on time, and
/// far from the next tick.
pub(crate) fn zone_at_three() -> String {
    let behind = (jiff::Timestamp::now().as_second() - 3 * 3600).rem_euclid(24 * 3600);
    format!("AAA{}:{:02}:{:02}", behind / 3600, behind / 60 % 60, behind % 60)
}
