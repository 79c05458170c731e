//! Clients that run jobs: writers, readers, runs with slots, and runs that are nested in each
//! other.

use std::time::Duration;

use super::call::{Call, Kind, Launch};
use super::{Context, KEYS, LONGEST_TTL, Mix, POOL, millis};
use crate::job::{JOB, NO_COUNTER};
use crate::support::program::current_exe;
use crate::support::rng::Rng;

/// The lease of a late writer. It is short, because the others must wait for its end.
const LATE_WRITERS_TTL: Duration = millis(300);

/// A run and the length of its job's own work.
pub(super) struct Run {
    pub(super) call: Call,
    pub(super) work: Duration,
}

impl Run {
    /// Plans a run that waits for ever.
    pub(super) fn plan(context: &Context, kind: Kind, key: &str, rng: &mut Rng) -> Self {
        let mut call = context.plan(kind, None, &[key], rng);
        // A reader can have no note, and is known by its pid.
        call.options.push(if kind == Kind::Reader {
            "--shared".into()
        } else {
            format!("--note={}", call.number)
        });
        match kind {
            Kind::Slots(slots) => call.options.push(format!("--slots={slots}")),
            Kind::LateWriter => {
                call.ttl = LATE_WRITERS_TTL;
                call.options.push("--on-lost=warn".into());
            }
            _ => {}
        }
        call.options.extend([format!("--ttl={}ms", call.ttl.as_millis()), "-v".into()]);
        let work = match rng.number(0..100) {
            0..60 => rng.number(0..10),
            60..90 => rng.number(10..100),
            90..98 => rng.number(100..300),
            // Long enough to need a renewal.
            _ => rng.number(800..1500),
        };
        Self { call, work: millis(work) }
    }

    /// Gives the run `--nonblock` or `--wait` in `percent` of 100 cases.
    fn limit_wait(mut self, percent: u64, rng: &mut Rng) -> Self {
        if rng.chance(percent) {
            let wait = format!("--wait={}ms", rng.number(50..4000));
            self.call.options.push(if rng.chance(30) { "--nonblock".into() } else { wait });
        }
        self
    }

    /// Lets a few jobs last longer than a short lease, so that they depend on their renewals.
    fn sometimes_long(mut self, rng: &mut Rng) -> Self {
        if rng.chance(1) {
            self.work = millis(LONGEST_TTL + 200);
        }
        self
    }
}

/// Executes the first of `runs`, whose job starts the second, and so on. `acquired` is the
/// `acquire` under whose token they run. Returns whether the first run has succeeded.
pub(super) fn execute(
    context: &Context,
    mut runs: Vec<Run>,
    acquired: Option<(&Call, &str)>,
    rng: &mut Rng,
) -> bool {
    let mut orders = Vec::new();
    let mut outer = acquired.map(|(call, _)| call.clone());
    for (depth, Run { call, work }) in runs.iter_mut().enumerate() {
        call.outer = outer.as_ref().map(|outer| outer.number);
        if depth > 0 {
            orders.push(context.program.clone());
            orders.extend(call.options.iter().cloned());
            orders.extend(["--".into(), current_exe(), JOB.into()]);
        }
        let key = &call.keys[0];
        let has_fencing_token =
            call.kind != Kind::Reader && outer.is_none_or(|outer| !outer.has_key(key));
        let counter = if has_fencing_token { key } else { NO_COUNTER };
        orders.extend([call.number.to_string(), work.as_millis().to_string(), counter.into()]);
        outer = Some(call.clone());
    }
    let held = acquired.map(|(_, token)| token.to_owned());
    let launch = Launch { orders, held, signal_chance: context.mix.signal_chance() };
    runs[0].call.execute(context, &launch, rng);
    let has_succeeded = runs[0].call.has_succeeded();
    for run in runs {
        context.record(run.call);
    }
    has_succeeded
}

/// Runs a writer or a reader of the first lock.
pub(super) fn compete(context: &Context, rng: &mut Rng) {
    let kind = match rng.number(0..100) {
        0..30 => Kind::Reader,
        30..48 if context.old.is_some() && context.mix == Mix::Contention => Kind::OldWriter,
        _ => Kind::Writer,
    };
    let mut run = Run::plan(context, kind, KEYS[0], rng);
    if context.mix == Mix::Queue {
        // A run at the end of a short wait takes a free lock out of turn, and would hide a wait
        // queue that is stuck.
        run.call.options.push("--wait=12s".into());
    } else {
        run = run.limit_wait(95, rng).sometimes_long(rng);
    }
    if !execute(context, vec![run], None, rng) {
        // Back off for a random time, as a real client would after a failure.
        context.rest(0..200, rng);
    }
}

/// Runs a job that outlives its lease, and then writes to its counter.
pub(super) fn write_late(context: &Context, rng: &mut Rng) {
    if context.rest(500..4000, rng) {
        let run = Run {
            work: 3 * LATE_WRITERS_TTL,
            ..Run::plan(context, Kind::LateWriter, KEYS[0], rng)
        };
        execute(context, vec![run], None, rng);
    }
}

/// Runs a job under one of the first two locks, which may start further runs.
pub(super) fn nest(context: &Context, rng: &mut Rng) {
    let key = rng.one_of(&KEYS[..2]);
    let run = plan_any(context, key, None, rng).limit_wait(50, rng).sometimes_long(rng);
    execute(context, with_nested(context, run, 50, rng), None, rng);
    context.rest(0..150, rng);
}

/// Runs a job in a slot, which may start further runs of the same lock.
pub(super) fn use_slot(context: &Context, rng: &mut Rng) {
    let mut run = plan_any(context, POOL, None, rng).limit_wait(50, rng).sometimes_long(rng);
    // The slots must often be full. A job in a slot that is seldom used must last until a pause
    // could overlook it.
    let is_rare = matches!(run.call.kind, Kind::Slots(4..));
    run.work += millis(if is_rare { rng.number(200..700) } else { rng.number(0..150) });
    execute(context, with_nested(context, run, 20, rng), None, rng);
    context.rest(0..100, rng);
}

/// Adds up to two nested runs, each with a chance of `percent`. Each has the lock of its outer run
/// or a later one.
pub(super) fn with_nested(context: &Context, run: Run, percent: u64, rng: &mut Rng) -> Vec<Run> {
    let mut runs = vec![run];
    while runs.len() < 3 && rng.chance(percent) {
        let Run { call: outer, work } = runs.last_mut().expect("the first run");
        // A pause must have a chance to begin between the two runs.
        *work += millis(rng.number(0..80));
        let key = rng.one_of(&KEYS[KEYS.iter().position(|key| outer.has_key(key)).unwrap_or(0)..]);
        let nested = plan_any(context, key, Some(outer), rng).limit_wait(20, rng);
        runs.push(nested);
    }
    runs
}

/// Plans a run of a kind that suits `key` and the outer run.
pub(super) fn plan_any(context: &Context, key: &str, outer: Option<&Call>, rng: &mut Rng) -> Run {
    let is_inside_reader =
        outer.is_some_and(|outer| outer.kind == Kind::Reader && outer.has_key(key));
    let kind = match (key, rng.number(0..100)) {
        (POOL, 0..60) => Kind::Slots(2),
        (POOL, 60..75) => Kind::Slots(3),
        (POOL, 75..90) => Kind::Slots(rng.number(4..16)),
        (POOL, _) => Kind::Writer,
        (_, share) if share < 25 || is_inside_reader => Kind::Reader,
        _ => Kind::Writer,
    };
    Run::plan(context, kind, key, rng)
}
