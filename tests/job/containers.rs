//! redlock-run as process 1 of a container: default signal actions do not apply, it adopts all
//! orphans, and its exit kills every other process.
//!
//! (With `KillMode=control-group`, systemd sends TERM to both the job and the wrapper, which
//! forwards it, so the job gets it twice. The manual therefore recommends `KillMode=mixed`.)

use std::process::Command;
use std::time::{Duration, Instant};

use nix::libc;
use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM, SIGUSR1, SIGWINCH};

use crate::support::container::{self, inner_pid};
use crate::support::job_dir::{BYSTANDER, guard_of, untouched};
use crate::support::jobs::{Gate, KEY, holding};
use crate::support::lease::assert_held_until_dead;
use crate::support::scratch::program;
use crate::support::wait::SOON;
use crate::support::{JobDir, Process, Run, Running, Server, proc, stalls, tools, wait_until};

/// `redlock-run OPTIONS --key job sh -c SCRIPT` as process 1.
fn spawn_as_init(server: &Server, dir: &JobDir, options: &[&str], script: &str) -> Running {
    let command = [&[program(), "--key", KEY][..], options, &["--", "sh", "-c", script]].concat();
    container::init(server, &command).in_dir(dir.path()).spawn()
}

/// Finds the wrapper and asserts that it is process 1 in the container.
#[track_caller]
fn process_1(dir: &JobDir) -> Process {
    let wrapper = dir.one("redlock-run");
    assert_eq!(inner_pid(&wrapper), Some(1));
    wrapper
}

/// Signals process 1 from inside the container, as `docker exec … kill` does. The kernel drops
/// signals that process 1 does not handle.
fn signal_from_inside(wrapper: &Process, signal: &str) {
    let target = wrapper.pid.to_string();
    let line = format!("kill -{signal} 1");
    let mut command = Command::new("nsenter");
    let status = command.args(["-t", &target, "-p", "sh", "-c", &line]).status();
    // The status is ignored: when process 1 exits, the kernel also kills this shell.
    status.expect("nsenter to start");
}

/// The zombies among the children of these processes.
fn zombies(of: &[&Process]) -> Vec<Process> {
    let children = of.iter().flat_map(|process| proc::children(process.pid));
    children.filter(|child| child.state() == 'Z').collect()
}

#[test]
fn exit_codes_pass_through_process_1() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    for code in [0, 1, 42, 75, 127, 255] {
        spawn_as_init(&server, &dir, &[], &format!("exit {code}")).finish().expect_status(code);
        assert!(!server.redis.exists(KEY));
    }
}

#[test]
fn process_1_exits_128_plus_n_when_signal_n_kills_the_job() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let signals = [
        libc::SIGHUP,
        libc::SIGINT,
        libc::SIGQUIT,
        libc::SIGKILL,
        libc::SIGSEGV,
        libc::SIGPIPE,
        libc::SIGTERM,
        libc::SIGRTMIN(),
        libc::SIGRTMAX(),
    ];
    for signal in signals {
        let script = format!("ulimit -c 0; kill -{signal} $$");
        spawn_as_init(&server, &dir, &[], &script).finish().expect_status(128 + signal);
        assert!(!server.redis.exists(KEY));
    }
}

/// celestiaorg/celestia-app#1502, containerd/containerd#9979: `docker stop` that waits ten seconds.
#[test]
fn signals_to_process_1_end_the_job() {
    if !container::possible() {
        return;
    }
    for signal in [SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1] {
        let server = Server::start();
        let dir = JobDir::new();
        let mut run = spawn_as_init(&server, &dir, &[], "exec sleep 600");
        dir.one("sleep");
        process_1(&dir).signal(signal);
        run.finish().expect_status(128 + signal as i32);
        assert!(!server.redis.exists(KEY));
    }
}

#[test]
fn a_job_in_a_container_may_clean_up() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let script = "exec 2>/dev/null; trap 'echo clean; exit 3' TERM; echo ready; while :; do sleep 0.05; done";
    let mut run = spawn_as_init(&server, &dir, &[], script);
    run.wait_for_stdout("ready\n");
    process_1(&dir).signal(SIGTERM);
    run.finish().stdout("ready\nclean\n").expect_status(3);
}

#[test]
fn signals_from_inside_the_container_end_the_job() {
    if !container::possible() || tools::find("nsenter").is_none() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let mut run = spawn_as_init(&server, &dir, &[], "exec sleep 600");
    dir.one("sleep");
    signal_from_inside(&process_1(&dir), "TERM");
    run.finish().expect_status(143);
}

/// The containers guide recommends an init for such a job.
#[test]
fn process_1_ignores_kill_1_from_its_job_and_keeps_the_lock() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let gate = Gate::new(&server);
    let script = format!("trap 'echo alive' WINCH; kill 1 && echo sent; {}; exit 5", gate.wait());
    let mut run = spawn_as_init(&server, &dir, &[], &script);
    run.wait_for_stdout("sent\n");
    // WINCH has a higher number than TERM and is sent later, so it cannot overtake TERM.
    process_1(&dir).signal(SIGWINCH);
    run.wait_for_stdout("alive\n");
    assert!(server.redis.exists(KEY));
    gate.open();
    run.finish().stdout("sent\nalive\n").expect_status(5);
}

/// There is no job to forward the signal to yet, and default actions do not apply to process 1.
#[test]
fn signals_end_process_1_while_it_waits_for_the_lock() {
    if !container::possible() || tools::find("nsenter").is_none() {
        return;
    }
    let server = Server::start();
    server.redis.send(&["SET", KEY, "foreign"]);
    let signals = [("TERM", SIGTERM), ("INT", SIGINT), ("HUP", SIGHUP), ("QUIT", SIGQUIT)];
    for (number, (name, signal)) in signals.into_iter().enumerate() {
        let dir = JobDir::new();
        let mut run = spawn_as_init(&server, &dir, &["-v"], "echo ran");
        run.wait_for_stderr("held by");
        let wrapper = process_1(&dir);
        let sent = Instant::now();
        if number % 2 == 0 {
            signal_from_inside(&wrapper, name);
        } else {
            wrapper.signal(signal);
        }
        let outcome = run.finish();
        // The exit should be immediate; one second allows for a busy machine.
        stalls::assert_within(&format!("SIG{name}"), sent, Duration::from_secs(1));
        outcome.stderr_contains("held by").expect_status(128 + signal as i32);
        assert!(dir.processes().is_empty());
    }
}

#[test]
fn a_signal_ends_process_1_while_redis_does_not_answer() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    server.pause();
    let mut run = spawn_as_init(&server, &dir, &[], "echo ran");
    let wrapper = process_1(&dir);
    wait_until("the wrapper has opened a socket", SOON, || {
        proc::open_files(wrapper.pid)
            .iter()
            .any(|(_, to)| to.to_string_lossy().starts_with("socket:"))
    });
    wrapper.signal(SIGTERM);
    let outcome = run.finish();
    // Undoing the attempt in flight may take one command timeout, 1 s.
    outcome.within(Duration::from_secs(5)).any_output().expect_status(143);
}

#[test]
fn two_signals_abort_a_hanging_release_in_process_1() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let gate = Gate::new(&server);
    let mut run = spawn_as_init(
        &server,
        &dir,
        &["--ttl", "60s"],
        &format!("echo ready; {}; exit 3", gate.wait()),
    );
    run.wait_for_stdout("ready\n");
    let wrapper = process_1(&dir);
    let leader = proc::children(guard_of(&wrapper).pid).remove(0);
    server.pause();
    gate.open();
    // The guard reaps the leader when the wrapper asks it to exit, just before the release.
    wait_until("the leader is reaped", SOON, || leader.stat().is_none());
    for _ in 0..2 {
        wrapper.signal(SIGTERM);
        wait_until("the signal is received", SOON, || {
            wrapper.is_dead() || pending_signals(&wrapper) == 0
        });
    }
    run.finish().stdout("ready\n").stderr_contains("gave up releasing").expect_status(3);
}

/// The process's pending signals, as a bit mask.
fn pending_signals(process: &Process) -> u64 {
    let mask = proc::status_field(process.pid, "ShdPnd").unwrap_or_default();
    u64::from_str_radix(&mask, 16).unwrap_or(0)
}

/// kelseyhightower/confd#742: zombies until the process table is full.
#[test]
fn orphans_of_the_job_are_reaped_and_do_not_affect_the_exit_status() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let gate = Gate::new(&server);
    let orphans =
        "for i in 1 2 3 4 5 6 7 8; do (sh -c \"exit $i\" &); (setsid sh -c \"exit $i\" &); done";
    let script = format!("{orphans}; echo ready; {}; {orphans}; exit 42", gate.wait());
    let mut run = spawn_as_init(&server, &dir, &[], &script);
    run.wait_for_stdout("ready\n");
    let wrapper = process_1(&dir);
    let guard = guard_of(&wrapper);
    wait_until("no zombie is left", SOON, || zombies(&[&wrapper, &guard]).is_empty());
    gate.open();
    run.finish().stdout("ready\n").expect_status(42);
}

/// Process 1 is `tail`, which never reaps, so any guard left behind would stay a zombie.
#[test]
fn a_run_that_starts_no_job_leaves_no_zombie() {
    if !container::possible() || tools::find("nsenter").is_none() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let holder = holding(&server, &[]);
    let _init = container::init(&server, &["tail", "-f", "/dev/null"]).in_dir(dir.path()).spawn();
    let process_1 = dir.one("tail");
    let inside = |line: &str| {
        let target = process_1.pid.to_string();
        let run = Run::of("nsenter", ["-t", &target, "-p", "sh", "-c", line]);
        run.env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path()).finish().any_output()
    };
    inside("redlock-run -n --key job -- true").expect_status(75);
    inside("redlock-run -w 500ms --key job -- true").expect_status(75);
    inside("timeout -s INT 0.5 redlock-run --key job -- true").expect_status(124);
    drop(holder);
    server.redis.send(&["DEL", KEY]);
    inside("redlock-run --key job -- no-such-command").expect_status(127);
    inside("redlock-run --key job -- true").expect_status(0);
    assert!(zombies(&[&process_1]).is_empty());
}

/// Leaves process 1 an orphan that is unrelated to the job, as `docker exec` or a health check can.
fn spawn_orphan(wrapper: &Process, dir: &JobDir, orphan: &str) {
    let target = wrapper.pid.to_string();
    let line = format!("({orphan} &)");
    let run = Run::of("nsenter", ["-t", &target, "-p", "sh", "-c", &line]).in_dir(dir.path());
    let status = run.into_command().status();
    assert!(status.expect("nsenter to start").success(), "{line}");
}

#[test]
fn unrelated_orphans_are_reaped_while_the_job_runs() {
    if !container::possible() || tools::find("nsenter").is_none() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let mut run = spawn_as_init(&server, &dir, &[], "exec tail -f /dev/null");
    let job = dir.one("tail");
    let wrapper = process_1(&dir);
    spawn_orphan(&wrapper, &dir, "sleep 600");
    let orphan = dir.one("sleep");
    wait_until("process 1 adopts the orphan", SOON, || {
        orphan.stat().is_some_and(|stat| stat.ppid == wrapper.pid)
    });
    orphan.signal(SIGKILL);
    wait_until("the orphan is reaped", SOON, || orphan.stat().is_none());
    assert!(!job.is_dead());
    wrapper.signal(SIGTERM);
    run.finish().expect_status(143);
}

#[test]
fn unrelated_orphans_are_reaped_while_process_1_waits_for_the_lock() {
    if !container::possible() || tools::find("nsenter").is_none() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    server.redis.send(&["SET", KEY, "foreign"]);
    let mut run = spawn_as_init(&server, &dir, &["-v"], "exit 5");
    run.wait_for_stderr("held by");
    let wrapper = process_1(&dir);
    spawn_orphan(&wrapper, &dir, "sleep 600");
    let orphan = dir.one("sleep");
    orphan.signal(SIGKILL);
    wait_until("the orphan is reaped", SOON, || orphan.stat().is_none());
    server.redis.send(&["DEL", KEY]);
    run.finish().any_output().expect_status(5);
}

#[test]
fn unrelated_orphans_are_not_signalled_with_the_job() {
    if !container::possible() || tools::find("nsenter").is_none() {
        return;
    }
    for guard_option in [&[][..], &["--no-guard"][..]] {
        let server = Server::start();
        let dir = JobDir::new();
        let script =
            "trap 'echo asked' TERM; echo ready; while :; do tail -f /dev/null & wait; done";
        let options = [&["--ttl", "8s"][..], guard_option].concat();
        let mut run = spawn_as_init(&server, &dir, &options, script);
        run.wait_for_stdout("ready\n");
        spawn_orphan(&process_1(&dir), &dir, BYSTANDER);
        let witness = dir.one("sleep");
        server.redis.send(&["DEL", KEY]);
        // Check during the job's 2 s grace period. After it, process 1 exits and the kernel kills
        // the witness, too.
        run.wait_for_stdout("asked\n");
        untouched(&witness);
        run.finish().any_output().expect_status(79);
    }
}

#[test]
fn the_whole_tree_dies_when_the_guard_is_killed_in_a_container() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let script = "trap '' TERM; sleep 600 & (setsid sleep 600 &) ; exec sleep 600";
    let mut run = spawn_as_init(&server, &dir, &["--ttl", "60s"], script);
    let tree = dir.all("sleep", 3);
    guard_of(&process_1(&dir)).signal(SIGKILL);
    assert_held_until_dead(&server, &tree);
    let outcome = run.finish();
    outcome.check(outcome.code() == Some(137), "128 + 9");
    outcome.stderr_contains("guard").expect_status(137);
    assert!(!server.redis.exists(KEY), "the lock must be released");
}

/// When process 1 dies, the kernel kills every process in the container.
#[test]
fn nothing_outlives_a_killed_process_1() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let script = "trap '' TERM; (env -i setsid sleep 600 &) ; exec sleep 600";
    let _run = spawn_as_init(&server, &dir, &["--ttl", "3s"], script);
    let tree = dir.all("sleep", 2);
    process_1(&dir).signal(SIGKILL);
    wait_until("all processes of the job are dead", SOON, || tree.iter().all(Process::is_dead));
    wait_until("the lease expires", SOON, || !server.redis.exists(KEY));
}

#[test]
fn a_lost_lock_in_a_container_kills_the_job_and_exits_79() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    let script = "trap '' TERM; (setsid sleep 600 &) ; exec sleep 600";
    let mut run = spawn_as_init(&server, &dir, &["--ttl", "3s"], script);
    let tree = dir.all("sleep", 2);
    server.redis.send(&["DEL", KEY]);
    run.finish().any_output().expect_status(79);
    assert!(tree.iter().all(Process::is_dead));
}
