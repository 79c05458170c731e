//! Job control, keys, prompts and modes, in a real terminal with a real shell. The job must behave
//! as it does without redlock-run.

use nix::sys::signal::Signal::SIGUSR2;

use crate::support::bash::Bash;
use crate::support::hang::Hung;
use crate::support::jobs::KEY;
use crate::support::pty::Pty;
use crate::support::wait::SOON;
use crate::support::{JobDir, Process, Run, Server, wait_until};

/// The terminal hangs up.
mod hang_up;
/// ^Z, `fg`, `bg`, `&`.
mod job_control;
/// ^C and other signals, each once.
mod keys;
/// The terminal after a run.
mod modes;
/// Runs inside tmux.
mod multiplexer;
/// Prompts, pagers, editors.
mod prompts;
/// Scripts that call redlock-run.
mod scripts;

/// Writes each signal it gets into the file `seen`; USR2 ends it.
///
/// USR2 also serves as a barrier: the wrapper forwards signals in order, so a duplicate of an
/// earlier signal would be logged before it.
///
/// Python runs a handler after the interrupted system call. A signal that arrives just before the
/// call is handled only when the call returns, so the sleeps are short.
const SIGNAL_LOGGER: &str = "
import os, signal, time
seen = os.open('seen', os.O_WRONLY | os.O_CREAT | os.O_APPEND)
def note(number, _):
    os.write(seen, (signal.Signals(number).name + '\\n').encode())
    if number == signal.SIGUSR2:
        os._exit(0)
for number in (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGUSR1,
               signal.SIGUSR2, signal.SIGALRM, signal.SIGWINCH):
    signal.signal(number, note)
os.write(seen, b'ready\\n')
while True:
    time.sleep(0.02)  # a signal that comes just before a sleep is acted on only after it
";

/// A terminal with bash, started in the test's own directory, and a Redis.
struct Terminal {
    bash: Bash,
    dir: JobDir,
    server: Server,
}

impl Terminal {
    fn new() -> Self {
        let server = Server::start();
        let dir = JobDir::new();
        let bash = Bash::start_in(&server, dir.path());
        Self { bash, dir, server }
    }

    /// Types a `redlock-run` command and waits until its job, the program `name`, runs. Returns the
    /// wrapper and the job.
    #[track_caller]
    fn start_job(&mut self, line: &str, name: &str) -> (Process, Process) {
        self.bash.type_line(line);
        let job = self.dir.one(name);
        (self.dir.one("redlock-run"), job)
    }

    /// Runs [`SIGNAL_LOGGER`] under the lock and waits until it is ready. Returns the wrapper.
    #[track_caller]
    fn start_logger(&mut self, python: &str) -> Process {
        self.dir.script("counts.py", SIGNAL_LOGGER);
        self.bash.type_line(&format!("redlock-run --key job {python} counts.py"));
        self.until_seen("ready");
        self.dir.one("redlock-run")
    }

    #[track_caller]
    fn until_seen(&self, line: &str) {
        until_seen(&self.dir, line);
    }

    /// Waits for the prompt and asserts that the shell owns the terminal. Returns the output before
    /// the prompt.
    #[track_caller]
    fn prompt(&mut self) -> String {
        let shown = self.bash.next_prompt();
        assert!(self.bash.owns_the_terminal(), "the shell does not own the terminal");
        shown
    }

    /// The status of the last command.
    #[track_caller]
    fn status(&mut self) -> String {
        self.bash.run("echo $?").trim().to_string()
    }
}

#[track_caller]
fn until_seen(dir: &JobDir, line: &str) {
    wait_until(&format!("the job has seen {line}"), SOON, || {
        dir.has("seen") && dir.read("seen").lines().any(|seen| seen == line)
    });
}

/// Ends the signal logger with USR2. Returns the signals that it got before.
#[track_caller]
fn finish_logger(dir: &JobDir, wrapper: &Process) -> String {
    wrapper.signal(SIGUSR2);
    until_seen(dir, "SIGUSR2");
    dir.read("seen").replace("ready\n", "").replace("\nSIGUSR2", "").replace('\n', " ")
}

/// Triggers `event` while the wrapper hangs, and waits until the job logs `line`. If the wrapper
/// wrongly forwards the signal too, that copy arrives later, so the kernel cannot merge the two.
#[track_caller]
fn while_wrapper_hangs(dir: &JobDir, wrapper: &Process, line: &str, event: impl FnOnce()) {
    let hung = Hung::new(wrapper);
    event();
    until_seen(dir, line);
    drop(hung);
}

/// Waits until all `processes` are stopped by job control.
#[track_caller]
fn until_stopped(processes: &[&Process]) {
    wait_until("all processes are stopped", SOON, || {
        processes.iter().all(|process| process.state() == 'T')
    });
}

#[track_caller]
fn until_running(processes: &[&Process]) {
    wait_until("all processes have resumed", SOON, || {
        processes.iter().all(|process| process.state() == 'S')
    });
}

/// Runs [`SIGNAL_LOGGER`] in a terminal with `redlock-run` as the session leader.
fn start_logger_without_shell(server: &Server, dir: &JobDir, python: &str) -> Pty {
    dir.script("counts.py", SIGNAL_LOGGER);
    let run = Run::on(server, ["--key", KEY, python, "counts.py"]).in_dir(dir.path());
    let pty = Pty::spawn(run.into_command());
    until_seen(dir, "ready");
    pty
}

/// An action on a run. The arguments are the server, the wrapper and the job.
type Action = fn(&Server, &Process, &Process);
