//! One call of `redlock-run`: how it is started, signalled and awaited, and what is recorded of it.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, FromRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::Duration;

use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{Context, POOL, millis};
use crate::job::{AT_WORK, JOB, ORDERS};
use crate::moment::Moment;
use crate::support::program::current_exe;
use crate::support::rng::Rng;

/// What `pause` prints once it has paused the free locks and is next at the busy ones.
const PAUSE_WAITS: &str = "waiting for";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Writer,
    Reader,
    /// A writer of the released program that `OLD` names.
    OldWriter,
    /// A writer with `--on-lost warn` that is stopped for longer than its lease, so that its job
    /// goes on without the lock.
    LateWriter,
    /// A writer with `--slots`.
    Slots(u64),
    /// A writer with `--schedule` or `--once-per`.
    Tick,
    Acquire,
    Release,
    Pause,
    Resume,
    Stop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Exited(ExitStatus),
    /// It still waited when the round was given up, and was killed.
    Stuck,
    /// It is nested in a job that did not start it, or did not see its end.
    Unknown,
}

#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) number: usize,
    pub(crate) kind: Kind,
    pub(crate) keys: Vec<String>,
    /// The run or `acquire` that it is nested in.
    pub(crate) outer: Option<usize>,
    /// Its `--ttl`, the lease of `acquire --keep-alive`, or the `--for` of a pause.
    pub(crate) ttl: Duration,
    /// Its `--command-timeout`.
    pub(crate) timeout: Duration,
    /// Its arguments, without the command.
    pub(crate) options: Vec<String>,
    pub(crate) pid: Option<u32>,
    pub(crate) from: Moment,
    pub(crate) until: Moment,
    /// The signal that the client sent to it.
    pub(crate) signal: Option<Signal>,
    pub(crate) end: End,
    /// For a pause: when it was seen to wait for a job.
    pub(crate) waits_since: Option<Moment>,
    /// For `acquire`: until when the client relied on the locks.
    pub(crate) held_until: Option<Moment>,
}

/// How a call is started, apart from its options.
#[derive(Default)]
pub(super) struct Launch {
    /// For a run: the orders of its job.
    pub(super) orders: Vec<String>,
    /// The token of an `acquire`, for `REDLOCK_RUN_HELD`.
    pub(super) held: Option<String>,
    /// The chance that the call gets KILL, TERM or STOP, in percent.
    pub(super) signal_chance: u64,
}

impl Call {
    pub(crate) fn code(&self) -> Option<i32> {
        if let End::Exited(status) = self.end { status.code() } else { None }
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.code() == Some(0)
    }

    pub(crate) fn has_key(&self, key: &str) -> bool {
        self.keys.iter().any(|own| own == key)
    }

    /// Whether this is an `acquire --slots`.
    pub(crate) fn acquires_any_slot(&self) -> bool {
        self.kind == Kind::Acquire && self.keys == [POOL]
    }

    pub(crate) fn keeps_alive(&self) -> bool {
        self.options.iter().any(|option| option == "--keep-alive")
    }

    /// Whether this is a run with `--token`.
    pub(crate) fn is_step(&self) -> bool {
        self.kind != Kind::Release
            && self.options.iter().any(|option| option.starts_with("--token="))
    }

    /// The name and value of a variable by which the background process of `--keep-alive` is found.
    pub(super) fn mark(&self, dir: &Path) -> [String; 2] {
        ["CHAOS_CALL".into(), format!("{}/{}", dir.display(), self.number)]
    }

    pub(crate) fn overlaps(&self, from: Moment, until: Moment) -> bool {
        self.from < until && from < self.until
    }

    /// The file that has its standard error.
    pub(crate) fn stderr_path(&self, dir: &Path) -> PathBuf {
        dir.join(format!("stderr-{}", self.number))
    }

    /// Starts the call and waits for its end. Returns what `acquire` has printed.
    pub(super) fn execute(&mut self, context: &Context, launch: &Launch, rng: &mut Rng) -> String {
        let mut command = self.command(context, launch, rng);
        let signals = [Signal::SIGKILL, Signal::SIGTERM, Signal::SIGSTOP];
        let (is_signalled, signal, delay) =
            (rng.chance(launch.signal_chance), rng.one_of(&signals), millis(rng.number(0..300)));
        let stopped_for = context.mix.time_stopped(rng);
        self.from = Moment::now();
        let mut process = Process::start(&mut command);
        if self.kind == Kind::LateWriter {
            if self.wait_for_message(context, &process, AT_WORK) {
                self.send(context, &process, Signal::SIGSTOP, 2 * self.ttl);
            }
        } else if is_signalled {
            if !process.ends_within(delay) {
                self.send(context, &process, signal, stopped_for);
            }
        } else if self.kind == Kind::Pause && self.wait_for_message(context, &process, PAUSE_WAITS)
        {
            self.waits_since = Some(Moment::now());
        }
        while !process.ends_within(millis(100)) && !context.is_given_up() {}
        self.end = process.child.try_wait().expect("our child").map_or(End::Stuck, End::Exited);
        (self.pid, self.until) = (Some(process.child.id()), Moment::now());
        let _ = process.child.kill();
        let output = process.child.wait_with_output().expect("our child");
        context.note_progress();
        String::from_utf8_lossy(&output.stdout).trim().into()
    }

    fn command(&self, context: &Context, launch: &Launch, rng: &mut Rng) -> Command {
        let old = context.old.as_ref().filter(|_| self.kind == Kind::OldWriter);
        let mut command = Command::new(old.unwrap_or(&context.program));
        command.args(&self.options).current_dir(&context.dir).stdin(Stdio::null());
        command.env_clear().env("REDLOCK_RUN_CONFIG", "/dev/null").env("TZ", "UTC0");
        command.envs(context.addresses.variables(rng));
        command.envs(launch.held.iter().map(|token| ("REDLOCK_RUN_HELD", token)));
        if self.keeps_alive() {
            let [name, value] = self.mark(&context.dir);
            command.env(name, value).env("REDLOCK_RUN_TTL", format!("{}ms", self.ttl.as_millis()));
        }
        if self.kind == Kind::Acquire {
            command.stdout(Stdio::piped());
        } else if launch.orders.is_empty() {
            command.stdout(Stdio::null());
        } else {
            command.args(["--", &current_exe(), JOB]).env(ORDERS, launch.orders.join("\n"));
            command.stdout(context.log.try_clone().expect("a second handle"));
        }
        command.stderr(File::create(self.stderr_path(&context.dir)).expect("a file"));
        command
    }

    /// Returns false if the process ends without having printed `message`.
    fn wait_for_message(&self, context: &Context, process: &Process, message: &str) -> bool {
        while !process.ends_within(millis(15)) && !context.is_given_up() {
            if fs::read_to_string(self.stderr_path(&context.dir))
                .is_ok_and(|text| text.contains(message))
            {
                return true;
            }
        }
        false
    }

    fn send(
        &mut self,
        context: &Context,
        process: &Process,
        signal: Signal,
        stopped_for: Duration,
    ) {
        let pid = Pid::from_raw(process.child.id().cast_signed());
        self.signal = Some(signal);
        let _ = kill(pid, signal);
        if signal == Signal::SIGSTOP {
            thread::sleep(stopped_for);
            let _ = kill(pid, Signal::SIGCONT);
            context.note_progress();
        }
    }
}

/// A child whose end can be awaited with a timeout.
struct Process {
    child: Child,
    end: OwnedFd,
}

impl Process {
    fn start(command: &mut Command) -> Self {
        let child = command.spawn().expect("the program under test to start");
        // SAFETY: pidfd_open(2) touches no memory, and returns a new descriptor.
        let end = unsafe {
            match libc::syscall(libc::SYS_pidfd_open, child.id(), 0) {
                fd @ 0.. => OwnedFd::from_raw_fd(i32::try_from(fd).expect("a descriptor")),
                _ => panic!("pidfd_open: {}", io::Error::last_os_error()),
            }
        };
        Self { child, end }
    }

    fn ends_within(&self, limit: Duration) -> bool {
        let limit = PollTimeout::try_from(limit).expect("a short time");
        loop {
            if let Ok(ready) = poll(&mut [PollFd::new(self.end.as_fd(), PollFlags::POLLIN)], limit)
            {
                return ready > 0;
            }
        }
    }
}
