//! One cell of the table: starts the worker behind a launcher, ends the job, and records what
//! happens.

use std::fs;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use super::{Launcher, User};
use crate::support::job_dir::chmod;
use crate::support::jobs::write_executable;
use crate::support::pty::Pty;
use crate::support::wait::{SOON, stays, wait_for};
use crate::support::{JobDir, Process, Run, Running, Server, proc, stalls, wait_until};

/// The worker needs 0.2 s to clean up after its first signal. Its child never exits, so that every
/// cell also has a process that needs KILL. Both write each signal into the file `log`.
const WORKER: &str = "
import os, signal, time
ENDING = {signal.SIGHUP, signal.SIGINT, signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, ENDING)
log = os.open('log', os.O_WRONLY | os.O_APPEND)
def listen(name: bytes, seconds: float) -> bool:
    got = signal.sigtimedwait(ENDING, seconds)
    if got:
        os.write(log, b'%s got %d\\n' % (name, got.si_signo))
    return got is not None
name = b'worker' if os.fork() else b'child'
os.write(log, b'%s is %d\\n' % (name, os.getpid()))
while not (listen(name, 0.2) and name == b'worker'):
    if os.path.exists('over'):
        os._exit(0)
end = time.monotonic() + 0.2
while (left := end - time.monotonic()) > 0:
    listen(name, left)
os.write(log, b'worker has finished\\n')
os._exit(3)
";

/// The lease is short because a run hears of `stop` at its first renewal.
const OPTIONS: &str = "--ttl 4s --kill-after 1500ms";

const TIME_LIMIT: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    Term,
    Stop,
    StopForce,
    TimeLimit,
    LostLock,
    Kill,
    CtrlC,
    ClosedTerminal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Terminal {
    Without,
    /// redlock-run leads the terminal's session, as in a tmux window.
    With,
}

/// A column of the table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ending {
    pub(super) way: Way,
    pub(super) terminal: Terminal,
}

impl Ending {
    pub(super) fn all() -> Vec<Self> {
        use Way::{ClosedTerminal, CtrlC, Kill, LostLock, Stop, StopForce, Term, TimeLimit};
        let anywhere = [Term, Stop, StopForce, TimeLimit, LostLock, Kill];
        let without = anywhere.map(|way| Self { way, terminal: Terminal::Without });
        let with = anywhere.into_iter().chain([CtrlC, ClosedTerminal]);
        without.into_iter().chain(with.map(|way| Self { way, terminal: Terminal::With })).collect()
    }
}

/// What was seen of one job.
#[derive(Debug)]
pub(super) struct History {
    pub(super) way: Way,
    /// The worker or its child was alive when the lock was free. For a deleted key, that is when
    /// the run had exited.
    pub(super) outlived_lock: bool,
    /// Whether redlock-run is permitted to signal the worker.
    pub(super) may_signal: bool,
    /// The lines that the worker and its child have written.
    pub(super) log: String,
    pub(super) stderr: String,
    /// The longest stall of the machine meanwhile.
    pub(super) longest_stall: Duration,
}

/// A directory with the worker, and a lock for it.
pub(super) struct Scene<'a> {
    server: &'a Server,
    launcher: &'a Launcher,
    key: String,
    dir: JobDir,
}

impl<'a> Scene<'a> {
    pub(super) fn new(server: &'a Server, launcher: &'a Launcher, python: &str) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let dir = JobDir::new();
        write_executable(&dir.path().join("worker"), &format!("#!{python} -IS{WORKER}"), 0o755);
        dir.script("Makefile", "all:\n\t./worker; :\n");
        dir.script("log", "");
        // The worker, or redlock-run, may belong to another user.
        for (path, mode) in [
            (dir.path().to_owned(), 0o755),
            (dir.path().join("log"), 0o666),
            (server.dir().to_owned(), 0o755),
            (server.socket(), 0o777),
        ] {
            chmod(&path, mode);
        }
        Self { server, launcher, key: format!("job{}", NEXT.fetch_add(1, Ordering::Relaxed)), dir }
    }

    /// Runs the bare launcher with a worker that exits at once. The error is what it has printed.
    pub(super) fn try_launcher(&self) -> Result<(), String> {
        self.dir.script("over", "");
        let outcome = self.bare(Terminal::Without).finish();
        if self.log().contains("worker is") {
            return Ok(());
        }
        let printed = format!("{} {}", outcome.stderr_text(), self.stderr());
        Err(printed.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    /// Checks that the bare launcher repeats a TERM that every process gets, as from systemd.
    pub(super) fn assert_repeats_signal_without_us(&self, terminal: Terminal) {
        let (first, _running, _pty) = start(self.bare(terminal), terminal);
        let job = self.await_worker(&first).expect("the launcher works");
        // The launcher comes last, because the kernel would merge two pending signals. The worker
        // is left out, because the launcher would exit with it.
        let count = || self.log().matches("child got 15").count();
        let is_child =
            |it: &&Process| self.log().lines().any(|line| line == format!("child is {}", it.pid));
        job.iter().find(is_child).expect("the child").signal(SIGTERM);
        wait_until("the child has the signal", SOON, || count() == 1);
        let is_launcher =
            |it: &Process| !matches!(proc::name(it.pid).as_deref(), Some("sh" | "worker"));
        for launcher in self.dir.processes().into_iter().filter(is_launcher) {
            launcher.signal(SIGTERM);
        }
        wait_until("the launcher repeats the signal without redlock-run", SOON, || count() > 1);
    }

    /// Returns `None` if the machine was so slow that the job was ended before it was ready.
    pub(super) fn play(&self, Ending { way, terminal }: Ending) -> Option<History> {
        stalls::watch();
        let began = Instant::now();
        let limit = format!("--time-limit {}ms", TIME_LIMIT.as_millis());
        let run = self.run(terminal, if way == Way::TimeLimit { &limit } else { "" });
        let (wrapper, _running, mut pty) = start(run, terminal);
        let job = self.await_worker(&wrapper).filter(|_| began.elapsed() < TIME_LIMIT)?;
        self.end(way, &wrapper, pty.as_mut());
        let outlived_lock = wait_for(&format!("the end after {way:?}, {terminal:?}"), SOON, || {
            let is_held = match way {
                Way::LostLock => !wrapper.is_dead(),
                _ => self.server.redis.exists(&self.key),
            };
            // A process that is alive now was also alive when the lock was checked.
            let is_alive = !job.iter().all(Process::is_dead);
            if way != Way::LostLock && self.stderr().contains("stays held until") {
                self.dir.script("over", "");
            }
            (!is_held || !is_alive).then_some(is_alive)
        });
        self.dir.script("over", "");
        wait_until("the run has exited and the lock is free", SOON, || {
            wrapper.is_dead() && !self.server.redis.exists(&self.key)
        });
        let longest_stall = stalls::longest_since(began);
        let may_signal = !matches!(self.launcher.user, User::OrdinaryWithSudo(_));
        Some(History {
            way,
            outlived_lock,
            may_signal,
            log: self.log(),
            stderr: self.stderr(),
            longest_stall,
        })
    }

    fn run(&self, terminal: Terminal, options: &str) -> Run {
        let (key, line) = (&self.key, self.launcher.line);
        self.shell(terminal, &format!("redlock-run --key {key} {OPTIONS} {options} {line}"))
    }

    /// The launcher without redlock-run.
    fn bare(&self, terminal: Terminal) -> Run {
        let line = self.launcher.line.trim_start_matches("--signal-main ");
        let shell = if line.starts_with("-c ") { "sh" } else { "" };
        self.shell(terminal, &format!("{shell} {line}"))
    }

    /// Every program before `command` replaces itself by the next, so `command` has the first pid.
    fn shell(&self, terminal: Terminal, command: &str) -> Run {
        let user = self.launcher.user.prefix(&self.dir);
        let session = if terminal == Terminal::Without { "setsid" } else { "" };
        let script = format!("exec 2>stderr {session} {user} {command}");
        Run::of("sh", ["-c", &script])
            .env("REDLOCK_RUN_URL", self.server.url())
            .in_dir(self.dir.path())
    }

    /// Returns the worker and its child, unless the run exits first.
    fn await_worker(&self, wrapper: &Process) -> Option<Vec<Process>> {
        wait_for("the worker is ready", SOON, || {
            let log = self.log();
            let pids = log.lines().filter_map(|line| line.split_once(" is ")?.1.parse().ok());
            let job: Vec<_> = pids.filter_map(Process::find).collect();
            if job.len() == 2 { Some(Some(job)) } else { wrapper.is_dead().then_some(None) }
        })
    }

    fn end(&self, way: Way, wrapper: &Process, pty: Option<&mut Pty>) {
        let stop = |options: &[&str]| {
            let args = [&["stop", "--wait", "1ms", &self.key], options].concat();
            let _ = Run::on(self.server, args).finish().any_output();
        };
        match way {
            Way::Term => wrapper.signal(SIGTERM),
            Way::Stop => stop(&[]),
            Way::StopForce => stop(&["--force"]),
            Way::TimeLimit => {}
            Way::LostLock => self.server.redis.send(&["DEL", &self.key]),
            Way::Kill => wrapper.signal(SIGKILL),
            Way::CtrlC => pty.expect("a terminal").write("\x03"),
            Way::ClosedTerminal => pty.expect("a terminal").hang_up(),
        }
        if self.launcher.survives == Some(way) {
            stays("the lock is held", Duration::from_millis(300), || {
                self.server.redis.exists(&self.key)
            });
            wrapper.signal(SIGTERM);
        }
    }

    fn log(&self) -> String {
        self.dir.read("log")
    }

    fn stderr(&self) -> String {
        fs::read_to_string(self.dir.path().join("stderr")).unwrap_or_default()
    }
}

/// Returns the first process of `run`, and what must be kept for as long as it runs.
fn start(run: Run, terminal: Terminal) -> (Process, Option<Running>, Option<Pty>) {
    let (running, pty) = match terminal {
        Terminal::Without => (Some(run.spawn()), None),
        Terminal::With => (None, Some(Pty::spawn(run.into_command()))),
    };
    let first = running.as_ref().map(Running::wrapper);
    let first = first.or_else(|| pty.as_ref().map(Pty::leader)).expect("one of them");
    (first, running, pty)
}
