//! Decides when a test may begin, so that the tests do not overload the machine.
//!
//! Most tests wait more than they work, so many can run at once. How many depends on the number of
//! processors and on what else runs on them. So the test harness gets more threads than it needs
//! (see `.cargo/config.toml`), and each test waits here until a processor has time for it. That
//! happens when it first asks for a server, a directory or a run.
//!
//! A test that overloads the machine by itself calls [`crowd`] first, and then runs after the
//! others.

use std::cell::OnceCell;
use std::num::NonZero;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering::SeqCst};
use std::sync::{LazyLock, Mutex};
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use nix::libc;

/// The machine has room while fewer threads than this are ready to run, for each processor.
const READY_PER_PROCESSOR: usize = 3;

/// The time between two looks at the machine's load.
const INTERVAL: Duration = Duration::from_millis(4);

/// The processors that the tests may use.
static PROCESSORS: LazyLock<usize> =
    LazyLock::new(|| thread::available_parallelism().map_or(1, NonZero::get));

static USUAL: Lane = Lane::new(2, 12);
static CROWDS: Lane = Lane::new(1, 2);

thread_local! {
    /// Is set once the thread may work. A further thread of a test shares its place, and has
    /// `None`.
    static PLACE: OnceCell<Option<Place>> = const { OnceCell::new() };
}

/// Tests that may run beside each other.
struct Lane {
    /// So many tests for each processor run even if other programs leave no room.
    fewest: usize,
    /// No more tests than this run for each processor, because tests that wait now may all work
    /// later.
    most: usize,
    waiting: AtomicUsize,
    running: AtomicUsize,
    /// Held by the test that begins next.
    turn: Mutex<()>,
}

/// A running test. It is dropped when the test's thread ends.
struct Place(&'static Lane);

/// Waits until the present test may begin, unless it has begun.
pub(super) fn enter() {
    // The harness names each thread after its test.
    if thread::current().name().is_some_and(|name| name.contains("::")) {
        PLACE.with(|place| {
            place.get_or_init(|| Some(USUAL.admit(|| CROWDS.running.load(SeqCst) == 0)));
        });
    }
}

/// Begins a test that keeps many processes busy at once. It waits until the usual tests are done.
#[allow(dead_code)] // Not used by the other test programs.
pub(crate) fn crowd() {
    let usual_tests_are_done = || USUAL.waiting.load(SeqCst) + USUAL.running.load(SeqCst) == 0;
    PLACE.with(|place| {
        assert!(place.get().is_none(), "crowd() must be the first thing that a test does");
        place.get_or_init(|| Some(CROWDS.admit(usual_tests_are_done)));
    });
}

/// Runs `count` independent trials. Each trial gets its number. One trial runs at all times, and up
/// to eleven more do while the machine has room.
#[allow(dead_code)] // Not used by the other test programs.
pub(crate) fn in_parallel(count: u32, trial: impl Fn(u32) + Sync) {
    const THREADS: u32 = 12;
    let next = AtomicU32::new(0);
    let work = |needs_room: bool| {
        while next.load(SeqCst) < count {
            if needs_room && !has_room() {
                thread::sleep(INTERVAL * 2 * THREADS);
                continue;
            }
            let number = next.fetch_add(1, SeqCst);
            if number < count {
                trial(number);
            }
        }
    };
    thread::scope(|scope| {
        for worker in 0..THREADS.min(count) {
            spawn_for_test(scope, move || work(worker > 0));
            // The next thread must see the load of this one.
            thread::sleep(INTERVAL * 2);
        }
    });
}

/// Does `work` on a thread of its own, and returns its result.
pub(super) fn on_another_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| spawn_for_test(scope, work).join())
        .unwrap_or_else(|panic| resume_unwind(panic))
}

/// Starts a thread that shares the place of the present test. It has the test's name, so it can
/// report a skip.
pub(crate) fn spawn_for_test<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    work: impl FnOnce() -> T + Send + 'scope,
) -> ScopedJoinHandle<'scope, T> {
    enter();
    let builder =
        thread::Builder::new().name(thread::current().name().unwrap_or_default().to_owned());
    let in_place = || {
        PLACE.with(|place| drop(place.set(None)));
        work()
    };
    builder.spawn_scoped(scope, in_place).expect("a thread")
}

impl Lane {
    const fn new(fewest: usize, most: usize) -> Self {
        Self {
            fewest,
            most,
            waiting: AtomicUsize::new(0),
            running: AtomicUsize::new(0),
            turn: Mutex::new(()),
        }
    }

    fn admit(&'static self, is_open: impl Fn() -> bool) -> Place {
        self.waiting.fetch_add(1, SeqCst);
        let _turn = self.turn.lock().expect("not poisoned");
        while !(is_open() && self.takes_another()) {
            thread::sleep(INTERVAL * 4);
        }
        self.running.fetch_add(1, SeqCst);
        self.waiting.fetch_sub(1, SeqCst);
        Place(self)
    }

    fn takes_another(&self) -> bool {
        let running = self.running.load(SeqCst);
        running < self.fewest * *PROCESSORS || running < self.most * *PROCESSORS && has_room()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, SeqCst);
    }
}

/// Looks three times, because the number of threads that are ready to run changes quickly. Even in
/// a container that number is the whole machine's, so it is compared with all of the machine's
/// processors.
fn has_room() -> bool {
    // SAFETY: the call has no preconditions.
    let online = usize::try_from(unsafe { libc::sysconf(libc::_SC_NPROCESSORS_ONLN) }).unwrap_or(1);
    (0..3).all(|_| {
        thread::sleep(INTERVAL);
        other_ready_threads().unwrap_or(0) < READY_PER_PROCESSOR * online
    })
}

/// The fourth field of /proc/loadavg is `READY/ALL`, and counts its reader too.
fn other_ready_threads() -> Option<usize> {
    let load = std::fs::read_to_string("/proc/loadavg").ok()?;
    load.split(' ').nth(3)?.split('/').next()?.parse::<usize>().ok()?.checked_sub(1)
}
