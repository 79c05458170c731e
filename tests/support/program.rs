//! Shared by the test programs that have no test harness (trials, chaos, fuzz): settings from the
//! environment, graceful shutdown, and re-executing the test program as a helper process.

use std::env;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use nix::libc;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};

/// The variable `name`, unless it is empty.
pub(crate) fn text(name: &str) -> Option<String> {
    env::var(name).ok().filter(|text| !text.is_empty())
}

/// The number in the variable `name`.
pub(crate) fn number(name: &str) -> Result<Option<u64>, String> {
    let text = text(name);
    text.map(|text| {
        text.parse().map_err(|_| format!("{name} must be a whole number, not {text:?}"))
    })
    .transpose()
}

/// A seed that is short enough to be typed again.
pub(crate) fn random_seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::from(now.subsec_nanos()) ^ now.as_secs() << 20 & 0xffff_ffff
}

/// The program under test: `REDLOCK_RUN_BIN`, or the one just built.
pub(crate) fn under_test() -> Result<String, String> {
    let program =
        text("REDLOCK_RUN_BIN").unwrap_or_else(|| env!("CARGO_BIN_EXE_redlock-run").to_owned());
    let path = std::fs::canonicalize(&program).map_err(|error| format!("{program}: {error}"))?;
    Ok(path.to_string_lossy().into_owned())
}

/// The path of this test program.
pub(crate) fn current_exe() -> String {
    let path = env::current_exe().expect("the test program's path");
    path.to_str().expect("a UTF-8 path").to_owned()
}

/// The options of Rust's test harness whose value may be the next word, apart from `--skip`.
const OPTIONS_WITH_VALUE: [&str; 6] =
    ["--color", "--format", "--logfile", "--shuffle-seed", "--test-threads", "-Z"];

/// Whether the arguments of `cargo test` select the test program `name`. With `--list`, prints the
/// name of a selected program and returns false.
pub(crate) fn is_selected(name: &str, args: &[&str]) -> bool {
    if !passes_filters(name, args) {
        return false;
    }
    if args.contains(&"--list") {
        println!("{name}: test");
        return false;
    }
    // `scripts/test` counts the program as one test.
    println!("running the test program {name}");
    true
}

/// Whether Rust's test harness would choose a test that is called `name` and is not ignored.
pub(crate) fn passes_filters(name: &str, args: &[&str]) -> bool {
    let (mut wanted, mut skipped) = (Vec::new(), Vec::new());
    let mut words = args.iter().copied();
    while let Some(word) = words.next() {
        match word {
            "--ignored" => return false,
            "--skip" => skipped.extend(words.next()),
            _ if OPTIONS_WITH_VALUE.contains(&word) => _ = words.next(),
            _ if word.starts_with('-') => skipped.extend(word.strip_prefix("--skip=")),
            _ => wanted.push(word),
        }
    }
    let is_exact = args.contains(&"--exact");
    let matches = |filter: &&str| if is_exact { name == *filter } else { name.contains(filter) };
    (wanted.is_empty() || wanted.iter().any(matches)) && !skipped.iter().any(matches)
}

static STOP: AtomicBool = AtomicBool::new(false);

/// Whether a signal has requested a shutdown.
pub(crate) fn shutdown_requested() -> bool {
    STOP.load(Ordering::Relaxed)
}

/// Makes the first INT, TERM or HUP request a graceful shutdown, and the second exit immediately.
/// This uses a handler because child processes would inherit a blocked signal.
pub(crate) fn end_on_signals() {
    extern "C" fn request_stop(_: i32) {
        if STOP.swap(true, Ordering::Relaxed) {
            // SAFETY: _exit has no preconditions.
            unsafe { libc::_exit(130) }
        }
    }
    let action =
        SigAction::new(SigHandler::Handler(request_stop), SaFlags::SA_RESTART, SigSet::empty());
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
        // SAFETY: the handler touches an atomic and _exit, nothing else.
        let before = unsafe { sigaction(signal, &action) }.expect("to handle signals");
        if !matches!(before.handler(), SigHandler::SigDfl) {
            // The signal was ignored at startup (`nohup make trials &`): keep the empty handler
            // from `signals.rs`.
            // SAFETY: this restores the previous action.
            unsafe { sigaction(signal, &before) }.expect("to handle signals");
        }
    }
}
