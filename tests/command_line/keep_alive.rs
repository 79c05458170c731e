//! `acquire --keep-alive`: the lock lasts as long as its background process, which keeps nothing of
//! its caller in use.

use std::fs;
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal::{SIGINT, SIGKILL, SIGTERM};
use serde_json::Value;

use crate::support::bash::Bash;
use crate::support::jobs::{KEY, holding, sh};
use crate::support::wait::{SOON, stays};
use crate::support::{
    JobDir, Mode, Process, Proxy, Run, Running, Server, container, proc, wait_until,
};

const ACQUIRE: &str = "redlock-run acquire --keep-alive --ttl 1h job";

/// A little more than the lease of these tests.
const BEYOND_A_LEASE: Duration = Duration::from_millis(3500);

fn shell(server: &Server, script: &str) -> Run {
    Run::of("sh", ["-c", script]).env("REDLOCK_RUN_URL", server.url()).env("REDLOCK_RUN_TTL", "3s")
}

/// A lock that is kept alive. Dropping it kills the background process, as the end of a CI job
/// does.
pub(super) struct KeptAlive {
    pub(super) token: String,
    pub(super) process: Process,
    _step: Running,
}

impl KeptAlive {
    /// `step` must print the token of the lock at `key`.
    #[track_caller]
    pub(super) fn by(step: Run, server: &Server, key: &str) -> Self {
        let mut step = step.spawn();
        let outcome = step.finish().any_output();
        let token = outcome.stdout_text().trim().to_owned();
        outcome.expect_status(0);
        Self { token, process: background_process(server, key), _step: step }
    }
}

fn background_process(server: &Server, key: &str) -> Process {
    let status: Value =
        Run::on(server, ["status", "--json", key]).finish().stdout_text().parse().expect("JSON");
    assert_eq!(status["keep_alive"], true, "{status}");
    let pid = status["pid"].as_i64().and_then(|pid| pid.try_into().ok()).expect("a pid");
    Process::find(pid).expect("the background process")
}

#[test]
fn the_lock_outlasts_its_lease_and_a_signal_lets_it_expire() {
    let server = Server::start();
    let lock = KeptAlive::by(shell(&server, ACQUIRE), &server, KEY);
    stays("the lock is held", BEYOND_A_LEASE, || server.redis.exists(KEY));
    let step = || sh(&server, &["--token", &lock.token, "--ttl", "3s"], "echo ran").finish();
    step().stdout("ran\n").expect_status(0);
    lock.process.signal(SIGTERM);
    wait_until("the process has ended", SOON, || lock.process.is_dead());
    assert!(server.redis.exists(KEY), "a step may still be cleaning up");
    wait_until("the lock expires", SOON, || !server.redis.exists(KEY));
    step().stderr_contains("was not run").expect_status(79);
}

#[test]
fn the_process_exits_when_the_lock_is_gone() {
    for ending in ["redlock-run release --token $TOKEN job", "redlock-run release --force job"] {
        let server = Server::start();
        let lock = KeptAlive::by(shell(&server, ACQUIRE), &server, KEY);
        shell(&server, ending).env("TOKEN", &lock.token).finish().any_output().expect_status(0);
        wait_until("the process has ended", SOON, || lock.process.is_dead());
        assert!(!server.redis.exists(KEY), "{ending}");
    }
}

#[test]
fn the_process_exits_when_redis_has_been_away_for_a_lease() {
    let mut server = Server::start();
    let lock = KeptAlive::by(shell(&server, ACQUIRE), &server, KEY);
    server.kill();
    wait_until("the process has ended", SOON, || lock.process.is_dead());
}

#[test]
fn the_process_regains_its_lease_over_a_slow_link() {
    let server = Server::start();
    let proxy = Proxy::on_port(&server);
    let kept =
        KeptAlive::by(shell(&server, ACQUIRE).env("REDLOCK_RUN_URL", proxy.url()), &server, KEY);
    server.redis.send(&["PEXPIRE", KEY, "600000"]);
    proxy.set(Mode::Delay(Duration::from_millis(1300)));
    stays("the process goes on", 2 * BEYOND_A_LEASE, || !kept.process.is_dead());
}

#[test]
fn the_process_releases_its_slot_when_the_ttl_is_over() {
    let server = Server::start();
    let _first = holding(&server, &[]);
    let step = shell(&server, "redlock-run acquire --keep-alive --ttl 4s --slots 2 job");
    let lock = KeptAlive::by(step, &server, "job:slot:2");
    wait_until("the process has ended", SOON, || lock.process.is_dead());
    assert!(server.redis.exists(KEY) && !server.redis.exists("job:slot:2"));
}

/// The process may be killed at any moment, and the lock must then end with `--ttl` too.
#[test]
fn the_process_asks_for_no_time_beyond_the_ttl_and_takes_none_from_a_step() {
    let server = Server::start();
    let acquire = shell(&server, "redlock-run acquire --keep-alive --ttl 30s job");
    let lock = KeptAlive::by(acquire.env("REDLOCK_RUN_TTL", "30s"), &server, KEY);
    let expiry =
        "local t = redis.call('TIME') return t[1] * 1000 + t[2] / 1000 + redis.call('PTTL', 'job')";
    let expires_at = || server.redis.query::<i64>(&["EVAL", expiry, "0"]);
    let await_renewal = || {
        let renewals = server.redis.calls("pexpire");
        wait_until("the lock is renewed", SOON, || server.redis.calls("pexpire") > renewals);
    };
    let end = expires_at();
    await_renewal();
    // A renewal with the whole lease would add at least 4 s.
    assert!((expires_at() - end).abs() < 2000, "{} ms were added", expires_at() - end);
    sh(&server, &["--token", &lock.token, "--ttl", "10m"], "true").finish().expect_status(0);
    await_renewal();
    assert!(server.redis.pttl(KEY) > 500_000);
}

#[test]
fn the_process_keeps_no_pipe_file_or_directory_of_its_caller() {
    let (server, dir) = (Server::start(), JobDir::new());
    let script = format!("exec 7>file; echo input | {ACQUIRE} 2>&1 8>&1 | cat");
    let lock = KeptAlive::by(shell(&server, &script).in_dir(dir.path()), &server, KEY);
    let pid = lock.process.pid;
    assert_eq!(fs::read_link(format!("/proc/{pid}/cwd")).expect("a directory"), Path::new("/"));
    for (number, file) in proc::open_files(pid) {
        let is_null = file == Path::new("/dev/null");
        let is_own =
            ["socket:", "anon_inode:"].iter().any(|kind| file.to_string_lossy().starts_with(kind));
        // The pipe to the first process is closed a moment after that process may exit.
        let is_closed = || !proc::open_files(pid).contains(&(number, file.clone()));
        wait_until(&format!("{} is closed", file.display()), SOON, || {
            is_null || is_own || is_closed()
        });
    }
}

#[test]
fn the_process_survives_the_terminal_of_its_caller() {
    let server = Server::start();
    let mut bash = Bash::start(&server);
    bash.run("redlock-run acquire --keep-alive --ttl 30s job");
    let process = background_process(&server, KEY);
    let stat = process.stat().expect("a living process");
    assert_eq!((stat.session, stat.tpgid), (process.pid, -1));
    bash.pty.hang_up();
    stays("the process lives", Duration::from_millis(300), || !process.is_dead());
    process.signal(SIGKILL);
}

#[test]
fn the_process_reconnects_to_a_socket_with_a_relative_path() {
    let server = Server::start();
    let socket = format!("./{}", server.socket().file_name().expect("a name").display());
    // With a config file, the settings are read again before each connection.
    fs::write(server.dir().join("settings"), format!("REDLOCK_RUN_URL={socket}\n"))
        .expect("a file");
    let step = shell(&server, &format!("unset REDLOCK_RUN_URL; {ACQUIRE}"));
    let _lock = KeptAlive::by(
        step.env("REDLOCK_RUN_CONFIG", "settings").in_dir(server.dir()),
        &server,
        KEY,
    );
    server.redis.send(&["CLIENT", "KILL", "TYPE", "normal"]);
    stays("the lock is held", BEYOND_A_LEASE, || server.redis.exists(KEY));
}

#[test]
fn an_acquire_that_gets_no_lock_leaves_no_process() {
    let server = Server::start();
    let _holder = holding(&server, &[]);
    let mut refused = shell(&server, &format!("exec {ACQUIRE} -n")).spawn();
    refused.finish().stderr_contains("no lock was taken").expect_status(75);
    assert_eq!(refused.processes(), []);
    for signal in [SIGINT, SIGTERM, SIGKILL] {
        let mut waiter = shell(&server, &format!("exec {ACQUIRE}")).spawn();
        wait_until("acquire waits", SOON, || server.redis.exists("job:intent"));
        waiter.signal(signal);
        waiter.finish().expect_signal(signal);
        wait_until("no process is left", SOON, || waiter.processes().is_empty());
        wait_until("the wait queue is empty", SOON, || !server.redis.exists("job:intent"));
    }
}

#[test]
fn the_option_is_refused_where_it_cannot_work() {
    let server = Server::start();
    shell(&server, &format!("{ACQUIRE} other -n"))
        .finish()
        .stderr_contains("several locks")
        .expect_status(78);
    if container::possible() {
        let as_init = container::init(&server, &ACQUIRE.split(' ').collect::<Vec<_>>()).finish();
        as_init.stderr_contains("PID 1 of a container").expect_status(78);
    }
    assert!(!server.redis.exists(KEY));
}
