//! Tests that cannot run here. The harness counts them as passed, so `scripts/test` corrects its
//! counts from this list.

use std::fs::OpenOptions;
use std::io::Write as _;

/// Reports that the present test cannot run, or proves nothing, because `why`. Appends the test's
/// name, a tab and the reason to the file that `REDLOCK_SKIPPED` names.
pub(crate) fn skip(why: &str) {
    println!("{}: skipped, because {why}", present_test());
    append_to_list("REDLOCK_SKIPPED", why);
}

fn present_test() -> String {
    // The harness names each thread after its test, with the whole path that selects it. A test
    // program without the harness is a single test.
    let thread = std::thread::current();
    thread.name().filter(|name| name.contains("::")).unwrap_or(env!("CARGO_CRATE_NAME")).to_owned()
}

/// Appends the present test's name, a tab and `text` to the file that `variable` names.
pub(super) fn append_to_list(variable: &str, text: &str) {
    if let Some(list) = std::env::var_os(variable) {
        let mut list = OpenOptions::new().create(true).append(true).open(list).expect("the list");
        list.write_all(format!("{}\t{text}\n", present_test()).as_bytes())
            .expect("room for a line");
    }
}
