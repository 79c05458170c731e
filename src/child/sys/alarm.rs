//! Waiting for descriptors with a deadline on the boot-time clock.

use crate::clock::BootTime;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

/// A timer on the boot-time clock.
pub(in crate::child) struct BootTimeTimer(TimerFd);

impl BootTimeTimer {
    pub(in crate::child) fn new() -> nix::Result<Self> {
        let flags = TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK;
        TimerFd::new(ClockId::CLOCK_BOOTTIME, flags).map(Self)
    }

    /// Waits until one of `fds` is readable, or until `moment`. Returns whether the first of `fds`
    /// is readable.
    pub(in crate::child) fn wait(
        &self,
        moment: BootTime,
        fds: [Option<BorrowedFd<'_>>; 3],
    ) -> bool {
        let _ = if moment == BootTime::NEVER {
            self.0.unset()
        } else {
            // A time of zero would disarm the timer.
            let at = TimeSpec::from(Duration::from_nanos(moment.nanos_since_boot().max(1)));
            self.0.set(Expiration::OneShot(at), TimerSetTimeFlags::TFD_TIMER_ABSTIME)
        };
        let fds = fds.into_iter().flatten().chain([self.as_fd()]);
        let mut fds: Vec<_> = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
        let _ = poll(&mut fds, PollTimeout::NONE);
        fds[0].any().unwrap_or(false)
    }
}

impl AsFd for BootTimeTimer {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
