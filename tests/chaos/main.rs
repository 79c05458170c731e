//! Chaos test: clients use every feature of the lock while its Redis servers crash, hang, fail over
//! and lose data.
//!
//! A round starts private servers of one of these kinds (`servers/`):
//!
//! | `SERVERS` | servers | faults |
//! |---|---|---|
//! | `1`, `3`, `5` | independent nodes behind proxies | crashes, hangs, network faults, lost wait queues, and data loss, after which the node stays down for the longest TTL |
//! | `sentinel` | a master, one or two replicas and three Sentinels | crashes and hangs, planned failovers, and a master that is cut off from its replicas |
//! | `cluster` | three masters with a replica each | the same, and resharding |
//!
//! For some seconds, about ten clients then call `redlock-run` again and again, and kill or stop
//! some of the calls (`clients/`):
//!
//! | `MIX` | clients |
//! |---|---|
//! | `contention` | writers and readers of one lock |
//! | `queue` | the same, but all wait, more are killed or stopped, and the servers only lose their wait queues |
//! | `fleet` | writers, readers, slots, nested runs, ticks, `acquire`, CI jobs with `--keep-alive` and `--token`, `pause` and `stop`, on several locks |
//! | `calm-fleet` | the same without faults, and with leases so long that no expiry ends a deadlock |
//!
//! The jobs log heartbeats. After each round, these rules are checked (`verdict/`):
//!
//! - No two jobs overlap in one slot of a lock, unless both are readers or one is nested in the
//!   other. A job's slot is at most its `--slots`, so at most N jobs run in N slots. A nested run
//!   joins the slot of its outer run.
//! - A later writer has a greater fencing token, and a counter that is guarded by these tokens
//!   loses no update.
//! - A run with `--token` does not start after the release of its token. Without faults, it is not
//!   refused before that.
//! - No job runs during a pause, and no new job starts while a pause waits.
//! - When `stop` reports that no job is left, the job has ended. No job is cut short without a
//!   cause.
//! - No tick runs again after it was completed or stopped, and no host skips a tick that nobody has
//!   completed.
//! - Once the faults have ended, every call ends. No waiter stays behind a free lock for longer
//!   than docs/design/guarantees.md says.
//! - No node holds the lock of a run that has ended, and no call fails with an exit code that means
//!   a bug or wrong usage.
//!
//! The report counts each kind of client and of fault. It also counts the exceptions that were
//! excused because the documentation admits them. A run with all kinds of rounds fails if a kind of
//! client has never succeeded.
//!
//! # Use
//!
//! `make chaos TIME=1800`, or `cargo test --test chaos` for eight rounds. From the environment:
//!
//! | variable | default | |
//! |---|---|---|
//! | `TIME` | 0 | repeat rounds for this many seconds |
//! | `N` | 0 | repeat rounds until this many jobs have run |
//! | `PARALLEL` | 3 | play this many rounds at the same time |
//! | `SERVERS`, `MIX` | all | only rounds of this kind |
//! | `FAULT` | all | only this fault (`servers/faults.rs`). `forgetful` restarts nodes at once without their data, which must cause overlaps |
//! | `SEED` | random | printed first; the same seed draws the same options and faults, but not the same timing |
//! | `UNTIL` | | end at the first violation whose text contains this |
//! | `OLD` | | a released program (c2c459a or later), which makes a quarter of the writers in `contention` |
//! | `STORY` | | if not empty, print the timeline of every round |
//! | `REDLOCK_RUN_BIN` | the one just built | the program under test |
//!
//! `make chaos-plants` shows that this test can fail: it plants bugs in a copy of the sources, and
//! each must be caught.

mod clients;
mod counter;
mod job;
mod report;
mod round;
mod servers;
mod settings;
#[allow(dead_code, unused_imports)] // This program uses only some of the helpers.
#[path = "../support/mod.rs"]
mod support;
mod verdict;

use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use clients::Mix;
use moment::Moment;
use report::Report;
use round::Round;
use servers::Topology;
use settings::{Plan, Settings};
use support::{moment, program, stalls};
use verdict::Verdict;

/// A kind of client can miss its chance in a short run. At most this many calm rounds are added for
/// it.
const MOST_EXTRA_ROUNDS: usize = 20;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    if args == [job::JOB] {
        return job::work();
    }
    if !program::is_selected("chaos", &args) {
        return ExitCode::SUCCESS;
    }
    let settings = match Settings::read() {
        Ok(settings) => settings,
        Err(error) => {
            eprintln!("chaos: {error}");
            return ExitCode::from(64);
        }
    };
    program::end_on_signals();
    stalls::watch();
    println!("binary {}\nSEED={}", settings.program, settings.seed);
    let session = Session {
        settings,
        began: Moment::now(),
        rounds: AtomicUsize::new(0),
        report: Mutex::default(),
    };
    thread::scope(|scope| {
        for _ in 0..session.settings.parallel {
            scope.spawn(|| session.play_planned_rounds());
        }
    });
    let missing = session.play_for_missing_clients();
    let report = session.report.into_inner().expect("not poisoned");
    report.show();
    if program::shutdown_requested() {
        println!("interrupted");
        return ExitCode::from(130);
    }
    if !missing.is_empty() {
        println!("these kinds of clients have never succeeded: {}", missing.join("; "));
    }
    // If no job ran, nothing was tested.
    if report.violations.is_empty() && report.jobs > 0 && missing.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// One run of this program.
struct Session {
    settings: Settings,
    began: Moment,
    /// How many rounds have begun.
    rounds: AtomicUsize,
    report: Mutex<Report>,
}

impl Session {
    fn play_planned_rounds(&self) {
        let Settings { plans, jobs, time, .. } = &self.settings;
        while !self.must_end() {
            let number = self.rounds.fetch_add(1, Ordering::Relaxed);
            let has_enough = (self.began + *time).left().is_zero() && self.report().jobs >= *jobs;
            if has_enough && number >= self.settings.fewest_rounds() {
                return;
            }
            self.play(number, plans[number % plans.len()]);
        }
    }

    /// Returns the kinds of clients that should have succeeded, but have not even in further
    /// rounds.
    fn play_for_missing_clients(&self) -> Vec<&'static str> {
        if !self.settings.has_all_plans() || self.must_end() {
            return Vec::new();
        }
        for _ in 0..MOST_EXTRA_ROUNDS {
            if !self.report().missing_clients().is_empty() && !self.must_end() {
                let plan = Plan { topology: Topology::Nodes(1), mix: Mix::CalmFleet };
                self.play(self.rounds.fetch_add(1, Ordering::Relaxed), plan);
            }
        }
        self.report().missing_clients()
    }

    fn play(&self, number: usize, plan: Plan) {
        let round = Round::play(&self.settings, number as u64, plan);
        if program::shutdown_requested() {
            return;
        }
        let verdict = Verdict::on(&round);
        let mut report = self.report();
        report.add(&round, &verdict);
        if self.settings.verbose {
            println!("{}", round.timeline(round.began, Moment::now()));
        }
    }

    fn must_end(&self) -> bool {
        let has_occurred =
            |text: &String| self.report().violations.iter().any(|what| what.contains(text));
        program::shutdown_requested() || self.settings.until.as_ref().is_some_and(has_occurred)
    }

    fn report(&self) -> std::sync::MutexGuard<'_, Report> {
        self.report.lock().expect("not poisoned")
    }
}
