//! Assertions on a finished run. Stdout and stderr must be empty unless the test says otherwise. A
//! failure shows the command, its status, its output and the keys in Redis.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::client::Client;
use super::stalls;

/// What a test expects on stdout or stderr.
enum Expected {
    Nothing,
    Exactly(Vec<u8>),
    Containing(Vec<String>),
    Anything,
}

/// The result of a run. State the expected output, then call `expect_status` or `expect_signal` to
/// check it.
#[must_use = "nothing is checked before expect_status or expect_signal"]
pub(crate) struct Outcome {
    command: String,
    status: ExitStatus,
    pub(crate) stdout: Vec<u8>,
    pub(crate) stderr: Vec<u8>,
    started: Instant,
    /// From start to end.
    pub(crate) took: Duration,
    server: Option<Client>,
    expected_stdout: Expected,
    expected_stderr: Expected,
}

impl Outcome {
    pub(super) fn new(
        command: String,
        status: ExitStatus,
        stdout: Vec<u8>,
        stderr: Vec<u8>,
        started: Instant,
        server: Option<Client>,
    ) -> Self {
        Self {
            command,
            status,
            stdout,
            stderr,
            started,
            took: started.elapsed(),
            server,
            expected_stdout: Expected::Nothing,
            expected_stderr: Expected::Nothing,
        }
    }

    /// Expects exactly `text` on stdout.
    pub(crate) fn stdout(mut self, text: impl AsRef<[u8]>) -> Self {
        self.expected_stdout = Expected::Exactly(text.as_ref().to_vec());
        self
    }

    /// Expects stdout to contain `part`. Can be repeated.
    pub(crate) fn stdout_contains(mut self, part: &str) -> Self {
        self.expected_stdout = self.expected_stdout.and(part);
        self
    }

    /// Expects exactly `text` on stderr.
    pub(crate) fn stderr(mut self, text: impl AsRef<[u8]>) -> Self {
        self.expected_stderr = Expected::Exactly(text.as_ref().to_vec());
        self
    }

    /// Expects stderr to contain `part`. Can be repeated.
    pub(crate) fn stderr_contains(mut self, part: &str) -> Self {
        self.expected_stderr = self.expected_stderr.and(part);
        self
    }

    /// Accepts any output on the streams that have no expectation yet.
    pub(crate) fn any_output(mut self) -> Self {
        for expected in [&mut self.expected_stdout, &mut self.expected_stderr] {
            if matches!(expected, Expected::Nothing) {
                *expected = Expected::Anything;
            }
        }
        self
    }

    /// Stderr as text.
    pub(crate) fn stderr_text(&self) -> String {
        String::from_utf8_lossy(&self.stderr).into_owned()
    }

    /// Stdout as text.
    pub(crate) fn stdout_text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// The exit status; `None` if a signal killed the run.
    pub(crate) fn code(&self) -> Option<i32> {
        self.status.code()
    }

    /// Whether the kernel says that it dumped core.
    pub(crate) fn dumped_core(&self) -> bool {
        self.status.core_dumped()
    }

    /// Asserts that the run took at most `limit`. See [`stalls::assert_in_time`].
    #[track_caller]
    pub(crate) fn within(self, limit: Duration) -> Self {
        let what =
            format!("{} printed {:?} and took {:?}", self.command, self.stderr_text(), self.took);
        stalls::assert_in_time(&what, self.took.saturating_sub(limit), stalls::since(self.started));
        self
    }

    /// Asserts that the run exited with `code` and printed the expected output.
    #[track_caller]
    pub(crate) fn expect_status(self, code: i32) {
        self.check(self.status.code() == Some(code), &format!("status {code}"));
        self.check_streams();
    }

    /// Asserts that the run was killed by `signal` and printed the expected output.
    #[track_caller]
    pub(crate) fn expect_signal(self, signal: Signal) {
        self.expect_signal_number(signal as i32);
    }

    /// Like `expect_signal`, with a signal number.
    #[track_caller]
    pub(crate) fn expect_signal_number(self, signal: i32) {
        let was_killed = self.status.signal() == Some(signal);
        self.check(was_killed, &format!("death by signal {signal}"));
        self.check_streams();
    }

    #[track_caller]
    fn check_streams(&self) {
        if let Err(expected) = self.expected_stdout.compare(&self.stdout) {
            self.check(false, &format!("stdout {expected}"));
        }
        if let Err(expected) = self.expected_stderr.compare(&self.stderr) {
            self.check(false, &format!("stderr {expected}"));
        }
    }

    /// Panics with all details of the run unless `holds` is true.
    #[track_caller]
    pub(crate) fn check(&self, holds: bool, expected: &str) {
        assert!(
            holds,
            "expected {expected}\nended:   {} after {:?}\nstdout:  {:?}\nstderr:  {:?}\ncommand: {}\nkeys:\n{}",
            self.status,
            self.took,
            self.stdout_text(),
            self.stderr_text(),
            self.command,
            self.server.as_ref().map_or(String::new(), Client::keys),
        );
    }
}

impl Expected {
    fn and(self, part: &str) -> Self {
        let mut parts = match self {
            Self::Containing(parts) => parts,
            _ => Vec::new(),
        };
        parts.push(part.to_string());
        Self::Containing(parts)
    }

    /// On a mismatch, the error describes the expected output.
    fn compare(&self, actual: &[u8]) -> Result<(), String> {
        match self {
            Self::Anything => Ok(()),
            Self::Nothing if actual.is_empty() => Ok(()),
            Self::Nothing => Err("empty".into()),
            Self::Exactly(expected) if expected == actual => Ok(()),
            Self::Exactly(expected) => Err(format!("{:?}", String::from_utf8_lossy(expected))),
            Self::Containing(parts) => {
                let actual = String::from_utf8_lossy(actual);
                let missing = parts.iter().find(|part| !actual.contains(*part));
                missing.map_or(Ok(()), |part| Err(format!("containing {part:?}")))
            }
        }
    }
}
