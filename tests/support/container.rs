//! Runs a command as PID 1 of a new PID namespace, as in a container.

use std::process::{Command, Stdio};
use std::sync::OnceLock;

use super::proc::{self, Process};
use super::run::Run;
use super::server::Server;

const UNSHARE: [&str; 4] = ["--pid", "--fork", "--kill-child", "--mount-proc"];

/// Whether tests can create PID namespaces. If not, reports the test as skipped.
pub(crate) fn possible() -> bool {
    static POSSIBLE: OnceLock<bool> = OnceLock::new();
    let possible = *POSSIBLE.get_or_init(|| {
        let mut probe = Command::new("unshare");
        probe.args(UNSHARE).arg("true").stderr(Stdio::null());
        probe.status().is_ok_and(|status| status.success())
    });
    if !possible {
        super::skip("unshare(1) cannot make a pid namespace here");
    }
    possible
}

/// A run of `command` as PID 1, with `server` as its Redis. `unshare` waits for it and exits with
/// its status.
pub(crate) fn init(server: &Server, command: &[&str]) -> Run {
    let args = UNSHARE.iter().chain(command);
    Run::of("unshare", args).env("REDLOCK_RUN_URL", server.url())
}

/// The pid of `process` inside its own namespace.
pub(crate) fn inner_pid(process: &Process) -> Option<i32> {
    let numbers = proc::status_field(process.pid, "NSpid")?;
    numbers.split_whitespace().last()?.parse().ok()
}
