//! Monitoring tells the truth: after each step of a random history, `status` agrees with what the
//! jobs have logged. A history is that of an hourly job (`step`, `model`), of a nightly job, or of
//! a daemon.
//!
//! `REDLOCK_TRIALS=300` is the long run; add `--nocapture` to see how often each kind of end
//! occurred. A failure names its history, which `REDLOCK_HISTORY=N` repeats alone. `SEED` gives
//! other histories. Without the call of `record_start` in `src/run/mod.rs` the test must fail.

mod daemon;
mod model;
mod nightly;
mod step;

use std::collections::BTreeMap;
use std::sync::Mutex;

use super::fleet::Fleet;
use crate::support::rng::Rng;
use crate::support::{in_parallel, trials};
use model::Truth;
use step::{Fate, Step};

fn variable(name: &str) -> Option<u32> {
    std::env::var(name).ok().map(|number| number.parse().expect("a number"))
}

#[test]
fn monitoring_agrees_with_the_jobs_own_log() {
    let (seed, only) = (variable("SEED").unwrap_or(1), variable("REDLOCK_HISTORY"));
    let (count, fates) = (only.map_or_else(|| trials(12), |_| 1), Mutex::new(BTreeMap::new()));
    // Ten at a time, since a history mostly waits.
    in_parallel(2, |odd| {
        in_parallel((count + 1 - odd) / 2, |pair| {
            for event in history(seed, only.unwrap_or(pair * 2 + odd)) {
                *fates.lock().expect("no panic").entry(event).or_insert(0) += 1;
            }
        });
    });
    let fates = fates.into_inner().expect("no panic");
    println!(
        "{count} histories, {} steps, no disagreement: {fates:#?}",
        fates.values().sum::<u32>()
    );
    assert!(
        count < 300
            || Fate::ALL.iter().all(|fate| fates.contains_key(&format!("hourly: {fate:?}")))
    );
    assert!(count < 300 || fates.values().all(|times| *times >= 30));
}

/// Returns a name for each step. Four numbers in a row are of one kind.
fn history(seed: u32, number: u32) -> Vec<String> {
    let history = match number / 4 % 3 {
        0 => return hourly(seed, number).iter().map(|fate| format!("hourly: {fate:?}")).collect(),
        1 => nightly::history,
        _ => daemon::history,
    };
    let fleet = Fleet::new(if number.is_multiple_of(2) { 1 } else { 3 });
    history(
        &fleet,
        &mut Rng::new(seed.into(), number.into()),
        format!("SEED={seed} REDLOCK_HISTORY={number}"),
    )
}

/// Each step is an hour of a job that runs hourly. The histories take turns: one node or three,
/// with ticks or without.
fn hourly(seed: u32, number: u32) -> Vec<Fate> {
    let mut random = Rng::new(seed.into(), number.into());
    let (nodes, has_ticks) =
        (if number.is_multiple_of(2) { 1 } else { 3 }, number % 4 < 2 || random.chance(25));
    let fleet = Fleet::new(nodes);
    let mut truth = Truth::new(format!("SEED={seed} REDLOCK_HISTORY={number}"), has_ticks);
    let steps = (0..10).map(|hour| {
        let step = Step::draw(&mut random, hour, nodes, has_ticks);
        step.take(&fleet, &mut truth);
        fleet.pass(20);
        // A majority knows all that matters.
        let missing = (nodes > 1 && random.chance(30)).then(|| random.one_of(&[0, 1, 2]));
        fleet.without(missing, || truth.compare(&fleet));
        fleet.pass(40);
        step.fate
    });
    steps.collect()
}
