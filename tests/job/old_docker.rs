//! Containers under Docker before 20.10.10, where the C library cannot start threads because
//! `clone3` is forbidden.

use crate::support::jobs::{KEY, sh};
use crate::support::wait::SOON;
use crate::support::{Run, Server, wait_until};

/// Prints the process's seccomp state, and whether it may gain privileges.
const PRINTS_SECCOMP_STATE: &str = "grep -E '^(NoNewPrivs|Seccomp)' /proc/self/status";

#[test]
fn the_lock_is_renewed_and_the_jobs_seccomp_state_is_unchanged() {
    let server = Server::start_on_port(&[]);
    let direct = Run::of("sh", ["-c", PRINTS_SECCOMP_STATE]).in_old_docker().finish();
    // Use a host name, because the lookup needs a thread.
    let url = server.tcp_url().replace("127.0.0.1", "localhost");
    let script = format!("{PRINTS_SECCOMP_STATE}; sleep 4");
    let mut run =
        sh(&server, &["--ttl", "2s"], &script).env("REDLOCK_RUN_URL", url).in_old_docker().spawn();
    let before = server.redis.calls("pexpire");
    wait_until("the lease is renewed", SOON, || server.redis.calls("pexpire") > before);
    run.finish().stdout(direct.stdout_text()).expect_status(0);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn without_a_guard_the_command_is_not_started() {
    let server = Server::start();
    let outcome = sh(&server, &["--no-guard"], "echo ran").in_old_docker().finish();
    outcome.stderr_contains("hint: remove --no-guard").expect_status(71);
}
