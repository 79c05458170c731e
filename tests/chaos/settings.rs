//! Settings from environment variables, and the rounds that they select.

use std::time::Duration;

use crate::clients::Mix::{self, CalmFleet, Contention, Fleet, Queue};
use crate::servers::Topology::{self, Cluster, Nodes, Sentinel};
use crate::support::program::{number, random_seed, text, under_test};

/// The servers and the clients of a round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) topology: Topology,
    pub(crate) mix: Mix,
}

/// The rounds, in the order in which they are played and repeated.
const PLANS: [(Topology, Mix); 18] = [
    (Cluster, Fleet),
    (Sentinel, Fleet),
    (Nodes(3), Fleet),
    (Nodes(1), CalmFleet),
    (Nodes(5), Contention),
    (Nodes(1), Queue),
    (Nodes(3), Contention),
    (Nodes(1), Fleet),
    (Nodes(3), CalmFleet),
    (Sentinel, Contention),
    (Nodes(5), Fleet),
    (Nodes(3), Queue),
    (Cluster, Contention),
    (Nodes(1), Contention),
    (Cluster, CalmFleet),
    (Nodes(5), Queue),
    (Sentinel, CalmFleet),
    (Nodes(5), CalmFleet),
];

/// So many rounds are always played. The first ones of [`PLANS`] have every kind of servers and
/// every mix of clients.
const FEWEST_ROUNDS: usize = 8;

/// Which rounds to play, and on which program.
pub(crate) struct Settings {
    pub(crate) plans: Vec<Plan>,
    /// Rounds are repeated until this many jobs have run, and this time has passed.
    pub(crate) jobs: usize,
    pub(crate) time: Duration,
    /// So many rounds are played at the same time.
    pub(crate) parallel: u64,
    pub(crate) seed: u64,
    /// The only fault to inject.
    pub(crate) fault: Option<String>,
    /// End after the first round with a violation whose text contains this.
    pub(crate) until: Option<String>,
    /// Print the timeline of every round.
    pub(crate) verbose: bool,
    pub(crate) program: String,
    /// A released program that takes part.
    pub(crate) old: Option<String>,
}

impl Settings {
    /// Reads the environment. The error describes an invalid variable.
    pub(crate) fn read() -> Result<Self, String> {
        let (servers, mix, fault) = (text("SERVERS"), text("MIX"), text("FAULT"));
        let is_wanted = |plan: &Plan| {
            servers.as_ref().is_none_or(|name| *name == plan.topology.name())
                && mix.as_ref().is_none_or(|name| name == plan.mix.name())
                && fault.as_ref().is_none_or(|name| plan.topology.can_have(plan.mix, name))
        };
        let plans: Vec<Plan> = PLANS
            .map(|(topology, mix)| Plan { topology, mix })
            .into_iter()
            .filter(is_wanted)
            .collect();
        if plans.is_empty() {
            return Err(
                "no round has these SERVERS, MIX and FAULT; tests/chaos/main.rs lists their values"
                    .into(),
            );
        }
        let old = text("OLD")
            .map(|old| std::fs::canonicalize(&old).map_err(|error| format!("OLD: {old}: {error}")));
        Ok(Self {
            plans,
            jobs: usize::try_from(number("N")?.unwrap_or(0)).unwrap_or(usize::MAX),
            time: Duration::from_secs(number("TIME")?.unwrap_or(0)),
            parallel: number("PARALLEL")?.unwrap_or(3),
            seed: number("SEED")?.unwrap_or_else(random_seed),
            fault,
            until: text("UNTIL"),
            verbose: text("STORY").is_some(),
            program: under_test()?,
            old: old.transpose()?.map(|old| old.to_string_lossy().into_owned()),
        })
    }

    pub(crate) fn fewest_rounds(&self) -> usize {
        self.plans.len().min(FEWEST_ROUNDS)
    }

    /// Whether no variable has narrowed the choice of rounds.
    pub(crate) fn has_all_plans(&self) -> bool {
        self.plans.len() == PLANS.len()
    }
}
