//! Tells the first signal, which ends the wait of `acquire`, from the second, which ends its
//! clean-up.

use crate::client::Interrupt;
use crate::clock::BootTime;
use nix::sys::socket::{MsgFlags, recv};
use std::os::fd::{AsRawFd, BorrowedFd};

/// Interrupts every wait from the first signal on.
pub(super) struct CountedSignals<'a> {
    /// Gets one byte for each signal.
    socket: BorrowedFd<'a>,
    /// How many of those bytes a clean-up has read.
    consumed: usize,
}

impl<'a> CountedSignals<'a> {
    pub(super) const fn new(socket: BorrowedFd<'a>) -> Self {
        Self { socket, consumed: 0 }
    }
}

impl Interrupt for CountedSignals<'_> {
    fn fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.socket)
    }

    /// Another attempt can follow a clean-up, so a signal that the clean-up has read must still count.
    fn deferred_until(&self) -> Option<BootTime> {
        (self.consumed > 0).then(BootTime::now)
    }

    fn for_clean_up(&mut self) -> Box<dyn Interrupt + '_> {
        Box::new(SecondSignal(self))
    }
}

struct SecondSignal<'a, 'b>(&'a mut CountedSignals<'b>);

impl Interrupt for SecondSignal<'_, '_> {
    fn fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.socket)
    }

    fn interrupted(&mut self) -> bool {
        let read = recv(self.0.socket.as_raw_fd(), &mut [0; 2], MsgFlags::MSG_DONTWAIT);
        self.0.consumed += read.unwrap_or(0);
        self.0.consumed >= 2
    }
}
