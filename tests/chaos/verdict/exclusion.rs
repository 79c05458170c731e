//! The rules of mutual exclusion, of slots and of fencing tokens.

use std::collections::BTreeMap;

use super::holds::Hold;
use super::{Section, Verdict, unplanned_failover};
use crate::clients::{Kind, SLOTS_OF_ACQUIRE};
use crate::counter;
use crate::moment::Moment;
use crate::round::Round;

pub(super) fn judge(verdict: &mut Verdict, round: &Round, holds: &[Hold]) {
    let mut by_slot: BTreeMap<_, Vec<&Hold>> = BTreeMap::new();
    for hold in holds {
        by_slot.entry((hold.key, hold.slot)).or_default().push(hold);
        slot_is_right(verdict, round, hold);
    }
    for holds in by_slot.values() {
        writers_run_alone(verdict, round, holds);
        fencing_tokens_grow(verdict, round, holds);
    }
    no_update_is_lost(verdict, round);
}

fn slot_is_right(verdict: &mut Verdict, round: &Round, hold: &Hold) {
    let (number, slot, span) = (hold.call.number, hold.slot, (hold.owner.from, hold.last));
    let slots = match hold.call.kind {
        Kind::Slots(slots) => slots,
        _ if hold.call.acquires_any_slot() => SLOTS_OF_ACQUIRE,
        _ => 1,
    };
    if !hold.has_joined() && !(1..=slots).contains(&slot) {
        verdict.object(
            "too many slots",
            None,
            span,
            &format!("job {number} ran in slot {slot} of {slots}"),
        );
    }
    if let Some(outer) = round.jobs.get(&hold.owner.number).filter(|outer| outer.slot != slot) {
        let details =
            format!("job {number} ran in slot {slot}, inside a job in slot {}", outer.slot);
        verdict.object("slot not joined", unplanned_failover(round), span, &details);
    }
}

/// `holds` are those of one slot of one lock.
fn writers_run_alone(verdict: &mut Verdict, round: &Round, holds: &[&Hold]) {
    for (at, hold) in holds.iter().enumerate() {
        let running = holds[..at].iter().filter(|before| before.last > hold.first);
        for before in running.filter(|before| before.owner.number != hold.owner.number) {
            if before.call.kind == Kind::Reader && hold.call.kind == Kind::Reader {
                verdict.count(Section::Checks, "pairs of readers that ran together", 1);
                continue;
            }
            let excuse = before.late_kill(hold.first).or_else(|| hold.late_kill(hold.first));
            let (one, other, overlap) = (
                before.call.number,
                hold.call.number,
                before.last.min(hold.last).since(hold.first),
            );
            let details = format!(
                "calls {one} and {other} both held slot {} of {} for {overlap}",
                hold.slot, hold.key
            );
            verdict.object(
                "overlap",
                excuse.or_else(|| unplanned_failover(round)),
                (before.first, before.last),
                &details,
            );
        }
    }
}

/// `holds` are those of one slot of one lock.
fn fencing_tokens_grow(verdict: &mut Verdict, round: &Round, holds: &[&Hold]) {
    let has_token = |hold: &&&Hold| {
        !hold.has_joined() && !matches!(hold.call.kind, Kind::Reader | Kind::Acquire)
    };
    let writers: Vec<&Hold> = holds.iter().filter(has_token).copied().collect();
    for pair in writers.windows(2) {
        let [before, hold] = [pair[0], pair[1]];
        let (one, other) = (before.call.number, hold.call.number);
        if round.jobs[&one].fencing >= round.jobs[&other].fencing {
            // The job with the smaller token may have been so slow to start that its lease was
            // over.
            let excuse = hold.late_kill(before.first).or_else(|| unplanned_failover(round));
            let details = format!("job {other} has no greater token than job {one}");
            verdict.object(
                "fencing token out of order",
                excuse,
                (before.first, hold.last),
                &details,
            );
        }
    }
}

fn no_update_is_lost(verdict: &mut Verdict, round: &Round) {
    for (name, state) in counter::read_all(round.dir.path()) {
        let count = |number| usize::try_from(number).expect("a small number");
        verdict.count(Section::Checks, "updates of a counter", count(state.updates));
        verdict.count(
            Section::Checks,
            "stale fencing tokens that a counter refused",
            count(state.refusals),
        );
        if state.value != state.updates {
            let details = format!("{name} is {} after {} increments", state.value, state.updates);
            verdict.object("lost update", None, (round.began, Moment::now()), &details);
        }
    }
}
