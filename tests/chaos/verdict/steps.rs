//! The rules of `--token` and `--keep-alive`: a step runs while its lock is held, and only then.

use super::{Section, Verdict, unplanned_failover};
use crate::clients::{Call, Kind};
use crate::round::Round;

pub(super) fn judge(verdict: &mut Verdict, round: &Round) {
    for step in round.calls.iter().filter(|call| call.is_step()) {
        let Some(acquire) = step.outer.map(|outer| &round.calls[outer]) else { continue };
        let is_earlier_release = |call: &&Call| {
            call.kind == Kind::Release && call.outer == step.outer && call.until <= step.from
        };
        let releases: Vec<&Call> = round.calls.iter().filter(is_earlier_release).collect();
        let (has_run, span) = (round.jobs.contains_key(&step.number), (acquire.from, step.until));
        let details = format!("call {} under the token of call {}", step.number, acquire.number);
        if releases.iter().any(|release| release.has_succeeded()) {
            verdict.count(Section::Checks, "steps after the release of their token", 1);
            if has_run {
                verdict.object("step without its lock", unplanned_failover(round), span, &details);
            }
        } else if has_run && step.from > acquire.until + acquire.ttl {
            verdict.count(
                Section::Checks,
                "steps under a lock that was kept alive beyond its lease",
                1,
            );
        } else if releases.is_empty() && step.code() == Some(79) && !round.plan.mix.has_outages() {
            verdict.object(
                "step refused under its lock",
                unplanned_failover(round),
                span,
                &details,
            );
        }
    }
}
