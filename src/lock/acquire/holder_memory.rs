//! What a waiter remembers of the holder, so that it can store a lock delay if Redis forgets the
//! lock. Reads no clock.
//!
//! The holder cannot renew a lock delay. So the holder learns that its lock is lost and terminates
//! its job, and the holder's release ends the delay.

use crate::clock::BootTime;
use crate::protocol::{Occupancy, QueueRank};
use crate::stored::Occupant;
use std::time::Duration;

/// The longest lock delay that a waiter stores. Within this time, a holder that can reach Redis
/// learns that its lock is gone and terminates its job.
const LONGEST_DELAY: Duration = Duration::from_secs(30);

/// How long a waiter remembers a holder while it sees only lock delays at the key. This covers two
/// delays: one for the holder that Redis forgot, and one for a waiter that may have taken the lock
/// next. Without a limit, the waiters could renew each other's delays each time Redis loses data.
const MAX_TOTAL_LOCK_DELAY: Duration = LONGEST_DELAY.saturating_mul(2);

/// The last holder that a waiter saw.
#[derive(Default)]
pub(super) struct HolderMemory {
    sighting: Option<HolderSighting>,
    /// When we first saw or stored a lock delay. Seeing a real holder resets this time.
    first_delay_at: Option<BootTime>,
}

struct HolderSighting {
    occupancy: Occupancy,
    /// The time by which the holder's job is over, even if Redis forgets the lock before our next
    /// attempt.
    job_ends_by: BootTime,
}

impl HolderMemory {
    /// Remembers the holder in `occupancy`, which blocked an attempt. The next attempt follows
    /// within `poll_interval`.
    pub(super) fn observe_holder(
        &mut self,
        occupancy: &Occupancy,
        poll_interval: Duration,
        now: BootTime,
    ) {
        let earlier = self.sighting.take().filter(|earlier| now < earlier.job_ends_by);
        self.sighting = match earlier {
            // During a failover, the old master shows grants whose jobs never start, and a counter
            // state that the new master lacks. Remembering them would make the failover look like
            // data loss, so only note that an already known holder is still there.
            earlier if occupancy.is_unreplicated => earlier.map(|earlier| {
                let again = HolderSighting::from_occupancy(occupancy, poll_interval, now)
                    .filter(|again| again.occupancy.shows_same_lock(&earlier.occupancy));
                let job_ends_by = again.map_or(earlier.job_ends_by, |again| again.job_ends_by);
                HolderSighting { job_ends_by: job_ends_by.max(earlier.job_ends_by), ..earlier }
            }),
            Some(earlier) if occupancy.occupant == Occupant::Nobody => Some(earlier),
            // The fencing counter has gone backwards, so Redis has loaded an old snapshot. The lock
            // in that snapshot belongs to a former holder and can expire at any moment, so keep
            // remembering the newer holder. The counter's states have a fixed width, so comparing
            // them as text is correct.
            Some(earlier)
                if occupancy.fence.is_some() && occupancy.fence < earlier.occupancy.fence =>
            {
                Some(HolderSighting {
                    job_ends_by: earlier.job_ends_by.min(now + LONGEST_DELAY),
                    ..earlier
                })
            }
            // A snapshot can show the same holders with less time left than they count on.
            Some(earlier) if earlier.may_be_same_holders(occupancy) => {
                self.first_delay_at = None;
                HolderSighting::from_occupancy(occupancy, poll_interval, now).map(|again| {
                    HolderSighting {
                        job_ends_by: again.job_ends_by.max(earlier.job_ends_by),
                        ..again
                    }
                })
            }
            _ => {
                if !matches!(occupancy.occupant, Occupant::Nobody | Occupant::Delay(_)) {
                    self.first_delay_at = None;
                }
                HolderSighting::from_occupancy(occupancy, poll_interval, now)
            }
        };
        if occupancy.occupant.is_delay() {
            self.observe_lock_delay(occupancy, now);
        }
    }

    fn observe_lock_delay(&mut self, delay: &Occupancy, now: BootTime) {
        // If another waiter is ahead of us, that waiter takes the lock when the delay ends. Redis
        // may forget the lock again before we have seen the new holder. So assume that a job may
        // run for one more lock delay after this delay ends.
        if delay.place.rank != QueueRank::At(1)
            && let Some(seen) = &mut self.sighting
        {
            let delay_ends = now + delay.expires_in.unwrap_or_default();
            seen.job_ends_by = seen.job_ends_by.max(delay_ends + LONGEST_DELAY);
        }
        let since = *self.first_delay_at.get_or_insert(now);
        self.forget_holder_no_later_than(since + MAX_TOTAL_LOCK_DELAY);
    }

    /// Notes that we have stored a lock delay of this `length`, so that we store the delay again if
    /// Redis forgets it too.
    pub(super) fn note_lock_delay_stored(&mut self, length: Duration, now: BootTime) {
        self.first_delay_at.get_or_insert(now);
        self.forget_holder_no_later_than(now + length);
    }

    fn forget_holder_no_later_than(&mut self, limit: BootTime) {
        if let Some(seen) = &mut self.sighting {
            seen.job_ends_by = seen.job_ends_by.min(limit);
        }
    }

    /// Forgets the remembered holder, so that no lock delay is stored for it. Call this when the
    /// holder's job is known to be over.
    pub(super) fn forget_holder(&mut self) {
        self.sighting = None;
    }

    /// The state of the fencing counter when we saw the holder.
    pub(super) fn last_seen_fencing_state(&self) -> Option<String> {
        self.sighting.as_ref()?.occupancy.fence.clone()
    }

    /// Returns the remembered holder, and the length that a lock delay beginning `now` needs to
    /// outlast the holder's job. Returns `None` if no holder is remembered or the job is already
    /// over.
    pub(super) fn needed_lock_delay(&self, now: BootTime) -> Option<(&Occupancy, Duration)> {
        let seen = self.sighting.as_ref().filter(|seen| now < seen.job_ends_by)?;
        Some((&seen.occupancy, seen.job_ends_by.saturating_duration_since(now).min(LONGEST_DELAY)))
    }
}

impl HolderSighting {
    /// Whether `occupancy` shows the same run again, or readers again. A refusal does not tell one
    /// group of readers from another.
    fn may_be_same_holders(&self, occupancy: &Occupancy) -> bool {
        match (&self.occupancy.occupant, &occupancy.occupant) {
            (Occupant::Run(earlier), Occupant::Run(later)) => earlier == later,
            (Occupant::Readers(_), Occupant::Readers(_)) => true,
            _ => false,
        }
    }

    fn from_occupancy(
        occupancy: &Occupancy,
        poll_interval: Duration,
        now: BootTime,
    ) -> Option<Self> {
        let (Some(left), Some(_)) = (occupancy.expires_in, &occupancy.fence) else { return None };
        // A holder renews before a third of its TTL has passed, so the full TTL is at most 3/2 of
        // the time left. The holder may also renew once more before our next attempt.
        let longest_lease = left * 3 / 2 + left.min(poll_interval);
        let job_time_left = match &occupancy.occupant {
            // A pause runs no job, so no lock delay is needed if Redis forgets the pause.
            occupant if occupant.is_pause() => return None,
            Occupant::Run(_) | Occupant::Readers(_) => longest_lease,
            // We cannot tell whether a step is running under an `acquire` lock, so assume that one
            // is. A step with a longer TTL may also start before our next attempt.
            Occupant::Acquire(_) => longest_lease.max(poll_interval + LONGEST_DELAY),
            Occupant::Delay(_) => left,
            Occupant::Nobody | Occupant::OtherTool | Occupant::Redisson | Occupant::Data(_) => {
                return None;
            }
        };
        Some(Self { occupancy: occupancy.clone(), job_ends_by: now + job_time_left })
    }
}

#[cfg(test)]
mod tests {
    use super::{BootTime, Duration, HolderMemory, Occupancy, Occupant, QueueRank};
    use crate::protocol::QueuePlace;
    use crate::stored::Holder;

    fn at(seconds: u64) -> BootTime {
        BootTime::from_nanos(0) + Duration::from_secs(seconds)
    }

    /// Each event is `TIME stored LENGTH`, or a refusal: `TIME OCCUPANT FENCE TTL`. We are first in
    /// the wait queue, except with the occupant `delay-2nd`. No replica has confirmed a refusal
    /// that ends with `?`. Returns the length of the delay after a loss at `lost_at`. All times are
    /// in seconds.
    fn delay_after(events: &str, lost_at: u64) -> Option<u64> {
        let mut memory = HolderMemory::default();
        for event in events.split(", ") {
            let words: Vec<_> = event.split(' ').collect();
            let number = |index: usize| words[index].parse().expect("a number");
            let occupant = match words[1] {
                "stored" => {
                    memory.note_lock_delay_stored(Duration::from_secs(number(2)), at(number(0)));
                    continue;
                }
                "run" => Occupant::Run(Holder::default()),
                "other-run" => Occupant::Run(Holder { pid: 2, ..Holder::default() }),
                "readers" => Occupant::Readers(Holder::default()),
                "acquire" => Occupant::Acquire(Holder::default()),
                "pause" => Occupant::Acquire(Holder { pause: true, ..Holder::default() }),
                "delay" | "delay-2nd" => Occupant::Delay(Holder::default()),
                _ => Occupant::Nobody,
            };
            let rank = QueueRank::At(if words[1] == "delay-2nd" { 2 } else { 1 });
            let occupancy = Occupancy {
                occupant,
                fence: Some(words[2].to_owned()).filter(|fence| fence != "-"),
                expires_in: Some(Duration::from_secs(number(3))),
                place: QueuePlace { rank, ..QueuePlace::NO_QUEUE },
                is_unreplicated: event.ends_with('?'),
                ..Occupancy::NOBODY
            };
            memory.observe_holder(&occupancy, Duration::from_secs(1), at(number(0)));
        }
        memory.needed_lock_delay(at(lost_at)).map(|(_, length)| length.as_secs())
    }

    #[track_caller]
    fn assert_delays(rows: &[(&str, u64, Option<u64>)]) {
        for (events, lost_at, expected) in rows {
            assert_eq!(delay_after(events, *lost_at), *expected, "{events}; lost at {lost_at}");
        }
    }

    #[test]
    fn the_delay_covers_the_lease_of_the_newest_holder_that_was_seen() {
        assert_delays(&[
            ("0 run 5 10", 1, Some(15)),
            ("0 run 5 10", 16, None),
            ("0 run 5 600", 100, Some(30)),
            ("0 run - 10", 1, None),
            ("0 run 5 10, 1 nobody - 0", 1, Some(15)),
            ("0 run 5 10, 1 acquire 6 600", 1, Some(30)),
            ("0 acquire 6 2", 11, Some(20)),
            ("0 run 5 10, 1 pause 6 600", 1, None),
            ("0 run 5 10, 1 other-run 6 2", 1, Some(4)),
            ("0 run 5 600, 1 run 4 2", 11, Some(20)),
        ]);
    }

    #[test]
    fn a_snapshot_with_less_time_left_does_not_shorten_the_delay_for_the_same_holders() {
        assert_delays(&[
            ("0 run 5 10, 1 run 6 2", 1, Some(15)),
            ("0 run 5 10, 1 run 6 2", 6, Some(10)),
            ("0 run 5 10, 1 run 4 3, 2 run 6 2", 6, Some(10)),
            ("0 run 5 10, 8 run 6 10", 9, Some(15)),
            ("0 run 5 10, 20 run 6 2", 21, Some(3)),
            ("0 readers 5 10, 1 readers 6 2", 6, Some(10)),
            ("0 run 5 10, 1 readers 6 2", 6, None),
        ]);
    }

    #[test]
    fn a_lock_delay_is_remembered_beyond_its_end_unless_we_are_the_next_holder() {
        assert_delays(&[
            ("0 delay 5 10", 1, Some(9)),
            ("0 delay 5 10", 11, None),
            ("0 delay-2nd 5 10", 11, Some(29)),
            ("0 delay-2nd 5 10", 40, None),
            ("0 run 6 6, 0 delay-2nd 5 10", 11, Some(29)),
        ]);
    }

    #[test]
    fn a_refusal_that_no_replica_has_confirmed_only_prolongs_a_known_holder() {
        assert_delays(&[
            ("0 run 5 10 ?", 1, None),
            ("0 run 5 10, 8 run 5 10 ?", 9, Some(15)),
            ("0 run 5 10, 8 run 5 2 ?", 9, Some(7)),
            ("0 run 5 10, 8 other-run 6 10 ?", 9, Some(7)),
        ]);
    }

    #[test]
    fn a_stored_delay_is_stored_again_for_the_rest_of_its_time() {
        assert_delays(&[
            ("0 run 5 600, 1 stored 30", 11, Some(20)),
            ("0 run 5 600, 1 stored 30", 31, None),
        ]);
    }

    #[test]
    fn delays_alone_are_remembered_for_a_minute_at_most() {
        assert_delays(&[
            ("0 delay-2nd 5 30, 25 delay-2nd 5 30, 50 delay-2nd 5 30", 55, Some(5)),
            ("0 run 5 600, 0 stored 30, 50 delay-2nd 5 30", 55, Some(5)),
            ("0 delay-2nd 5 30, 61 nobody - 0, 62 delay-2nd 5 30", 63, None),
            ("0 delay-2nd 5 30, 50 run 6 10, 55 delay-2nd 6 10", 65, Some(30)),
        ]);
    }
}
