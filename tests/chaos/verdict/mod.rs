//! The verdict on a round. It relies on the jobs' log, on exit codes and on Redis.

pub(crate) mod census;
mod endings;
mod exclusion;
mod holds;
pub(crate) mod idle;
mod leftovers;
mod pauses;
mod steps;
mod ticks;

use std::time::Duration;

use crate::moment::Moment;
use crate::round::{Round, stalled};
use crate::servers::Outage;

/// A machine must stall for at least this long before a server counts as dead.
const STALL_FOR_FAILOVER: Duration = Duration::from_millis(500);

/// The result of a round.
#[derive(Default)]
pub(crate) struct Verdict {
    pub(crate) violations: Vec<Violation>,
    /// Counters for the report.
    pub(crate) counts: Vec<((Section, String), usize)>,
}

/// A rule that was broken, and when.
pub(crate) struct Violation {
    pub(crate) what: String,
    pub(crate) from: Moment,
    pub(crate) until: Moment,
}

/// The parts of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Section {
    Rounds,
    Faults,
    Clients,
    Endings,
    Checks,
    Excuses,
}

impl Section {
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Rounds => "Rounds",
            Self::Faults => "Faults",
            Self::Clients => "Clients that succeeded",
            Self::Endings => "How calls ended",
            Self::Checks => "Situations that were checked",
            Self::Excuses => "Excused",
        }
    }
}

/// Why an exception to a rule is no violation, or `None` if it is one.
type Excuse = Option<&'static str>;

impl Verdict {
    /// Judges a round.
    pub(crate) fn on(round: &Round) -> Self {
        let mut verdict = Self::default();
        let holds = holds::of(round);
        census::take(&mut verdict, round);
        exclusion::judge(&mut verdict, round, &holds);
        pauses::judge(&mut verdict, round, &holds);
        steps::judge(&mut verdict, round);
        ticks::judge(&mut verdict, round);
        endings::judge(&mut verdict, round, &holds);
        idle::judge(&mut verdict, round);
        leftovers::judge(&mut verdict, round);
        verdict
    }

    fn count(&mut self, section: Section, what: impl Into<String>, times: usize) {
        self.counts.push(((section, what.into()), times));
    }

    /// Records an exception to `rule`. It is a violation unless there is an excuse. `details` says
    /// who broke the rule.
    fn object(
        &mut self,
        rule: &str,
        excuse: Excuse,
        (from, until): (Moment, Moment),
        details: &str,
    ) {
        match excuse {
            Some(excuse) => self.count(Section::Excuses, format!("{rule}: {excuse}"), 1),
            None => {
                self.violations.push(Violation { what: format!("{rule}: {details}"), from, until });
            }
        }
    }
}

fn outages_during(round: &Round, from: Moment, until: Moment) -> impl Iterator<Item = &Outage> {
    round.outages.iter().filter(move |outage| outage.from < until && from < outage.until)
}

/// An overloaded machine can make a replica count as dead, and then have it promoted with old data.
/// docs/redis/high-availability.md says that this loses locks. The test's own faults never do that.
fn unplanned_failover(round: &Round) -> Excuse {
    let (all, planned) = round.servers.failovers();
    (all > planned && stalled(round.began, Moment::now()) > STALL_FOR_FAILOVER)
        .then_some("overload caused a failover")
}
