//! One round: fresh servers, clients, and faults.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, iter, thread};

use nix::sys::signal::{SigSet, Signal};
use tempfile::TempDir;

use crate::clients::{Call, Context, End, Mix};
use crate::job::{AT_WORK, Job};
use crate::moment::Moment;
use crate::servers::{Outage, Servers, Topology};
use crate::settings::{Plan, Settings};
use crate::support::rng::Rng;
use crate::support::stalls;
use crate::verdict::idle;

/// How long the clients keep starting calls. It is short, because a deadlock or a leftover lock
/// shows only at the end.
const LENGTH: Duration = Duration::from_secs(5);

/// The same for servers that must have the time to fail over.
const LENGTH_WITH_FAILOVERS: Duration = Duration::from_secs(12);

/// If no call ends and no job begins for this long on healthy servers, the rest wait for ever. The
/// longest legitimate wait is for a leftover lock (3 s), behind stopped waiters (up to 7 s), and
/// then for a long job (3.2 s).
pub(crate) const LONGEST_STANDSTILL: Duration = Duration::from_secs(15);

/// A round is given up if its servers need longer than this to recover.
const LONGEST_RECOVERY: Duration = Duration::from_secs(60);

/// How the clients have ended.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Finish {
    Complete,
    /// No call has ended and no job has begun between these moments.
    Standstill(Moment, Moment),
    /// The servers did not recover, which is no fault of the program.
    ServersUnsettled,
}

/// The record of a finished round.
pub(crate) struct Round {
    pub(crate) plan: Plan,
    pub(crate) number: u64,
    /// They are no longer in use.
    pub(crate) servers: Servers,
    pub(crate) outages: Vec<Outage>,
    /// Indexed by their numbers.
    pub(crate) calls: Vec<Call>,
    /// By the number of their call.
    pub(crate) jobs: BTreeMap<usize, Job>,
    /// In a round of [`Mix::Queue`]: the spans in which the lock was free.
    pub(crate) free: Vec<(Moment, Moment)>,
    pub(crate) finish: Finish,
    pub(crate) began: Moment,
    pub(crate) dir: TempDir,
}

impl Round {
    pub(crate) fn play(settings: &Settings, number: u64, plan: Plan) -> Self {
        // A SIGCHLD can interrupt a request to a server, which the test's client then sends a
        // second time.
        SigSet::from(Signal::SIGCHLD).thread_block().expect("a signal mask");
        let rng = |stream: usize| Rng::new(settings.seed, stream as u64 | number << 8);
        let mut servers = Servers::start(plan.topology, &mut rng(0));
        let dir = crate::support::scratch::dir();
        let has_failovers = plan.mix.has_outages() && !matches!(plan.topology, Topology::Nodes(_));
        let began = Moment::now();
        let end = began + if has_failovers { LENGTH_WITH_FAILOVERS } else { LENGTH };
        let context = Context::new(settings, plan.mix, servers.addresses(), dir.path().into(), end);
        let nodes: Vec<_> = servers.nodes().iter().map(|node| node.server.redis.clone()).collect();
        let is_over = AtomicBool::new(false);
        let (outages, finish, free) = thread::scope(|scope| {
            let context = &context;
            // If this thread panics, the scope waits for the others, so they must end.
            let _end_threads = OnDrop(|| {
                context.give_up();
                is_over.store(true, Ordering::Relaxed);
            });
            let watcher =
                (plan.mix == Mix::Queue).then(|| scope.spawn(|| idle::watch(&nodes, &is_over)));
            let clients = plan.mix.clients().into_iter().zip(2..);
            let clients: Vec<_> = clients
                .map(|(client, stream)| scope.spawn(move || context.repeat(client, rng(stream))))
                .collect();
            let outages = servers.fail_until(end, plan.mix, settings.fault.as_deref(), &mut rng(1));
            thread::sleep(end.left());
            let finish = await_clients(context, &servers, || {
                clients.iter().all(thread::ScopedJoinHandle::is_finished)
            });
            is_over.store(true, Ordering::Relaxed);
            (
                outages,
                finish,
                watcher.map(|watcher| watcher.join().expect("the watcher")).unwrap_or_default(),
            )
        });
        let jobs = context.jobs();
        let mut calls = context.into_calls();
        complete_nested_runs(&mut calls, &jobs);
        Self { plan, number, servers, outages, calls, jobs, free, finish, began, dir }
    }

    /// The call itself, and then the calls that it is nested in.
    pub(crate) fn lineage<'a>(&'a self, call: &'a Call) -> impl Iterator<Item = &'a Call> {
        iter::successors(Some(call), |call| call.outer.map(|outer| &self.calls[outer]))
    }

    /// The events between `from` and `until`, one per line.
    pub(crate) fn timeline(&self, from: Moment, until: Moment) -> String {
        let mut events = Vec::new();
        for call in self.calls.iter().filter(|call| call.from < call.until) {
            let stderr = fs::read_to_string(call.stderr_path(self.dir.path())).unwrap_or_default();
            let stderr: Vec<&str> = stderr.lines().filter(|line| *line != AT_WORK).collect();
            let signal = call.signal.map(|signal| format!("{signal}, ")).unwrap_or_default();
            let end = if let End::Exited(status) = call.end {
                status.to_string()
            } else {
                format!("{:?}", call.end)
            };
            let inside = call.outer.map(|outer| format!(" inside {outer}")).unwrap_or_default();
            let (number, stderr) = (call.number, stderr.join("\n               "));
            events.push((
                call.from,
                format!("call {number} starts{inside}: {}", call.options.join(" ")),
            ));
            events.push((call.until, format!("call {number} ends: {signal}{end}; {stderr}")));
        }
        for (number, Job { fencing, slot, first, last, is_complete, .. }) in &self.jobs {
            let key = &self.calls[*number].keys[0];
            events.push((
                *first,
                format!("JOB {number} begins in slot {slot} of {key} with fencing token {fencing}"),
            ));
            events.push((
                *last,
                format!(
                    "JOB {number} {}",
                    if *is_complete { "is complete" } else { "is cut short" }
                ),
            ));
        }
        for outage in &self.outages {
            events.push((outage.from, format!("SERVER {}: {}", outage.server, outage.name)));
            events.push((
                outage.until,
                format!("SERVER {} has recovered from {}", outage.server, outage.name),
            ));
        }
        events.retain(|(at, _)| (from..=until).contains(at));
        events.sort();
        let line = |(at, what): (Moment, String)| {
            format!("    {:>10} {what}\n", at.since(self.began).to_string())
        };
        events.into_iter().map(line).collect()
    }
}

/// For how long the machine stalled between two moments.
pub(crate) fn stalled(from: Moment, until: Moment) -> Duration {
    stalls::between(from.to_system_time(), until.to_system_time())
}

/// Waits until the clients `have_ended`, or never will. The faults have ended, and no client begins
/// anything new.
fn await_clients(context: &Context, servers: &Servers, have_ended: impl Fn() -> bool) -> Finish {
    context.note_progress();
    let give_up_at = Moment::now() + LONGEST_RECOVERY;
    while !have_ended() {
        thread::sleep(Duration::from_millis(100));
        if !servers.are_settled() {
            if give_up_at.left().is_zero() {
                return Finish::ServersUnsettled;
            }
            context.note_progress();
        }
        let (since, now) = (context.last_progress(), Moment::now());
        let waited = now.since(since).as_duration();
        // A machine that stalls all the time still lets a process run now and then.
        if waited > LONGEST_STANDSTILL
            && waited > LONGEST_STANDSTILL + stalled(since, now).min(2 * LONGEST_STANDSTILL)
        {
            if context.jobs().values().all(|job| job.first < since) {
                return Finish::Standstill(since, now);
            }
            context.note_progress();
        }
    }
    Finish::Complete
}

/// Adds to each run that a job has started what that job has logged of it.
fn complete_nested_runs(calls: &mut [Call], jobs: &BTreeMap<usize, Job>) {
    for number in 0..calls.len() {
        let Some(outer) = calls[number].outer.filter(|_| calls[number].pid.is_none()) else {
            continue;
        };
        let outer_until = calls[outer].until;
        let call = &mut calls[number];
        call.until = call.from;
        if let Some(job) = jobs.get(&outer) {
            call.from = job.first;
            (call.until, call.end) = job
                .nested_end
                .map_or((outer_until, End::Unknown), |(at, status)| (at, End::Exited(status)));
        }
    }
}

struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}
