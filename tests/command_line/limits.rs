//! Running out of file descriptors, memory or disk space. The run prints a hint, exits with the
//! documented status, leaves no lock that would not expire, and never runs a job whose lock it
//! cannot renew.

use crate::support::jobs::KEY;
use crate::support::wait::SOON;
use crate::support::{Outcome, Run, Server, wait_until};

/// Runs a job that prints `done` and exits with 5, under `ulimit LIMIT`.
fn run_with_ulimit(server: &Server, limit: &str, option: &str) -> Outcome {
    // The caller of the tests may have left descriptors open, as `make -j` does.
    let line = format!(
        "exec 3>&- 4>&- 5>&- 6>&- 7>&- 8>&- 9>&-
        ulimit {limit}; exec redlock-run {option} --key {KEY} -w 200ms -- sh -c 'echo done; exit 5'"
    );
    // Otherwise malloc would ask for all the memory of a run at its start.
    let run = Run::of("sh", ["-c", &line]).env("MALLOC_TOP_PAD_", "0");
    let mut run = run.env("REDLOCK_RUN_URL", server.url()).spawn();
    let outcome = run.finish();
    wait_until("the guard has ended", SOON, || run.processes().is_empty());
    outcome
}

/// Tries every limit, from too few descriptors to load the program up to enough, so that each call
/// that opens one fails in turn.
#[test]
fn running_out_of_descriptors_prints_a_hint_and_leaves_no_lock() {
    let server = Server::start();
    for option in ["", "--no-guard"] {
        let mut refusals = 0;
        for limit in 4..20 {
            let outcome = run_with_ulimit(&server, &format!("-n {limit}"), option);
            let (code, text) = (outcome.code(), outcome.stderr_text());
            let refused = matches!(code, Some(69 | 71)) && text.contains("too many open files");
            outcome.check(refused || code == Some(5), "the job's status, or 'too many open files'");
            outcome.check(
                !refused || code == Some(69) || text.contains("\nredlock-run:   hint: raise"),
                "a hint",
            );
            refusals += u32::from(refused);
            outcome.check(!server.redis.exists(KEY), "a free lock");
            outcome.any_output().expect_status(code.expect("an exit status"));
        }
        assert!(refusals >= 3, "only {refusals} limits were too low");
    }
}

/// Tries limits in small steps just below what a run needs, so that each allocation fails in turn.
#[test]
fn running_out_of_memory_never_panics_and_leaves_at_most_a_lock_that_expires() {
    const PAGE_KILOBYTES: usize = 4;
    let server = Server::start();
    let run = |kilobytes: u32| {
        let outcome = run_with_ulimit(&server, &format!("-v {kilobytes}"), "");
        // After a crash the guard releases the lock, unless it has run out of memory too, or has
        // exited with the job.
        if server.redis.exists(KEY) {
            outcome.check(
                outcome.code().is_none() && server.redis.pttl(KEY) > 0,
                "a crash, and a lock that expires",
            );
            server.redis.send(&["DEL", KEY]);
        }
        outcome
    };
    let limits: Vec<u32> = (0..100_000).step_by(PAGE_KILOBYTES).collect();
    let too_low = &limits[..limits.partition_point(|limit| run(*limit).code() != Some(5))];
    assert!(too_low.len() < limits.len(), "100 MB are not enough");
    // Further down, the program cannot even be loaded.
    let (mut failed_before_asking, mut failed_after_asking) = (0, 0);
    for limit in too_low.iter().rev() {
        let requests = server.redis.calls("eval");
        let outcome = run(*limit);
        let text = outcome.stderr_text();
        outcome.check(!text.contains("panicked"), "no panic");
        if outcome.code() == Some(71) {
            outcome.check(text.contains("cannot allocate memory"), "the reason");
            outcome.check(text.contains("hint: free memory"), "a hint");
        }
        if server.redis.calls("eval") == requests {
            failed_before_asking += 1;
        } else if outcome.code() != Some(5) {
            failed_after_asking += 1;
        }
        if failed_before_asking == 10 {
            break;
        }
    }
    println!("{failed_after_asking} runs have failed after they had asked for the lock");
    assert!(failed_after_asking > 0, "no run has failed after it had asked for the lock");
}

#[test]
fn writing_to_a_full_disk_exits_71() {
    let server = Server::start();
    for args in ["status job", "man", "completions bash", "--help"] {
        let line = format!("exec redlock-run {args} >/dev/full");
        let outcome = Run::of("sh", ["-c", &line]).env("REDLOCK_RUN_URL", server.url()).finish();
        let line = "redlock-run: cannot write to standard output: no space left on device\n";
        outcome.stderr_contains(line).stderr_contains("hint: free space").expect_status(71);
    }
}
