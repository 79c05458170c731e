//! Environment variables in which a service manager passes a service its own pid.

use crate::support::jobs::KEY;
use crate::support::{Run, Server};

/// A run of `command` with `variables` set. In their values, `$$` is the pid of redlock-run.
fn started_with(server: &Server, variables: &str, options: &str, command: &str) -> Run {
    let line = format!("{variables} exec redlock-run {options} --key {KEY} -- sh -c \"$0\"");
    Run::of("sh", ["-c", &line, command]).env("REDLOCK_RUN_URL", server.url())
}

#[test]
fn systemd_pid_variables_are_rewritten_to_the_jobs_pid() {
    let server = Server::start();
    for options in ["", "--no-guard"] {
        let variables =
            "LISTEN_FDS=1 LISTEN_PID=$$ LISTEN_PIDFDID=77 WATCHDOG_PID=$$ SYSTEMD_EXEC_PID=$$";
        let command = "echo $((LISTEN_PID - $$)) $((WATCHDOG_PID - $$)) $((SYSTEMD_EXEC_PID - $$)) \
                       $LISTEN_FDS ${LISTEN_PIDFDID-none}";
        started_with(&server, variables, options, command)
            .finish()
            .stdout("0 0 0 1 none\n")
            .expect_status(0);
    }
}

/// An unrelated value can equal the wrapper's pid by chance, especially in a container, where that
/// pid is 1.
#[test]
fn other_pids_and_unrelated_variables_are_unchanged() {
    let server = Server::start();
    let variables = "LISTEN_PID=1 LISTEN_PIDFDID=77 SSH_AGENT_PID=4711 APPID=$$ SHOULD=$$";
    let command =
        "echo $LISTEN_PID $LISTEN_PIDFDID $SSH_AGENT_PID $((APPID - SHOULD)) $((APPID == $$))";
    started_with(&server, variables, "", command)
        .finish()
        .stdout("1 77 4711 0 0\n")
        .expect_status(0);
}
