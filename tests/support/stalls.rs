//! Detects machine stalls: periods in which even a thread that only sleeps is not woken on time. Time limits
//! allow for stalls, because the program cannot run during them either.

use std::num::NonZero;
use std::sync::{Mutex, Once};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use nix::libc;

/// How long the watching threads sleep at a time.
const INTERVAL: Duration = Duration::from_millis(2);

/// Waking up later than this counts as a stall. Shorter delays are normal timer and scheduler latency.
const TOLERATED: Duration = Duration::from_millis(3);

/// The start and end of a period in which a thread should have run but did not.
type Stall = (SystemTime, SystemTime);

static STALLS: Mutex<Vec<Stall>> = Mutex::new(Vec::new());

/// Starts the detector, unless it is running. It has one thread per processor, because each processor has its
/// own run queue and can stall alone.
pub(crate) fn watch() {
    static WATCHED: Once = Once::new();
    WATCHED.call_once(|| {
        for processor in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            thread::spawn(move || {
                pin_to_cpu(processor);
                loop {
                    probe();
                }
            });
        }
    });
}

/// The total stall time between `from` and `to`. Stalls before the first call of `watch` are not known.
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

/// Asserts that less than `limit` has passed since `start`, not counting stalls.
#[track_caller]
pub(crate) fn assert_within(what: &str, start: Instant, limit: Duration) {
    let (took, stalled) = (start.elapsed(), since(start));
    assert!(took < limit + stalled, "{what}: took {took:?}, including {stalled:?} of stalls");
}

fn probe() {
    let due = SystemTime::now() + INTERVAL;
    // A stall shows as oversleeping.
    thread::sleep(INTERVAL);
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
