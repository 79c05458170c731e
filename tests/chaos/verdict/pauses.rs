//! The rules of `pause`: no job runs during a pause, and no new job starts while a pause waits.

use std::time::Duration;

use super::holds::{Hold, earliest_expiry};
use super::{Excuse, Section, Verdict, outages_during, unplanned_failover};
use crate::clients::{Call, Kind};
use crate::moment::Moment;
use crate::round::{Round, stalled};
use crate::servers::Effect;

/// A request that a fault has held back is executed within this time after the fault's end.
const DELIVERED_WITHIN: Duration = Duration::from_millis(500);

/// A waiting pause that cannot run for this long may lose its locks or its place in the wait queue.
const STALL_FOR_LOST_PLACE: Duration = Duration::from_secs(1);

pub(super) fn judge(verdict: &mut Verdict, round: &Round, holds: &[Hold]) {
    for pause in round.calls.iter().filter(|call| call.kind == Kind::Pause && call.has_succeeded())
    {
        // The pause cannot have been complete before the jobs that ran at its start had ended.
        let awaited =
            holds.iter().filter(|hold| pause.has_key(hold.key) && hold.first < pause.from);
        let earliest_start =
            awaited.map(|hold| hold.last).fold(pause.from, Moment::max).min(pause.until);
        let earliest_end = earliest_expiry(pause) + earliest_start.since(pause.from).as_duration();
        for key in &pause.keys {
            let holds: Vec<&Hold> = holds.iter().filter(|hold| hold.key == key).collect();
            // `resume` lifts every pause, also that of another client.
            let lifted = |since: Moment, end: Moment| {
                let resumes = resumes_of(round, key).filter(|resume| resume.until > since);
                resumes.map(|resume| resume.from).fold(end, Moment::min)
            };
            let end = lifted(earliest_start, earliest_end);
            if pause.until < end {
                no_job_runs(verdict, round, pause, end, &holds);
            }
            if let Some(since) = pause.waits_since {
                no_job_starts(
                    verdict,
                    round,
                    pause,
                    (since, lifted(pause.from, pause.until)),
                    &holds,
                );
            }
        }
    }
}

fn resumes_of<'a>(round: &'a Round, key: &'a str) -> impl Iterator<Item = &'a Call> {
    round.calls.iter().filter(move |call| call.kind == Kind::Resume && call.has_key(key))
}

fn no_job_runs(verdict: &mut Verdict, round: &Round, pause: &Call, end: Moment, holds: &[&Hold]) {
    verdict.count(Section::Checks, "locks that were paused", 1);
    for hold in holds.iter().filter(|hold| hold.first < end && hold.last > pause.until) {
        let excuse = hold.late_kill(pause.until).or_else(|| late_resume(round, pause, hold));
        let details = format!(
            "call {} held slot {} of {} during pause {}",
            hold.call.number, hold.slot, hold.key, pause.number
        );
        let span = (pause.from, hold.last.min(end));
        verdict.object(
            "job inside a pause",
            excuse.or_else(|| unplanned_failover(round)),
            span,
            &details,
        );
    }
}

/// Only runs inside the jobs that the pause waits for may start. A run that was started earlier may
/// have had its lock before the pause began to wait.
fn no_job_starts(
    verdict: &mut Verdict,
    round: &Round,
    pause: &Call,
    (since, end): (Moment, Moment),
    holds: &[&Hold],
) {
    verdict.count(Section::Checks, "locks of a pause that had to wait", 1);
    for hold in holds.iter().filter(|hold| hold.first < end) {
        let outermost = round.lineage(hold.call).last().unwrap_or(hold.call);
        // A `resume` can let a job start at another lock of the pause, which then waits for that
        // job too. Without a `resume`, that job is itself a violation.
        let is_awaited = |outer: &Call| {
            outer.number != hold.call.number && outer.keys.iter().any(|key| pause.has_key(key))
        };
        if outermost.from < since || round.lineage(hold.call).any(is_awaited) {
            verdict.count(
                Section::Checks,
                "nested runs that passed a waiting pause",
                usize::from(hold.call.from > since),
            );
            continue;
        }
        // The pause's place is in the wait queue, which only orders: it depends on every node, and
        // on punctual polls.
        let excuse =
            if outages_during(round, pause.from - DELIVERED_WITHIN, hold.first).next().is_some() {
                Some("a server failed")
            } else if stalled(pause.from, hold.first) > STALL_FOR_LOST_PLACE {
                Some("the machine stalled")
            } else if outermost.number != hold.call.number && other_pause_waits(round, pause, hold)
            {
                Some("a second pause let a nested run pass")
            } else {
                unplanned_failover(round)
            };
        let details = format!(
            "call {} took {} while pause {} waited",
            hold.call.number, hold.key, pause.number
        );
        verdict.object("pause overtaken", excuse, (pause.from, hold.first), &details);
    }
}

/// A nested run passes all waiting pauses if one of them may be waiting for its outer run.
fn other_pause_waits(round: &Round, pause: &Call, hold: &Hold) -> bool {
    let mut others =
        round.calls.iter().filter(|call| call.kind == Kind::Pause && call.number != pause.number);
    others.any(|other| {
        other.has_key(hold.key) && other.from < hold.first && other.until > hold.call.from
    })
}

/// An earlier `resume` lifts this pause too, if a fault has held one of its requests back until
/// then.
fn late_resume(round: &Round, pause: &Call, hold: &Hold) -> Excuse {
    let may_arrive_late = |resume: &Call| {
        outages_during(round, resume.from, resume.until).any(|outage| {
            outage.effect == Effect::DelaysRequests && outage.until + DELIVERED_WITHIN > pause.from
        })
    };
    let mut earlier = resumes_of(round, hold.key).filter(|resume| resume.from < hold.first);
    earlier.any(may_arrive_late).then_some("an earlier resume arrived late")
}
