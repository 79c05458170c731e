//! A client starts one `redlock-run` after another with random options, and sends some of them KILL, TERM or STOP.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, FromRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::job::JOB;
use crate::moment::Moment;
use crate::support::jobs::KEY;
use crate::support::program::{current_exe, shutdown_requested};
use crate::support::rng::Rng;

/// The range of lease times that clients request, in milliseconds.
pub(crate) const LONGEST_TTL: u64 = 3000;
const SHORTEST_TTL: u64 = 2000;

/// No run takes as long as this: the longest wait is 12 s, stop 9 s, job 1.5 s and release 2 s.
const LIMIT: Duration = Duration::from_secs(40);

/// What all clients of a round share.
pub(crate) struct Context {
    /// The program under test.
    pub(crate) program: String,
    /// A released program that makes some of the writers.
    pub(crate) old: Option<String>,
    pub(crate) is_calm: bool,
    /// The URLs of each node.
    pub(crate) nodes: Vec<[String; 3]>,
    /// The jobs' shared stdout.
    pub(crate) log: File,
    /// The directory for the runs' stderr files.
    pub(crate) dir: PathBuf,
    /// The next run's number.
    pub(crate) next: AtomicUsize,
    /// No run starts after this time.
    pub(crate) end: Moment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Writer,
    Reader,
    /// A writer of the released program, which knows no line.
    OldWriter,
}

/// A finished run.
pub(crate) struct Run {
    pub(crate) number: usize,
    pub(crate) role: Role,
    pub(crate) pid: u32,
    pub(crate) options: String,
    pub(crate) from: Moment,
    pub(crate) until: Moment,
    /// The signal that the client sent to it.
    pub(crate) signal: Option<Signal>,
    /// `None` if it did not exit within `LIMIT`.
    pub(crate) status: Option<ExitStatus>,
}

/// Starts runs until the round's end.
pub(crate) fn run_until_end(context: &Context, mut rng: Rng) -> Vec<Run> {
    let mut runs = Vec::new();
    while !context.end.left().is_zero() && !shutdown_requested() {
        let run = run(context, &mut rng);
        if run.status.is_none_or(|status| !status.success()) {
            // Back off for a random time, as a real client would after a failure.
            thread::sleep(millis(rng.number(0..200)));
        }
        runs.push(run);
    }
    runs
}

fn run(context: &Context, rng: &mut Rng) -> Run {
    let number = context.next.fetch_add(1, Ordering::Relaxed);
    let mut options = vec![format!("--ttl={}ms", rng.number(SHORTEST_TTL..LONGEST_TTL + 1))];
    options.extend(context.nodes.iter().map(|urls| format!("--url={}", rng.one_of(&urls.each_ref()))));
    let role = match rng.number(0..100) {
        0..30 => Role::Reader,
        30..48 if context.old.is_some() && !context.is_calm => Role::OldWriter,
        _ => Role::Writer,
    };
    // A reader can have no note, and is known by its pid.
    options.push(if role == Role::Reader { "--shared".into() } else { format!("--note={number}") });
    let waits = rng.chance(70).then(|| format!("--wait={}ms", rng.number(50..4000)));
    // A run at the end of its wait takes a free lock out of turn, and would hide a line that is stuck.
    let waits = if context.is_calm { Some("--wait=12s".into()) } else { waits };
    options.push(waits.unwrap_or_else(|| "--nonblock".into()));
    options.push(format!("--command-timeout={}ms", rng.one_of(&[100, 200, 1000])));
    let length = match rng.number(0..100) {
        0..60 => rng.number(0..10),
        60..90 => rng.number(10..100),
        90..98 => rng.number(100..300),
        // Long enough to need a renewal.
        _ => rng.number(800..1500),
    };
    let signals = [Signal::SIGKILL, Signal::SIGTERM, Signal::SIGSTOP];
    let planned_signal = rng
        .chance(if context.is_calm { 12 } else { 6 })
        .then(|| (rng.one_of(&signals), millis(rng.number(0..300))));
    let stopped_for =
        if context.is_calm && rng.chance(10) { millis(9000) } else { millis(rng.number(0..3000)) };

    let old = context.old.as_ref().filter(|_| role == Role::OldWriter);
    let mut command = Command::new(old.unwrap_or(&context.program));
    command.args(&options).args(["-v", "--key", KEY, "--"]);
    command.args([&current_exe(), JOB, &number.to_string(), &length.to_string()]);
    command.env_clear().env("REDLOCK_RUN_CONFIG", "/dev/null").stdin(Stdio::null());
    command.stdout(context.log.try_clone().expect("a second handle"));
    command.stderr(File::create(stderr_path(&context.dir, number)).expect("a file"));
    let from = Moment::now();
    let mut child = command.spawn().expect("the program under test to start");
    let mut status = planned_signal.and_then(|(_, after)| status_within(&mut child, after));
    let signal = planned_signal.filter(|_| status.is_none()).map(|(signal, _)| signal);
    if let Some(signal) = signal {
        let pid = Pid::from_raw(child.id().cast_signed());
        let _ = kill(pid, signal);
        if signal == Signal::SIGSTOP {
            thread::sleep(stopped_for);
            let _ = kill(pid, Signal::SIGCONT);
        }
    }
    status = status.or_else(|| status_within(&mut child, LIMIT));
    if status.is_none() {
        let _ = child.kill();
        let _ = child.wait();
    }
    Run {
        number,
        role,
        pid: child.id(),
        options: options.join(" "),
        from,
        until: Moment::now(),
        signal,
        status,
    }
}

/// The stderr file of run `number`.
pub(crate) fn stderr_path(dir: &Path, number: usize) -> PathBuf {
    dir.join(format!("run-{number}"))
}

/// The status of `child`, if it ends within `limit`.
fn status_within(child: &mut Child, limit: Duration) -> Option<ExitStatus> {
    // SAFETY: pidfd_open(2) touches no memory, and returns a new descriptor.
    let end = unsafe {
        match libc::syscall(libc::SYS_pidfd_open, child.id(), 0) {
            fd @ 0.. => OwnedFd::from_raw_fd(i32::try_from(fd).expect("a descriptor")),
            _ => panic!("pidfd_open: {}", io::Error::last_os_error()),
        }
    };
    let limit = PollTimeout::try_from(limit).expect("a short time");
    while poll(&mut [PollFd::new(end.as_fd(), PollFlags::POLLIN)], limit).is_err() {}
    child.try_wait().expect("our child")
}

fn millis(number: u64) -> Duration {
    Duration::from_millis(number)
}
