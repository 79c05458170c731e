//! The checked-in manual page matches the program's output.

use std::fs;
use std::path::Path;

use crate::support::Run;

/// Asserts that `redlock-run ARGS` prints the checked-in file.
#[track_caller]
fn assert_up_to_date(args: &[&str], file: &str) {
    let outcome = Run::without_url(args).finish();
    let printed = outcome.stdout_text();
    outcome.stdout(&printed).expect_status(0);
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    let checked_in = fs::read_to_string(path).unwrap_or_default();
    assert!(!printed.is_empty() && printed == checked_in, "{file} is stale: run `make generate`");
}

#[test]
fn the_man_page_is_fresh() {
    assert_up_to_date(&["man"], "man/redlock-run.1");
}
