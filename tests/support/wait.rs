//! Waiting for conditions, instead of sleeping for a guessed time.

use std::thread;
use std::time::{Duration, Instant};

/// The timeout for events that should happen immediately. It is generous because all tests may
/// share two busy cores, and only a failing test waits this long.
pub(crate) const SOON: Duration = Duration::from_secs(20);

/// The pause between two checks of a condition. It grows with the time since `began`, because many
/// tests poll at once and a check may read all of /proc.
fn poll_interval(began: Instant) -> Duration {
    (began.elapsed() / 10).clamp(Duration::from_millis(3), Duration::from_millis(25))
}

/// Waits until `condition` holds; panics, naming `what`, when it does not within `limit`.
#[track_caller]
pub(crate) fn wait_until(what: &str, limit: Duration, mut condition: impl FnMut() -> bool) {
    wait_for(what, limit, || condition().then_some(()));
}

/// Waits until `check` finds a value and returns it; panics, naming `what`, after `limit`.
#[track_caller]
pub(crate) fn wait_for<T>(what: &str, limit: Duration, mut check: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(began.elapsed() < limit, "timed out after {limit:?} waiting for: {what}");
        // Poll, because an arbitrary condition has no event to wait for.
        thread::sleep(poll_interval(began));
    }
}

/// Like [`wait_until`] with [`SOON`], but checks often however long it waits, because the moment
/// matters.
#[track_caller]
pub(crate) fn watch_until(what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < SOON, "timed out after {SOON:?} waiting for: {what}");
        thread::sleep(Duration::from_millis(5));
    }
}

/// Asserts that `condition` stays true for `length`.
///
/// This waits for a fixed time, because no event shows that something does *not* happen.
#[track_caller]
pub(crate) fn stays(what: &str, length: Duration, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while began.elapsed() < length {
        assert!(condition(), "did not stay true for {length:?}: {what}");
        thread::sleep(poll_interval(began));
    }
}
