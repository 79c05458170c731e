//! Who relied on which lock, and when.

use std::time::Duration;

use super::Excuse;
use crate::clients::{Call, Kind, LONGEST_TTL};
use crate::moment::Moment;
use crate::round::{Round, stalled};

/// From the KILL to the end of the longest lease: a drift of 1 % and 2 ms, and a margin of a
/// fortieth.
const KILL_MARGIN: Duration = Duration::from_millis(LONGEST_TTL / 100 + 2 + LONGEST_TTL / 40);

/// The time in which a job ran under a lock, or a client relied on a lock of `acquire`.
pub(super) struct Hold<'a> {
    pub(super) call: &'a Call,
    /// The call that took the lock. That is an outer one if `call` has joined it.
    pub(super) owner: &'a Call,
    pub(super) key: &'a str,
    pub(super) slot: u64,
    pub(super) first: Moment,
    pub(super) last: Moment,
}

/// The holds of a round, in the order in which they began.
pub(super) fn of(round: &Round) -> Vec<Hold<'_>> {
    let mut holds = Vec::new();
    for (number, job) in &round.jobs {
        let call = &round.calls[*number];
        let key = &call.keys[0];
        let owner =
            round.lineage(call).take_while(|outer| outer.has_key(key)).last().unwrap_or(call);
        // With `--on-lost warn`, a job is protected only for as long as its first lease lasts for
        // certain.
        let last = if call.kind == Kind::LateWriter {
            job.last.min(earliest_expiry(call))
        } else {
            job.last
        };
        holds.push(Hold { call, owner, key, slot: job.slot, first: job.first, last });
    }
    for call in &round.calls {
        let Some(last) = call.held_until else { continue };
        let slot = if call.acquires_any_slot() {
            let nested = round
                .jobs
                .iter()
                .find(|(number, _)| round.calls[**number].outer == Some(call.number));
            // Without `--token`, a job that began after the expiry has taken a slot of its own.
            let has_joined = nested.filter(|(_, job)| call.keeps_alive() || job.first < last);
            let Some((_, job)) = has_joined else { continue };
            job.slot
        } else {
            1
        };
        holds.extend(call.keys.iter().map(|key| Hold {
            call,
            owner: call,
            key,
            slot,
            first: call.until,
            last,
        }));
    }
    holds.retain(|hold| hold.first <= hold.last);
    holds.sort_by_key(|hold| hold.first);
    holds
}

/// No lease of this call ends earlier.
pub(super) fn earliest_expiry(call: &Call) -> Moment {
    call.from + call.ttl.mul_f32(0.98)
}

impl Hold<'_> {
    pub(super) fn has_joined(&self) -> bool {
        self.owner.number != self.call.number
    }

    /// Whether a late KILL explains that the job still ran after `moment`, as
    /// docs/design/guarantees.md admits for an overloaded machine. The job's lease must have been
    /// able to end. The margin between KILL and the end of the lease must absorb ordinary delays,
    /// so the stall must exceed the overrun by a third of that margin.
    pub(super) fn late_kill(&self, moment: Moment) -> Excuse {
        let overrun = self.last.since(moment).as_duration();
        let is_explained = self.call.kind != Kind::Acquire
            && earliest_expiry(self.call).min(earliest_expiry(self.owner)) < self.last
            && overrun + KILL_MARGIN / 3 <= stalled(moment - KILL_MARGIN, self.last);
        is_explained.then_some("a stall delayed the KILL")
    }
}
