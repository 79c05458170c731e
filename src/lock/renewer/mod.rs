//! Keeps the lease while the job runs. This file is the main thread's side, and `thread.rs` sends the renewals.

mod thread;

use super::options::{Held, LockOptions};
use super::start_record::StartRecorder;
use crate::client::{Fault, Nodes};
use crate::clock::BootTime;
use crate::lease::Lease;
use crate::protocol::{Occupancy, StopKind};
use crate::threads::spawn_quiet;
use nix::sys::eventfd::{EfdFlags, EventFd};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use thread::{RenewerThread, first_renewal};

/// When the thread cannot be started, it is tried again after this.
const START_AGAIN: Duration = Duration::from_millis(100);

/// An event that the renewer sends to the main thread.
#[derive(Debug)]
pub enum LeaseEvent {
    Extended(Lease),
    /// A renewal failed and will be retried; ownership is unknown. Includes the number of consecutive failures.
    Failing(Fault, u32),
    /// The lease expired without a reply from Redis, so another run may have the lock. Sent only if the job may outlive
    /// its lease. If a later renewal succeeds, the lock was never lost.
    Lapsed,
    /// `redlock-run stop` has asked this run to end. Repeated with each renewal.
    ToStop(StopKind),
    /// The lock is definitely gone. The renewer ends.
    Lost,
    /// Follows [`Self::Lost`].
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

/// Called with each extended lease, at once and in the renewer's thread.
pub type OnExtended = Box<dyn Fn(Lease) + Send>;

/// Renews a lock while its job runs.
///
/// The thread starts only when it has work, so short jobs need none. It locks `nodes` only during a
/// request, so [`Self::stop`] can normally take them without waiting for the thread.
pub struct Renewer {
    nodes: Arc<Mutex<Option<Nodes>>>,
    options: LockOptions,
    held: Held,
    /// Whether the job goes on when its lease runs out.
    goes_on: bool,
    start_recorder: StartRecorder,
    /// When to start the thread; `None` once it has started.
    start_by: Option<BootTime>,
    stop: Arc<EventFd>,
    event_fd: Arc<EventFd>,
    sender: Sender<LeaseEvent>,
    events: Receiver<LeaseEvent>,
}

/// The renewer's eventfds. They are created before the lock is taken, so that creating the renewer cannot fail.
pub struct RenewerFds {
    stop: EventFd,
    events: EventFd,
}

impl RenewerFds {
    pub fn new() -> io::Result<Self> {
        let event = || EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK);
        Ok(Self { stop: event()?, events: event()? })
    }
}

impl Renewer {
    pub fn new(
        nodes: Nodes,
        options: &LockOptions,
        held: &Held,
        goes_on: bool,
        renewer_fds: RenewerFds,
    ) -> Self {
        let (sender, events) = channel();
        let (mut options, mut held) = (options.clone(), held.clone());
        if nodes.have_replicas() {
            options.timing = options.timing.with_replicas();
            held.lease = options.timing.lease(held.lease.since);
        }
        Self {
            nodes: Arc::new(Mutex::new(Some(nodes))),
            start_by: Some(first_renewal(&options, &held)),
            start_recorder: StartRecorder::never(),
            options,
            held,
            goes_on,
            stop: Arc::new(renewer_fds.stop),
            event_fd: Arc::new(renewer_fds.events),
            sender,
            events,
        }
    }

    /// Makes the thread record the start of the run, unless the job ends almost at once.
    pub fn record_start(&mut self) {
        self.start_recorder = StartRecorder::soon();
        self.start_by = self.start_by.min(Some(self.start_recorder.due));
    }

    /// When [`Self::start`] has to be called.
    pub fn start_by(&self) -> BootTime {
        self.start_by.unwrap_or(BootTime::NEVER)
    }

    /// Starts the thread. If that fails for lack of resources, [`Self::start_by`] returns the time to retry.
    pub fn start(&mut self, publish: OnExtended) {
        let thread = RenewerThread::new(self, publish);
        let started = spawn_quiet("renewer", move || thread.run());
        self.start_by = started.is_err().then(|| BootTime::now() + START_AGAIN);
    }

    /// Readable when there are events.
    pub fn event_fd(&self) -> BorrowedFd<'_> {
        self.event_fd.as_fd()
    }

    pub fn events(&self) -> impl Iterator<Item = LeaseEvent> {
        let _ = self.event_fd.read();
        self.events.try_iter()
    }

    /// Stops renewing and returns the nodes; `None` if the thread panicked while using them.
    pub fn stop(&mut self) -> Option<Nodes> {
        let _ = self.stop.write(1);
        self.nodes.lock().ok()?.take()
    }
}
