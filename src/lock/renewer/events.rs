//! What the renewer's thread tells the main thread.

use crate::client::Fault;
use crate::lease::Lease;
use crate::protocol::{Occupancy, StopKind};
use nix::sys::eventfd::EventFd;
use std::sync::Arc;
use std::sync::mpsc::Sender;

/// An event that the renewer sends to the main thread.
#[derive(Debug)]
pub enum LeaseEvent {
    Extended(Lease),
    /// A renewal failed and will be retried; ownership is unknown. Includes the number of
    /// consecutive failures.
    Failing(Fault, u32),
    /// The lease expired without a reply from Redis, so another run may have the lock. Sent only if
    /// the job may outlive its lease. If a later renewal succeeds, the lock was never lost.
    Lapsed,
    /// `redlock-run stop` has asked this run to end its job. The renewer repeats this event with
    /// each renewal.
    ToStop(StopKind),
    /// The lock is definitely gone. The renewer ends.
    Lost,
    /// Says who holds the lock now that we have lost it. This event follows [`Self::Lost`].
    NewOwner(NewOwner),
    /// The renewer thread panicked, so the lease is no longer extended.
    RenewerDied,
}

/// Who holds the lock after we lost it.
#[derive(Debug)]
pub enum NewOwner {
    Holder(Box<Occupancy>),
    Nobody,
    /// Redis did not reply, or the run ended first.
    Unknown,
}

#[derive(Clone)]
pub(super) struct EventSender {
    pub(super) sender: Sender<LeaseEvent>,
    pub(super) event_fd: Arc<EventFd>,
}

impl EventSender {
    pub(super) fn send(&self, event: LeaseEvent) {
        let _ = self.sender.send(event);
        let _ = self.event_fd.write(1);
    }
}

impl Drop for EventSender {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.send(LeaseEvent::RenewerDied);
        }
    }
}
