//! The servers' clocks. The clients' clocks show the true time.

use crate::kernel::BOOTED;
use crate::random::{below, millis, one_of};
use redlock_run::clock::BootTime;
use std::time::Duration;

/// The manual asks that clocks run at the same speed within 1 %.
const MAX_DRIFT_PPM: i64 = 10_000;

#[derive(Debug)]
pub(super) struct Clock {
    /// How far the clock is ahead at first.
    lead: Duration,
    /// By how many millionths the clock runs fast. It is negative for a slow clock.
    drift_ppm: i64,
}

impl Clock {
    pub(super) fn steady() -> Self {
        Self { lead: millis(0.1, 3000.0), drift_ppm: 0 }
    }

    /// Most of these clocks run at one of the limits, where a wrong allowance shows first.
    pub(super) fn drifting() -> Self {
        let between = below(2 * MAX_DRIFT_PPM as usize) as i64 - MAX_DRIFT_PPM;
        Self { drift_ppm: one_of(&[MAX_DRIFT_PPM, -MAX_DRIFT_PPM, between]), ..Self::steady() }
    }

    /// The time since 1970 that the clock shows at `time`.
    pub(super) fn reading_at(&self, time: BootTime) -> Duration {
        let nanos = time.nanos_since_boot() as i64;
        let counted = nanos + nanos * self.drift_ppm / 1_000_000;
        BOOTED + self.lead + Duration::from_nanos(counted as u64)
    }
}
