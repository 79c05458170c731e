//! Tests that cannot run here. The harness counts them as passed, so `make test` lists them at its end.

use std::fs::OpenOptions;
use std::io::Write as _;

/// Reports that the present test cannot run, since `why`. Appends a line to the file that `REDLOCK_SKIPPED` names.
pub(crate) fn skip(test: &str, why: &str) {
    // The harness names each thread after its test, with the whole path that selects it.
    let thread = std::thread::current();
    let test = thread.name().filter(|name| name.contains("::")).unwrap_or(test);
    let line = format!("{test}: skipped, since {why}\n");
    print!("{line}");
    if let Some(list) = std::env::var_os("REDLOCK_SKIPPED") {
        let mut list =
            OpenOptions::new().create(true).append(true).open(list).expect("the list of skipped tests");
        list.write_all(line.as_bytes()).expect("room for a line");
    }
}
