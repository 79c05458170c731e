//! Gives every process that the tests start default signal handling, however the tests themselves
//! were started.
//!
//! A process inherits which signals are ignored and which are blocked. For example,
//! `nohup make test &` in a script ignores HUP, INT and QUIT, so these signals would not end a
//! test's job.

use nix::libc::{self, sighandler_t};
use nix::sys::signal::SigSet;

/// Runs before `main`: the test harness has its own `main`, and its threads inherit the signal
/// mask.
#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = reset;

/// Unblocks every signal, and gives ignored signals an empty handler. The tests still survive a
/// hang-up under `nohup`, but exec(2) resets the handler to the default in their children.
extern "C" fn reset() {
    let _ = SigSet::empty().thread_set_mask();
    for signal in (1..=libc::SIGRTMAX()).filter(|signal| is_ignored(*signal)) {
        // SAFETY: the handler runs no code.
        unsafe { libc::signal(signal, nothing as *const () as sighandler_t) };
    }
}

extern "C" fn nothing(_: i32) {}

fn is_ignored(signal: i32) -> bool {
    // SAFETY: a sigaction is plain data, for which all zeroes is valid; the call only writes it.
    unsafe {
        let mut now: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &raw mut now) == 0
            && now.sa_sigaction == libc::SIG_IGN
    }
}
