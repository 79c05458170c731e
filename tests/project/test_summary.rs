//! `scripts/test-summary.awk` repeats why each test failed.

use crate::support::{JobDir, Run};

const RESULT: &str = "failures:\n    a::b\n\ntest result: FAILED. 1 passed; 1 failed; 0 ignored\n";

fn summary(log: &str) -> String {
    let dir = JobDir::new();
    dir.script("log", log);
    let args = ["-v", "log_file=log", include_str!("../../scripts/test-summary.awk")];
    Run::of("awk", args).in_dir(dir.path()).finish().stdout_text()
}

#[test]
fn an_assertion_is_repeated_without_its_backtrace_or_the_panic_of_a_passing_test() {
    let expected_panic = "thread 'a::passes' (6) panicked at a.rs:9:9:\nexpected\n";
    for start in [
        "---- a::b stdout ----\nnoise\n\nthread 'a::b' (7)",
        "---- a::b stdout ----\nthread '<unnamed>'",
        &format!("{expected_panic}\nthread 'a::b' (7)"),
    ] {
        let panic = "panicked at a.rs:1:2:\n100% wrong\n  left: 1\nstack backtrace:\n   0: main";
        assert_eq!(
            summary(&format!("running 2 tests\n{start} {panic}\n\n{RESULT}")),
            "\n== failed tests\n    a::b\n        panicked at a.rs:1:2:\n        100% wrong\n          \
             left: 1\n\n1 passed, 1 failed, 0 skipped\n"
        );
    }
}

#[test]
fn a_long_assertion_is_truncated() {
    let message = format!("{}\n", "x".repeat(5000)).repeat(100);
    let text = summary(&format!("thread 'a::b' panicked at a.rs:1:2:\n{message}{RESULT}"));
    assert!(text.contains("xxx...\n        ...\n") && text.lines().count() < 20, "{text}");
}

#[test]
fn a_test_programs_violation_is_repeated() {
    for (program, violation) in [
        ("simulation", "BROKEN (SCENARIO=faults SEED=3): overlap"),
        ("trials", "VIOLATION in trial 3: overlap"),
        ("fuzz", "panicked at a.rs:1:2:"),
    ] {
        let text = summary(&format!(
            "running the test program {program}\nnoise\n{violation}\n\
             error: test failed, to rerun pass `--test {program}`\n"
        ));
        assert!(text.contains(&format!("    {program}\n        {violation}\n\n")), "{text}");
    }
}
