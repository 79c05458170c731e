//! `scripts/release-check`, in a repository whose checks only log that they have run, and
//! `scripts/verdicts`.

use crate::support::jobs::write_executable;
use crate::support::{JobDir, Outcome, Run, tools};

const CHECKS: &str = "# a comment
one    echo one$ARGS >>ran
two    echo two >>ran; eval \"$TWO\"
three  echo three >>ran
";

fn repository() -> Option<JobDir> {
    tools::find("git")?;
    let dir = JobDir::new();
    let set_up = "mkdir scripts && git init -q && git -c user.name=a -c user.email=a@b commit -q --allow-empty -m a";
    Run::of("sh", ["-c", set_up]).in_dir(dir.path()).finish().any_output().expect_status(0);
    dir.script("scripts/release-check", include_str!("../../scripts/release-check"));
    dir.script("scripts/release-checks.txt", CHECKS);
    dir.script("Cargo.toml", "version = \"1.0.0\"\n");
    Some(dir)
}

/// Runs the script with `two` as the second check, and asserts which checks it has run.
fn check(dir: &JobDir, names: &[&str], two: &str, expected: &str) -> Outcome {
    dir.script("ran", "");
    let run = Run::of("bash", ["scripts/release-check"].iter().chain(names)).in_dir(dir.path());
    let outcome = run.env("TWO", two).env("ARGS", "narrowed").env("CARGO_TARGET_DIR", "").finish();
    assert_eq!(dir.read("ran").replace('\n', " ").trim(), expected);
    outcome
}

#[test]
fn a_failed_check_is_named_and_is_the_only_one_that_is_repeated() {
    let Some(dir) = repository() else { return };
    let failed = check(&dir, &[], "no-such-program", "one two three");
    failed.stdout_contains("FAILED").stderr_contains("failed: two\n").expect_status(1);
    check(&dir, &[], "true", "two").stdout_contains("one              passed at").expect_status(0);
    // A named check runs again, and its failure replaces the earlier result.
    check(&dir, &["two"], "false", "two").any_output().expect_status(1);
    check(&dir, &["one", "four"], "true", "").stderr_contains("no check 'four'").expect_status(1);
    check(&dir, &[], "true", "two").any_output().expect_status(0);
    dir.script("Cargo.toml", "version = \"1.1.0\"\n");
    check(&dir, &[], "true", "one two three").any_output().expect_status(0);
}

#[test]
fn an_interrupted_check_has_not_passed_although_it_exits_with_0() {
    let Some(dir) = repository() else { return };
    check(&dir, &[], "kill $PPID", "one two").stdout_contains("interrupted").expect_status(1);
    check(&dir, &[], "true", "two three").any_output().expect_status(0);
}

/// Runs `scripts/verdicts` in a project whose only test is `lock::one`, and in which the shell code
/// `tests` stands for `scripts/test`.
fn verdicts(modules: &str, tests: &str) -> Outcome {
    let dir = JobDir::new();
    std::fs::create_dir(dir.path().join("scripts")).expect("a folder");
    dir.script("scripts/verdicts", include_str!("../../scripts/verdicts"));
    for (file, code) in [("cargo", "echo 'lock::one: test'"), ("scripts/test", tests)] {
        write_executable(&dir.path().join(file), &format!("#!/bin/sh\n{code}\n"), 0o755);
    }
    let line = format!("PATH=$PWD:$PATH CARGO_TARGET_DIR=. bash scripts/verdicts {modules}");
    Run::of("sh", ["-c", &line]).in_dir(dir.path()).finish()
}

#[test]
fn a_skipped_test_a_failed_test_and_an_empty_module_each_fail_the_verdicts() {
    verdicts("lock::", ": >skipped").expect_status(0);
    verdicts("lock::", "echo lock::one >skipped").stderr_contains("no verdict").expect_status(1);
    verdicts("lock::", "exit 101").expect_status(101);
    verdicts("lock:: gone::", ":").stderr_contains("gone:: has no test").expect_status(1);
}
