//! The wrapper locks the program in memory and lowers the OOM scores, and the job notices neither.

use std::fs;
use std::num::NonZeroUsize;

use nix::sys::mman::{MapFlags, ProtFlags, mmap_anonymous, munmap};

use crate::support::job_dir::guard_of;
use crate::support::jobs::{Gate, KEY, SLEEPS};
use crate::support::scratch::program;
use crate::support::wait::{SOON, wait_for};
use crate::support::{JobDir, Run, Running, Server, proc, skip};

/// Runs `redlock-run ARGS` after the shell commands `setup`, which may end with a launcher. The
/// debug log goes to `dir`.
fn run_after(setup: &str, server: &Server, dir: &JobDir, args: &[&str]) -> Run {
    let line = format!("{setup} \"$@\"");
    Run::of("sh", ["-c", &line, "sh", "redlock-run"].iter().chain(args))
        .env("REDLOCK_RUN_URL", server.url())
        .env("REDLOCK_RUN_DEBUG_LOG", dir.path().join("log"))
        .in_dir(dir.path())
}

/// The `setup` for a limit of 64 KiB that binds root too.
fn low_limit() -> &'static str {
    if nix::unistd::geteuid().is_root() {
        "ulimit -l 64; exec setpriv --bounding-set=-ipc_lock --inh-caps=-ipc_lock"
    } else {
        "ulimit -l 64; exec"
    }
}

/// Waits until the wrapper has locked what it can, and returns the debug log's line about that.
#[track_caller]
fn await_locking(dir: &JobDir) -> String {
    wait_for("the debug log says what was locked", SOON, || {
        let log = fs::read_to_string(dir.path().join("log")).ok()?;
        log.lines().find(|line| line.contains("of redlock-run in memory")).map(str::to_owned)
    })
}

/// Whether a run may lock the whole program. An unoptimised one exceeds the usual limit, so that
/// takes root. If not, reports the test as skipped.
fn may_lock_the_program() -> bool {
    let plenty = NonZeroUsize::new(64 << 20).expect("not zero");
    let flags = MapFlags::MAP_PRIVATE | MapFlags::MAP_LOCKED;
    // SAFETY: the mapping is new, and is never used.
    let allowed = unsafe {
        mmap_anonymous(None, plenty, ProtFlags::PROT_NONE, flags)
            .and_then(|start| munmap(start, plenty.get()))
    };
    if allowed.is_err() {
        skip("it needs root, or ulimit -l 65536");
    }
    allowed.is_ok()
}

fn locked_kib(pid: i32) -> u64 {
    let field = proc::status_field(pid, "VmLck").expect("a running process");
    field.trim_end_matches(" kB").parse().expect("a number")
}

/// Asserts that each file that the wrapper runs from has a second mapping of the same size, which
/// is locked and completely in memory.
#[track_caller]
fn assert_all_files_are_locked(run: &Running) {
    let smaps = fs::read_to_string(format!("/proc/{}/smaps", run.pid())).expect("the wrapper runs");
    let (mut in_use, mut locked) = (Vec::new(), Vec::new());
    let (mut part, mut size, mut resident) = (None, "", "");
    for line in smaps.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [_, "r--p" | "r-xp" | "rw-p", offset, _, _, path, ..] if path.starts_with('/') => {
                part = Some((path, offset));
            }
            ["Size:", kib, _] => size = kib,
            ["Rss:", kib, _] => resident = kib,
            ["VmFlags:", ref flags @ ..] if flags.contains(&"lo") => {
                locked.push((part.take().expect("only files are locked"), resident));
            }
            ["VmFlags:", ..] => in_use.extend(part.take().map(|part| (part, size))),
            _ => {}
        }
    }
    assert!(!in_use.is_empty(), "{smaps}");
    in_use.sort_unstable();
    locked.sort_unstable();
    assert_eq!(locked, in_use);
}

#[test]
fn the_program_is_locked_even_if_mlock_is_fatal() {
    if !may_lock_the_program() {
        return;
    }
    for filter in [std::convert::identity, Run::killed_on_mlock] {
        let (server, dir) = (Server::start(), JobDir::new());
        let run = filter(run_after("exec", &server, &dir, &["--key", KEY, "-c", SLEEPS])).spawn();
        let line = await_locking(&dir);
        assert!(line.contains(&format!("locked all {} KiB", locked_kib(run.pid()))), "{line}");
        assert_all_files_are_locked(&run);
    }
}

/// If the program's mount hangs during the wait, it is too late to lock anything when the job starts.
#[test]
fn a_waiting_run_locks_the_program_and_does_so_only_once() {
    if !may_lock_the_program() {
        return;
    }
    let (server, dir) = (Server::start(), JobDir::new());
    server.redis.send(&["SET", KEY, "another client"]);
    let mut run = run_after("exec", &server, &dir, &["--key", KEY, "-c", SLEEPS]).spawn();
    await_locking(&dir);
    assert_all_files_are_locked(&run);
    server.redis.send(&["DEL", KEY]);
    assert_eq!(locked_kib(run.job().pid), 0);
    wait_for("the job has run for 100 ms", SOON, || server.redis.get("job:runs"));
    assert_all_files_are_locked(&run);
}

/// An upgrade replaces the program while runs are waiting for their locks.
#[test]
fn a_program_that_was_deleted_during_the_wait_is_locked() {
    if !may_lock_the_program() {
        return;
    }
    let (server, dir) = (Server::start(), JobDir::new());
    server.redis.send(&["SET", KEY, "another client"]);
    let setup = format!("ln {} redlock-run; PATH=$PWD:$PATH; exec", program());
    let run = run_after(&setup, &server, &dir, &["--key", KEY, "-c", SLEEPS]).spawn();
    guard_of(&run.wrapper());
    fs::remove_file(dir.path().join("redlock-run")).expect("the link");
    server.redis.send(&["DEL", KEY]);
    await_locking(&dir);
    assert_all_files_are_locked(&run);
}

#[test]
fn a_limit_of_zero_turns_locking_off_even_for_root() {
    let (server, dir) = (Server::start(), JobDir::new());
    let run = run_after("ulimit -Sl 0; exec", &server, &dir, &["--key", KEY, "-c", SLEEPS]).spawn();
    let line = await_locking(&dir);
    assert_eq!(locked_kib(run.pid()), 0, "{line}");
}

#[test]
fn a_job_runs_silently_under_a_low_limit() {
    let (server, dir) = (Server::start(), JobDir::new());
    let gate = Gate::new(&server);
    let mut run =
        run_after(low_limit(), &server, &dir, &["--key", KEY, "-c", &gate.wait()]).spawn();
    let line = await_locking(&dir);
    assert!(line.ends_with("(ulimit -l is too low)"), "{line}");
    gate.open();
    run.finish().stdout("").stderr("").expect_status(0);
}

/// Only a process with `CAP_SYS_RESOURCE` may lower a score. Without it, all scores must stay.
#[test]
fn the_job_inherits_no_descriptor_locked_page_or_oom_score() {
    let score = |pid: i32| {
        let text = fs::read_to_string(format!("/proc/{pid}/oom_score_adj"));
        text.expect("a running process").trim().to_owned()
    };
    let probe = Run::of("sh", ["-c", "echo -999 >/proc/self/oom_score_adj"]).finish();
    let ours = if probe.code() == Some(0) { "-999" } else { "500" };
    let setup = "echo 500 >/proc/self/oom_score_adj; ls /proc/self/fd >bare; exec";
    let script = format!("ls /proc/self/fd >wrapped; {SLEEPS}");
    for option in [None, Some("--no-guard")] {
        let (server, dir) = (Server::start(), JobDir::new());
        let args: Vec<_> = option.into_iter().chain(["--key", KEY, "-c", &script]).collect();
        let mut run = run_after(setup, &server, &dir, &args).spawn();
        let job = run.job();
        await_locking(&dir);
        assert_eq!(dir.read("wrapped"), dir.read("bare"));
        assert_eq!((locked_kib(job.pid), score(job.pid).as_str()), (0, "500"));
        let parent = job.stat().expect("the job runs").ppid;
        assert_eq!([score(run.pid()), score(parent)], [ours, ours]);
    }
}

#[test]
fn check_says_what_it_locked_on_one_ok_line_and_exits_0() {
    let (server, dir) = (Server::start_with(&["--appendonly", "yes"]), JobDir::new());
    let check = |setup| {
        let outcome = run_after(setup, &server, &dir, &["check"]).killed_on_mlock().finish();
        let is_all_ok = outcome.stdout_text().lines().all(|line| line.starts_with("ok "));
        outcome.check(is_all_ok, "only ok lines");
        outcome.stdout_contains("\nok    memlock      locked ")
    };
    for setup in ["ulimit -Sl 0; exec", low_limit()] {
        check(setup)
            .stdout_contains("can outlive its lock; use LimitMEMLOCK=")
            .stdout_contains("docker run --ulimit memlock=")
            .expect_status(0);
    }
    if may_lock_the_program() {
        check("exec").stdout_contains(" KiB of redlock-run in memory\n").expect_status(0);
    }
}
