//! The events that a scenario is meant to reach. A rule about an event that never happens would
//! prove nothing.

use crate::Scenario;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Event {
    JobStopped,
    StepUnderKeptLock,
    TickCompleted,
    JoinDuringStop,
    FirstLoss,
    SecondLoss,
    ThirdLoss,
    DelayStored,
    DelayForAcquire,
    DelayLost,
    DelayReleased,
    SlowForALease,
    SlowNearTheEnd,
}

impl Event {
    /// The events that this many `seeds` of a scenario must reach. Rare events are expected only of
    /// long runs.
    pub(crate) fn expected(scenario: Scenario, seeds: usize) -> impl Iterator<Item = Self> {
        let with_fewest_seeds: &[_] = match scenario {
            Scenario::Faults => &[
                (Self::JobStopped, 100),
                (Self::StepUnderKeptLock, 100),
                (Self::TickCompleted, 100),
                (Self::JoinDuringStop, 10_000),
            ],
            Scenario::Loss => &[
                (Self::FirstLoss, 60),
                (Self::SecondLoss, 60),
                (Self::ThirdLoss, 60),
                (Self::DelayStored, 60),
                (Self::DelayReleased, 60),
                (Self::DelayLost, 300),
                (Self::DelayForAcquire, 300),
                (Self::JobStopped, 300),
                (Self::StepUnderKeptLock, 300),
            ],
            Scenario::Slow => &[(Self::SlowForALease, 60), (Self::SlowNearTheEnd, 60)],
        };
        with_fewest_seeds
            .iter()
            .filter(move |(_, fewest)| seeds >= *fewest)
            .map(|(event, _)| *event)
    }
}
