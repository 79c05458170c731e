//! A working directory for a test's jobs. It identifies a job's processes even if they are
//! reparented, start a new session or clear their environment. They are all killed when the test
//! ends.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use nix::sys::signal::Signal::SIGKILL;
use tempfile::TempDir;

use super::proc::{self, Process};
use super::wait::{SOON, wait_for, wait_until};

/// The process names of the wrapper and the guard.
const WRAPPER_AND_GUARD: [&str; 2] = ["redlock-run", GUARD];
const GUARD: &str = "redlock-guard";

/// A directory and the processes that run in it. Declare it before the run, so that it is dropped
/// last.
pub(crate) struct JobDir {
    dir: TempDir,
}

impl JobDir {
    pub(crate) fn new() -> Self {
        Self { dir: super::scratch::dir() }
    }

    /// Jobs must be started in this directory.
    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Writes the file `name` in the directory.
    pub(crate) fn script(&self, name: &str, text: &str) {
        fs::write(self.path().join(name), text).expect("a file");
    }

    /// Whether a job has written something into the file `name`.
    pub(crate) fn has(&self, name: &str) -> bool {
        fs::metadata(self.path().join(name)).is_ok_and(|file| file.len() > 0)
    }

    /// The contents of the file `name`, without trailing newlines.
    #[track_caller]
    pub(crate) fn read(&self, name: &str) -> String {
        let text = fs::read_to_string(self.path().join(name)).expect("a file that a job wrote");
        text.trim_end_matches('\n').to_string()
    }

    /// All live processes in the directory, including wrappers and guards.
    pub(crate) fn processes(&self) -> Vec<Process> {
        let is_inside = |pid: i32| {
            let cwd = fs::read_link(format!("/proc/{pid}/cwd"));
            cwd.is_ok_and(|cwd| cwd.starts_with(self.path()))
        };
        proc::matching(is_inside).into_iter().filter(|process| !process.is_dead()).collect()
    }

    /// All live processes in the directory, except wrappers and guards.
    pub(crate) fn jobs(&self) -> Vec<Process> {
        let is_wrapper_or_guard = |process: &Process| {
            let name = proc::name(process.pid);
            name.is_some_and(|name| WRAPPER_AND_GUARD.contains(&name.as_str()))
        };
        self.processes().into_iter().filter(|process| !is_wrapper_or_guard(process)).collect()
    }

    /// The live processes in the directory that are called `name` and have completed their exec.
    pub(crate) fn named(&self, name: &str) -> Vec<Process> {
        let has_name = |process: &Process| {
            proc::name(process.pid).as_deref() == Some(name) && process.has_executed()
        };
        self.processes().into_iter().filter(has_name).collect()
    }

    /// Waits until exactly one process called `name` runs in the directory, and returns it.
    #[track_caller]
    pub(crate) fn one(&self, name: &str) -> Process {
        self.all(name, 1).remove(0)
    }

    /// Waits until exactly `count` processes called `name` run in the directory, and returns them.
    #[track_caller]
    pub(crate) fn all(&self, name: &str, count: usize) -> Vec<Process> {
        wait_for(&format!("{count} × {name} runs"), SOON, || {
            let found = self.named(name);
            (found.len() == count).then_some(found)
        })
    }
}

impl Drop for JobDir {
    fn drop(&mut self) {
        let none_left = || {
            let left = self.processes();
            for process in &left {
                process.signal(SIGKILL);
            }
            left.is_empty()
        };
        if std::thread::panicking() {
            // Best effort only: a second panic would abort all tests.
            (0..100).any(|_| none_left());
        } else {
            wait_until("nothing runs in the test's directory", SOON, none_left);
        }
    }
}

/// Sets the permissions of a file or directory.
pub(crate) fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("chmod to succeed");
}

/// Waits until `wrapper` has a guard, and returns it.
#[track_caller]
pub(crate) fn guard_of(wrapper: &Process) -> Process {
    wait_for("the run has a guard", SOON, || {
        let children = proc::children(wrapper.pid);
        children.into_iter().find(|child| proc::name(child.pid).as_deref() == Some(GUARD))
    })
}

/// Whether the wrapper is waiting for its job to end: it has a timerfd and is asleep.
pub(crate) fn supervises(wrapper: &Process) -> bool {
    let has_timer =
        proc::open_files(wrapper.pid).iter().any(|(_, to)| to.ends_with("anon_inode:[timerfd]"));
    has_timer && wrapper.state() == 'S'
}

/// A process that must never get a signal. It blocks all signals, so any that arrive remain visible
/// as pending.
pub(crate) const BYSTANDER: &str = "env --block-signal sleep 7200";

/// Waits until `process` is asleep. Right after an exec it is still loading its libraries.
#[track_caller]
pub(crate) fn sleeps(process: &Process) {
    wait_until("the process sleeps", SOON, || process.state() == 'S');
}

/// Asserts that a process started as [`BYSTANDER`] is alive, is not stopped, and was never sent a
/// signal.
#[track_caller]
pub(crate) fn untouched(witness: &Process) {
    assert!(!witness.is_dead(), "the witness was killed");
    // Fails if the witness was stopped.
    sleeps(witness);
    for pending in ["SigPnd", "ShdPnd"] {
        let mask = proc::status_field(witness.pid, pending).expect("the witness is alive");
        assert_eq!(
            mask.trim_start_matches('0'),
            "",
            "the witness was sent signals: {pending} {mask}"
        );
    }
}
