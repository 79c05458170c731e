//! The rules of how calls and jobs end: all calls do, a job ends when it is stopped, and not
//! without a cause.

use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

use nix::libc::{SIGKILL, SIGTERM};

use super::holds::Hold;
use super::{Excuse, Section, Verdict, outages_during, unplanned_failover};
use crate::clients::{Call, End, Kind, LONGEST_TTL};
use crate::job::Job;
use crate::moment::Moment;
use crate::round::{Finish, LONGEST_STANDSTILL, Round, stalled};
use crate::servers::Topology;

/// For how long after a failover renewals can fail, because the Sentinels or the cluster have stale
/// news of a replica.
const AFTERMATH_OF_FAILOVER: Duration = Duration::from_secs(20);

pub(super) fn judge(verdict: &mut Verdict, round: &Round, holds: &[Hold]) {
    nobody_waits_for_ever(verdict, round);
    for call in &round.calls {
        exit_code_is_expected(verdict, call);
        if call.kind == Kind::Stop && matches!(call.code(), Some(0 | 1)) {
            job_has_ended(verdict, round, call, holds);
        }
    }
    if round.finish == Finish::Complete {
        for (number, job) in round.jobs.iter().filter(|(_, job)| !job.is_complete) {
            had_a_cause(verdict, round, &round.calls[*number], job);
        }
    }
}

fn nobody_waits_for_ever(verdict: &mut Verdict, round: &Round) {
    let (since, excuse) = match round.finish {
        Finish::Complete => return,
        Finish::Standstill(since, until) => {
            // On a machine that stalls this much, no attempt may fit into a short timeout or lease.
            // Calm rounds have long ones.
            let is_overloaded = stalled(since, until) > until.since(since).as_duration() / 3;
            (
                since,
                (is_overloaded && round.plan.mix.has_outages())
                    .then_some("overload let every attempt time out"),
            )
        }
        Finish::ServersUnsettled => (round.began, Some("the servers did not recover")),
    };
    let stuck: Vec<&Call> = round.calls.iter().filter(|call| call.end == End::Stuck).collect();
    let name = |call: &&Call| format!("{} ({:?} {})", call.number, call.kind, call.keys.join(" "));
    let names: Vec<String> = stuck.iter().map(name).collect();
    let rule = if stuck.iter().any(|call| call.kind == Kind::Pause) {
        "deadlock of pause"
    } else {
        "deadlock"
    };
    let details = format!(
        "for {LONGEST_STANDSTILL:?}, none of these calls ended: {}{}",
        names.join(", "),
        round.servers.describe_locks()
    );
    let from = stuck.iter().map(|call| call.from).fold(since, Moment::min);
    verdict.object(rule, excuse, (from, Moment::now()), &details);
}

fn exit_code_is_expected(verdict: &mut Verdict, call: &Call) {
    let End::Exited(status) = call.end else { return };
    let is_expected = match status.code() {
        // 130 is the job's own exit code after a second TERM, as when `stop` meets a signal from
        // the test.
        Some(code) => matches!(code, 0 | 1 | 69 | 75 | 79 | 130),
        None => matches!(status.signal(), Some(SIGKILL | SIGTERM)),
    };
    if is_expected {
        verdict.count(Section::Endings, status.to_string(), 1);
    } else {
        let details = format!("call {} ended with {status}", call.number);
        verdict.object("unexpected exit code", None, (call.from, call.until), &details);
    }
}

/// `stop` has said that the job has ended, or that there is none. So no job has run during the
/// whole call.
fn job_has_ended(verdict: &mut Verdict, round: &Round, stop: &Call, holds: &[Hold]) {
    let jobs =
        holds.iter().filter(|hold| stop.has_key(hold.key) && hold.call.kind != Kind::Acquire);
    for hold in jobs.filter(|hold| hold.first < stop.from && hold.last > stop.until) {
        let excuse = hold.late_kill(stop.until).or_else(|| unplanned_failover(round));
        let details = format!("job {} ran before and after stop {}", hold.call.number, stop.number);
        verdict.object("job not stopped", excuse, (hold.first, hold.last), &details);
    }
}

/// A job that was cut short must have got a signal from the test, or a stop, or it must have lost
/// its lock in a fault.
fn had_a_cause(verdict: &mut Verdict, round: &Round, call: &Call, job: &Job) {
    let is_stopped = |run: &Call| {
        let stops =
            round.calls.iter().filter(|stop| stop.kind == Kind::Stop && stop.has_key(&run.keys[0]));
        stops.into_iter().any(|stop| stop.overlaps(run.from, run.until))
    };
    let runs: Vec<&Call> =
        round.lineage(call).filter(|outer| outer.kind != Kind::Acquire).collect();
    if !runs.iter().any(|run| run.signal.is_some() || is_stopped(run)) {
        let excuse = runs.iter().find_map(|run| lost_lock(round, run));
        let details = format!("job {} was ended without a cause", call.number);
        verdict.object("job cut short", excuse, (job.first, call.until), &details);
    }
}

/// Why `run` may have lost its lock.
fn lost_lock(round: &Round, run: &Call) -> Excuse {
    let aftermath = match round.plan.topology {
        // A node that has returned may keep another run's lock, so that this run gets only a bare
        // majority.
        Topology::Nodes(_) => Duration::from_millis(LONGEST_TTL),
        Topology::Sentinel | Topology::Cluster => AFTERMATH_OF_FAILOVER,
    };
    if round.plan.mix.has_outages()
        && outages_during(round, run.from - aftermath, run.until).next().is_some()
    {
        Some("a server failed")
    } else if run.until > run.from + run.ttl / 2
        && stalled(run.from, run.until) > run.timeout.min(run.ttl / 4)
    {
        Some("the machine stalled")
    } else {
        unplanned_failover(round)
    }
}
