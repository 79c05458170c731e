//! Settings from environment variables.

use crate::faults::{FAULTS, FORGETFUL, Fault, Kind};
use crate::support::program::{number, random_seed, text, under_test};

/// The numbers of nodes. Their rounds run in parallel.
const SIZES: [u64; 3] = [1, 3, 5];

/// Which rounds to play, and on which program.
pub(crate) struct Settings {
    /// Rounds repeat until this many jobs have run.
    pub(crate) jobs: u64,
    pub(crate) sizes: Vec<u64>,
    pub(crate) seed: u64,
    pub(crate) faults: Vec<Fault>,
    /// Print the timeline of every round.
    pub(crate) verbose: bool,
    pub(crate) program: String,
    /// A released program that takes part.
    pub(crate) old: Option<String>,
}

impl Settings {
    /// Reads the environment. The error describes an invalid variable.
    pub(crate) fn read() -> Result<Self, String> {
        let wanted = text("FAULT");
        let faults: Vec<Fault> = match text("PLANT").as_deref() {
            None => FAULTS
                .into_iter()
                .filter(|fault| wanted.as_ref().is_none_or(|name| name == fault.name))
                .collect(),
            Some("forgetful") => vec![FORGETFUL],
            Some(_) => return Err("PLANT must be forgetful or unset".into()),
        };
        if faults.is_empty() {
            return Err(format!("FAULT must be one of {}", FAULTS.map(|fault| fault.name).join(", ")));
        }
        let old = text("OLD");
        if old.as_ref().is_some_and(|old| !std::path::Path::new(old).is_file()) {
            return Err("OLD must be the path of a program".into());
        }
        Ok(Self {
            jobs: number("N")?.unwrap_or(0),
            sizes: number("NODES")?.map_or(SIZES.into(), |size| vec![size.max(1)]),
            seed: number("SEED")?.unwrap_or_else(random_seed),
            faults,
            verbose: text("STORY").is_some(),
            program: under_test()?,
            old,
        })
    }

    /// Whether no node fails in round `number`.
    pub(crate) fn is_calm(&self, number: u64) -> bool {
        self.faults.iter().all(|fault| fault.kind == Kind::LineLoss)
            || self.faults.len() == FAULTS.len() && number % 4 == 1
    }
}
