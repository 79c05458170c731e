//! Tests that cannot run here. The harness counts them as passed, so `scripts/test` corrects its
//! counts from this list.

use std::fs::OpenOptions;
use std::io::Write as _;

/// Reports that the present test cannot run, or proves nothing, because `why`. Appends the test's
/// name, a tab and the reason to the file that `REDLOCK_SKIPPED` names.
pub(crate) fn skip(why: &str) {
    // The harness names each thread after its test, with the whole path that selects it. A test
    // program without the harness is a single test.
    let thread = std::thread::current();
    let test = thread.name().filter(|name| name.contains("::")).unwrap_or(env!("CARGO_CRATE_NAME"));
    println!("{test}: skipped, because {why}");
    if let Some(list) = std::env::var_os("REDLOCK_SKIPPED") {
        let mut list = OpenOptions::new()
            .create(true)
            .append(true)
            .open(list)
            .expect("the list of skipped tests");
        list.write_all(format!("{test}\t{why}\n").as_bytes()).expect("room for a line");
    }
}
