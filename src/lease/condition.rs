//! What must be true, besides a free lock, for a run to start.

use super::{Period, SideKey};
use std::time::SystemTime;

/// A run has one at most. Each is checked by a function in `conditions.lua`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// `--once-per`: no run has completed this tick.
    OncePer(Period),
    /// `--newest`: no run with a larger number has started.
    Newest(u64),
}

impl Condition {
    /// Where Redis keeps what the condition is checked against.
    pub const fn side_key(self) -> SideKey {
        match self {
            Self::OncePer(_) => SideKey::Tick,
            Self::Newest(_) => SideKey::Newest,
        }
    }

    /// The shortest time between two ticks, if the run is for a tick.
    pub const fn period(self) -> Option<Period> {
        if let Self::OncePer(period) = self { Some(period) } else { None }
    }

    /// For the run of a tick that got its lock at `began`: when it is overdue unless it has ended.
    pub fn must_end_by(self, began: SystemTime) -> Option<SystemTime> {
        self.period().and_then(|period| began.checked_add(period.length() + period.apart()))
    }

    pub const fn newest(self) -> Option<u64> {
        if let Self::Newest(number) = self { Some(number) } else { None }
    }
}
