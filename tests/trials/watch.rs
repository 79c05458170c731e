//! Observer threads: one samples the processes of a job, others detect machine stalls.

use std::num::NonZero;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::moment::{Moment, Span};
use crate::run_queue::RunQueueWaits;
use crate::scanner::Stat;
use crate::support::stalls::pin_to_cpu;
use crate::tree::Tree;

/// The sampling interval near the end of the lease, and otherwise.
const FAST_POLL: Duration = Duration::from_millis(1);
const SLOW_POLL: Duration = Duration::from_millis(8);

/// Samples the known live processes of a job. The scanner finds new ones.
pub(crate) struct Watch {
    flags: Arc<Flags>,
    waits: Arc<Mutex<RunQueueWaits>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Flags {
    closely: AtomicBool,
    over: AtomicBool,
}

impl Watch {
    /// Starts the sampling thread.
    pub(crate) fn start(tree: &Arc<Tree>, wrapper: i32) -> Self {
        let waits = Arc::<Mutex<RunQueueWaits>>::default();
        let sampled_waits = Arc::clone(&waits);
        let flags = Arc::new(Flags::default());
        let (tree, shared) = (Arc::clone(tree), Arc::clone(&flags));
        let thread = thread::spawn(move || {
            while !shared.over.load(Ordering::Relaxed) {
                for process in tree.living() {
                    tree.record(
                        process.pid,
                        process.started,
                        Stat::sample(process.pid, process.started),
                    );
                }
                for pid in tree.guard().map(|(pid, _)| pid).into_iter().chain([wrapper]) {
                    sampled_waits.lock().expect("not poisoned").sample(pid);
                }
                // Poll: these processes are not our children, and must not be disturbed.
                thread::sleep(if shared.closely.load(Ordering::Relaxed) {
                    FAST_POLL
                } else {
                    SLOW_POLL
                });
            }
        });
        Self { flags, waits, thread: Some(thread) }
    }

    /// How long the guard or the wrapper had no processor between `from` and `to`, if that amounts
    /// to a stall.
    pub(crate) fn stall_of_run(&self, from: Moment, to: Moment) -> Span {
        let waited = self.waits.lock().expect("not poisoned").between(from, to);
        if waited > STALL.into() { waited } else { Span(0) }
    }

    /// Switches sampling every millisecond on or off. Leaving it on would take a core away from the
    /// run.
    pub(crate) fn closely(&self, closely: bool) {
        self.flags.closely.store(closely, Ordering::Relaxed);
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.flags.over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// How long the stall detector sleeps, and how late it must wake to count a stall. A few
/// milliseconds are normal on a busy machine.
const PROBE_INTERVAL: Duration = Duration::from_millis(2);
const STALL: Duration = Duration::from_millis(10);

/// Detects machine stalls: periods in which even a thread that only sleeps is not woken on time.
/// The guard cannot run during a stall either, so verdicts take stalls into account.
#[derive(Default)]
pub(crate) struct Stalls {
    /// The start and end of each stall.
    seen: Mutex<Vec<(Moment, Moment)>>,
}

impl Stalls {
    /// Starts one thread per processor, because each processor has its own run queue.
    pub(crate) fn start() -> Arc<Self> {
        let stalls = Arc::new(Self::default());
        for processor in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            let shared = Arc::clone(&stalls);
            thread::spawn(move || {
                pin_to_cpu(processor);
                loop {
                    let due = Moment::now() + PROBE_INTERVAL;
                    // A stall shows as oversleeping.
                    thread::sleep(PROBE_INTERVAL);
                    let now = Moment::now();
                    if now > due + STALL {
                        shared.seen.lock().expect("not poisoned").push((due, now));
                    }
                }
            });
        }
        stalls
    }

    /// The stalls between `from` and `to`: sorted, clipped to that period, and merged where they
    /// overlap.
    pub(crate) fn between(&self, from: Moment, to: Moment) -> Vec<(Moment, Span)> {
        let mut seen = self.seen.lock().expect("not poisoned").clone();
        seen.sort();
        let mut found: Vec<(Moment, Moment)> = Vec::new();
        for (began, ended) in seen {
            let (began, ended) = (began.max(from), ended.min(to));
            match found.last_mut() {
                Some((_, last)) if began <= *last => *last = ended.max(*last),
                _ if began < ended => found.push((began, ended)),
                _ => {}
            }
        }
        found.into_iter().map(|(began, ended)| (began, ended.since(began))).collect()
    }

    /// The total stall time between `from` and `to`.
    pub(crate) fn total(&self, from: Moment, to: Moment) -> Span {
        Span(self.between(from, to).into_iter().map(|(_, length)| length.0).sum())
    }
}
