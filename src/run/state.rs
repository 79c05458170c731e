//! What a run knows about its lock, from the renewer's events.

use crate::lease::Lease;
use crate::lock::LeaseEvent;

/// What has happened to the lock since it was taken.
pub(super) struct LockState {
    /// The most recently granted or renewed lease.
    pub(super) lease: Lease,
    pub(super) standing: Standing,
    pub(super) stop: Stop,
    /// The error of the last renewal, if it failed.
    pub(super) trouble: Option<String>,
}

/// Whether the lock is ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Held,
    /// The lease has expired and the lock's holder is unknown. The job keeps running, and a renewal may yet succeed.
    Lapsed,
    /// It is certain that the lock is not ours any more, or will not be renewed.
    Lost,
}

/// How far a `redlock-run stop` has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stop {
    NotRequested,
    Requested,
    /// The job was sent the signal.
    Signalled,
}

impl LockState {
    pub(super) const fn new(lease: Lease) -> Self {
        Self { lease, standing: Standing::Held, stop: Stop::NotRequested, trouble: None }
    }

    pub(super) fn follow(&mut self, event: LeaseEvent) {
        match event {
            LeaseEvent::Extended(lease) => {
                (self.lease, self.standing, self.trouble) = (lease, Standing::Held, None);
            }
            LeaseEvent::Failing(fault, _) => self.trouble = Some(fault.text),
            LeaseEvent::Lapsed => self.standing = Standing::Lapsed,
            LeaseEvent::ToStop => self.stop = self.stop.max(Stop::Requested),
            // The renewer ends with these, so no later event undoes them.
            LeaseEvent::Lost | LeaseEvent::NewOwner(_) | LeaseEvent::RenewerDied => {
                self.standing = Standing::Lost;
            }
        }
    }

    pub(super) fn is_lost(&self) -> bool {
        self.standing == Standing::Lost
    }

    /// Whether the signal for `redlock-run stop` still has to be sent to the job.
    pub(super) fn is_to_stop(&self) -> bool {
        self.stop == Stop::Requested && !self.is_lost()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::{LockState, Standing, Stop};
    use crate::clock::BootTime;
    use crate::lease::{Lease, Timing};
    use crate::lock::LeaseEvent::{Extended, Lapsed, Lost, RenewerDied, ToStop};
    use std::time::Duration;

    pub(in crate::run) fn lease() -> Lease {
        Timing::new(Duration::from_secs(30), None).lease(BootTime::from_nanos(1))
    }

    #[test]
    fn the_state_follows_the_renewers_events() {
        for (events, standing, is_to_stop) in [
            (vec![Extended(lease())], Standing::Held, false),
            (vec![Lapsed], Standing::Lapsed, false),
            (vec![Lapsed, Extended(lease())], Standing::Held, false),
            (vec![Lapsed, Lost], Standing::Lost, false),
            (vec![RenewerDied], Standing::Lost, false),
            (vec![ToStop, Extended(lease())], Standing::Held, true),
            (vec![ToStop, Lost], Standing::Lost, false),
        ] {
            let (mut lock, story) = (LockState::new(lease()), format!("{events:?}"));
            for event in events {
                lock.follow(event);
            }
            assert_eq!((lock.standing, lock.is_to_stop()), (standing, is_to_stop), "{story}");
        }
    }

    #[test]
    fn a_stop_that_each_renewal_repeats_is_signalled_once() {
        let mut lock = LockState { stop: Stop::Signalled, ..LockState::new(lease()) };
        lock.follow(ToStop);
        assert!(!lock.is_to_stop());
    }
}
