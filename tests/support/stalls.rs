//! Detects machine stalls: periods in which a process is slow to start, because others have the
//! processor.
//!
//! A time limit that is missed by more than the stalls fails the test. If the stalls explain the
//! miss, the test has proved nothing, and is reported as skipped.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, Once};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use nix::libc;

/// The time between two probes. A shorter time would cost the tests more than a few percent of each
/// processor. A stall is noticed only when the next probe is due, so this much of it can go unseen.
pub(super) const INTERVAL: Duration = Duration::from_millis(50);

/// A probe that ends later than this counts as a stall. On an idle machine it takes about 1 ms.
const TOLERATED: Duration = Duration::from_millis(5);

/// Why a test is skipped if stalls have spoilt it.
pub(crate) const TOO_SLOW: &str = "the machine was too slow or too busy";

/// The start and end of a period in which a process should have run but did not.
type Stall = (SystemTime, SystemTime);

static STALLS: Mutex<Vec<Stall>> = Mutex::new(Vec::new());

/// For each processor, when its last probe ended. Later stalls are not yet in [`STALLS`].
static PROBED_UNTIL: Mutex<BTreeMap<usize, Instant>> = Mutex::new(BTreeMap::new());

/// Starts the detector, unless it is running. It has one thread per processor, because each
/// processor has its own run queue and can stall alone.
pub(crate) fn watch() {
    static WATCHED: Once = Once::new();
    WATCHED.call_once(|| {
        let program: &Path = Box::leak(super::tools::all("true").remove(0).into_boxed_path());
        for processor in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            thread::spawn(move || {
                pin_to_cpu(processor);
                loop {
                    PROBED_UNTIL.lock().expect("not poisoned").insert(processor, Instant::now());
                    probe(program);
                }
            });
        }
    });
}

/// Waits until all stalls so far are known. A stall is recorded only when its probe has ended.
pub(crate) fn await_probes() {
    let now = Instant::now();
    while PROBED_UNTIL.lock().expect("not poisoned").values().any(|until| *until < now) {
        thread::sleep(TOLERATED);
    }
}

/// The total stall time between `from` and `to`. Stalls before the first call of `watch` are not
/// known.
pub(crate) fn between(from: SystemTime, to: SystemTime) -> Duration {
    let mut seen = STALLS.lock().expect("not poisoned").clone();
    seen.retain(|(began, ended)| *ended > from && *began < to);
    seen.sort();
    let (mut total, mut counted) = (Duration::ZERO, from);
    for (began, ended) in seen {
        let (began, ended) = (began.max(counted), ended.min(to));
        total += ended.duration_since(began).unwrap_or_default();
        counted = counted.max(ended);
    }
    total
}

/// The total stall time since `start`.
pub(crate) fn since(start: Instant) -> Duration {
    let now = SystemTime::now();
    between(now - start.elapsed(), now)
}

/// The longest single stall since `start`. Only that can explain a missed renewal or a wrong order,
/// because a process that runs between two stalls catches up.
#[allow(dead_code)] // Not used by the other test programs.
pub(crate) fn longest_since(start: Instant) -> Duration {
    let from = SystemTime::now() - start.elapsed();
    let seen = STALLS.lock().expect("not poisoned");
    let length = |(began, ended): &Stall| ended.duration_since(from.max(*began)).ok();
    seen.iter().filter_map(length).max().unwrap_or_default()
}

/// The most stall time within any `period` since `start`. Short stalls add up if a process needs a
/// chain of replies before a deadline.
#[allow(dead_code)] // Not used by the other test programs.
pub(crate) fn most_within(period: Duration, start: Instant) -> Duration {
    let from = SystemTime::now() - start.elapsed();
    let seen = STALLS.lock().expect("not poisoned").clone();
    let starts = seen.iter().filter(|(_, ended)| *ended > from).map(|(began, _)| from.max(*began));
    starts.map(|began| between(began, began + period)).max().unwrap_or_default()
}

/// Asserts that less than `limit` has passed since `start`.
#[track_caller]
pub(crate) fn assert_within(what: &str, start: Instant, limit: Duration) {
    let took = start.elapsed();
    assert_in_time(&format!("{what} took {took:?}"), took.saturating_sub(limit), since(start));
}

/// Like [`assert_within`], for a limit so tight that a busy machine may miss it in any one try.
/// `trial` returns the moment from which the limit counts, and must meet it once in five tries.
#[allow(dead_code)] // Not used by the other test programs.
#[track_caller]
pub(crate) fn assert_once_within(what: &str, limit: Duration, mut trial: impl FnMut() -> Instant) {
    if !(0..4).any(|_| trial().elapsed() < limit) {
        assert_within(what, trial(), limit);
    }
}

/// Asserts that `what` was not `late`. If it was, but by no more than the machine `stalled`,
/// reports the test as skipped.
#[track_caller]
pub(crate) fn assert_in_time(what: &str, late: Duration, stalled: Duration) {
    let facts = format!("{what}, which is {late:?} too long; the machine stalled for {stalled:?}");
    assert!(late <= stalled, "{facts}");
    if !late.is_zero() {
        println!("{facts}");
        super::skip(TOO_SLOW);
    }
}

/// Repeats a `trial` that returns `None` if the machine was too slow for its set-up. If that
/// happens each time, the test is skipped if the machine has really stalled, and fails otherwise.
#[allow(dead_code)] // Not used by the other test programs.
#[track_caller]
pub(crate) fn until_conclusive<T>(trial: impl FnMut() -> Option<T>) -> Option<T> {
    until_conclusive_or_stalled_for(INTERVAL, trial)
}

/// Like [`until_conclusive`], for a trial that a single `stall` of a known length can spoil.
#[track_caller]
pub(super) fn until_conclusive_or_stalled_for<T>(
    stall: Duration,
    mut trial: impl FnMut() -> Option<T>,
) -> Option<T> {
    const TRIES: u32 = 10;
    watch();
    let began = Instant::now();
    let result = (0..TRIES).find_map(|_| trial());
    if result.is_none() {
        await_probes();
        let longest = longest_since(began);
        assert!(
            longest >= stall,
            "none of {TRIES} tries reached its case, although the longest stall was only {longest:?}"
        );
        super::skip(TOO_SLOW);
    }
    result
}

/// Starts a process. A thread that only sleeps would miss most stalls, because the scheduler
/// favours it.
fn probe(program: &Path) {
    let due = SystemTime::now() + INTERVAL;
    thread::sleep(INTERVAL);
    let _ = Command::new(program).env_clear().status();
    let now = SystemTime::now();
    if now > due + TOLERATED {
        STALLS.lock().expect("not poisoned").push((due, now));
    }
}

/// Pins this thread to one processor. If that fails, the thread stays unpinned.
pub(crate) fn pin_to_cpu(processor: usize) {
    // SAFETY: a cpu_set_t is plain data, for which all zeroes is the empty set; the call reads it.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(processor, &mut set);
        libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &raw const set);
    }
}
