//! The summary of all trials.

use std::collections::BTreeMap;

use crate::fault::Fault;
use crate::moment::Span;
use crate::verdict::{Cause, Margin, Verdict};

/// The totals of all trials so far.
#[derive(Default)]
pub(crate) struct Report {
    rows: BTreeMap<Fault, Row>,
    worst: Option<(Span, u64)>,
    /// Trials in which a process lived too long, by cause: SIGKILL was pending, or the machine
    /// stalled.
    kill_pending: u64,
    stalled: u64,
    /// Trials that have no verdict.
    pub(crate) setup_failures: u64,
}

#[derive(Default)]
struct Row {
    trials: u64,
    violations: u64,
    uncertain: u64,
    /// The fault came before the job, which then never started.
    without_job: u64,
    worst: Option<Margin>,
}

impl Report {
    /// Counts a verdict.
    pub(crate) fn add(&mut self, number: u64, verdict: &Verdict) {
        let row = self.rows.entry(verdict.fault).or_default();
        row.trials += 1;
        row.violations += u64::from(!verdict.violations.is_empty());
        row.uncertain += u64::from(verdict.violations.is_empty() && !verdict.uncertain.is_empty());
        self.kill_pending += u64::from(verdict.cause == Some(Cause::KillPending));
        self.stalled += u64::from(verdict.cause == Some(Cause::Stalled));
        row.without_job += u64::from(!verdict.had_job);
        let Some(margin) = verdict.margin else { return };
        // Trials of one fault can have different kinds of deadline. Prefer margins to the end of a
        // lease.
        let rank = |margin: Margin| (!margin.to_lease_end, margin.at_least);
        if row.worst.is_none_or(|worst| rank(margin) < rank(worst)) {
            row.worst = Some(margin);
        }
        if margin.to_lease_end && self.worst.is_none_or(|(worst, _)| margin.at_least < worst) {
            self.worst = Some((margin.at_least, number));
        }
    }

    /// How many trials there are so far.
    pub(crate) fn trials(&self) -> u64 {
        self.rows.values().map(|row| row.trials).sum()
    }

    /// How many of them broke a rule.
    pub(crate) fn violations(&self) -> u64 {
        self.rows.values().map(|row| row.violations).sum()
    }

    /// Prints the table and the totals.
    pub(crate) fn show(&self) {
        println!("fault           trials  no job  violations  uncertain  worst margin");
        for (fault, row) in &self.rows {
            let worst = row.worst.map_or_else(|| "-".to_owned(), show_margin);
            let Row { trials, without_job, violations, uncertain, .. } = row;
            println!(
                "{:<14}{trials:>8}{without_job:>8}{violations:>12}{uncertain:>11}  {worst}",
                fault.name()
            );
        }
        let uncertain: u64 = self.rows.values().map(|row| row.uncertain).sum();
        let (trials, violations, setup_failures) =
            (self.trials(), self.violations(), self.setup_failures);
        println!(
            "{trials} trials, {violations} violations, {uncertain} uncertain, {setup_failures} without a verdict"
        );
        if self.kill_pending + self.stalled > 0 {
            println!(
                "of these, {} alive with SIGKILL pending, {} while the machine stalled",
                self.kill_pending, self.stalled
            );
        }
        if let Some((worst, number)) = self.worst {
            println!("worst margin to the end of a lease: {worst} (trial {number})");
        }
    }
}

fn show_margin(margin: Margin) -> String {
    let to =
        if margin.to_lease_end { "" } else { " (to a deadline other than the end of a lease)" };
    format!("{}{to}", margin.at_least)
}
