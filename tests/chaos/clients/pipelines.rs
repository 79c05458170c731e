//! A client that acts as a CI job: `acquire --keep-alive`, steps with `--token`, and `release`.

use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal::SIGKILL;

use super::call::{Call, Kind, Launch};
use super::operators::{EXPIRY_MARGIN, SLOTS_OF_ACQUIRE, expiry, undo};
use super::{Context, KEYS, LONGEST_TTL, millis, runs};
use crate::moment::Moment;
use crate::support::proc;
use crate::support::rng::Rng;

/// The `--ttl` of `acquire`, in leases.
const LEASES: u32 = 3;

/// Holds one lock or slot over some steps. Some jobs die before their release, and some run a step
/// after it.
pub(super) fn run_job(context: &Context, rng: &mut Rng) {
    if !context.rest(100..900, rng) {
        return;
    }
    let key = rng.one_of(&KEYS);
    let mut call = context.plan(Kind::Acquire, Some("acquire"), &[key], rng);
    call.options.extend(call.acquires_any_slot().then(|| format!("--slots={SLOTS_OF_ACQUIRE}")));
    call.options.extend([
        "--keep-alive".into(),
        format!("--ttl={}ms", (LEASES * call.ttl).as_millis()),
        format!("--note={}", call.number),
        rng.one_of(&["--nonblock", "--wait=1s", "--wait=10m", "--wait=10m"]).into(),
    ]);
    let launch = Launch { signal_chance: context.mix.signal_chance(), ..Launch::default() };
    let token = call.execute(context, &launch, rng);
    if call.has_succeeded() {
        run_steps(context, &mut call, &token, rng);
        if context.mix.has_outages() && rng.chance(15) {
            call.signal = Some(SIGKILL);
        } else {
            undo(context, Kind::Release, &[key], Some((call.number, &token)), rng);
            if rng.chance(30) {
                run_step(context, &call, &token, rng);
            }
        }
    }
    // As a runner does at the end of a job.
    for process in proc::with_environment(&call.mark(&context.dir).join("=")) {
        process.signal(SIGKILL);
    }
    context.record(call);
}

/// Notes until when the lock was held for certain: during its first lease, and until a step that
/// has run under it.
fn run_steps(context: &Context, acquire: &mut Call, token: &str, rng: &mut Rng) {
    let end_of_first_lease = expiry(token) - (LEASES - 1) * acquire.ttl - EXPIRY_MARGIN;
    let mut confirmed = acquire.from;
    for _ in 0..rng.number(1..3) {
        // In a long gap, only the background process keeps the lock.
        let is_long =
            context.mix.has_outages() && context.end.left() > Duration::ZERO && rng.chance(12);
        thread::sleep(millis(if is_long { LONGEST_TTL + 200 } else { rng.number(0..100) }));
        let began = Moment::now();
        if run_step(context, acquire, token, rng) {
            confirmed = began;
        }
    }
    acquire.held_until = Some(Moment::now().min(end_of_first_lease).max(confirmed));
}

/// Returns whether the step has succeeded.
fn run_step(context: &Context, acquire: &Call, token: &str, rng: &mut Rng) -> bool {
    let mut run = runs::plan_any(context, &acquire.keys[0], Some(acquire), rng);
    run.call.options.push(format!("--token={token}"));
    runs::execute(context, vec![run], Some((acquire, token)), rng)
}
