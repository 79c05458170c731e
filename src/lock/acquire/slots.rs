//! Which of a lock's slots an acquisition tries next.

use crate::node::Busy;
use std::time::Duration;

/// One pass over the slots, from any of them on. A lock without `--slots` has one.
pub(super) struct SlotSearch {
    count: usize,
    /// The index of the slot that is being tried.
    slot: usize,
    /// How many others have not been tried in this pass.
    untried: usize,
    /// Of the busy slots of this pass, the one that expires first.
    soonest: Option<Busy>,
}

impl SlotSearch {
    pub(super) const fn new(count: usize, first: usize) -> Self {
        Self { count, slot: first, untried: count - 1, soonest: None }
    }

    pub(super) const fn slot(&self) -> usize {
        self.slot
    }

    pub(super) const fn has_more(&self) -> bool {
        self.untried > 0
    }

    /// Goes on to the next slot. After the last one, returns the holder whose lock expires first.
    pub(super) fn was_busy(&mut self, busy: Busy) -> Option<Busy> {
        let ends_in = |busy: &Busy| busy.expires_in.unwrap_or(Duration::MAX);
        let soonest = self.soonest.take().filter(|sooner| ends_in(sooner) < ends_in(&busy)).unwrap_or(busy);
        if !self.has_more() {
            return Some(soonest);
        }
        (self.slot, self.untried, self.soonest) =
            ((self.slot + 1) % self.count, self.untried - 1, Some(soonest));
        None
    }
}

#[cfg(test)]
mod tests {
    use super::{Busy, Duration, SlotSearch};

    #[test]
    fn a_pass_tries_each_slot_once_and_names_the_one_that_expires_first() {
        let busy =
            |seconds: Option<u64>| Busy { expires_in: seconds.map(Duration::from_secs), ..Busy::NOBODY };
        let mut search = SlotSearch::new(3, 2);
        for (slot, seconds, result) in
            [(2, None, None), (0, Some(4), None), (1, Some(9), Some(busy(Some(4))))]
        {
            assert_eq!((search.slot(), search.was_busy(busy(seconds))), (slot, result));
        }
    }
}
