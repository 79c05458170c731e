//! The job cannot tell that it is wrapped: `/proc` shows the same state as for the command started
//! directly.
//!
//! See also `cli` (binary arguments and standard input), `exit_status` (scripts without `#!`, all
//! exit codes) and `output` (captured output).

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs;
use std::io::{PipeReader, PipeWriter};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::libc;
use nix::sys::signal::Signal::{SIGHUP, SIGKILL, SIGTERM};

use crate::support::job_dir::sleeps;
use crate::support::jobs::{Gate, KEY, sh, write_executable};
use crate::support::proc;
use crate::support::run::path_with_the_program;
use crate::support::scratch::program;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Process, Run, Server, tools, wait_until};

/// The fields of `/proc/PID/status` that redlock-run must not change.
const STATUS: [&str; 21] = [
    "Umask",
    "Uid",
    "Gid",
    "Groups",
    "SigPnd",
    "ShdPnd",
    "SigBlk",
    "SigIgn",
    "SigCgt",
    "CapInh",
    "CapPrm",
    "CapEff",
    "CapBnd",
    "CapAmb",
    "NoNewPrivs",
    "Seccomp",
    "Cpus_allowed",
    "Mems_allowed",
    "Threads",
    "CoreDumping",
    "TracerPid",
];

/// Other files and links in `/proc/PID` that it must not change.
const FILES: [&str; 7] = [
    "limits",
    "oom_score_adj",
    "personality",
    "coredump_filter",
    "cgroup",
    "timerslack_ns",
    "cmdline",
];
const LINKS: [&str; 8] = ["cwd", "root", "exe", "ns/pid", "ns/mnt", "ns/net", "ns/user", "ns/ipc"];

/// The properties of a process in `/proc`, by name.
type Snapshot = BTreeMap<String, String>;

fn snapshot(process: &Process) -> Snapshot {
    let folder = Path::new("/proc").join(process.pid.to_string());
    let text =
        |name: &str| fs::read(folder.join(name)).map_or_else(|_| "-".into(), |bytes| lossy(&bytes));
    let link = |name: &str| {
        fs::read_link(folder.join(name)).map_or_else(|_| "-".into(), |to| path_text(&to))
    };
    let mut actual = Snapshot::new();
    let status = text("status");
    for name in STATUS {
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        actual.insert(name.into(), line.unwrap_or("-").trim().into());
    }
    for name in FILES {
        actual.insert(name.into(), text(name));
    }
    for name in LINKS {
        actual.insert(name.into(), link(name));
    }
    // Field numbers are those of proc(5). The name is field 2, so `fields` starts at field 3.
    let stat = text("stat");
    let fields: Vec<&str> = stat.rsplit_once(')').expect("a name").1.split_whitespace().collect();
    for (name, field) in [("tty", 7), ("priority", 18), ("nice", 19), ("rt", 40), ("policy", 41)] {
        actual.insert(name.into(), fields[field - 3].into());
    }
    for (number, _) in proc::open_files(process.pid) {
        let info = text(&format!("fdinfo/{number}"));
        let info: Vec<&str> = info
            .lines()
            .filter(|line| line.starts_with("flags") || line.starts_with("pos"))
            .collect();
        let target = link(&format!("fd/{number}"));
        // Each run has pipes of its own.
        let target = target.split_once(":[").map_or(target.as_str(), |(kind, _)| kind);
        actual.insert(format!("fd {number}"), format!("{target} {}", info.join(" ")));
    }
    actual
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn path_text(path: &Path) -> String {
    path.display().to_string()
}

/// Takes a snapshot of `sleep 600`, which the script `parent` starts as `"$@"`.
fn snapshot_of_sleep(
    server: &Server,
    dir: &JobDir,
    parent: &str,
    under_the_lock: bool,
) -> Snapshot {
    let script = format!("exec <in >>out 2>>err\n{parent}");
    let mut args = vec!["-c", &script, "sh"];
    if under_the_lock {
        args.extend([program(), "--key", KEY, "--"]);
    }
    args.extend(["sleep", "600"]);
    let mut run =
        Run::of("sh", args).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path()).spawn();
    let sleeper = dir.one("sleep");
    sleeps(&sleeper);
    let actual = snapshot(&sleeper);
    sleeper.signal(SIGKILL);
    let _ = run.finish();
    wait_until("the lock is free", SOON, || !server.redis.exists(KEY));
    actual
}

/// Asserts that the command's state is the same with and without redlock-run, for each script in
/// `parents`.
#[track_caller]
fn assert_transparent(parents: &[&str]) {
    let server = Server::start();
    for parent in parents {
        let dir = JobDir::new();
        dir.script("in", "input\n");
        let direct = snapshot_of_sleep(&server, &dir, parent, false);
        let wrapped = snapshot_of_sleep(&server, &dir, parent, true);
        let names = direct.keys().chain(wrapped.keys());
        let differences: BTreeMap<&String, [Option<&String>; 2]> = names
            .filter(|name| direct.get(*name) != wrapped.get(*name))
            .map(|name| (name, [direct.get(name), wrapped.get(name)]))
            .collect();
        let errors = dir.read("err");
        assert!(
            differences.is_empty(),
            "under {parent:?}: [direct, under the lock] {differences:#?}\n{errors}"
        );
    }
}

#[test]
fn a_plain_start_shows_no_difference() {
    assert_transparent(&["exec \"$@\""]);
}

/// Guards against installing a handler for a signal that the caller ignores
/// (fish-shell/fish-shell#4007).
#[test]
fn ignored_and_blocked_signals_of_the_job_are_those_of_a_direct_run() {
    assert_transparent(&[
        "exec nohup \"$@\"",
        "\"$@\" & wait",
        "trap '' PIPE; exec \"$@\"",
        "trap '' HUP INT QUIT TERM USR1 USR2 CHLD; exec \"$@\"",
        "exec env --ignore-signal=CHLD \"$@\"",
        "exec env --ignore-signal=CHLD,PIPE,TTOU,TSTP,CONT,WINCH \"$@\"",
        "exec env --ignore-signal \"$@\"",
        "exec env --default-signal \"$@\"",
        "exec env --block-signal=TERM,USR1,CHLD \"$@\"",
        "exec env --block-signal=RTMIN,RTMIN+3,RTMAX \"$@\"",
        "exec env --block-signal \"$@\"",
        "exec env --block-signal=INT --ignore-signal=INT,HUP \"$@\"",
    ]);
}

#[test]
fn sighup_ignored_by_the_caller_stays_ignored() {
    let server = Server::start();
    let line = "trap '' HUP; exec redlock-run --key job -- sh -c 'echo $$; sleep 600'";
    let mut run = Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url()).spawn();
    let job = run.job();
    run.signal(SIGHUP);
    // TERM is sent last, so the run dies of it only if HUP had no effect.
    stays("the job is alive", Duration::from_millis(300), || !job.is_dead());
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
}

#[test]
fn the_exit_status_is_kept_if_the_caller_ignores_sigchld() {
    let server = Server::start();
    let run =
        Run::of("env", ["--ignore-signal=CHLD", program(), "--key", KEY, "sh", "-c", "exit 7"]);
    run.env("REDLOCK_RUN_URL", server.url()).finish().expect_status(7);
}

#[test]
fn a_start_in_a_new_session_shows_no_difference() {
    assert_transparent(&[
        "exec setsid \"$@\"",
        "setsid --wait \"$@\"",
        "setsid --wait nohup \"$@\" &\nwait",
    ]);
}

#[test]
fn limits_umask_priorities_and_working_directory_are_inherited() {
    assert_transparent(&[
        "ulimit -n 64; exec \"$@\"",
        "ulimit -Sn 64; ulimit -c 1000; exec \"$@\"",
        "ulimit -c unlimited; exec \"$@\"",
        "ulimit -s 2048; ulimit -f 100000; ulimit -t 1000; exec \"$@\"",
        "umask 027; exec \"$@\"",
        "exec nice -n 7 \"$@\"",
        "mkdir -p below; cd below; exec \"$@\"",
        "mkdir -p gone; cd gone; rmdir ../gone; exec \"$@\"",
        "echo 500 >/proc/$$/oom_score_adj; exec \"$@\"",
    ]);
}

#[test]
fn scheduling_personality_and_privileges_are_inherited() {
    let parents = [
        ("taskset", "exec taskset -c 0 \"$@\""),
        ("chrt", "exec chrt --batch 0 \"$@\""),
        ("setarch", "exec setarch --addr-no-randomize \"$@\""),
        ("setpriv", "exec setpriv --no-new-privs \"$@\""),
    ];
    let available: Vec<&str> = parents
        .iter()
        .filter(|(program, _)| tools::find(program).is_some())
        .map(|(_, parent)| *parent)
        .collect();
    assert_transparent(&available);
}

#[test]
fn closed_standard_descriptors_stay_closed() {
    assert_transparent(&[
        "exec \"$@\" <&-",
        "exec \"$@\" >&-",
        "exec \"$@\" 2>&-",
        "exec \"$@\" <&- >&-",
        "exec \"$@\" >&- 2>&-",
        "exec \"$@\" <&- 2>&-",
        "exec \"$@\" <&- >&- 2>&-",
    ]);
}

#[test]
fn the_job_inherits_exactly_the_callers_descriptors_and_their_flags() {
    assert_transparent(&[
        "exec \"$@\" 3<in 5>>log 9<>both",
        "exec \"$@\" 3<in <&- >&- 2>&-",
        "exec \"$@\" 4<&0 0<&-",
        "exec bash -c 'exec \"$@\" 255<in 77>>log' bash \"$@\"",
        "exec \"$@\" 3</ 4</dev/null",
        "echo x | \"$@\" 8>>log | cat >&2",
    ]);
}

fn pipe() -> (PipeReader, PipeWriter) {
    std::io::pipe().expect("a pipe")
}

fn flags(of: impl AsFd) -> OFlag {
    OFlag::from_bits_retain(fcntl(of, FcntlArg::F_GETFL).expect("an open descriptor"))
}

/// `O_NONBLOCK` belongs to the open file description, so a change would affect every process that
/// shares it.
#[test]
fn the_blocking_mode_of_standard_descriptors_is_unchanged() {
    for blocking in [false, true] {
        let server = Server::start();
        let dir = JobDir::new();
        let [(stdin, _to_stdin), (_from_stdout, stdout), (_from_stderr, stderr)] =
            [pipe(), pipe(), pipe()];
        for end in [stdin.as_fd(), stdout.as_fd(), stderr.as_fd()] {
            let mode = if blocking {
                flags(end) - OFlag::O_NONBLOCK
            } else {
                flags(end) | OFlag::O_NONBLOCK
            };
            fcntl(end, FcntlArg::F_SETFL(mode)).expect("an open descriptor");
        }
        let current_flags = || [flags(&stdin), flags(&stdout), flags(&stderr)];
        let before = current_flags();
        assert!(before.iter().all(|flags| flags.contains(OFlag::O_NONBLOCK) != blocking));
        // -v makes redlock-run write to stderr.
        let run = Run::on(&server, ["--key", KEY, "-v", "sleep", "600"]).in_dir(dir.path());
        let mut command = run.into_command();
        command.stdin(stdin.try_clone().expect("a second handle"));
        command.stdout(stdout.try_clone().expect("a second handle"));
        command.stderr(stderr.try_clone().expect("a second handle"));
        let mut child = command.spawn().expect("the program to start");
        let job = dir.one("sleep");
        assert_eq!(current_flags(), before, "while the job runs");
        job.signal(SIGTERM);
        child.wait().expect("the run's exit status");
        assert_eq!(current_flags(), before, "after the run has exited");
    }
}

/// Runs the program with exactly these arguments and this environment, which no shell would pass
/// on.
fn execute(dir: &JobDir, arguments: &[&[u8]], environment: &[&[u8]]) -> Child {
    let strings = |all: &[&[u8]]| -> Vec<CString> {
        all.iter().map(|bytes| CString::new(*bytes).expect("no zero byte")).collect()
    };
    let pointers = |all: &[CString]| -> Vec<usize> {
        all.iter().map(|text| text.as_ptr() as usize).chain([0]).collect()
    };
    let (arguments, environment) = (strings(arguments), strings(environment));
    let (argv, envp) = (pointers(&arguments), pointers(&environment));
    let program = arguments[0].clone();
    let run = move || {
        // Move the strings into the closure, so that the pointers stay valid.
        let _ = (&arguments, &environment);
        // SAFETY: both arrays end in a null pointer, and their strings are alive.
        unsafe { libc::execve(program.as_ptr(), argv.as_ptr().cast(), envp.as_ptr().cast()) };
        Err(std::io::Error::last_os_error())
    };
    let mut command = Command::new("/nowhere");
    // tail(1) complains about each of its odd arguments.
    command
        .current_dir(dir.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    // SAFETY: between fork and exec only execve(2) is called, on memory allocated before the fork.
    unsafe { command.pre_exec(run) };
    command.spawn().expect("the program to start")
}

/// The raw entries of a process's environment, in order.
fn environment_of(process: &Process) -> Vec<Vec<u8>> {
    let bytes = fs::read(format!("/proc/{}/environ", process.pid)).expect("a running process");
    let bytes = bytes.strip_suffix(b"\0").expect("a trailing NUL").to_vec();
    bytes.split(|byte| *byte == 0).map(<[u8]>::to_vec).collect()
}

/// Guards against dropping the caller's variables (etcd-io/etcd#10840).
#[test]
fn the_environment_is_unchanged_except_for_the_documented_variables() {
    let server = Server::start_with_password("ours");
    let dir = JobDir::new();
    let long = [b"LONG=".as_slice(), &vec![b'x'; 100_000]].concat();
    let (path, url) =
        (format!("PATH={}", path_with_the_program()), format!("REDLOCK_RUN_URL={}", server.url()));
    let caller_env: Vec<&[u8]> = vec![
        path.as_bytes(),
        b"ODD=\xff\xfe\x80",
        b"EMPTY=",
        b"no equals sign",
        b"=no name",
        b"TWICE=1",
        b"LINES=a\nb\n",
        b"REDLOCK_RUN_PASSWORD=ours",
        b"TWICE=2",
        b"WITH=two=signs",
        b"REDIS_URL=redis://application",
        b"REDISCLI_AUTH=the application's",
        url.as_bytes(),
        &long,
        b"",
        b"REDLOCK_RUN_TTL=20s",
        b"_=last",
    ];
    let mut child = execute(
        &dir,
        &[program().as_bytes(), b"--key", KEY.as_bytes(), b"--", b"sleep", b"600"],
        &caller_env,
    );
    let job = dir.one("sleep");
    let actual = environment_of(&job);
    let (kept, added) = actual.split_at(caller_env.len().min(actual.len()));
    assert_eq!(kept.iter().map(|entry| lossy(entry)).collect::<Vec<_>>(), {
        caller_env.iter().map(|entry| lossy(entry)).collect::<Vec<_>>()
    });
    assert_eq!(kept, caller_env, "byte for byte, in their order");
    let names: Vec<String> = added
        .iter()
        .map(|entry| lossy(entry.split(|byte| *byte == b'=').next().expect("a name")))
        .collect();
    let mut sorted = names.clone();
    sorted.sort();
    let expected = ["FENCING_TOKEN", "HELD", "KEY", "LEASE_MS", "TOKEN"];
    assert_eq!(sorted, expected.map(|name| format!("REDLOCK_RUN_{name}")));
    job.signal(SIGKILL);
    child.wait().expect("the run's exit status");
}

/// The caller may itself be the job of another run, and have that run's variables.
#[test]
fn inherited_redlock_run_variables_are_replaced_not_duplicated() {
    let server = Server::start();
    let dir = JobDir::new();
    let url = format!("REDLOCK_RUN_URL={}", server.url());
    let given: [&[u8]; 4] = [
        url.as_bytes(),
        b"REDLOCK_RUN_KEY=older",
        b"REDLOCK_RUN_FENCING_TOKEN=1",
        b"REDLOCK_RUN_LEASE_MS=1",
    ];
    let arguments: [&[u8]; 6] =
        [program().as_bytes(), b"--key", KEY.as_bytes(), b"--", b"/bin/sleep", b"600"];
    let mut child = execute(&dir, &arguments, &given);
    let job = dir.one("sleep");
    let actual = environment_of(&job);
    for name in ["REDLOCK_RUN_KEY=", "REDLOCK_RUN_FENCING_TOKEN=", "REDLOCK_RUN_LEASE_MS="] {
        let found: Vec<&Vec<u8>> =
            actual.iter().filter(|entry| entry.starts_with(name.as_bytes())).collect();
        assert_eq!(found.len(), 1, "{name}");
    }
    assert!(actual.contains(&b"REDLOCK_RUN_KEY=job".to_vec()));
    job.signal(SIGKILL);
    child.wait().expect("the run's exit status");
}

#[test]
fn an_empty_environment_is_enough() {
    let server = Server::start();
    let dir = JobDir::new();
    let url = server.url();
    let arguments: [&[u8]; 8] = [
        program().as_bytes(),
        b"--url",
        url.as_bytes(),
        b"--key",
        KEY.as_bytes(),
        b"--",
        // Without PATH, it is found in the default search path of execvp(3).
        b"sleep",
        b"600",
    ];
    let mut child = execute(&dir, &arguments, &[]);
    let job = dir.one("sleep");
    let actual = environment_of(&job);
    assert!(actual.iter().all(|entry| entry.starts_with(b"REDLOCK_RUN_")), "{actual:?}");
    job.signal(SIGKILL);
    child.wait().expect("the run's exit status");
}

#[test]
fn empty_binary_long_and_many_arguments_are_passed_unchanged() {
    let server = Server::start();
    let dir = JobDir::new();
    let url = format!("REDLOCK_RUN_URL={}", server.url());
    let long = vec![b'x'; 100_000];
    let job: Vec<&[u8]> = vec![
        b"/bin/tail",
        b"-f",
        b"/dev/null",
        b"--",
        b"",
        b"\xff\xfe",
        b"",
        b"--",
        b"-n",
        b"a\nb",
        &long,
        b"0",
        b"",
    ];
    let many: Vec<&[u8]> =
        job.iter().copied().chain(std::iter::repeat_n(b"many".as_slice(), 20_000)).collect();
    for job in [job, many] {
        let wrapper_args: [&[u8]; 4] = [program().as_bytes(), b"--key", KEY.as_bytes(), b"--"];
        let mut child = execute(&dir, &[&wrapper_args, job.as_slice()].concat(), &[url.as_bytes()]);
        let process = dir.one("tail");
        let actual = fs::read(format!("/proc/{}/cmdline", process.pid)).expect("a running process");
        let expected: Vec<u8> =
            job.iter().flat_map(|argument| [argument, b"\0".as_slice()].concat()).collect();
        assert!(actual == expected, "{} bytes, not {}", actual.len(), expected.len());
        process.signal(SIGKILL);
        child.wait().expect("the run's exit status");
        wait_until("the lock is free", SOON, || !server.redis.exists(KEY));
    }
}

/// execvp(3) runs such a script with a shell, which needs a longer argument list.
#[test]
fn a_script_without_a_shebang_gets_all_20000_arguments() {
    let server = Server::start();
    let dir = JobDir::new();
    write_executable(&dir.path().join("plain"), "echo $# \"$1\" \"$0\"\n", 0o755);
    let arguments = std::iter::repeat_n("argument", 20_000);
    let args = ["--key", KEY, "./plain"].into_iter().chain(arguments);
    let run = Run::on(&server, args).in_dir(dir.path());
    run.finish().stdout("20000 argument ./plain\n").expect_status(0);
}

#[test]
fn unread_standard_input_remains_for_the_next_command() {
    let server = Server::start();
    let line = "{ redlock-run --key job dd bs=4 count=1 status=none; cat; }";
    let run = Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url());
    run.stdin_bytes(b"one\ntwo\n").finish().stdout("one\ntwo\n").expect_status(0);
}

#[test]
fn without_a_terminal_the_job_has_its_own_group_in_the_callers_session() {
    let server = Server::start();
    let dir = JobDir::new();
    let gate = Gate::new(&server);
    let mut run = sh(&server, &[], &format!("echo $$; {}", gate.wait())).in_dir(dir.path()).spawn();
    let job = run.job().stat().expect("a running process");
    let wrapper = run.wrapper().stat().expect("a running process");
    assert_eq!(job.session, wrapper.session);
    assert_ne!(job.pgrp, wrapper.pgrp);
    gate.open();
    run.finish().any_output().expect_status(0);
}
