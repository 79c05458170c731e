//! A started run, which a test can observe and signal. Dropping it kills the run and its whole job.

use std::fs::File;
use std::os::fd::{AsFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::fs::FileExt as _;
use std::process::{Child, ExitStatus};
use std::time::{Duration, Instant};

use nix::libc;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::Signal;

use super::client::Client;
use super::outcome::Outcome;
use super::proc::{self, Process};
use super::wait::{SOON, wait_until};

/// A timeout that no passing test reaches. Use `Outcome::within` to check how long a run takes.
const LIMIT: Duration = Duration::from_secs(60);

/// A started run.
pub(crate) struct Running {
    pub(super) command_line: String,
    pub(super) child: Child,
    pub(super) stdout: File,
    pub(super) stderr: File,
    pub(super) server: Option<Client>,
    pub(super) marker: String,
    pub(super) started: Instant,
}

impl Running {
    /// The wrapper's pid.
    pub(crate) fn pid(&self) -> i32 {
        i32::try_from(self.child.id()).expect("a pid")
    }

    /// The wrapper as a process.
    pub(crate) fn wrapper(&self) -> Process {
        Process::find(self.pid()).expect("our child, reaped only by us")
    }

    /// When it was started.
    pub(crate) fn started(&self) -> Instant {
        self.started
    }

    /// Sends the wrapper a signal.
    pub(crate) fn signal(&self, signal: Signal) {
        self.wrapper().signal(signal);
    }

    /// Ends the run as a loss of power does: none of its processes can tell Redis, or sees another
    /// one die.
    pub(crate) fn lose_host(&self) {
        let processes: Vec<_> =
            [self.wrapper()].into_iter().chain(proc::descendants(self.pid())).collect();
        for process in &processes {
            process.signal(Signal::SIGSTOP);
        }
        // The guard is first: it is continued when the wrapper dies.
        processes[1..]
            .iter()
            .chain(&processes[..1])
            .for_each(|process| process.signal(Signal::SIGKILL));
        wait_until("the run is dead", SOON, || processes.iter().all(Process::is_dead));
    }

    /// Every living process of this run, the wrapper included.
    pub(crate) fn processes(&self) -> Vec<Process> {
        // Reading the environment of all processes costs more than a short run does.
        if self.started.elapsed() < Duration::from_secs(2) {
            return proc::with_environment_since(&self.marker, self.pid());
        }
        proc::with_environment(&self.marker)
    }

    pub(crate) fn stdout_so_far(&self) -> String {
        text(&contents(&self.stdout))
    }

    pub(crate) fn stderr_so_far(&self) -> String {
        text(&contents(&self.stderr))
    }

    /// Waits until stdout contains `expected`.
    #[track_caller]
    pub(crate) fn wait_for_stdout(&mut self, expected: &str) {
        self.wait_while_it_runs(&format!("{expected:?} on stdout"), |run| {
            run.stdout_so_far().contains(expected)
        });
    }

    /// Waits until stderr contains `expected`.
    #[track_caller]
    pub(crate) fn wait_for_stderr(&mut self, expected: &str) {
        self.wait_while_it_runs(&format!("{expected:?} on stderr"), |run| {
            run.stderr_so_far().contains(expected)
        });
    }

    /// Waits until the job has printed its pid, which must be its first line, and returns that
    /// process.
    #[track_caller]
    pub(crate) fn job(&mut self) -> Process {
        self.wait_for_stdout("\n");
        let stdout = self.stdout_so_far();
        let pid = stdout.lines().next().and_then(|line| line.parse().ok());
        let pid = pid.unwrap_or_else(|| panic!("the first line is not the job's pid: {stdout:?}"));
        Process::find(pid).unwrap_or_else(|| panic!("the job {pid} is gone already"))
    }

    #[track_caller]
    fn wait_while_it_runs(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        let mut exited = false;
        wait_until(&format!("{what} of {}", self.command_line), SOON, || {
            let met = condition(self);
            let had_exited = exited;
            exited = self.status().is_some();
            assert!(
                met || !had_exited,
                "the run exited without {what}:\n{}\nstdout {:?}\nstderr {:?}",
                self.command_line,
                self.stdout_so_far(),
                self.stderr_so_far()
            );
            met
        });
    }

    /// Asserts that the run does not exit for `length`.
    #[track_caller]
    pub(crate) fn keeps_running(&mut self, length: Duration) {
        super::wait::stays("the run goes on", length, || {
            assert!(
                self.status().is_none(),
                "{} has exited: {}",
                self.command_line,
                self.stderr_so_far()
            );
            true
        });
    }

    /// The exit status; `None` while the wrapper is running.
    pub(crate) fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("our child")
    }

    /// Waits for the run to exit. Panics after `LIMIT`.
    #[track_caller]
    pub(crate) fn finish(&mut self) -> Outcome {
        let has_exited = self.status().is_some() || self.exits_within(LIMIT);
        assert!(
            has_exited,
            "still running after {LIMIT:?}: {}\nstdout {:?}\nstderr {:?}",
            self.command_line,
            self.stdout_so_far(),
            self.stderr_so_far()
        );
        let status = self.status().expect("a run that has exited");
        self.outcome(status)
    }

    /// Sleeps until the wrapper exits. Tests wait for thousands of runs, so polling would cost much
    /// of their time.
    pub(crate) fn exits_within(&mut self, limit: Duration) -> bool {
        // SAFETY: pidfd_open(2) touches no memory, and nobody else owns the descriptor that it
        // returns.
        let pidfd = unsafe {
            let fd = libc::syscall(libc::SYS_pidfd_open, self.pid(), 0);
            RawFd::try_from(fd).ok().filter(|fd| *fd >= 0).map(|fd| OwnedFd::from_raw_fd(fd))
        };
        let end = Instant::now() + limit;
        while self.status().is_none() && Instant::now() < end {
            // Before Linux 5.3 there is no descriptor, and the short timeout alone ends each wait.
            let mut exit: Vec<_> =
                pidfd.iter().map(|fd| PollFd::new(fd.as_fd(), PollFlags::POLLIN)).collect();
            let _ = poll(&mut exit, if pidfd.is_some() { 1000_u16 } else { 5 });
        }
        self.status().is_some()
    }

    fn outcome(&self, status: ExitStatus) -> Outcome {
        Outcome::new(
            self.command_line.clone(),
            status,
            contents(&self.stdout),
            contents(&self.stderr),
            self.started,
            self.server.clone(),
        )
    }
}

impl Drop for Running {
    /// Kills the wrapper and any remaining processes of its job, even if the run has exited. A test
    /// that fails first shows what had become of the run.
    fn drop(&mut self) {
        if std::thread::panicking() {
            let state = match self.child.try_wait() {
                Ok(Some(status)) => status.to_string(),
                _ => format!("state {}", Process::find(self.pid()).map_or('-', |it| it.state())),
            };
            eprintln!(
                "pid {}, {state}: {}\n  stderr {:?}",
                self.pid(),
                self.command_line,
                self.stderr_so_far()
            );
        }
        let mut left = self.processes();
        if matches!(self.child.try_wait(), Ok(None)) {
            left.extend(proc::descendants(self.pid()));
            let _ = self.child.kill();
        }
        for process in left {
            process.signal(Signal::SIGKILL);
        }
        let _ = self.child.wait();
    }
}

/// Reads a whole file without moving its offset, which the writing process shares.
fn contents(file: &File) -> Vec<u8> {
    let length = file.metadata().map_or(0, |data| data.len());
    let mut bytes = vec![0; usize::try_from(length).expect("short output")];
    let read = file.read_at(&mut bytes, 0).unwrap_or(0);
    bytes.truncate(read);
    bytes
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
