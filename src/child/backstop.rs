//! When the wrapper takes over from a guard that is late in killing the job.

use crate::clock::BootTime;
use std::time::Duration;

/// A guard that is this late is killed, even if some of the job's processes are still alive.
const GUARD_HANG_TIMEOUT: Duration = Duration::from_secs(1);

/// Tracks how late the guard is in killing the job.
#[derive(Default)]
pub(super) struct Backstop {
    /// When we first saw the job alive past its deadline.
    overdue_since: Option<BootTime>,
}

/// What the wrapper has to do about the deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackstopStep {
    /// The deadline has not been reached.
    Nothing,
    /// The deadline has just passed: kill the leader and the processes found earlier.
    KillKnown,
    /// Leave the rest to the guard.
    Wait,
    /// The guard is late: kill everything below it, and then the guard.
    KillTree { guard_hangs: bool },
}

impl Backstop {
    /// Decides the next action. The guard gets `half_margin` to finish killing the job before the
    /// wrapper takes over.
    pub(super) fn next_step(
        &mut self,
        now: BootTime,
        deadline: BootTime,
        half_margin: Duration,
    ) -> BackstopStep {
        if now < deadline {
            self.overdue_since = None;
            return BackstopStep::Nothing;
        }
        match self.overdue_since {
            None => {
                self.overdue_since = Some(now);
                BackstopStep::KillKnown
            }
            // Count from when we noticed, not from the deadline: wrapper and guard may both have
            // just been resumed.
            Some(since) if now < since + half_margin => BackstopStep::Wait,
            Some(since) => {
                BackstopStep::KillTree { guard_hangs: now >= since + GUARD_HANG_TIMEOUT }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Backstop, BackstopStep};
    use crate::clock::BootTime;
    use std::time::Duration;

    #[test]
    fn the_guard_gets_time_from_when_the_wrapper_sees_the_deadline() {
        let at = |millis: u64| BootTime::from_nanos(millis * 1_000_000);
        let mut backstop = Backstop::default();
        let half_margin = Duration::from_millis(100);
        for (now, deadline, due) in [
            (900, 1000, BackstopStep::Nothing),
            // The lease was extended.
            (1000, 2000, BackstopStep::Nothing),
            // The wrapper was stopped for a while.
            (5000, 2000, BackstopStep::KillKnown),
            (5099, 2000, BackstopStep::Wait),
            (5100, 2000, BackstopStep::KillTree { guard_hangs: false }),
            (5999, 2000, BackstopStep::KillTree { guard_hangs: false }),
            (6000, 2000, BackstopStep::KillTree { guard_hangs: true }),
        ] {
            assert_eq!(backstop.next_step(at(now), at(deadline), half_margin), due, "{now}");
        }
    }
}
