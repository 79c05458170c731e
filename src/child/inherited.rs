//! How the caller left signals and descriptors, so that the job gets them as it would without us.
//!
//! The program has no Rust `main`. Before that runs, Rust's runtime ignores SIGPIPE and opens `/dev/null` on closed
//! descriptors, and then nothing shows what to undo for the job. (It also reads `/proc/self/maps` for a message about stack
//! overflows, which takes a twentieth of a whole run.) [`note`] does the same two things, after it has noted how they were.

use super::sys;
use nix::sys::signal::SigSet;
use std::sync::OnceLock;

// Unwinding from the compiler's static library: std would load `libgcc_s.so` for it, 0.15 ms of each run. In a
// build without link-time optimisation this comes too early to have an effect.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[link(name = "gcc_eh")]
unsafe extern "C" {}

/// The signals whose action this program changes: it ignores SIGPIPE, and needs SIGCHLD.
pub(super) const CHANGED_SIGNALS: [i32; 2] = [libc::SIGPIPE, libc::SIGCHLD];

struct Seen {
    /// Of [`CHANGED_SIGNALS`].
    ignored_signals: Vec<i32>,
    /// Of the descriptors 0 to 2.
    closed: Vec<i32>,
    mask: Option<SigSet>,
    pid: u32,
}

static SEEN: OnceLock<Seen> = OnceLock::new();

/// To be called first of all. Without this call, as in a test, everything counts as having been at its default.
pub fn note() {
    let seen = Seen {
        ignored_signals: CHANGED_SIGNALS.into_iter().filter(|signal| sys::is_ignored(*signal)).collect(),
        closed: (0..3).filter(|fd| sys::is_closed(*fd)).collect(),
        mask: SigSet::thread_get_mask().ok(),
        pid: std::process::id(),
    };
    sys::open_standard_descriptors();
    // A closed pipe or connection is an error to be reported, not a reason to die.
    sys::set_ignored(libc::SIGPIPE, true);
    let _ = SEEN.set(seen);
}

pub fn was_ignored(signal: i32) -> bool {
    if !CHANGED_SIGNALS.contains(&signal) {
        return sys::is_ignored(signal);
    }
    SEEN.get().is_some_and(|seen| seen.ignored_signals.contains(&signal))
}

/// Whether descriptor `fd` (0 to 2) was closed when the process started.
pub fn was_closed(fd: i32) -> bool {
    SEEN.get().is_some_and(|seen| seen.closed.contains(&fd))
}

/// The wrapper's pid, also in the guard.
pub(super) fn pid() -> Option<u32> {
    SEEN.get().map(|seen| seen.pid)
}

pub(super) fn mask() -> SigSet {
    SEEN.get().and_then(|seen| seen.mask).unwrap_or_else(SigSet::empty)
}
