//! The debug log that `REDLOCK_RUN_DEBUG_LOG` asks for: one line for each `log::debug!`, with the
//! time and the process id.
//!
//! A log can block for ever, on a pipe that nobody reads or on a hung network file system. So the
//! threads that log only put their lines into a bounded queue, and a thread of its own opens the
//! file and writes them.
//!
//! No thread may exist when a process forks, so lines wait in the queue until [`start_writing`] is
//! called. The guard is forked before that call. So the guard never has the file, and what it logs
//! is not written.

use crate::calendar::format_utc_with_millis;
use crate::escape::quote;
use crate::stderr::{reason, say};
use crate::threads::{spawn_with_signals_blocked, threads_need_seccomp_filter};
use log::{LevelFilter, Log, Metadata, Record};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Mutex, Once, OnceLock};
use std::time::{Duration, SystemTime};

pub const PATH_VARIABLE: &str = "REDLOCK_RUN_DEBUG_LOG";

/// How many lines the queue holds; further lines are dropped. The queue fills up only if the file
/// is much slower than Redis.
const QUEUE_LENGTH: usize = 1024;

/// How long one line may wait for room in a pipe.
const WRITE_TIMEOUT_MS: u16 = 200;

/// How long the end of the program waits for the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

static LOG: OnceLock<DebugLog> = OnceLock::new();

struct DebugLog {
    /// The log file. The path is absolute, because the process of `acquire --keep-alive` leaves its
    /// working directory.
    path: PathBuf,
    queue: SyncSender<Entry>,
    /// The other end of the queue, which the writing thread keeps locked.
    entries: Mutex<Receiver<Entry>>,
    has_warned_of_failure: AtomicBool,
}

enum Entry {
    Line(String),
    /// A request that the writing thread answers once all earlier lines are written.
    Flush(SyncSender<()>),
}

/// Where the lines go. Standard error is not opened again, because that fails for a socket or
/// another user's pipe.
enum Destination {
    Stderr(io::Stderr),
    File(File),
}

/// Turns the log on if the variable names a file. Starts no thread, and opens nothing.
pub fn init() {
    let Some(path) = std::env::var_os(PATH_VARIABLE).filter(|path| !path.is_empty()) else {
        return;
    };
    let (queue, entries) = sync_channel(QUEUE_LENGTH);
    let log = LOG.get_or_init(|| DebugLog {
        path: std::path::absolute(&path).unwrap_or_else(|_| path.into()),
        queue,
        entries: Mutex::new(entries),
        has_warned_of_failure: AtomicBool::new(false),
    });
    if log::set_logger(log).is_ok() {
        log::set_max_level(LevelFilter::Debug);
    }
}

/// Starts the thread that writes the log, unless that thread is already running. The process must
/// not fork afterwards.
pub fn start_writing() {
    static STARTED: Once = Once::new();
    let Some(log) = LOG.get() else { return };
    STARTED.call_once(|| {
        if let Err(error) = spawn_with_signals_blocked("debug log", || log.write_entries_for_ever())
        {
            log.warn_once(&error);
        }
    });
}

/// Writes the lines so far, and leaves no thread behind. For a long sleep that comes before a fork.
pub fn write_before_fork() {
    // Where threads need a seccomp filter, the job would inherit it.
    let Some(log) = LOG.get().filter(|_| !threads_need_seccomp_filter()) else { return };
    let write_queued = || {
        // If this fails, the lines stay in the queue, and the writing thread reports the error.
        let (Ok(destination), Ok(entries)) = (Destination::open(&log.path), log.entries.lock())
        else {
            return;
        };
        entries.try_iter().for_each(|entry| drop(destination.write(&entry)));
    };
    if let Ok(thread) = spawn_with_signals_blocked("debug log", write_queued) {
        let _ = thread.join();
    }
}

/// Waits a moment until all lines are written. For the end of the program.
pub fn flush() {
    log::logger().flush();
}

impl Log for DebugLog {
    /// Accepts only this crate's messages, because those of other crates might show secrets.
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with(env!("CARGO_CRATE_NAME"))
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            let time = format_utc_with_millis(SystemTime::now());
            let line = format!("{time} [{}] {}\n", std::process::id(), record.args());
            let _ = self.queue.try_send(Entry::Line(line));
        }
    }

    fn flush(&self) {
        start_writing();
        let (done, is_done) = sync_channel(1);
        if self.queue.try_send(Entry::Flush(done)).is_err()
            || is_done.recv_timeout(FLUSH_TIMEOUT).is_err()
        {
            self.warn_once(&ErrorKind::TimedOut.into());
        }
    }
}

impl DebugLog {
    fn write_entries_for_ever(&self) {
        let destination =
            Destination::open(&self.path).inspect_err(|error| self.warn_once(error)).ok();
        let Ok(entries) = self.entries.lock() else { return };
        for entry in entries.iter() {
            if let Some(Err(error)) =
                destination.as_ref().map(|destination| destination.write(&entry))
            {
                self.warn_once(&error);
            }
            if let Entry::Flush(done) = entry {
                let _ = done.try_send(());
            }
        }
    }

    fn warn_once(&self, error: &io::Error) {
        if !self.has_warned_of_failure.swap(true, Ordering::Relaxed) {
            let path = quote(self.path.as_os_str().as_bytes());
            let has_no_reader = error.raw_os_error() == Some(libc::ENXIO);
            let why = if has_no_reader { "nobody reads it".to_owned() } else { reason(error) };
            say(&format!(
                "cannot write the debug log {path}: {why}; correct or unset {PATH_VARIABLE}"
            ));
        }
    }
}

impl Destination {
    fn open(path: &Path) -> io::Result<Self> {
        if path == Path::new("/dev/stderr") {
            return Ok(Self::Stderr(io::stderr()));
        }
        let flags = libc::O_NONBLOCK | libc::O_NOCTTY;
        File::options().append(true).create(true).custom_flags(flags).open(path).map(Self::File)
    }

    fn fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Stderr(stderr) => stderr.as_fd(),
            Self::File(file) => file.as_fd(),
        }
    }

    /// Writes a line with a single call, so that the lines of several processes do not mix.
    fn write(&self, entry: &Entry) -> io::Result<()> {
        let Entry::Line(line) = entry else { return Ok(()) };
        let mut writable = [PollFd::new(self.fd(), PollFlags::POLLOUT)];
        if poll(&mut writable, PollTimeout::from(WRITE_TIMEOUT_MS))? == 0 {
            return Err(ErrorKind::TimedOut.into());
        }
        nix::unistd::write(self.fd(), line.as_bytes())?;
        Ok(())
    }
}
