//! A private redis-server with its own directory, socket and port. It never outlives its test.

use std::fs::File;
use std::io;
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use nix::sys::prctl;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redis::RedisError;
use tempfile::TempDir;

use super::client::Client;
pub(super) use super::flavour::program;
use super::flavour::{Flavour, for_kvrocks};
use super::wait::{SOON, wait_until};

/// How far the port of a cluster's bus is above the port for clients.
pub(super) const BUS_OFFSET: u16 = 10_000;

/// Options for a master: by default it waits five seconds for further replicas before it sends its
/// data to the first.
pub(crate) const SYNCS_AT_ONCE: [&str; 2] = ["--repl-diskless-sync-delay", "0"];

/// A running (or stopped, or killed) server. Dropping it kills it and removes its directory.
///
/// The server gets SIGKILL from the kernel when the *thread* that started it ends, so it must
/// be started by the thread that uses it longest: the test's own.
pub(crate) struct Server {
    /// A client for the test's own queries.
    pub(crate) redis: Client,
    dir: TempDir,
    program: PathBuf,
    port: Option<u16>,
    args: Vec<String>,
    child: Child,
}

impl Server {
    /// A server on a unix socket only.
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// A server on a unix socket only. `args` override the default arguments.
    pub(crate) fn start_with(args: &[&str]) -> Self {
        Self::launch(program(), None, args, None)
    }

    /// Like `start_with`, and enables DEBUG and the protected settings, which Redis 7 and later
    /// disable by default.
    pub(crate) fn start_with_debug(args: &[&str]) -> Self {
        let enable = ["--enable-protected-configs", "yes", "--enable-debug-command", "yes"];
        let enable = if Flavour::tested() < Flavour::Redis7 { &[][..] } else { &enable };
        Self::start_with(&[args, enable].concat())
    }

    /// A server on a unix socket and a free loopback port.
    pub(crate) fn start_on_port(args: &[&str]) -> Self {
        Self::launch(program(), Some(free_port()), args, None)
    }

    /// Like `start_on_port`, for a member of a cluster.
    pub(crate) fn start_in_cluster(args: &[&str]) -> Self {
        let port = Some(free_cluster_port());
        Self::launch(program(), port, &[&["--cluster-enabled", "yes"], args].concat(), None)
    }

    /// Like `start_with`, with another server binary.
    pub(crate) fn start_program(program: &Path, args: &[&str]) -> Self {
        Self::launch(program.into(), None, args, None)
    }

    /// A server whose default user needs `password`.
    pub(crate) fn start_with_password(password: &str) -> Self {
        Self::launch(program(), None, &["--requirepass", password], Some(password.into()))
    }

    /// Like `start_on_port`. The test's client logs in with `password`, which `args` must
    /// configure.
    pub(crate) fn start_on_port_with_password(args: &[&str], password: Option<&str>) -> Self {
        Self::launch(program(), Some(free_port()), args, password.map(Into::into))
    }

    fn launch(
        program: PathBuf,
        port: Option<u16>,
        args: &[&str],
        password: Option<String>,
    ) -> Self {
        let dir = super::scratch::dir();
        let args: Vec<String> = args.iter().map(ToString::to_string).collect();
        let child = spawn(&program, dir.path(), port, &args);
        let url = format!("unix://{}", socket_in(dir.path()).display());
        let server = Self { redis: Client::new(url, password), dir, program, port, args, child };
        server.wait_until_ready();
        server
    }

    /// Waits until the server is up and has loaded its data.
    fn wait_until_ready(&self) {
        wait_until("the server is ready", SOON, || {
            let answer = self.redis.try_query::<String>(&["PING"]);
            answer.map_or_else(|error| is_reply(&error) && !is_loading(&error), |_| true)
        });
    }

    /// The URL of the unix socket, as a user would type it.
    pub(crate) fn url(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// The URL of the loopback port.
    pub(crate) fn tcp_url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port())
    }

    /// The loopback port of a server that was started on one.
    pub(crate) fn port(&self) -> u16 {
        self.port.expect("started with start_on_port")
    }

    /// The path of the unix socket.
    pub(crate) fn socket(&self) -> PathBuf {
        socket_in(self.dir.path())
    }

    /// The server's temporary directory. Tests may put their own files in it.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// How many clients wait for a release, blocked in BLPOP.
    pub(crate) fn waiters(&self) -> u64 {
        if Flavour::tested() == Flavour::Kvrocks {
            // Its INFO counts a client once for each key.
            return self.redis.query::<String>(&["CLIENT", "LIST"]).matches("cmd=blpop").count()
                as u64;
        }
        let info: String = self.redis.query(&["INFO", "clients"]);
        let line = info.lines().find_map(|line| line.strip_prefix("blocked_clients:"));
        line.and_then(|count| count.parse().ok()).expect("a count")
    }

    /// Stops the server as a hung machine would: connections stay up, nothing answers.
    pub(crate) fn pause(&self) {
        self.signal(Signal::SIGSTOP);
    }

    /// Resumes a paused server.
    pub(crate) fn resume(&self) {
        self.signal(Signal::SIGCONT);
    }

    /// Kills the server and waits until it is gone.
    pub(crate) fn kill(&mut self) {
        let _ = self.child.kill();
        self.child.wait().expect("the server is our child");
    }

    /// Starts a killed server again on the same addresses, with the same arguments and files.
    pub(crate) fn start_again(&mut self) {
        if !self.args.iter().any(|arg| arg == "--appendonly") {
            // Kvrocks always keeps its data, here.
            let _ = std::fs::remove_dir_all(self.dir().join("db"));
        }
        self.child = spawn(&self.program, self.dir.path(), self.port, &self.args);
        self.wait_until_ready();
    }

    fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id()).expect("a pid");
        kill(Pid::from_raw(pid), signal).expect("the server is our child");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Ok(Some(status)) = self.child.try_wait()
        {
            let log = std::fs::read_to_string(self.dir().join("log")).unwrap_or_default();
            eprintln!(
                "{} had ended ({status}); its last words: {:?}",
                self.url(),
                log.lines().last()
            );
        }
        self.kill();
    }
}

/// Whether the error is a reply from the server (NOAUTH, too many clients …), not a failed
/// connection.
fn is_reply(error: &RedisError) -> bool {
    error.code().is_some()
}

fn is_loading(error: &RedisError) -> bool {
    error.code() == Some("LOADING")
}

fn socket_in(dir: &Path) -> PathBuf {
    dir.join("redis.sock")
}

fn spawn(program: &Path, dir: &Path, port: Option<u16>, args: &[String]) -> Child {
    let log = File::create(dir.join("log")).expect("a log file");
    let mut command = dying_with_this_thread(program);
    command.arg("--unixsocket").arg(socket_in(dir)).arg("--dir").arg(dir);
    if Flavour::tested() == Flavour::Kvrocks && Flavour::of(program) == Flavour::Kvrocks {
        command.args(for_kvrocks(port, args));
    } else {
        command.args(["--save", "", "--appendonly", "no", "--daemonize", "no"]);
        command.args(["--bind", "127.0.0.1", "--port", &port.unwrap_or(0).to_string()]).args(args);
    }
    command.stdin(Stdio::null()).stdout(log.try_clone().expect("a second handle")).stderr(log);
    command.spawn().expect("a redis-server to start")
}

/// A command for a server that the kernel kills when this thread ends.
///
/// setpriv(1) arranges that without a fork of this large process, which costs more than the
/// server's start. It cannot give the server another name, though, which Debian's `redis-check-rdb`
/// needs.
///
/// The server has a process group of its own. When the tests' group is orphaned, as in
/// `nohup make test &`, the kernel sends it CONT, which would resume a server that a test has
/// stopped.
pub(super) fn dying_with_this_thread(program: &Path) -> Command {
    static HAS_SETPRIV: LazyLock<bool> = LazyLock::new(|| {
        setpriv("true".as_ref()).output().is_ok_and(|ended| ended.status.success())
    });
    fn setpriv(program: &Path) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(program).process_group(0);
        command
    }
    if *HAS_SETPRIV && program.as_os_str().as_encoded_bytes().ends_with(b"-server") {
        return setpriv(program);
    }
    let mut command = Command::new(program);
    command.arg0("redis-server").process_group(0);
    // SAFETY: between fork and exec only prctl(2) is called, which is async-signal-safe and
    // allocates nothing.
    unsafe {
        command.pre_exec(|| prctl::set_pdeathsig(Signal::SIGKILL).map_err(io::Error::from));
    }
    command
}

/// Whether the server is newer than Redis 6, which cannot be put into `state`. If not, reports the
/// test as skipped.
pub(crate) fn has(state: &str) -> bool {
    let old = Flavour::tested() < Flavour::Redis7;
    if old {
        super::skip(&format!("a server before Redis 7 cannot be made to {state}"));
    }
    !old
}

/// A port that stays free until it is used: each call returns a different one, also across test
/// programs, and even the bus that may belong to it is below the ephemeral range.
pub(crate) fn free_port() -> u16 {
    static USED: AtomicU32 = AtomicU32::new(0);
    // The pid gives concurrent test programs different starting points.
    let next = || std::process::id().wrapping_mul(101) + USED.fetch_add(1, Ordering::Relaxed);
    let port = |number| 10_000 + u16::try_from(number % u32::from(BUS_OFFSET)).expect("a port");
    let is_free = |port: &u16| reserve(*port) && TcpListener::bind(("127.0.0.1", *port)).is_ok();
    (0..BUS_OFFSET).map(|_| port(next())).find(is_free).expect("a free port")
}

/// A free port whose cluster bus is free too. Before Redis 7, that is always on the port plus 10,000.
pub(crate) fn free_cluster_port() -> u16 {
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", port + BUS_OFFSET)).is_ok();
    std::iter::repeat_with(free_port).find(is_free).expect("an endless search")
}

/// Reserves `port` until this program exits. Returns false if another test program has done so.
///
/// Each port is a locked byte of /dev/zero, which all users can lock and nobody has to remove.
fn reserve(port: u16) -> bool {
    static PORTS: LazyLock<File> =
        LazyLock::new(|| File::options().write(true).open("/dev/zero").expect("/dev/zero"));
    let byte = libc::flock {
        l_type: libc::F_WRLCK.try_into().expect("a small constant"),
        l_whence: 0,
        l_start: port.into(),
        l_len: 1,
        l_pid: 0,
    };
    fcntl(&*PORTS, FcntlArg::F_OFD_SETLK(&byte)) != Err(Errno::EAGAIN)
}
