//! The jobs and bystanders of a trial. Each is this test program, re-executed in that role.
//!
//! Every process of a job carries the trial's marker in its argument list, from its `exec` to its
//! end and through every `fork`: it can be recognised without its environment and without its
//! parents.

use std::io::Write as _;
use std::os::fd::AsFd as _;
use std::process::{Command, exit};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, hint, thread};

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::signal::{SigHandler, SigSet, Signal, signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::wait;
use nix::unistd::{ForkResult, fork, setsid};

use crate::plan::OnTerm;
use crate::support::Process;
use crate::support::program::current_exe;

/// The first argument selects the role.
pub(crate) const JOB: &str = "--as-a-job";
pub(crate) const BYSTANDER: &str = "--as-a-bystander";

/// How often a job's process checks that the trial program is alive. It exits if not.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The lifetime of the children of a `forking` job.
const SHORT_LIFE: Duration = Duration::from_millis(25);

static CHILDREN_IGNORE_TERM: AtomicBool = AtomicBool::new(false);

/// Identifies the trial program to its children, as `PID:START`.
pub(crate) fn owner() -> String {
    let me = Process::find(std::process::id().cast_signed()).expect("this process");
    format!("{}:{}", me.pid, start_time(me.pid).expect("this process"))
}

/// Exits if the trial program is gone.
fn exit_if_owner_is_gone(owner: &str) {
    let (pid, started) = owner.split_once(':').expect("PID:START");
    if start_time(pid.parse().expect("a pid")).as_deref() != Some(started) {
        exit(0);
    }
}

fn start_time(pid: i32) -> Option<String> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // Field 22. The first field after the name is field 3.
    text.rsplit_once(')')?.1.split_whitespace().nth(19).map(str::to_owned)
}

/// Logs every catchable signal to the file `log`, one per line, until the trial program exits. The
/// file is created after signals are blocked, so its existence shows that the bystander is ready.
pub(crate) fn run_bystander(owner: &str, log: &str) -> ! {
    SigSet::all().thread_block().expect("to block signals");
    let signals = SignalFd::with_flags(&SigSet::all(), SfdFlags::SFD_NONBLOCK).expect("a signalfd");
    let mut log = fs::File::create(log).expect("a log file");
    loop {
        let mut ready = [PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
        let _ = poll(&mut ready, 500_u16);
        while let Ok(Some(got)) = signals.read_signal() {
            let _ = writeln!(log, "signal {} from process {}", got.ssi_signo, got.ssi_pid);
        }
        exit_if_owner_is_gone(owner);
    }
}

/// Runs as a job of the given shape (see `plan.rs`) until killed.
pub(crate) fn run_job(owner: &str, shape: &str, on_term: &str) -> ! {
    let is = |kind: OnTerm| on_term == format!("{kind:?}");
    if is(OnTerm::AllStay) {
        ignore_term();
    }
    CHILDREN_IGNORE_TERM.store(is(OnTerm::OthersStay), Ordering::Relaxed);
    match shape {
        "single" => sleep(owner),
        "tree" => tree(owner),
        "daemon" => daemon(owner),
        "nested-daemons" => nested_daemons(owner),
        "memory" => memory(owner),
        "forking" => forking(owner),
        other => panic!("unknown shape {other}"),
    }
}

fn ignore_term() {
    // SAFETY: SIG_IGN runs no code of ours.
    unsafe { signal(Signal::SIGTERM, SigHandler::SigIgn) }.expect("to ignore SIGTERM");
}

/// Sleeps until the trial program exits.
fn sleep(owner: &str) -> ! {
    loop {
        thread::sleep(OWNER_CHECK_INTERVAL);
        exit_if_owner_is_gone(owner);
    }
}

/// Children and a grandchild: four processes.
fn tree(owner: &str) -> ! {
    child(|| sleep(owner));
    child(|| {
        child(|| sleep(owner));
        sleep(owner)
    });
    sleep(owner)
}

/// The leader and a double-forked daemon: two processes.
fn daemon(owner: &str) -> ! {
    detached(|| sleep(owner));
    sleep(owner)
}

/// The leader and three generations of daemons, each in its own session: four processes.
fn nested_daemons(owner: &str) -> ! {
    detached(|| {
        own_session(|| {
            own_session(|| sleep(owner));
            sleep(owner)
        });
        sleep(owner)
    });
    sleep(owner)
}

/// Forks a child that leads a session of its own.
fn own_session(body: impl FnOnce()) {
    child(|| {
        setsid().expect("a session");
        body();
    });
}

/// Forks twice, with a new session in between.
fn detached(body: impl FnOnce()) {
    own_session(|| child(body));
    let _ = wait();
}

/// Two processes with 160 MiB each, all of it touched.
fn memory(owner: &str) -> ! {
    child(|| {
        let _touched = touch();
        sleep(owner)
    });
    let _touched = touch();
    sleep(owner)
}

fn touch() -> Vec<u8> {
    hint::black_box(vec![1; 160 << 20])
}

/// A leader and a child that both keep forking short-lived children.
fn forking(owner: &str) -> ! {
    child(|| keep_forking(owner));
    keep_forking(owner)
}

/// The sleeps set the children's lifetimes and make them overlap.
fn keep_forking(owner: &str) -> ! {
    loop {
        child(|| {
            thread::sleep(SHORT_LIFE);
            exit(0)
        });
        thread::sleep(SHORT_LIFE / 2);
        child(|| {
            thread::sleep(SHORT_LIFE);
            exit(0)
        });
        let _ = wait();
        let _ = wait();
        exit_if_owner_is_gone(owner);
    }
}

/// Forks a child that runs `body` and exits.
fn child(body: impl FnOnce()) {
    // SAFETY: in these roles the process has one thread.
    match unsafe { fork() }.expect("to fork") {
        ForkResult::Child => {
            if CHILDREN_IGNORE_TERM.load(Ordering::Relaxed) {
                ignore_term();
            }
            body();
            exit(0)
        }
        ForkResult::Parent { .. } => {}
    }
}

/// The command line of a bystander that is started directly.
pub(crate) fn bystander(owner: &str, log: &str) -> Command {
    let mut command = Command::new(current_exe());
    command.args([BYSTANDER, owner, log]);
    command
}
