//! A daemon in its own session survives when the job is asked to end. Work that a launcher has put
//! into a session does not.

use nix::sys::signal::Signal::{SIGHUP, SIGKILL, SIGTERM};

use crate::support::job_dir::{BYSTANDER, untouched};
use crate::support::jobs::{KEY, sh};
use crate::support::lease::assert_held_until_dead;
use crate::support::pty::Pty;
use crate::support::wait::SOON;
use crate::support::{JobDir, Process, Run, Server, in_parallel, proc, wait_until};

/// Does what `su -c` does: creates a session, and on TERM kills only that session's leader. It
/// does not reap that leader.
const LIKE_SU: &str = "trap 'exec sh -c \"kill -9 $! $$\"' TERM
    setsid sh -c 'tail -f /dev/null; :' & wait";

#[derive(Clone, Copy, Debug)]
enum Request {
    Stop,
    Term,
    TermOnTerminal,
    CtrlC,
}

/// Ends a job with `script` in each way, and checks that its daemon, a [`BYSTANDER`], gets no
/// signal. The job is ready when it has written the file `ready`, and `early` daemons run by then.
fn assert_daemon_survives(script: &str, early: usize) {
    let requests = [Request::Stop, Request::Term, Request::TermOnTerminal, Request::CtrlC];
    in_parallel(4, |number| {
        let request = requests[number as usize];
        let (server, dir) = (Server::start(), JobDir::new());
        // A run that waited for the daemon would last longer than the test waits.
        let run = sh(&server, &["--ttl", "6s", "--kill-after", "1m"], script).in_dir(dir.path());
        let (running, mut pty) = match request {
            Request::Stop | Request::Term => (Some(run.spawn()), None),
            _ => (None, Some(Pty::spawn(run.into_command()))),
        };
        wait_until("the job is ready", SOON, || dir.has("ready"));
        dir.all("sleep", early);
        let wrapper = dir.one("redlock-run");
        match request {
            Request::Stop => Run::on(&server, ["stop", KEY]).finish().any_output().expect_status(0),
            Request::Term | Request::TermOnTerminal => wrapper.signal(SIGTERM),
            Request::CtrlC => pty.as_mut().expect("a terminal").write("\x03"),
        }
        wait_until(&format!("the run exits after {request:?}"), SOON, || wrapper.is_dead());
        assert!(!server.redis.exists(KEY), "the daemon holds the lock after {request:?}");
        untouched(&dir.one("sleep"));
        drop(running);
    });
}

#[test]
fn a_daemon_that_setsid_has_started_survives() {
    assert_daemon_survives(&format!("setsid {BYSTANDER} & echo >ready; wait"), 1);
}

#[test]
fn a_double_forked_daemon_survives() {
    assert_daemon_survives(
        &format!("setsid sh -c '{BYSTANDER} &'; echo >ready; exec tail -f /dev/null"),
        1,
    );
}

/// tail(1) does not reap the child that it inherits from the shell.
#[test]
fn a_double_forked_daemon_survives_although_its_first_half_is_a_zombie() {
    let first_half = format!("until grep -q tail /proc/$PPID/comm; do :; done; {BYSTANDER} &");
    let is_zombie = "until [ $(cut -d\" \" -f3 /proc/$1/stat) = Z ]; do :; done; echo >ready";
    let script =
        format!("setsid sh -c '{first_half}' & sh -c '{is_zombie}' sh $! & exec tail -f /dev/null");
    assert_daemon_survives(&script, 1);
}

#[test]
fn a_service_that_the_trap_starts_again_survives() {
    for start in [format!("setsid {BYSTANDER} &"), format!("setsid sh -c \"{BYSTANDER} &\";")] {
        // The trap also ends the idle process, which ignores INT.
        let script = format!(
            "trap 'kill -9 $!; {start} exit 1' INT TERM; tail -f /dev/null & echo >ready; wait"
        );
        assert_daemon_survives(&script, 0);
    }
}

/// A HUP that the job survives is no request to end.
#[test]
fn a_process_that_becomes_a_daemon_after_a_reload_survives() {
    for is_forwarded in [true, false] {
        let (server, dir) = (Server::start(), JobDir::new());
        let first_half = format!("{BYSTANDER} & until [ -e reloaded ]; do :; done");
        let script = format!(
            "trap 'echo >reloaded' HUP; setsid sh -c '{first_half}' & wait; wait; exec tail -f /dev/null"
        );
        let mut run = sh(&server, &[], &script).in_dir(dir.path()).spawn();
        let daemon = dir.one("sleep");
        run.signal(SIGHUP);
        let leader = dir.one("tail");
        if is_forwarded { run.wrapper() } else { leader }.signal(SIGTERM);
        run.finish().expect_signal(SIGTERM);
        untouched(&daemon);
    }
}

/// On a terminal, this would look like the work behind sudo.
#[test]
fn a_daemon_in_the_process_group_of_a_dead_launcher_survives() {
    let (server, dir) = (Server::start(), JobDir::new());
    let script =
        format!("setsid sh -c 'timeout 5 sh -c \"{BYSTANDER} &\"; :'; exec tail -f /dev/null");
    let mut run = sh(&server, &["--kill-after", "1s"], &script).in_dir(dir.path()).spawn();
    let (daemon, _) = (dir.one("sleep"), dir.one("tail"));
    run.signal(SIGTERM);
    run.finish().expect_signal(SIGTERM);
    untouched(&daemon);
}

/// Starts a job with `script`, ends it by `end`, and checks that its `count` processes called
/// `tail` are dead before the release. KILL would come only after a minute.
fn assert_work_ends(script: &str, count: usize, end: impl Fn(&Process, &Process)) {
    let (server, dir) = (Server::start(), JobDir::new());
    dir.script("like-su", LIKE_SU);
    let script = format!("echo $$; {script}");
    let mut run = sh(&server, &["--kill-after", "1m"], &script).in_dir(dir.path()).spawn();
    let (leader, work) = (run.job(), dir.all("tail", count));
    end(&run.wrapper(), &leader);
    assert_held_until_dead(&server, &work);
    assert_eq!(run.finish().code(), None, "the run dies of the signal");
}

#[test]
fn a_session_whose_leader_dies_with_the_job_ends_before_the_release() {
    assert_work_ends("exec sh like-su", 1, |wrapper, _| wrapper.signal(SIGTERM));
}

#[test]
fn such_a_session_also_ends_if_the_signal_goes_straight_to_the_launcher() {
    assert_work_ends("exec sh like-su", 1, |_, leader| leader.signal(SIGTERM));
}

#[test]
fn such_a_session_also_ends_if_the_shell_above_the_launcher_is_killed() {
    // The launcher reaps the session's leader, so its death cannot be seen afterwards.
    let waits =
        "sed 's/exec.*\"/kill -9 $!; wait; kill -9 $$/' like-su >waits; sh waits 2>/dev/null; :";
    assert_work_ends(waits, 1, |_, leader| leader.signal(SIGKILL));
}

/// That is more than the shared memory can list.
#[test]
fn three_hundred_such_sessions_end() {
    crate::support::crowd();
    let script = "trap 'kill -9 $all; wait; trap - TERM; kill $$' TERM
        for i in $(seq 300); do setsid sh -c 'tail -f /dev/null; :' & all=\"$all $!\"; done; wait";
    assert_work_ends(script, 300, |wrapper, leader| {
        assert_eq!(proc::children(leader.pid).len(), 300);
        wrapper.signal(SIGTERM);
    });
}
