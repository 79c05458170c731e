//! Lets a signal interrupt a verb's wait, so that the verb can clean up before it exits.

use crate::child::inherited::was_ignored;
use crate::exit_status::{Ending, ExitStatus};
use crate::node::Interrupt;
use anyhow::{Context, Result};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::SignalOnly;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

/// Interrupts a wait on HUP, INT, QUIT or TERM, unless the caller ignores that signal, as nohup(1) does.
pub(super) struct UntilSignal(SignalDelivery<UnixStream, SignalOnly>);

impl UntilSignal {
    pub(super) fn new() -> Result<Self> {
        let (read, write) = UnixStream::pair().context("cannot make a socket")?;
        let signals = [SIGHUP, SIGINT, SIGQUIT, SIGTERM].into_iter().filter(|signal| !was_ignored(*signal));
        let delivery = SignalDelivery::with_pipe(read, write, SignalOnly, signals);
        Ok(Self(delivery.context("cannot receive signals")?))
    }

    /// Makes the process die of the received signal, as it would without a handler.
    pub(super) fn ending(&mut self) -> Ending {
        self.0.pending().next().map_or(ExitStatus::Bug.into(), Ending::Signal)
    }
}

impl Interrupt for UntilSignal {
    fn fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.get_read().as_fd())
    }
}
