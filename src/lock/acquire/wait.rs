//! Waits until the lock may be free: until a release wakes us or a timeout passes.

use crate::clock::BootTime;
use crate::lease::{Backoff, Key, SideKey, jitter};
use crate::node::{
    AwaitRelease, Busy, Denied, FaultKind, Interrupt, Interrupted, Never, Nodes, Woken, pass_on, pause,
    put_back,
};
use std::time::Duration;

/// When the user first gets a message about the wait. The first pause ends then, so that the message is on time.
const FIRST_REPORT: Duration = Duration::from_millis(400);

/// Added to the timeout of BLPOP: Redis ends it up to 100 ms late, and the reply takes time to arrive.
const LATE: Duration = Duration::from_millis(250);

/// Pairs of `(until, cap)`: while the total wait is below `until`, we retry after `cap` even without a wake-up.
const CAPS: [(Duration, Duration); 2] =
    [(Duration::from_secs(10), Duration::from_secs(1)), (Duration::from_secs(30), Duration::from_secs(2))];

/// The cap after all of [`CAPS`].
const LONGEST_CAP: Duration = Duration::from_secs(5);

/// How often to retry the other slots when BLPOP can watch only one.
const OTHER_SLOTS_EVERY: Duration = Duration::from_secs(1);

/// A run that loses a split vote usually removes its value within this time, unless it is waiting for a hung node.
const UNDONE_WITHIN: Duration = Duration::from_millis(100);

pub(super) struct Waiter {
    started: BootTime,
    polling: Backoff,
    /// The index of the node from which we may have consumed a wake-up that no attempt has used yet.
    woken_at: Option<usize>,
    /// The lock last passed to [`Self::has_lasted`], and when it was first seen.
    seen: Option<(Busy, BootTime)>,
    /// No release can wake us.
    pub(super) polls: bool,
    /// The server or its proxy lacks BLPOP. The user cannot fix that, so no warning is printed.
    pub(super) has_no_blpop: bool,
}

impl Waiter {
    pub(super) const fn new(started: BootTime) -> Self {
        let polling = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        Self { started, polling, woken_at: None, seen: None, polls: false, has_no_blpop: false }
    }

    /// An attempt has made use of the wake-up, if there was one.
    pub(super) const fn has_asked(&mut self) {
        self.woken_at = None;
    }

    /// Whether we have seen this value for so long that it is probably a held lock, not a competing attempt.
    pub(super) fn has_lasted(&mut self, busy: &Busy) -> bool {
        self.seen.take_if(|(seen, _)| !seen.is_like(busy));
        let (_, since) = self.seen.get_or_insert_with(|| (busy.clone(), BootTime::now()));
        BootTime::now() >= *since + UNDONE_WITHIN
    }

    /// Waits for the release of `busy`, which the node at `index` reported, at most until `limit`. Returns the slot to
    /// try next: the released one, or else `slot`. The lock may still be busy.
    pub(super) fn wait(
        &mut self,
        nodes: &mut Nodes,
        slots: &[Key],
        slot: usize,
        (busy, index): (&Busy, usize),
        limit: BootTime,
        interrupt: &mut dyn Interrupt,
    ) -> Result<usize, Interrupted> {
        let now = BootTime::now();
        self.polls |= !busy.wakes || !nodes.may_use(SideKey::Wake);
        // Another tool's release leaves no wake-up.
        let can_be_woken = !self.polls && busy.occupant.holder().is_some();
        let mut longest = if can_be_woken { jitter(self.cap(now)) } else { self.polling.pause() };
        if let Some(left) = busy.expires_in {
            longest = longest.min(left + Duration::from_millis(5));
        }
        longest = longest.min(limit.after(now));
        let first = (self.started + FIRST_REPORT).after(now);
        if !first.is_zero() {
            longest = longest.min(first + Duration::from_millis(1));
        }
        let mut until = now + longest;
        if can_be_woken {
            // In a cluster the `--slots` keys are on different servers; BLPOP can watch only one.
            let one = nodes.are_clusters() && slots.len() > 1;
            let (first, watched, longest) = if one {
                (slot, &slots[slot..=slot], longest.min(OTHER_SLOTS_EVERY))
            } else {
                (0, slots, longest)
            };
            match self.sleep_until_woken(nodes, watched, longest, index, interrupt)? {
                Slept::Enough(woken) => {
                    self.polling.reset();
                    return Ok(woken.map_or(slot, |woken| first + woken));
                }
                Slept::TooShort => until = until.min(BootTime::now() + self.polling.pause()),
            }
        }
        pause(until, interrupt)?;
        Ok(slot)
    }

    /// Waits at one node for a release of these slots.
    fn sleep_until_woken(
        &mut self,
        nodes: &mut Nodes,
        slots: &[Key],
        longest: Duration,
        index: usize,
        interrupt: &mut dyn Interrupt,
    ) -> Result<Slept, Interrupted> {
        let began = BootTime::now();
        self.woken_at = Some(index);
        let limit = began + longest + LATE;
        Ok(match nodes.ask_one(index, AwaitRelease { slots, longest }, limit, interrupt)? {
            Ok(Woken::At(slot)) => Slept::Enough(Some(slot)),
            // Check the elapsed time: some proxies reply to BLPOP at once with nil.
            Ok(Woken::No) if BootTime::now().after(began) >= longest / 2 => Slept::Enough(None),
            Ok(Woken::No) => Slept::TooShort,
            Ok(Woken::Foreign(slot, element)) => {
                self.polls = true;
                let request = put_back(&slots[slot], &element);
                let _ = nodes.ask_one(index, request, BootTime::now() + LATE, interrupt)?;
                Slept::TooShort
            }
            Err(fault) => {
                self.polls |= !fault.kind.is_temporary();
                self.has_no_blpop = fault.kind == FaultKind::Denied(Denied::NotOffered);
                Slept::TooShort
            }
        })
    }

    /// Passes a wake-up that we may have consumed on to another waiter.
    pub(super) fn leave(&self, nodes: &mut Nodes, key: &Key, limit: BootTime) {
        if let Some(index) = self.woken_at.filter(|_| !self.polls) {
            let _ = nodes.ask_one(index, pass_on(key), limit, &mut Never);
        }
    }

    fn cap(&self, now: BootTime) -> Duration {
        let waited = now.after(self.started);
        CAPS.iter().find(|(until, _)| waited < *until).map_or(LONGEST_CAP, |(_, cap)| *cap)
    }
}

enum Slept {
    /// The watched slot with this index was released, or (`None`) BLPOP timed out.
    Enough(Option<usize>),
    /// BLPOP failed or returned early. The caller must pause to avoid a busy loop.
    TooShort,
}
