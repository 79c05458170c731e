//! The summary of all rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::round::Round;
use crate::verdict::Verdict;

/// How much of the timeline is printed before and after a violation.
const BEFORE: Duration = Duration::from_secs(2);
const AFTER: Duration = Duration::from_millis(100);

/// The totals of all rounds so far.
#[derive(Default)]
pub(crate) struct Report {
    pub(crate) jobs: u64,
    pub(crate) violations: usize,
    /// Each counter, by number of nodes.
    rows: BTreeMap<String, BTreeMap<usize, usize>>,
}

impl Report {
    /// Adds a round to the totals, and prints its violations.
    pub(crate) fn add(&mut self, round: &Round, verdict: &Verdict) {
        let size = round.nodes.len();
        self.jobs += round.jobs.len() as u64;
        self.violations += verdict.violations.len();
        for (what, times) in &verdict.counts {
            *self.rows.entry(what.clone()).or_default().entry(size).or_default() += times;
        }
        for violation in &verdict.violations {
            println!("VIOLATION with {size} nodes: {}", violation.what);
        }
        if let Some(first) = verdict.violations.first() {
            println!("{}", round.timeline(first.from - BEFORE, first.until + AFTER));
        }
    }

    /// Prints the table and the totals.
    pub(crate) fn show(&self) {
        let sizes: BTreeSet<usize> = self.rows.values().flat_map(BTreeMap::keys).copied().collect();
        let line = |what: &str, numbers: Vec<usize>| {
            let numbers: Vec<String> = numbers.iter().map(|number| format!("{number:>8}")).collect();
            println!("{what:<50}{}", numbers.concat());
        };
        line("nodes", sizes.iter().copied().collect());
        for (what, times) in &self.rows {
            line(what, sizes.iter().map(|size| times.get(size).copied().unwrap_or(0)).collect());
        }
        println!("{} jobs, {} violations", self.jobs, self.violations);
    }
}
