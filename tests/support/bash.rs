//! An interactive shell in a terminal, which a test types into.

use std::path::Path;
use std::process::ExitStatus;

use super::proc;
use super::pty::Pty;
use super::run::Run;
use super::server::Server;
use super::wait::{SOON, wait_until};

/// No test's command prints this.
const PROMPT: &str = "ready> ";

/// `bash` on a pty, at its prompt.
pub(crate) struct Bash {
    /// The terminal, for sending keys and reading output.
    pub(crate) pty: Pty,
}

impl Bash {
    /// Starts a shell in which `redlock-run` is in PATH and uses `server`.
    pub(crate) fn start(server: &Server) -> Self {
        Self::start_in(server, server.dir())
    }

    /// Like `start`, with `dir` as the working directory.
    pub(crate) fn start_in(server: &Server, dir: &Path) -> Self {
        let run = Run::of("bash", ["--norc", "--noprofile", "-i"])
            .env("REDLOCK_RUN_URL", server.url())
            .env("PS1", PROMPT)
            .env("TERM", "dumb")
            .env("INPUTRC", "/dev/null")
            .in_dir(dir);
        let mut pty = Pty::spawn(run.into_command());
        pty.read_until(PROMPT);
        Self { pty }
    }

    /// Types a command and does not wait for it.
    pub(crate) fn type_line(&mut self, line: &str) {
        self.pty.write(line);
        self.pty.write("\n");
        // Consume the echo, so that later patterns match only the command's output.
        self.pty.read_until("\n");
    }

    /// Types a command and returns what it printed before the next prompt.
    #[track_caller]
    pub(crate) fn run(&mut self, line: &str) -> String {
        self.type_line(line);
        self.next_prompt()
    }

    /// Waits for the prompt and returns what was printed before it.
    #[track_caller]
    pub(crate) fn next_prompt(&mut self) -> String {
        let shown = self.pty.read_until(PROMPT);
        shown.trim_end_matches(PROMPT).to_string()
    }

    /// Waits until the terminal's foreground group is led by a program named `name`, which then
    /// has its own signal handlers and no longer the shell's.
    #[track_caller]
    pub(crate) fn wait_for_foreground(&self, name: &str) {
        let shell = self.pty.leader();
        wait_until(&format!("{name} is in the foreground"), SOON, || {
            let leader = shell.stat().map(|stat| stat.tpgid);
            leader.is_some_and(|pid| proc::name(pid).as_deref() == Some(name))
        });
    }

    /// Whether the shell is the terminal's foreground group, as it must be at every prompt.
    #[track_caller]
    pub(crate) fn owns_the_terminal(&self) -> bool {
        let shell = self.pty.leader().stat().expect("the shell runs");
        shell.tpgid == shell.pgrp
    }

    /// Leaves the shell.
    pub(crate) fn exit(mut self) -> ExitStatus {
        self.pty.write("exit\n");
        self.pty.wait()
    }
}
