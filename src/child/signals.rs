//! Signals that this process gets, each with its sender, through a descriptor that poll(2) watches.
//!
//! Every signal is blocked in every thread during the whole run, and read with signalfd(2). So there are no handlers: no
//! signal is lost before one is installed or between fork and exec, and the job needs only the caller's mask back.
//! (signal-hook's `WithOrigin` does the same with handlers and a pipe. It took 0.3 ms to register all signals, a tenth of a
//! whole run; and a signal between the end of its pipe and the end of the process hung the program in a loop of SIGPIPE.)

use super::inherited::was_ignored;
use super::sys;
use nix::sys::signal::Signal;
use nix::sys::signalfd::{SfdFlags, SignalFd};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

/// These cannot be caught, or mean a fault of our own; the last two belong to the C library.
const NEVER_CAUGHT: [i32; 8] =
    [libc::SIGKILL, libc::SIGSTOP, libc::SIGSEGV, libc::SIGBUS, libc::SIGFPE, libc::SIGILL, 32, 33];

pub struct Signals(SignalFd);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrived {
    pub signal: i32,
    /// The process that sent it; `None`: the kernel (terminal, timer).
    pub sender: Option<i32>,
}

impl Signals {
    /// Blocks all signals in this thread and those it will start, and receives them from now on. A signal that was ignored
    /// when the process started stays ignored, here and in the job.
    pub fn install() -> io::Result<Self> {
        let mask = sys::all_signals_but(&NEVER_CAUGHT);
        mask.thread_set_mask()?;
        Ok(Self(SignalFd::with_flags(&mask, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)?))
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }

    fn take(&mut self) -> Option<Arrived> {
        // The kernel also queues an ignored signal while it is blocked. SIGCHLD is needed whatever the caller did with it.
        let is_wanted = |signal| signal == libc::SIGCHLD || !was_ignored(signal);
        let mut queued = std::iter::from_fn(|| self.0.read_signal().ok().flatten());
        let info = queued.find(|info| is_wanted(info.ssi_signo.cast_signed()))?;
        let sender = if info.ssi_code == libc::SI_KERNEL { None } else { Some(info.ssi_pid.cast_signed()) };
        Some(Arrived { signal: info.ssi_signo.cast_signed(), sender })
    }

    pub fn take_all(&mut self) -> Vec<Arrived> {
        std::iter::from_fn(|| self.take()).collect()
    }

    /// For a process that waits and has no job yet: stops on stop signals, and returns a signal that it should die of.
    pub fn deadly(&mut self) -> Option<i32> {
        while let Some(arrived) = self.take() {
            match arrived.signal {
                libc::SIGCHLD | libc::SIGCONT | libc::SIGURG | libc::SIGWINCH => {}
                signal if is_stop(signal) => sys::stop_as(signal),
                // SIGPIPE from our own write to a closed pipe.
                _ if arrived.is_ours() => {}
                signal => return Some(signal),
            }
        }
        None
    }
}

impl Arrived {
    /// Sent by this process: SIGPIPE from a write of ours.
    pub(super) fn is_ours(self) -> bool {
        self.sender == Some(std::process::id().cast_signed())
    }
}

/// Whether a terminal stops jobs with `signal`.
pub(super) const fn is_stop(signal: i32) -> bool {
    matches!(signal, libc::SIGTSTP | libc::SIGTTIN | libc::SIGTTOU)
}

/// Whether `signal` asks a job to end: then all of its group has to.
pub(super) const fn asks_to_end(signal: i32) -> bool {
    matches!(signal, libc::SIGHUP | libc::SIGINT | libc::SIGQUIT | libc::SIGTERM)
}

/// `SIGTERM`, `SIGRTMIN+3`: a signal for messages.
pub fn signal_name(signal: i32) -> String {
    match Signal::try_from(signal) {
        Ok(signal) => signal.as_str().to_owned(),
        Err(_) if signal >= libc::SIGRTMIN() => format!("SIGRTMIN+{}", signal - libc::SIGRTMIN()),
        Err(_) => format!("signal {signal}"),
    }
}

/// The number of a signal: `text` is the number, or a name as [`signal_name`] gives it, with or without `SIG`, in any case.
pub fn signal_number(text: &str) -> Option<i32> {
    let name = text.to_ascii_uppercase();
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    let number = match name.strip_prefix("RTMIN") {
        Some("") => libc::SIGRTMIN(),
        Some(offset) => libc::SIGRTMIN() + i32::from(offset.strip_prefix('+')?.parse::<u8>().ok()?),
        None => name.parse().ok().or_else(|| Some(format!("SIG{name}").parse::<Signal>().ok()? as i32))?,
    };
    let possible = (1..=libc::SIGRTMAX()).contains(&number) && !(32..libc::SIGRTMIN()).contains(&number);
    possible.then_some(number)
}

#[cfg(test)]
mod tests {
    use super::{signal_name, signal_number};

    #[test]
    fn signals_have_names_and_numbers() {
        for (text, number) in [("term", 15), ("SIGINT", 2), ("9", 9), ("40", 40)] {
            assert_eq!(signal_number(text), Some(number));
        }
        for number in libc::SIGRTMIN()..=libc::SIGRTMAX() {
            assert_eq!(signal_number(&signal_name(number)), Some(number));
        }
        for text in ["RTMIN+99", "RTMIN3", "RTMIN+-1", "", "SIG", "0", "-1", "65", "33", "TERMINATE"] {
            assert_eq!(signal_number(text), None, "{text}");
        }
        assert_eq!(signal_name(15), "SIGTERM");
        assert!(signal_name(40).starts_with("SIGRTMIN+"));
    }
}
