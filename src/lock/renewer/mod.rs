//! The thread that extends the lease.

use super::inspect::inspect;
use super::options::{Held, LockOptions};
use super::round::{is_decided, too_few_answers, vote, votes, votes_with};
use super::start_record::StartRecorder;
use crate::backoff::Backoff;
use crate::client::{Answer, Fault, Interrupted, Nodes, sleep_until, sleep_until_readable};
use crate::clock::BootTime;
use crate::lease::{Lease, Timing};
use crate::protocol::{Extend, Occupancy, Ownership, Repair, Repaired, StopKind};
use crate::stored::Occupant;
use crate::threads::spawn_quiet;
use nix::sys::eventfd::{EfdFlags, EventFd};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// When the thread cannot be started, it is tried again after this.
const START_AGAIN: Duration = Duration::from_millis(100);

/// A run notices `redlock-run stop` within this time, however long its lease is.
const LISTENS_WITHIN: Duration = Duration::from_secs(4);

/// A lock of `acquire --keep-alive` is restored on a node only after this time, which is longer than `redlock-run
/// release` retries. Otherwise we could undo a release that has reached only that node so far.
const OUTLAST_RELEASE: Duration = Duration::from_secs(15);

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
        let thread = RenewerThread {
            nodes: Arc::clone(&self.nodes),
            options: self.options.clone(),
            held: self.held.clone(),
            goes_on: self.goes_on,
            start_recorder: self.start_recorder.clone(),
            publish,
            forgotten: Vec::new(),
            restores_from: self.held.lease.since,
            stop: Arc::clone(&self.stop),
            events: EventSender { sender: self.sender.clone(), event_fd: Arc::clone(&self.event_fd) },
        };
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

/// The first renewal comes in half the usual time, because renewing also subscribes to change notifications.
fn first_renewal(options: &LockOptions, held: &Held) -> BootTime {
    held.lease.since + (options.timing.renewal() / 2).min(LISTENS_WITHIN)
}

struct EventSender {
    sender: Sender<LeaseEvent>,
    event_fd: Arc<EventFd>,
}

impl EventSender {
    fn send(&self, event: LeaseEvent) {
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

struct RenewerThread {
    nodes: Arc<Mutex<Option<Nodes>>>,
    options: LockOptions,
    /// `held.lease` is updated with each renewal.
    held: Held,
    goes_on: bool,
    start_recorder: StartRecorder,
    publish: OnExtended,
    /// Indexes of the nodes that last replied "not yours". Each counts as a "no" until the lock is restored on it.
    forgotten: Vec<usize>,
    restores_from: BootTime,
    stop: Arc<EventFd>,
    events: EventSender,
}

enum Extended {
    /// A majority has extended it.
    Yes,
    /// So many nodes say "not yours" that we cannot have a majority.
    Lost,
    /// Too few nodes gave a definite answer.
    Unknown(Fault),
}

impl RenewerThread {
    /// Extends until stopped, lost, or out of time.
    fn run(mut self) {
        let mut retry = Timing::retries();
        let mut failed = 0;
        let mut lapsed = false;
        let mut next = first_renewal(&self.options, &self.held);
        let (mut notified, mut listeners) = (false, Vec::new());
        // Rate-limits needless checks, caused by a proxy that disconnects after each reply or by a nested run.
        let mut after_false_alarm = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));
        let mut rest = BootTime::now();
        loop {
            // While renewals fail, put off the record of the start, so that it takes no time from their retries.
            let begins = if failed == 0 { self.start_recorder.due } else { BootTime::NEVER };
            let until = if notified { BootTime::now() } else { next.min(begins) };
            let Ok(woken) = sleep_until_readable(&listeners, until, &mut self.stop) else { return };
            let may_be_lost = notified || woken;
            if may_be_lost && sleep_until(rest.min(next), &mut self.stop).is_err() {
                return;
            }
            let (now, lease) = (BootTime::now(), self.held.lease);
            if now >= lease.term_at && !self.goes_on {
                return;
            }
            if now >= lease.valid_until && !std::mem::replace(&mut lapsed, true) {
                self.events.send(LeaseEvent::Lapsed);
            }
            let nodes = Arc::clone(&self.nodes);
            // Exit if the mutex is poisoned or `stop` has taken the nodes.
            let Ok(mut nodes) = nodes.lock() else { return };
            let Some(nodes) = nodes.as_mut() else { return };
            if !may_be_lost && now >= begins {
                let run = (&self.options, &self.held);
                let Ok(()) = self.start_recorder.record(nodes, run, next, &mut self.stop) else { return };
                (notified, listeners) = nodes.listeners();
                continue;
            }
            // Do not subscribe on a retry: subscribing may have caused the failure.
            // Nor as a reader: each renewal changes the key, and would notify all the others.
            if failed == 0 && !self.options.mode.is_shared() {
                nodes.listen();
            }
            // After a notification, only check the lock. A renewal would change the key, so an outer and a nested run
            // would notify each other endlessly. But a renewal that is due is never replaced by a check, because
            // constant notifications would then let the lease run out.
            let ttl = if may_be_lost && now < lease.renew_at {
                Extend::CHECK_ONLY
            } else {
                self.options.timing.ttl()
            };
            let extended = self.extend(nodes, ttl, now + lease.longest_try(now));
            (notified, listeners) = nodes.listeners();
            match extended {
                Err(Interrupted) => return,
                Ok(Extended::Yes) => {
                    failed = 0;
                    lapsed = false;
                    retry.reset();
                    next = self.held.lease.renew_at;
                    if self.options.mode.is_shared() {
                        // A reader gets no notifications, so it must renew this often to notice `redlock-run stop`.
                        next = next.min(self.held.lease.since + LISTENS_WITHIN);
                    }
                    if may_be_lost {
                        rest = BootTime::now() + after_false_alarm.next_delay();
                    } else {
                        after_false_alarm.reset();
                    }
                }
                Ok(Extended::Lost) => return self.lose(nodes),
                Ok(Extended::Unknown(fault)) => {
                    failed += 1;
                    self.events.send(LeaseEvent::Failing(fault, failed));
                    // The first retry comes at once: most failures are a connection that was cut while idle.
                    next = BootTime::now();
                    if failed > 1 {
                        next = next + retry.next_delay();
                    }
                    // Do not sleep past the end of the lease.
                    let end = if self.goes_on { lease.valid_until } else { lease.term_at };
                    if BootTime::now() < end {
                        next = next.min(end);
                    }
                }
            }
        }
    }

    fn extend(&mut self, nodes: &mut Nodes, ttl: Duration, limit: BootTime) -> Result<Extended, Interrupted> {
        // A node that was down during the attempt may only now turn out to be a cluster. A merge renumbers the nodes.
        if nodes.merge_if_due(&mut self.stop)? {
            self.forgotten.clear();
        }
        let forgotten = self.forgotten.clone();
        let request = Extend {
            key: &self.options.slots[self.held.slot],
            mode: &self.options.mode,
            token: self.held.value.token(),
            ttl,
            outer_runs: &self.options.outer_runs,
            rejoins: if self.held.joined { &forgotten } else { &[] },
        };
        let mut round = nodes.begin(request, limit);
        nodes.finish(&mut round, BootTime::NEVER, &mut self.stop, is_decided)?;
        if votes(&round.answers).outcome() == Some(true) && ttl != Extend::CHECK_ONLY {
            let ours =
                round.answers.iter().flatten().flatten().filter(|answer| answer.reply != Ownership::NotOurs);
            self.held.lease =
                self.options.timing.lease(ours.map(|answer| answer.sent_at).min().unwrap_or(BootTime::NEVER));
            (self.publish)(self.held.lease);
            self.events.send(LeaseEvent::Extended(self.held.lease));
            // The lease is extended. Wait for the remaining replies, which show where the lock must be restored.
            nodes.finish(&mut round, BootTime::NEVER, &mut self.stop, |_| false)?;
        }
        let standing = votes_with(&round.answers, |index, answer| {
            vote(answer?).or(self.forgotten.contains(&index).then_some(false))
        });
        for (index, answer) in round.answers.iter().enumerate() {
            if let Some(ours) = answer.as_ref().and_then(vote) {
                self.forgotten.retain(|forgotten| *forgotten != index);
                self.forgotten.extend((!ours).then_some(index));
            }
        }
        if self.forgotten.iter().any(|index| !forgotten.contains(index)) {
            if self.held.joined {
                // A node that newly lacks our token may still have the outer run's lock. Ask again, and this time join
                // the lock there.
                return self.extend(nodes, ttl, limit);
            } else if self.options.holder.keep_alive {
                self.restores_from = BootTime::now() + OUTLAST_RELEASE;
            }
        }
        match standing.outcome() {
            Some(true) => {
                let replies = round.answers.replies().copied();
                // Only a majority counts: a node that has missed the end of a stopped run keeps that request.
                let mut requests: Vec<_> = replies.filter_map(Ownership::stop_request).collect();
                requests.sort_unstable();
                if let Some(kind) = requests.into_iter().nth_back(nodes.quorum().needed() - 1) {
                    self.events.send(LeaseEvent::ToStop(kind));
                }
                let joined = |answer: &Answer<Ownership>| answer.reply.has_joined();
                // Only the outer run restores a lock that we have joined, and our next renewal joins it again.
                let may_restore = BootTime::now() >= self.restores_from;
                if may_restore
                    && !self.forgotten.is_empty()
                    && !round.answers.iter().flatten().flatten().any(joined)
                {
                    self.restore(nodes)?;
                }
                Ok(Extended::Yes)
            }
            Some(false) => Ok(Extended::Lost),
            None => Ok(Extended::Unknown(too_few_answers(round.answers))),
        }
    }

    /// Sets the lock again on nodes that have lost it, while a majority still has it.
    fn restore(&mut self, nodes: &mut Nodes) -> Result<(), Interrupted> {
        let request = Repair {
            key: &self.options.slots[self.held.slot],
            mode: &self.options.mode,
            token: self.held.value.token(),
            value: Some(&self.held.value),
            ttl: self.options.timing.ttl(),
            fencing: self.held.fencing,
            newest: None,
        };
        let mut round =
            nodes.begin_with(request, self.held.lease.term_at, |index| self.forgotten.contains(&index));
        nodes.finish(&mut round, BootTime::NEVER, &mut self.stop, |_| false)?;
        let restored = |index: &usize| matches!(&round.answers[*index], Some(Ok(answer)) if answer.reply != Repaired::NotOurs);
        if self.forgotten.iter().any(restored) {
            self.start_recorder.repeat();
        }
        self.forgotten.retain(|index| !restored(index));
        Ok(())
    }

    /// Reports the loss at once, then looks up and reports the new holder.
    fn lose(&mut self, nodes: &mut Nodes) {
        self.events.send(LeaseEvent::Lost);
        let key = &self.options.slots[self.held.slot];
        let found = inspect(nodes, key, &[], self.held.lease.valid_until, &mut self.stop);
        self.events.send(LeaseEvent::NewOwner(match found {
            Ok(found) if found.occupancy.occupant == Occupant::Nobody => NewOwner::Nobody,
            Ok(found) => NewOwner::Holder(Box::new(found.occupancy)),
            Err(_) => NewOwner::Unknown,
        }));
    }
}
