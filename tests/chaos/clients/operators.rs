//! Clients that use the subcommands: `acquire` and `release`, `pause` and `resume`, and `stop`.

use std::thread;
use std::time::Duration;

use super::call::{Kind, Launch};
use super::{Context, KEYS, Mix, POOL, millis, runs};
use crate::moment::{Moment, WallClock};
use crate::servers::Addresses;
use crate::support::rng::Rng;

/// The client stops relying on the locks of `acquire` this long before they expire, as a run would.
pub(super) const EXPIRY_MARGIN: Duration = millis(100);

/// The length of a pause on servers with replicas. The verdict counts it from before the wait,
/// which a failover prolongs.
const PAUSE_OVER_FAILOVER: Duration = millis(9000);

/// How often a client tries `release` or `resume`.
const TRIES: usize = 5;

/// The `--slots` of an `acquire` that takes any free slot.
pub(crate) const SLOTS_OF_ACQUIRE: u64 = 3;

/// Takes one or several locks or a slot, works for a while, perhaps with a run under the token, and
/// releases the locks.
pub(super) fn acquire(context: &Context, rng: &mut Rng) {
    if !context.rest(100..700, rng) {
        return;
    }
    let keys = rng.one_of(&[
        &KEYS[..1],
        &KEYS[..2],
        &KEYS[..2],
        &KEYS[1..],
        &KEYS,
        &[KEYS[0], POOL],
        &[POOL],
        &[POOL],
    ]);
    let mut call = context.plan(Kind::Acquire, Some("acquire"), keys, rng);
    call.options.extend(call.acquires_any_slot().then(|| format!("--slots={SLOTS_OF_ACQUIRE}")));
    let wait = rng.one_of(&["--nonblock", "--wait=1s", "--wait=10m", "--wait=10m"]);
    call.options.extend([
        format!("--ttl={}ms", call.ttl.as_millis()),
        format!("--note={}", call.number),
        wait.into(),
    ]);
    let launch = Launch { signal_chance: context.mix.signal_chance(), ..Launch::default() };
    let token = call.execute(context, &launch, rng);
    if call.has_succeeded() {
        thread::sleep(millis(rng.number(0..100)));
        // Only a job under the token tells the verdict which slot this is.
        if call.acquires_any_slot() || rng.chance(50) {
            let run = runs::plan_any(context, keys[0], Some(&call), rng);
            runs::execute(context, vec![run], Some((&call, &token)), rng);
        }
        call.held_until = Some(Moment::now().min(expiry(&token) - EXPIRY_MARGIN));
        undo(context, Kind::Release, keys, Some((call.number, &token)), rng);
    }
    context.record(call);
}

/// The token of `acquire` ends with the time at which its locks expire.
pub(super) fn expiry(token: &str) -> Moment {
    let digits = token.rsplit('-').next().unwrap_or_default();
    WallClock::read().moment(i64::from_str_radix(digits, 16).expect("the token of acquire"))
}

/// Pauses some locks for a while.
pub(super) fn pause(context: &Context, rng: &mut Rng) {
    if !context.rest(300..2000, rng) {
        return;
    }
    // The locks are adjacent in the order of nesting. Otherwise a job that the pause waits for
    // could wait for a lock in between, whose holder needs a paused one. The documentation says
    // that such a pause gives up.
    let keys = rng.one_of(&[
        &KEYS[..1],
        &KEYS[2..],
        &KEYS[2..],
        &KEYS[..2],
        &KEYS[..2],
        &KEYS[1..],
        &KEYS,
    ]);
    let mut call = context.plan(Kind::Pause, Some("pause"), keys, rng);
    let expires = rng.chance(15);
    if expires {
        call.ttl = millis(1000);
    } else if context.mix == Mix::Fleet && !matches!(context.addresses, Addresses::Nodes(_)) {
        call.ttl = PAUSE_OVER_FAILOVER;
    }
    call.options.push(format!("--for={}ms", call.ttl.as_millis()));
    if rng.chance(15) {
        call.options.push(format!("--wait={}ms", rng.number(50..500)));
    }
    call.execute(
        context,
        &Launch { signal_chance: context.mix.signal_chance(), ..Launch::default() },
        rng,
    );
    // Two complete pauses of one lock last for the longer of their times, and so does a pause that
    // fails after it has completed a part of its locks. So where that time is long, every pause is
    // followed by `resume`.
    let is_resumed = call.has_succeeded() && !expires
        || call.ttl >= PAUSE_OVER_FAILOVER
        || context.mix == Mix::CalmFleet;
    let length = if expires { call.ttl } else { millis(rng.number(50..400)) };
    let has_succeeded = call.has_succeeded();
    context.record(call);
    if has_succeeded {
        thread::sleep(length);
    }
    if is_resumed {
        undo(context, Kind::Resume, keys, None, rng);
    }
}

/// Calls `release` or `resume` until Redis was available. `acquired` has the number and the token
/// of the `acquire`.
pub(super) fn undo(
    context: &Context,
    kind: Kind,
    keys: &[&str],
    acquired: Option<(usize, &str)>,
    rng: &mut Rng,
) {
    for _ in (0..TRIES).take_while(|_| !context.is_given_up()) {
        let mut call = context.plan(
            kind,
            Some(if kind == Kind::Release { "release" } else { "resume" }),
            keys,
            rng,
        );
        call.outer = acquired.map(|(number, _)| number);
        call.options.extend(acquired.map(|(_, token)| format!("--token={token}")));
        call.execute(context, &Launch::default(), rng);
        let was_unavailable = call.code() == Some(69);
        context.record(call);
        if !was_unavailable {
            return;
        }
    }
}

/// Stops the job of a random lock. It rests for the last seconds of a round, because a stop would
/// end a deadlock.
pub(super) fn stop(context: &Context, rng: &mut Rng) {
    if context.rest(100..700, rng) && context.end.left() > millis(2500) {
        stop_job(context, rng.one_of(&KEYS), rng);
    }
}

pub(super) fn stop_job(context: &Context, key: &str, rng: &mut Rng) {
    let mut call = context.plan(Kind::Stop, Some("stop"), &[key], rng);
    call.options.extend((key == POOL).then(|| "--all-slots".into()));
    call.options.extend(rng.chance(30).then(|| "--force".into()));
    call.execute(context, &Launch::default(), rng);
    context.record(call);
}
