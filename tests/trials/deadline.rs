//! The deadline by which a job must be dead.

use std::time::Duration;

use crate::moment::Moment;
use crate::plan::Plan;
use crate::progress::Progress;

/// Allows for Redis expiring a key up to 1 ms late, and for the error in measuring the wall clock.
const LEASE_ROUNDING: Duration = Duration::from_millis(2);

/// Allows for scheduling delays when the deadline is not the end of a lease.
pub(crate) const SLACK: Duration = Duration::from_millis(150);

pub(crate) struct Deadline {
    pub(crate) what: &'static str,
    /// A process that is alive after this is a violation.
    pub(crate) certain: Moment,
    /// The reported margin is measured to this time.
    pub(crate) nominal: Moment,
    /// When the program could begin to end the job. Only stalls after this can excuse a delay.
    pub(crate) stalls_count_from: Moment,
    pub(crate) is_lease_end: bool,
}

impl Deadline {
    /// The deadline that applies to this trial.
    pub(crate) fn of(plan: &Plan, progress: &Progress, lease_end: Option<Moment>) -> Option<Self> {
        if let Some(broken_by) = progress.broken_by {
            // TERM by the next renewal, KILL after the grace at the latest.
            let grace = if plan.job.ends_at_term() { Duration::ZERO } else { plan.grace() };
            let nominal = broken_by + plan.renewal() + grace + SLACK;
            let what = "the deadline for a stolen or deleted lock";
            return Some(Self {
                what,
                certain: nominal,
                nominal,
                stalls_count_from: broken_by,
                is_lease_end: false,
            });
        }
        if let (true, Some(resumed_by)) = (progress.both_were_stopped, progress.resumed_by) {
            return Some(Self::after_resuming(resumed_by, SLACK));
        }
        let nominal = lease_end?;
        let expired = nominal + LEASE_ROUNDING;
        let kill_is_due = nominal - plan.margin();
        // A KILL that was overdue when both were resumed gets its usual margin, counted from then.
        // That does not excuse releasing the lock before the job is dead.
        if let Some(resumed_by) = progress.resumed_by
            && progress.both_stopped_until > Some(kill_is_due)
            && progress.taken_by.is_none_or(|taken| taken + LEASE_ROUNDING >= nominal)
        {
            return Some(Self::after_resuming(resumed_by, plan.margin() + LEASE_ROUNDING));
        }
        let deadline = Self {
            what: "the lease's end",
            certain: expired,
            nominal,
            stalls_count_from: kill_is_due,
            is_lease_end: true,
        };
        // If the lock was released and taken before the lease expired, that earlier time is the
        // deadline.
        Some(match progress.taken_by {
            Some(taken) if taken < expired => {
                Self { what: "another client had the lock", certain: taken, ..deadline }
            }
            _ => deadline,
        })
    }

    fn after_resuming(resumed_by: Moment, allowance: Duration) -> Self {
        let nominal = resumed_by + allowance;
        Self {
            what: "the deadline for a resumed run",
            certain: nominal,
            nominal,
            stalls_count_from: resumed_by,
            is_lease_end: false,
        }
    }
}
