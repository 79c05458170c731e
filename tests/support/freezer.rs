//! A frozen control group: its processes are in state D, and not even SIGKILL ends them until they
//! are thawed. (A v1 freezer; in v2 a frozen process can be killed.)

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use super::proc::Process;
use super::wait::{SOON, wait_until};

const ROOT: &str = "/sys/fs/cgroup/freezer";

/// A private control group. Declare it after the run, so that it is dropped first: its processes
/// must be thawed before they can be killed.
pub(crate) struct Freezer {
    dir: PathBuf,
}

impl Freezer {
    /// Creates an empty group. If that fails, reports the test as skipped.
    pub(crate) fn new() -> Option<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let dir = Path::new(ROOT).join(format!("redlock-test-{}-{number}", std::process::id()));
        if let Err(error) = fs::create_dir(&dir) {
            super::skip(&format!("no control group can be made in {ROOT}: {error}"));
            return None;
        }
        Some(Self { dir })
    }

    /// Moves `process` into the group. Its future children inherit the group.
    #[track_caller]
    pub(crate) fn take(&self, process: &Process) {
        fs::write(self.dir.join("cgroup.procs"), process.pid.to_string()).expect("a control group");
    }

    /// Freezes the group and waits until it is frozen.
    #[track_caller]
    pub(crate) fn freeze(&self) {
        self.set("FROZEN").expect("a freezer");
        wait_until("the control group is frozen", SOON, || {
            fs::read_to_string(self.dir.join("freezer.state"))
                .is_ok_and(|state| state.trim() == "FROZEN")
        });
    }

    pub(crate) fn thaw(&self) {
        let _ = self.set("THAWED");
    }

    fn set(&self, state: &str) -> io::Result<()> {
        fs::write(self.dir.join("freezer.state"), state)
    }
}

impl Drop for Freezer {
    fn drop(&mut self) {
        self.thaw();
        // Only an empty group can be removed, so move the remaining processes out, even if they are
        // about to die.
        let gone = || {
            let inside = fs::read_to_string(self.dir.join("cgroup.procs")).unwrap_or_default();
            for pid in inside.lines() {
                let _ = fs::write(Path::new(ROOT).join("cgroup.procs"), pid);
            }
            fs::remove_dir(&self.dir).is_ok()
        };
        if std::thread::panicking() {
            (0..100).any(|_| gone());
        } else {
            wait_until("the control group is gone", SOON, gone);
        }
    }
}
