//! The rules of ticks: each is completed once, except as docs/guide/cron.md admits.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Excuse, Section, Verdict, outages_during, unplanned_failover};
use crate::clients::{Call, Kind};
use crate::job::Job;
use crate::moment::Moment;
use crate::round::Round;
use crate::servers::Effect;

/// A run tries for two seconds to record its tick. If it exits sooner than this after its job,
/// Redis has confirmed that.
const SHORTEST_FAILED_RELEASE: Duration = Duration::from_millis(1500);

pub(super) fn judge(verdict: &mut Verdict, round: &Round) {
    let mut ticks: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
    for call in round.calls.iter().filter(|call| call.kind == Kind::Tick) {
        ticks.entry(&call.keys[0]).or_default().push(call);
    }
    for (key, hosts) in ticks {
        let mut jobs: Vec<(&Call, &Job)> =
            hosts.iter().filter_map(|host| Some((*host, round.jobs.get(&host.number)?))).collect();
        jobs.sort_by_key(|(_, job)| job.first);
        let stop = round.calls.iter().find(|call| call.kind == Kind::Stop && call.has_key(key));
        verdict.count(Section::Checks, "ticks", 1);
        for pair in jobs.windows(2) {
            is_not_repeated(verdict, round, pair[0], pair[1], stop);
        }
        // A stop makes the tick count as done, unless it has found no job.
        if !jobs.iter().any(|(_, job)| job.is_complete)
            && stop.is_none_or(|stop| stop.code() == Some(1))
        {
            is_not_skipped(verdict, key, &hosts);
        }
    }
}

fn is_not_repeated(
    verdict: &mut Verdict,
    round: &Round,
    (host, job): (&Call, &Job),
    (next, again): (&Call, &Job),
    stop: Option<&Call>,
) {
    let was_stopped = stop.is_some_and(|stop| stop.has_succeeded() && stop.until < again.first);
    if !job.is_complete && !was_stopped {
        return verdict.count(Section::Checks, "ticks that another host took over", 1);
    }
    let details = format!("job {} ran {} after job {}", next.number, host.keys[0], host.number);
    verdict.object(
        "tick repeated",
        unrecorded(round, host, job, again.first),
        (job.first, again.last),
        &details,
    );
}

/// Why the end of `job` may not be on record at the time `at`.
fn unrecorded(round: &Round, host: &Call, job: &Job, at: Moment) -> Excuse {
    if host.signal.is_some() {
        Some("its run got a signal")
    } else if host.code() == Some(79) {
        Some("its lock was lost")
    } else if host.until > job.last + SHORTEST_FAILED_RELEASE {
        Some("Redis did not confirm the record")
    } else if outages_during(round, job.first, at).any(|outage| outage.effect == Effect::LosesData)
    {
        Some("a server lost its data")
    } else {
        unplanned_failover(round)
    }
}

/// Nobody has completed the tick, so no host may have exited as if somebody had.
fn is_not_skipped(verdict: &mut Verdict, key: &str, hosts: &[&Call]) {
    let skipper = hosts.iter().find(|host| matches!(host.code(), Some(0 | 75)));
    let host = skipper.unwrap_or(&hosts[0]);
    let details = format!("call {} skipped {key}, which nobody has completed", host.number);
    let excuse = skipper.is_none().then_some("every host failed and said so");
    verdict.object("tick lost", excuse, (host.from, host.until), &details);
}
