//! One round: fresh nodes, ten clients that compete for one lock, and faults.

use std::fs::{self, File};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use crate::client::{self, Context, Run, stderr_path};
use crate::faults::{self, LOST_LINE};
use crate::idle;
use crate::job::{self, Job};
use crate::moment::Moment;
use crate::node::Node;
use crate::settings::Settings;
use crate::support::rng::Rng;

const CLIENTS: u64 = 10;

/// How long the clients keep starting runs. It is short, because a leftover lock can only be detected at the end.
const LENGTH: Duration = Duration::from_secs(5);

/// The record of a finished round.
pub(crate) struct Round {
    /// All are healthy again, and no longer in use.
    pub(crate) nodes: Vec<Node>,
    /// Indexed by run number.
    pub(crate) runs: Vec<Run>,
    /// In the order in which they began.
    pub(crate) jobs: Vec<Job>,
    /// In a calm round: the spans in which the lock was free.
    pub(crate) free: Vec<(Moment, Moment)>,
    pub(crate) began: Moment,
}

impl Round {
    /// Plays round `number` with `size` nodes.
    pub(crate) fn play(settings: &Settings, number: u64, size: u64) -> Self {
        let mut nodes: Vec<Node> = (0..size).map(Node::start).collect();
        let dir = nodes[0].server.dir().to_owned();
        let began = Moment::now();
        let context = Context {
            program: settings.program.clone(),
            old: settings.old.clone(),
            is_calm: settings.is_calm(number),
            nodes: nodes.iter().map(Node::urls).collect(),
            log: File::options().create(true).append(true).open(dir.join("jobs")).expect("a file"),
            dir,
            next: AtomicUsize::new(0),
            end: began + LENGTH,
        };
        let rng = |stream| Rng::new(settings.seed, stream | size << 8 | number << 16);
        let redises: Vec<_> = nodes.iter().map(|node| node.server.redis.clone()).collect();
        let (faults, done) =
            (if context.is_calm { &[LOST_LINE] } else { &settings.faults[..] }, AtomicBool::new(false));
        let (mut runs, free): (Vec<Run>, _) = thread::scope(|scope| {
            let context = &context;
            let watcher = context.is_calm.then(|| scope.spawn(|| idle::watch(&redises, &done)));
            let clients: Vec<_> = (0..CLIENTS)
                .map(|client| scope.spawn(move || client::run_until_end(context, rng(client))))
                .collect();
            faults::inject_until(&mut nodes, faults, context.end, &mut rng(CLIENTS));
            let runs: Vec<_> = clients.into_iter().map(thread::ScopedJoinHandle::join).collect();
            done.store(true, Ordering::Relaxed);
            let free = watcher.map(|watcher| watcher.join().expect("the watcher")).unwrap_or_default();
            (runs.into_iter().flat_map(|runs| runs.expect("a client")).collect(), free)
        });
        runs.sort_by_key(|run| run.number);
        let jobs = job::read(&fs::read_to_string(context.dir.join("jobs")).expect("the log"));
        Self { nodes, runs, jobs, free, began }
    }

    /// The events between `from` and `until`, one per line.
    pub(crate) fn timeline(&self, from: Moment, until: Moment) -> String {
        let mut events = Vec::new();
        for run in &self.runs {
            let stderr =
                fs::read_to_string(stderr_path(self.nodes[0].server.dir(), run.number)).unwrap_or_default();
            let stderr = stderr.trim_end().replace('\n', "\n               ");
            let signal = run.signal.map(|signal| format!("{signal}, ")).unwrap_or_default();
            let status = run.status.map_or_else(|| "timed out".into(), |status| status.to_string());
            events.push((run.from, format!("run {} starts: {:?} {}", run.number, run.role, run.options)));
            events.push((run.until, format!("run {} ends: {signal}{status}; {stderr}", run.number)));
        }
        for Job { run, fencing, first, last } in &self.jobs {
            events.push((*first, format!("JOB {run} begins with fencing token {fencing}")));
            events.push((*last, format!("JOB {run} writes its last heartbeat")));
        }
        for (number, node) in self.nodes.iter().enumerate() {
            events.extend(node.lost_lines.iter().map(|at| (*at, format!("node {number} loses its line"))));
            for outage in &node.past_outages {
                events.push((outage.from, format!("node {number}: {}", outage.fault.name)));
                events.push((outage.until, format!("node {number} has recovered")));
            }
        }
        events.retain(|(at, _)| (from..=until).contains(at));
        events.sort();
        let line =
            |(at, what): (Moment, String)| format!("    {:>10} {what}\n", at.since(self.began).to_string());
        events.into_iter().map(line).collect()
    }
}
