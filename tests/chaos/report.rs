//! The summary of all rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::round::Round;
use crate::servers::Topology;
use crate::verdict::{Section, Verdict, census};

/// How much of the timeline is printed before and after a violation.
const BEFORE: Duration = Duration::from_secs(2);
const AFTER: Duration = Duration::from_millis(100);

/// The totals of all rounds so far.
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) jobs: usize,
    /// The text of each violation.
    pub(crate) violations: Vec<String>,
    /// Each counter, by the kind of servers.
    rows: BTreeMap<(Section, String), BTreeMap<Topology, usize>>,
}

impl Report {
    /// Adds a round to the totals, and prints its violations.
    pub(crate) fn add(&mut self, round: &Round, verdict: &Verdict) {
        let (topology, mix) = (round.plan.topology, round.plan.mix.name());
        self.jobs += round.jobs.len();
        for (row, times) in &verdict.counts {
            *self.rows.entry(row.clone()).or_default().entry(topology).or_default() += times;
        }
        for violation in &verdict.violations {
            println!(
                "VIOLATION in round {} (SERVERS={} MIX={mix}): {}",
                round.number,
                topology.name(),
                violation.what
            );
            self.violations.push(violation.what.clone());
        }
        if let Some(first) = verdict.violations.first() {
            println!("{}", round.timeline(first.from - BEFORE, first.until + AFTER));
        }
    }

    /// The kinds of clients that have not succeeded in any round.
    pub(crate) fn missing_clients(&self) -> Vec<&'static str> {
        let has_succeeded = |name: &str| {
            self.rows
                .get(&(Section::Clients, name.into()))
                .is_some_and(|row| row.values().any(|times| *times > 0))
        };
        census::CLIENTS.iter().map(|(name, _)| *name).filter(|name| !has_succeeded(name)).collect()
    }

    /// Prints the table and the totals.
    pub(crate) fn show(&self) {
        let columns: BTreeSet<Topology> =
            self.rows.values().flat_map(BTreeMap::keys).copied().collect();
        let line = |what: &str, cells: Vec<String>| {
            let cells: Vec<String> = cells.iter().map(|cell| format!("{cell:>9}")).collect();
            println!("{what:<70}{}", cells.concat());
        };
        let mut last_section = None;
        for ((section, what), times) in
            self.rows.iter().filter(|(_, row)| row.values().any(|times| *times > 0))
        {
            if last_section.replace(section) != Some(section) {
                line(section.title(), columns.iter().map(|column| column.name()).collect());
            }
            let cell = |column| times.get(column).copied().unwrap_or(0).to_string();
            line(&format!("  {what}"), columns.iter().map(cell).collect());
        }
        println!("{} jobs, {} violations", self.jobs, self.violations.len());
    }
}
