//! The clients of a round. Each is a thread that calls `redlock-run` again and again, with random
//! options.

mod call;
mod operators;
mod pipelines;
mod runs;
mod ticks;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use nix::sys::signal::SigSet;

pub(crate) use call::{Call, End, Kind};
pub(crate) use operators::SLOTS_OF_ACQUIRE;

use crate::job::{self, Job};
use crate::moment::Moment;
use crate::servers::Addresses;
use crate::settings::Settings;
use crate::support::program::shutdown_requested;
use crate::support::rng::Rng;

/// The range of lease times that clients request while servers fail, in milliseconds.
pub(crate) const LONGEST_TTL: u64 = 3000;
const SHORTEST_TTL: u64 = 2000;

/// The locks, in the order in which jobs nest them. `acquire` takes them in the same order, which
/// is that of their names. So the clients cannot deadlock by their own fault.
pub(crate) const KEYS: [&str; 3] = ["first", "next", POOL];

/// The lock that has slots.
const POOL: &str = "pool";

/// What the clients of a round do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mix {
    /// Writers and readers compete for one lock while servers fail.
    Contention,
    /// Writers and readers wait for one lock, and many are killed or stopped. The servers only lose
    /// their wait queues.
    Queue,
    /// All kinds of clients use several locks while servers fail.
    Fleet,
    /// As `Fleet`, but nothing fails and leases are long. So nothing excuses a violation, and no
    /// expiry ends a deadlock.
    CalmFleet,
}

/// One step of a client.
type Client = fn(&Context, &mut Rng);

impl Mix {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Contention => "contention",
            Self::Queue => "queue",
            Self::Fleet => "fleet",
            Self::CalmFleet => "calm-fleet",
        }
    }

    pub(crate) const fn has_outages(self) -> bool {
        matches!(self, Self::Contention | Self::Fleet)
    }

    /// The locks that the clients share. Ticks have further ones.
    pub(crate) fn keys(self) -> &'static [&'static str] {
        if matches!(self, Self::Contention | Self::Queue) { &KEYS[..1] } else { &KEYS }
    }

    pub(crate) fn clients(self) -> Vec<Client> {
        match self {
            Self::Contention => {
                [[runs::compete as Client; 9].as_slice(), &[runs::write_late]].concat()
            }
            Self::Queue => vec![runs::compete; 10],
            Self::Fleet | Self::CalmFleet => vec![
                runs::nest,
                runs::nest,
                runs::nest,
                runs::use_slot,
                runs::use_slot,
                runs::use_slot,
                runs::write_late,
                ticks::start_hosts,
                operators::acquire,
                pipelines::run_job,
                operators::pause,
                operators::pause,
                operators::stop,
            ],
        }
    }

    /// The chance that a call gets a signal, in percent.
    const fn signal_chance(self) -> u64 {
        match self {
            Self::Contention | Self::Fleet => 6,
            Self::Queue => 12,
            Self::CalmFleet => 0,
        }
    }

    fn time_stopped(self, rng: &mut Rng) -> Duration {
        millis(if self == Self::Queue && rng.chance(10) { 9000 } else { rng.number(0..3000) })
    }
}

/// What all clients of a round share.
pub(crate) struct Context {
    /// The program under test.
    program: String,
    /// A released program that makes some of the writers.
    old: Option<String>,
    mix: Mix,
    addresses: Addresses,
    /// The jobs' shared standard output.
    log: File,
    /// The directory of the log, the counters and each call's standard error.
    dir: PathBuf,
    /// No client begins a step after this time.
    end: Moment,
    next_number: AtomicUsize,
    calls: Mutex<Vec<Call>>,
    last_progress: Mutex<Moment>,
    is_given_up: AtomicBool,
}

impl Context {
    /// The name of the jobs' log in the round's directory.
    const LOG: &str = "jobs";

    pub(crate) fn new(
        settings: &Settings,
        mix: Mix,
        addresses: Addresses,
        dir: PathBuf,
        end: Moment,
    ) -> Self {
        Self {
            program: settings.program.clone(),
            old: settings.old.clone(),
            mix,
            addresses,
            log: File::options()
                .create(true)
                .append(true)
                .open(dir.join(Self::LOG))
                .expect("a file"),
            dir,
            end,
            next_number: AtomicUsize::new(0),
            calls: Mutex::default(),
            last_progress: Mutex::new(Moment::now()),
            is_given_up: AtomicBool::new(false),
        }
    }

    /// Repeats the client's step until the round's end.
    pub(crate) fn repeat(&self, client: Client, mut rng: Rng) {
        // The program under test would inherit a blocked signal.
        SigSet::empty().thread_set_mask().expect("a signal mask");
        while !self.end.left().is_zero() && !self.is_given_up() {
            client(self, &mut rng);
        }
    }

    /// The jobs so far, by the number of their call.
    pub(crate) fn jobs(&self) -> BTreeMap<usize, Job> {
        job::read(&fs::read_to_string(self.dir.join(Self::LOG)).expect("the log"))
    }

    /// All calls, indexed by their numbers.
    pub(crate) fn into_calls(self) -> Vec<Call> {
        let mut calls = self.calls.into_inner().expect("not poisoned");
        calls.sort_by_key(|call| call.number);
        calls
    }

    pub(crate) fn note_progress(&self) {
        *self.last_progress.lock().expect("not poisoned") = Moment::now();
    }

    /// When a call last ended or was continued.
    pub(crate) fn last_progress(&self) -> Moment {
        *self.last_progress.lock().expect("not poisoned")
    }

    /// Makes the clients kill their calls.
    pub(crate) fn give_up(&self) {
        self.is_given_up.store(true, Ordering::Relaxed);
    }

    fn is_given_up(&self) -> bool {
        self.is_given_up.load(Ordering::Relaxed) || shutdown_requested()
    }

    /// Sleeps for a random time in `range` (ms). Returns whether the round still goes on.
    fn rest(&self, range: std::ops::Range<u64>, rng: &mut Rng) -> bool {
        thread::sleep(millis(rng.number(range)).min(self.end.left()));
        !self.end.left().is_zero()
    }

    /// Plans a call. `subcommand` is `None` for a run. The call must be passed to [`Self::record`]
    /// later.
    fn plan(&self, kind: Kind, subcommand: Option<&str>, keys: &[&str], rng: &mut Rng) -> Call {
        let timeout = if self.mix == Mix::CalmFleet { 5000 } else { rng.one_of(&[100, 200, 1000]) };
        let mut options = vec![subcommand.unwrap_or("--key").to_owned()];
        options.extend(keys.iter().map(ToString::to_string));
        options.push(format!("--command-timeout={timeout}ms"));
        Call {
            number: self.next_number.fetch_add(1, Ordering::Relaxed),
            kind,
            keys: keys.iter().map(ToString::to_string).collect(),
            outer: None,
            ttl: millis(if self.mix == Mix::CalmFleet {
                600_000
            } else {
                rng.number(SHORTEST_TTL..LONGEST_TTL + 1)
            }),
            timeout: millis(timeout),
            options,
            pid: None,
            from: Moment::now(),
            until: Moment::now(),
            signal: None,
            end: End::Unknown,
            waits_since: None,
            held_until: None,
        }
    }

    fn record(&self, call: Call) {
        self.calls.lock().expect("not poisoned").push(call);
    }
}

const fn millis(number: u64) -> Duration {
    Duration::from_millis(number)
}
