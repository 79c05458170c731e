//! When the current step of a connection times out. This file does no I/O and reads no clock.

use crate::client::timeouts::{Patience, Timeouts};
use crate::clock::BootTime;
use std::time::Duration;

/// What a connection is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionStep {
    LookUp,
    Connect,
    /// The TLS handshake, the login, or the reply to a request.
    Reply,
}

#[derive(Clone, Copy)]
pub(super) struct StepTimer {
    timeouts: Timeouts,
    /// The hard deadline of the last request.
    limit: BootTime,
    /// The patience of the last request, until [`Self::end_patience`] is called.
    patience: Patience,
    began_at: BootTime,
    deadline: BootTime,
}

impl StepTimer {
    pub(super) const fn new(timeouts: Timeouts) -> Self {
        let never = BootTime::NEVER;
        Self { timeouts, limit: never, patience: Patience::Usual, began_at: never, deadline: never }
    }

    pub(super) const fn timeouts(&self) -> Timeouts {
        self.timeouts
    }

    pub(super) const fn patience(&self) -> Patience {
        self.patience
    }

    pub(super) const fn began_at(&self) -> BootTime {
        self.began_at
    }

    pub(super) const fn deadline(&self) -> BootTime {
        self.deadline
    }

    fn timeout(&self, step: ConnectionStep) -> Duration {
        match step {
            ConnectionStep::LookUp => self.timeouts.look_up(self.patience),
            ConnectionStep::Connect => self.timeouts.connect,
            ConnectionStep::Reply => self.timeouts.reply(self.patience),
        }
    }

    /// Hands the current `step` over to a new request. A patient request extends a lookup or a
    /// login that an earlier request has started with a shorter timeout.
    pub(super) fn start_request(
        &mut self,
        step: ConnectionStep,
        limit: BootTime,
        patience: Patience,
        now: BootTime,
    ) {
        self.end_patience(step, now);
        self.limit = limit;
        self.patience = patience;
        if patience == Patience::Long && step != ConnectionStep::Connect {
            self.deadline = limit.min(now + self.timeout(step));
        }
    }

    /// Cuts the current `step` of a patient request back to the usual timeout, counted from `now`.
    pub(super) fn end_patience(&mut self, step: ConnectionStep, now: BootTime) {
        if std::mem::replace(&mut self.patience, Patience::Usual) == Patience::Long {
            self.deadline = self.deadline.min(now + self.timeout(step));
        }
    }

    pub(super) fn begin(&mut self, step: ConnectionStep, now: BootTime) {
        self.began_at = now;
        self.deadline = self.limit.min(now + self.timeout(step));
    }

    /// Gives a patient request one full connect timeout after the lookup. For other requests, that
    /// timeout covers both the lookup and connecting.
    pub(super) fn finish_lookup(&mut self, now: BootTime) {
        if self.patience == Patience::Long {
            self.begin(ConnectionStep::Connect, now);
        }
    }

    /// Begins a login that requests must wait for. The limit applies once a request is held back.
    pub(super) fn begin_login(&mut self, now: BootTime) {
        self.began_at = now;
        self.deadline = now + self.timeout(ConnectionStep::Reply);
    }

    /// Notes that the request cannot be written yet. It times out with the step that it waits for.
    pub(super) fn hold_request_back(&mut self) {
        self.deadline = self.deadline.min(self.limit);
    }

    /// Begins the wait for the reply to a request that may block in Redis for `blocking_time`.
    pub(super) fn begin_reply(&mut self, blocking_time: Duration, now: BootTime) {
        self.began_at = now;
        self.deadline = self.limit.min(now + (self.timeout(ConnectionStep::Reply) + blocking_time));
    }
}

#[cfg(test)]
mod tests {
    use super::ConnectionStep::{Connect, LookUp, Reply};
    use super::Patience::{Long, Usual};
    use super::{BootTime, ConnectionStep, Duration, Patience, StepTimer, Timeouts};
    use Event::{Begin, EndPatience, Found, HeldBack, Login, Request, Written};

    #[derive(Clone, Copy, Debug)]
    enum Event {
        /// A request with this limit in seconds arrives during a step.
        Request(ConnectionStep, u64, Patience),
        Begin(ConnectionStep),
        Found,
        Login,
        HeldBack,
        /// The request may block for this many seconds.
        Written(u64),
        EndPatience(ConnectionStep),
    }

    fn at(seconds: u64) -> BootTime {
        BootTime::from_nanos(0) + Duration::from_secs(seconds)
    }

    /// Event n happens at second n. The timeouts are 5 s to connect, 3 s for a reply, and 10 s with
    /// patience.
    #[test]
    fn each_event_sets_the_start_and_the_deadline_of_the_step() {
        let [usual, patient] = [Usual, Long].map(|patience| Request(Connect, 99, patience));
        let urgent = Request(Connect, 3, Usual);
        for (events, began_at, deadline) in [
            (&[usual, Begin(Connect)][..], 1, 6),
            (&[patient, Begin(Connect)], 1, 6),
            (&[urgent, Begin(Connect)], 1, 3),
            (&[usual, Begin(LookUp)], 1, 6),
            (&[patient, Begin(LookUp)], 1, 11),
            (&[usual, Begin(LookUp), Found], 1, 6),
            (&[patient, Begin(LookUp), Found], 2, 7),
            (&[patient, Login], 1, 11),
            (&[urgent, Login], 1, 4),
            (&[urgent, Login, HeldBack], 1, 3),
            (&[usual, Login, HeldBack], 1, 4),
            (&[usual, Written(0)], 1, 4),
            (&[usual, Written(20)], 1, 24),
            (&[urgent, Written(20)], 1, 3),
            (&[patient, Written(0)], 1, 11),
            (&[usual, Written(0), Begin(Reply)], 2, 5),
            (&[patient, Written(0), EndPatience(Reply)], 1, 5),
            (&[patient, Begin(LookUp), EndPatience(LookUp)], 1, 7),
            (&[patient, Begin(Connect), EndPatience(Connect)], 1, 6),
            (&[usual, Written(20), EndPatience(Reply)], 1, 24),
            (&[patient, EndPatience(Connect), Written(0)], 2, 5),
            // A new request inherits the step of an earlier one.
            (&[usual, Begin(LookUp), Request(LookUp, 99, Usual)], 1, 6),
            (&[usual, Begin(LookUp), Request(LookUp, 99, Long)], 1, 12),
            (&[usual, Begin(Connect), Request(Connect, 99, Long)], 1, 6),
            (&[usual, Login, Request(Reply, 8, Long)], 1, 8),
            (&[patient, Login, Request(Reply, 99, Usual)], 1, 5),
        ] {
            let [connect, command] = [5, 3].map(Duration::from_secs);
            let mut timer = StepTimer::new(Timeouts { connect, command });
            for (event, now) in events.iter().zip((0..).map(at)) {
                match *event {
                    Request(step, limit, patience) => {
                        timer.start_request(step, at(limit), patience, now);
                    }
                    Begin(step) => timer.begin(step, now),
                    Found => timer.finish_lookup(now),
                    Login => timer.begin_login(now),
                    HeldBack => timer.hold_request_back(),
                    Written(seconds) => timer.begin_reply(Duration::from_secs(seconds), now),
                    EndPatience(step) => timer.end_patience(step, now),
                }
            }
            assert_eq!(
                (timer.began_at, timer.deadline),
                (at(began_at), at(deadline)),
                "{events:?}"
            );
        }
    }
}
