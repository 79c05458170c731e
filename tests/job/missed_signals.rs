//! A process that could not act on a signal, or that a scan has missed, gets TERM before its KILL.

use std::time::Duration;

use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGTERM};

use crate::support::jobs::{KEY, sh};
use crate::support::pty::Pty;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Run, Server, tools, wait_until};

/// Half of this is left for a process that gets TERM halfway to its KILL.
const KILL_AFTER: [&str; 2] = ["--kill-after", "4s"];

/// A directory with two scripts that write each signal into the file `$1`. `exits` exits after
/// TERM, and `lasts` needs KILL. Each is ready once it is more than a clock tick old, so that it
/// cannot be taken for a clean-up.
fn scripts() -> JobDir {
    let dir = JobDir::new();
    let idles = "exec 2>/dev/null; sleep 0.02; echo >$1.ready; while :; do sleep 0.1; done";
    dir.script("exits", &format!("trap 'echo TERM >>$1; exit' TERM; {idles}"));
    let traps = "trap 'echo TERM >>$1' TERM; trap 'echo HUP >>$1' HUP";
    dir.script("lasts", &format!("{traps}; {idles}"));
    dir.script("a", "");
    dir.script("b", "");
    dir
}

fn await_both(dir: &JobDir) {
    wait_until("both scripts are ready", SOON, || dir.has("a.ready") && dir.has("b.ready"));
}

#[test]
fn background_children_get_term_once_after_int_on_a_terminal() {
    for is_typed in [true, false] {
        let (server, dir) = (Server::start(), scripts());
        let run = sh(&server, &KILL_AFTER, "trap '' HUP; sh exits a & sh lasts b & wait");
        let mut pty = Pty::spawn(run.in_dir(dir.path()).into_command());
        await_both(&dir);
        if is_typed {
            pty.write("\x03");
        } else {
            pty.leader().signal(SIGINT);
        }
        pty.wait();
        assert_eq!([dir.read("a"), dir.read("b")], ["TERM", "TERM"], "typed: {is_typed}");
    }
}

#[test]
fn after_hup_only_the_process_that_ignores_it_gets_term() {
    let (server, dir) = (Server::start(), scripts());
    let run = sh(&server, &KILL_AFTER, "nohup sh exits a & sh lasts b & wait");
    let mut run = run.in_dir(dir.path()).spawn();
    await_both(&dir);
    run.signal(SIGHUP);
    run.finish().any_output().expect_signal(SIGHUP);
    assert_eq!([dir.read("a"), dir.read("b")], ["TERM", "HUP"]);
}

#[test]
fn a_process_that_has_had_term_gets_no_other_for_an_int_that_it_ignores() {
    let (server, dir) = (Server::start(), scripts());
    let run = sh(&server, &KILL_AFTER, "trap : TERM; sh lasts a & sh lasts b & wait; wait");
    let mut run = run.in_dir(dir.path()).spawn();
    await_both(&dir);
    run.signal(SIGTERM);
    wait_until("TERM has arrived", SOON, || dir.has("a") && dir.has("b"));
    run.signal(SIGINT);
    run.finish().any_output().expect_signal(SIGINT);
    assert_eq!([dir.read("a"), dir.read("b")], ["TERM", "TERM"]);
}

/// Without pidfds, a scan finds a process only when its parent has died.
#[test]
fn a_process_that_is_found_late_gets_term_unless_it_has_had_it_with_its_group() {
    let starts = "setsid sh exits a & sh lasts b & wait";
    let outlives_parent = format!("trap : TERM; ({starts}); exec sleep 600");
    for script in [starts, &outlives_parent] {
        let (server, dir) = (Server::start(), scripts());
        let run = sh(&server, &["--ttl", "6s", "--kill-after", "3s"], script);
        let mut run = run.without_pidfds().in_dir(dir.path()).spawn();
        await_both(&dir);
        Run::on(&server, ["stop", "--force", KEY]).finish().any_output().expect_status(0);
        let _ = run.finish().any_output();
        assert_eq!([dir.read("a"), dir.read("b")], ["TERM", "TERM"], "{script}");
    }
}

/// Starts 30 workers, each in its own process group and behind its own launcher. After TERM, the
/// launchers exit one after the other, so that some vanish in the middle of a scan.
const VANISHING_LAUNCHERS: &str = "
import os, signal, time
TERM = {signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, TERM)
signal.signal(signal.SIGCHLD, signal.SIG_IGN)
log = os.open('a', os.O_WRONLY | os.O_APPEND)
def work() -> None:
    os.setpgid(0, 0)
    os.write(log, b'ready ')
    signal.sigwait(TERM)
    os.write(log, b'twice ' if signal.sigtimedwait(TERM, 0.5) else b'once ')
def linger(seconds: float) -> None:
    signal.sigwait(TERM)
    time.sleep(seconds)
for number in range(30):
    if os.fork() == 0:
        linger(number / 1000) if os.fork() else work()
        os._exit(0)
linger(0.1)
os.kill(os.getpid(), signal.SIGKILL)
";

#[test]
fn a_process_that_one_scan_misses_gets_no_second_term() {
    let Some(python) = tools::python() else { return };
    let (server, dir) = (Server::start(), scripts());
    dir.script("job", VANISHING_LAUNCHERS);
    let run = sh(&server, &["--ttl", "6s", "--kill-after", "1m"], &format!("exec {python} job"));
    let mut run = run.in_dir(dir.path()).spawn();
    let count = |word| dir.read("a").matches(word).count();
    wait_until("the workers are ready", SOON, || count("ready") == 30);
    Run::on(&server, ["stop", "--force", KEY]).finish().any_output().expect_status(0);
    let _ = run.finish().any_output();
    assert_eq!((count("once"), count("twice")), (30, 0));
}

#[test]
fn an_orphan_that_a_clean_up_has_started_gets_no_term() {
    let (server, dir) = (Server::start(), scripts());
    let script = "trap 'setsid sh exits a & kill -9 $$' TERM; sh exits b & wait";
    let run = sh(&server, &["--ttl", "6s", "--kill-after", "1m"], script);
    let _run = run.in_dir(dir.path()).spawn();
    wait_until("the job is ready", SOON, || dir.has("b.ready"));
    let _stop = Run::on(&server, ["stop", "--force", KEY]).spawn();
    await_both(&dir);
    stays("the clean-up runs under the lock", Duration::from_secs(1), || {
        !dir.has("a") && server.redis.exists(KEY)
    });
}
