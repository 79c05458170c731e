//! Counts what took part in a round.

use super::{Section, Verdict};
use crate::clients::{Call, Kind};
use crate::round::Round;

/// Whether a call is a success of one kind of client.
type IsSuccess = fn(&Round, &Call) -> bool;

/// The kinds of clients that must all take part in a run.
pub(crate) const CLIENTS: [(&str, IsSuccess); 18] = [
    ("jobs of writers", |round, call| ran(round, call) && call.kind == Kind::Writer),
    ("jobs of readers", |round, call| ran(round, call) && call.kind == Kind::Reader),
    ("jobs with --slots", |round, call| ran(round, call) && matches!(call.kind, Kind::Slots(_))),
    ("jobs in a further slot", |round, call| {
        round.jobs.get(&call.number).is_some_and(|job| job.slot > 1)
    }),
    ("jobs nested in a run of the same key", |round, call| {
        outer_of_job(round, call)
            .is_some_and(|outer| outer.kind != Kind::Acquire && outer.keys == call.keys)
    }),
    ("jobs nested in a run of another key", |round, call| {
        outer_of_job(round, call)
            .is_some_and(|outer| outer.kind != Kind::Acquire && outer.keys != call.keys)
    }),
    ("jobs under the token of acquire", |round, call| {
        outer_of_job(round, call).is_some_and(|outer| outer.kind == Kind::Acquire)
    }),
    ("jobs that outlive their lease", |round, call| {
        ran(round, call) && call.kind == Kind::LateWriter
    }),
    ("jobs of a tick", |round, call| ran(round, call) && call.kind == Kind::Tick),
    ("hosts that skipped a completed tick", |round, call| {
        !ran(round, call) && succeeded(call, Kind::Tick)
    }),
    ("acquire of several locks", |_, call| succeeded(call, Kind::Acquire) && call.keys.len() > 1),
    ("acquire of any free slot", |_, call| call.has_succeeded() && call.acquires_any_slot()),
    ("acquire --keep-alive", |_, call| call.has_succeeded() && call.keeps_alive()),
    ("jobs with --token", |round, call| ran(round, call) && call.is_step()),
    ("release", |_, call| succeeded(call, Kind::Release)),
    ("pause", |_, call| succeeded(call, Kind::Pause)),
    ("resume", |_, call| succeeded(call, Kind::Resume)),
    ("stop", |_, call| succeeded(call, Kind::Stop)),
];

pub(super) fn take(verdict: &mut Verdict, round: &Round) {
    verdict.count(Section::Rounds, round.plan.mix.name(), 1);
    for outage in &round.outages {
        verdict.count(Section::Faults, outage.name, 1);
    }
    verdict.count(Section::Faults, "(replicas that were promoted)", round.servers.failovers().0);
    for (name, is_success) in CLIENTS {
        verdict.count(
            Section::Clients,
            name,
            round.calls.iter().filter(|call| is_success(round, call)).count(),
        );
    }
    for _ in round.calls.iter().filter(|call| call.kind == Kind::OldWriter && ran(round, call)) {
        verdict.count(Section::Clients, "jobs of the old program", 1);
    }
}

fn ran(round: &Round, call: &Call) -> bool {
    round.jobs.contains_key(&call.number)
}

fn succeeded(call: &Call, kind: Kind) -> bool {
    call.kind == kind && call.has_succeeded()
}

fn outer_of_job<'a>(round: &'a Round, call: &Call) -> Option<&'a Call> {
    call.outer.filter(|_| ran(round, call)).map(|outer| &round.calls[outer])
}
