//! Settings from environment variables.

use std::fmt::Write as _;

use crate::fault::{FAULTS, Fault};
use crate::fixture::{Context, Plant};
use crate::plan::Plan;
use crate::roles;
use crate::scanner::Scanner;
use crate::support::program::{number, random_seed, text, under_test};
use crate::watch::Stalls;

/// The number of trials in a plain `cargo test`. They take less than a minute.
const DEFAULT_TRIALS: u64 = 20;

/// How many trials run in parallel.
const DEFAULT_JOBS: u64 = 4;

/// Which trials to run, and on which program.
pub(crate) struct Settings {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) jobs: u64,
    /// Print the timeline even if the trial passes. Set by `TRIAL`.
    pub(crate) verbose: bool,
    seed: u64,
    deck: Vec<Fault>,
    faults: Option<String>,
    plant: Plant,
    excuse_machine: bool,
    program: String,
}

impl Settings {
    /// Reads the environment. The error describes an invalid variable.
    pub(crate) fn read() -> Result<Self, String> {
        let seed = number("SEED")?.unwrap_or_else(random_seed);
        let trial = number("TRIAL")?;
        let count = number("N")?.unwrap_or(DEFAULT_TRIALS);
        let (first, last) = trial.map_or((1, count), |trial| (trial, trial));
        if first == 0 {
            return Err("TRIAL counts from 1".into());
        }
        let plant = match text("PLANT").as_deref() {
            None => Plant::Nothing,
            Some("no-guard") => Plant::NoGuard,
            Some("stray-signal") => Plant::StraySignal,
            Some("touched-key") => Plant::TouchedKey,
            Some(_) => {
                return Err("PLANT must be one of no-guard, stray-signal, touched-key".into());
            }
        };
        let excuse_machine = match text("EXCUSE").as_deref() {
            // A plain `cargo test` runs on any machine, and must not fail just because that is
            // busy.
            None => text("N").is_none() && trial.is_none(),
            Some("machine") => true,
            Some(_) => return Err("EXCUSE must be machine or unset".into()),
        };
        let faults = text("FAULT");
        let deck = deck(faults.as_deref(), plant)?;
        let program = under_test()?;
        let jobs = number("JOBS")?.unwrap_or(DEFAULT_JOBS).max(1);
        Ok(Self {
            first,
            last,
            jobs,
            verbose: trial.is_some(),
            seed,
            deck,
            faults,
            plant,
            excuse_machine,
            program,
        })
    }

    /// Trial `number`.
    pub(crate) fn plan(&self, number: u64) -> Plan {
        Plan::draw(self.seed, number, &self.deck)
    }

    /// What all trials share.
    pub(crate) fn context(&self) -> Context {
        Context {
            program: self.program.clone(),
            plant: self.plant,
            excuse_machine: self.excuse_machine,
            owner: roles::owner(),
            scanner: Scanner::start(&self.program),
            stalls: Stalls::start(),
        }
    }

    /// The first lines of the output.
    pub(crate) fn heading(&self) -> String {
        let count = self.last + 1 - self.first;
        let excuse_machine = if self.excuse_machine { ", EXCUSE=machine" } else { "" };
        format!(
            "binary {}\nSEED={}: {count} trials, {} at once{excuse_machine}",
            self.program, self.seed, self.jobs
        )
    }

    /// The command that repeats trial `number`.
    pub(crate) fn replay(&self, number: u64) -> String {
        let mut line = format!("SEED={} TRIAL={number}", self.seed);
        if let Some(faults) = &self.faults {
            let _ = write!(line, " FAULT={faults}");
        }
        if self.excuse_machine {
            line += " EXCUSE=machine";
        }
        for name in ["PLANT", "REDLOCK_RUN_BIN"] {
            if let Some(value) = text(name) {
                let _ = write!(line, " {name}={value}");
            }
        }
        line + " cargo test --test trials"
    }
}

fn deck(faults: Option<&str>, plant: Plant) -> Result<Vec<Fault>, String> {
    let find =
        |name: &str| FAULTS.iter().find(|(_, known)| *known == name).map(|(fault, _)| *fault);
    let mut deck = Vec::new();
    for name in faults.into_iter().flat_map(|names| names.split(',')) {
        deck.push(
            find(name)
                .ok_or_else(|| format!("FAULT={name} is unknown; choose from {}", names()))?,
        );
    }
    if deck.is_empty() {
        deck = FAULTS.map(|(fault, _)| fault).into();
    }
    deck.retain(|fault| plant != Plant::NoGuard || fault.needs_no_guard());
    if deck.is_empty() {
        Err("PLANT=no-guard leaves none of these faults".into())
    } else {
        Ok(deck)
    }
}

fn names() -> String {
    FAULTS.map(|(_, name)| name).join(", ")
}
