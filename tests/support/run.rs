//! A builder for runs of the program, with a clean environment and the test's own Redis.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{Seek as _, SeekFrom, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use super::client::Client;
use super::outcome::Outcome;
use super::running::Running;
use super::seccomp::{forbid_call, kill_on_call};
use super::server::Server;
use super::{lanes, scratch, stalls};

/// Every process of a run inherits this variable, which identifies leftover processes.
const MARKER: &str = "TEST_RUN_MARK";

/// A run that is about to start.
pub(crate) struct Run {
    command: Command,
    server: Option<Client>,
    marker: String,
}

impl Run {
    /// A run with `REDLOCK_RUN_URL` set to `server`'s unix socket.
    pub(crate) fn on<A: AsRef<OsStr>>(server: &Server, args: impl IntoIterator<Item = A>) -> Self {
        let mut run = Self::without_url(args).env("REDLOCK_RUN_URL", server.url());
        run.server = Some(server.redis.clone());
        run
    }

    /// A run without `REDLOCK_RUN_URL`.
    pub(crate) fn without_url<A: AsRef<OsStr>>(args: impl IntoIterator<Item = A>) -> Self {
        Self::of(scratch::program(), args)
    }

    /// A run of any program, in the same clean environment.
    pub(crate) fn of<A: AsRef<OsStr>>(
        program: impl AsRef<OsStr>,
        args: impl IntoIterator<Item = A>,
    ) -> Self {
        lanes::enter();
        let marker = new_marker();
        // To search another PATH, `Command` would fork this large process, which takes longer than
        // most runs.
        let path = program.as_ref().to_str().filter(|name| !name.contains('/')).and_then(in_path);
        let mut command = Command::new(path.as_deref().map_or(program.as_ref(), Path::as_os_str));
        command
            .arg0(program)
            .args(args)
            .env_clear()
            .env("PATH", path_with_the_program())
            // Ignore the host's settings file.
            .env("REDLOCK_RUN_CONFIG", "/dev/null")
            .env("TZ", zone_at_noon())
            .env(MARKER, &marker)
            .stdin(Stdio::null());
        let marker = format!("{MARKER}={marker}");
        Self { command, server: None, marker }
    }

    /// Adds an environment variable.
    pub(crate) fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.command.env(name, value);
        self
    }

    /// Makes clone3(2) fail, as Docker does before 20.10.10.
    pub(crate) fn in_old_docker(self) -> Self {
        self.without_call(nix::libc::SYS_clone3)
    }

    /// Makes `pidfd_open` fail, as on an old kernel.
    pub(crate) fn without_pidfds(self) -> Self {
        self.without_call(nix::libc::SYS_pidfd_open)
    }

    /// Makes the system call `number` fail with EPERM.
    pub(crate) fn without_call(mut self, number: nix::libc::c_long) -> Self {
        forbid_call(&mut self.command, number);
        self
    }

    /// Kills a process that calls mlock(2) or a variant, as `SystemCallFilter=~@memlock` does.
    pub(crate) fn killed_on_mlock(mut self) -> Self {
        for call in [nix::libc::SYS_mlock, nix::libc::SYS_mlock2, nix::libc::SYS_mlockall] {
            kill_on_call(&mut self.command, call);
        }
        self
    }

    /// Gives it `bytes` on standard input.
    pub(crate) fn stdin_bytes(mut self, bytes: &[u8]) -> Self {
        let mut file = scratch::file();
        file.write_all(bytes).expect("stdin to be written");
        file.seek(SeekFrom::Start(0)).expect("stdin to be rewound");
        self.command.stdin(file);
        self
    }

    /// Starts it in `dir`.
    pub(crate) fn in_dir(mut self, dir: &Path) -> Self {
        self.command.current_dir(dir);
        self
    }

    /// Starts the run in its own process group, as a shell with job control does, so that it can be
    /// stopped and resumed.
    pub(crate) fn in_own_process_group(mut self) -> Self {
        self.command.process_group(0);
        self
    }

    /// Starts it without a terminal, even if the tests have one.
    pub(crate) fn without_terminal(mut self) -> Self {
        super::pty::leave_terminal(&mut self.command);
        self
    }

    /// Starts the run and waits for it to exit.
    #[track_caller]
    pub(crate) fn finish(self) -> Outcome {
        self.spawn().finish()
    }

    /// Starts it, with stdout and stderr going to files that can be read meanwhile.
    #[track_caller]
    pub(crate) fn spawn(self) -> Running {
        let stderr = scratch::file();
        let shared = stderr.try_clone().expect("a second handle");
        self.spawn_with_stderr(shared.into(), stderr)
    }

    /// Starts the run with a custom `stderr`. Assertions on stderr read the file `captured`
    /// instead.
    #[track_caller]
    pub(crate) fn spawn_with_stderr(mut self, stderr: Stdio, captured: File) -> Running {
        let stdout = scratch::file();
        let shared = stdout.try_clone().expect("a second handle");
        self.command.stdout(shared).stderr(stderr);
        stalls::watch();
        let started = Instant::now();
        let child = self.command.spawn().expect("the program to start");
        Running {
            command_line: self.command_line(),
            child,
            stdout,
            stderr: captured,
            server: self.server.take(),
            marker: self.marker,
            started,
        }
    }

    /// The bare command, for a terminal or an unusual parent.
    pub(crate) fn into_command(self) -> Command {
        self.command
    }

    /// The command line as a failing test shows it.
    fn command_line(&self) -> String {
        let program = self.command.get_program().display();
        let mut command_line = program.to_string();
        for argument in self.command.get_args() {
            let _ = write!(command_line, " '{}'", argument.display());
        }
        command_line
    }
}

/// A value for `TZ` in which the tests began between 12:00 and 13:00. So neither the machine's zone
/// nor midnight changes what a run calls "today".
pub(crate) fn zone_at_noon() -> &'static str {
    static ZONE: LazyLock<String> = LazyLock::new(|| {
        let hour = jiff::Timestamp::now().as_second() / 3600 % 24;
        format!("NOON{}", hour - 12)
    });
    &ZONE
}

/// PATH with the program's directory first, so that jobs can call `redlock-run`.
pub(crate) fn path_with_the_program() -> String {
    let folder = Path::new(scratch::program()).parent().expect("a directory");
    let path = std::env::var("PATH").expect("PATH is set");
    format!("{}:{path}", folder.display())
}

fn in_path(name: &str) -> Option<PathBuf> {
    std::env::split_paths(&path_with_the_program())
        .map(|folder| folder.join(name))
        .find(|file| file.is_file())
}

fn new_marker() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    format!("{}-{number}", std::process::id())
}
