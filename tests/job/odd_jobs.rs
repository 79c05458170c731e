//! Unusual jobs and systems: a killed shell, a job in its own session, threads that outlive the
//! main thread, other users, no /proc, no /dev, a forbidden system call. The lock is never released
//! before the job has ended.

use std::fs;
use std::time::{Duration, SystemTime};

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};
use nix::sys::statvfs::{FsFlags, statvfs};

use crate::support::job_dir::chmod;
use crate::support::jobs::{KEY, SLEEPS, sh};
use crate::support::lease::{
    assert_held_until_dead, assert_renews_on_a_new_connection, await_renewal,
};
use crate::support::wait::{SOON, stays};
use crate::support::{
    JobDir, Process, Proxy, Run, Running, Server, container, tools, trials, wait_until,
};

/// A run of `script` in its own mount namespace, which the shell command `setup` changes first.
fn in_changed_mounts(server: &Server, setup: &str, options: &str, script: &str) -> Run {
    let line = format!("{setup} && exec redlock-run --key {KEY} {options} -- sh -c '{script}'");
    Run::of("unshare", ["--mount", "sh", "-c", &line]).env("REDLOCK_RUN_URL", server.url())
}

/// The OOM killer may kill the job's shell and leave its children running.
#[test]
fn when_the_jobs_shell_is_killed_its_children_end_before_the_lock_is_free() {
    let server = Server::start();
    for (signal, child) in
        [("KILL", "exec sleep 600"), ("SEGV", "trap '' TERM; while :; do sleep 0.05; done")]
    {
        let dir = JobDir::new();
        let script =
            format!("ulimit -c 0; ({child}) & echo $!; read -r _ <gate; kill -{signal} $$");
        fs::write(dir.path().join("go"), "").expect("a file");
        nix::unistd::mkfifo(&dir.path().join("gate"), nix::sys::stat::Mode::S_IRWXU)
            .expect("a fifo");
        let mut run = sh(&server, &["--kill-after", "500ms"], &script).in_dir(dir.path()).spawn();
        let child = run.job();
        fs::write(dir.path().join("gate"), "\n").expect("the shell reads it");
        assert_held_until_dead(&server, &[child]);
        let outcome = run.finish();
        outcome.check(outcome.code().is_none(), "the signal that killed the shell");
        assert!(!server.redis.exists(KEY));
    }
}

/// setsid(1) forks and exits at once if it leads a process group. Its command would then run
/// without the lock.
#[test]
fn a_job_that_is_started_by_setsid_keeps_the_lock_and_gets_signals() {
    if nix::unistd::getpgrp().as_raw() == 0 {
        println!(
            "a job that is started by setsid: skipped, since our group lies outside of this PID namespace"
        );
        return;
    }
    let server = Server::start();
    let args = ["--key", KEY, "--", "setsid", "sh", "-c", SLEEPS];
    let mut run = Run::on(&server, args).spawn();
    let job = run.job();
    assert_eq!(job.stat().map(|stat| stat.session), Some(job.pid), "a session of its own");
    stays("held", Duration::from_millis(500), || server.redis.exists(KEY));
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
    assert!(job.is_dead() && !server.redis.exists(KEY));
}

/// `/proc` shows such a process as a zombie, although another thread still runs. This one is also
/// in its own session.
#[test]
fn a_process_whose_main_thread_has_exited_is_killed_when_the_lock_is_lost() {
    let Some(python) = tools::python() else { return };
    let server = Server::start();
    let dir = JobDir::new();
    let code = "import ctypes, os, threading, time\n\
                os.setsid()\n\
                def beat():\n\
                \x20   while True:\n\
                \x20       open('beats', 'a').write('.')\n\
                \x20       time.sleep(0.02)\n\
                threading.Thread(target=beat).start()\n\
                ctypes.CDLL(None).pthread_exit(None)\n";
    dir.script("threads", code);
    // The subshell exits, which makes the process an orphan.
    let script = format!("trap '' TERM; ({python} threads &); exec sleep 600");
    let mut run = sh(&server, &["--ttl", "2s"], &script).in_dir(dir.path()).spawn();
    wait_until("the second thread runs", SOON, || dir.has("beats"));
    server.redis.send(&["DEL", KEY]);
    run.finish().any_output().expect_status(79);
    let beats = dir.read("beats");
    stays("the thread has stopped writing", Duration::from_millis(300), || {
        dir.read("beats") == beats
    });
}

#[test]
fn without_proc_nothing_is_started() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let outcome = in_changed_mounts(&server, "umount -l /proc", "-n", "echo ran").finish();
    outcome.stderr_contains("/proc").expect_status(71);
    assert!(!server.redis.exists(KEY));
}

/// Without /dev, the closed descriptors cannot be opened on /dev/null. If the Redis connection got
/// one of their numbers, messages would be written to it.
#[test]
fn with_standard_descriptors_closed_no_message_is_written_to_redis() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let setup = "mount -t tmpfs none /dev && exec 0<&- 1>&- 2>&-";
    let proxy = Proxy::on_socket(&server);
    let run = in_changed_mounts(&server, setup, "-v", "exit 5").env("REDLOCK_RUN_URL", proxy.url());
    run.finish().expect_status(5);
    let sent = String::from_utf8_lossy(&proxy.seen().requests).into_owned();
    assert!(sent.contains("EVAL") && !sent.contains("redlock-run: "), "{sent}");
}

/// A server and a directory that every user can access. Returns `None` without root, which
/// switching users requires.
fn set_up_for_all_users() -> Option<(Server, JobDir)> {
    let (server, dir) = tools::root().then(|| (Server::start(), JobDir::new()))?;
    for path in [server.dir(), dir.path()] {
        chmod(path, 0o755);
    }
    chmod(&server.socket(), 0o777);
    Some((server, dir))
}

/// A job started through `sudo` belongs to another user, so redlock-run may not signal it.
#[test]
fn a_job_that_cannot_be_signalled_is_reported_as_another_users() {
    let Some((server, dir)) = set_up_for_all_users() else { return };
    if statvfs(dir.path()).expect("a file system").flags().contains(FsFlags::ST_NOSUID) {
        return crate::support::skip("the temporary directory is mounted with nosuid");
    }
    let sudo = dir.path().join("sudo");
    fs::copy("/usr/bin/setpriv", &sudo).expect("a copy");
    chmod(&sudo, 0o4755);
    let program = crate::support::scratch::program();
    // The shell may be signalled, but its child may not.
    let line = format!(
        "exec {program} --ttl 2s --key {KEY} -c './sudo --reuid=0 --clear-groups sleep 600; :'"
    );
    let args = ["--reuid=65534", "--clear-groups", "sh", "-c", &line];
    let mut run =
        Run::of("setpriv", args).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path()).spawn();
    let job = dir.one("sleep");
    server.redis.send(&["DEL", KEY]);
    let outcome = run.finish();
    job.signal(SIGKILL);
    outcome
        .stderr_contains("runs as another user")
        .stderr_contains("hint: ")
        .any_output()
        .expect_status(79);
}

/// The renewer thread cannot start while the user's processes are at their limit.
#[test]
fn a_run_that_is_briefly_at_the_process_limit_keeps_its_lease() {
    let Some((server, dir)) = set_up_for_all_users() else { return };
    // An unused uid, since the limit counts all of a user's processes.
    let reuid = format!("--reuid={}", 61_000 + std::process::id() % 1000);
    let as_user = |line: &str| {
        let run = Run::of("setpriv", [&reuid, "--clear-groups", "bash", "-c", line]);
        run.env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path()).spawn()
    };
    let mut other = as_user(SLEEPS);
    other.job();
    // That process, the wrapper, the guard and the job make four.
    let program = crate::support::scratch::program();
    let mut run =
        as_user(&format!("ulimit -u 4; exec {program} --ttl 10s --key {KEY} -c '{SLEEPS}'"));
    run.job();
    // The thread is due after 0.1 s.
    let threads =
        || fs::read_dir(format!("/proc/{}/task", run.pid())).expect("the wrapper runs").count();
    stays("the wrapper has one thread", Duration::from_millis(500), || threads() == 1);
    other.signal(SIGKILL);
    other.finish().any_output().expect_signal(SIGKILL);
    await_renewal(&server);
}

/// Looking up a host name needs a thread, which counts as a process.
#[test]
fn at_the_process_limit_a_renewal_tries_the_last_known_address() {
    if !tools::root() {
        return;
    }
    let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
    chmod(dir.path(), 0o755);
    let reuid = format!("--reuid={}", 62_000 + std::process::id() % 1000);
    let as_user = |args: &[&str]| {
        Run::of("setpriv", [&[&*reuid, "--regid=65534", "--clear-groups"], args].concat())
            .in_dir(dir.path())
    };
    let (program, url) =
        (crate::support::scratch::program(), format!("localhost:{}", server.port()));
    let mut run =
        as_user(&[program, "--url", &url, "--ttl", "4s", "--key", KEY, "-c", SLEEPS]).spawn();
    run.job();
    await_renewal(&server);
    as_user(&["prlimit", "--nproc=1", "--pid", &run.pid().to_string()]).finish().expect_status(0);
    assert_renews_on_a_new_connection(&server);
}

/// A seccomp filter can forbid it. Without a subreaper, a process in its own session would outlive
/// a lost lock.
#[test]
fn the_run_exits_71_if_it_cannot_become_a_subreaper() {
    let Some(python) = tools::python() else { return };
    if !cfg!(target_arch = "x86_64") {
        crate::support::skip("its filter is written for x86_64");
        return;
    }
    let server = Server::start();
    // prctl(PR_SET_CHILD_SUBREAPER, …) gives EPERM, everything else is allowed.
    let code = "import ctypes, os, struct, sys\n\
        rule = lambda *fields: struct.pack('HBBI', *fields)\n\
        rules = b''.join([rule(0x20, 0, 0, 0), rule(0x15, 0, 3, 157), rule(0x20, 0, 0, 16), rule(0x15, 0, 1, 36),\n\
                          rule(0x06, 0, 0, 0x00050001), rule(0x06, 0, 0, 0x7fff0000)])\n\
        buffer = ctypes.create_string_buffer(rules)\n\
        program = struct.pack('HxxxxxxP', len(rules) // 8, ctypes.addressof(buffer))\n\
        libc = ctypes.CDLL(None, use_errno=True)\n\
        assert libc.prctl(38, 1, 0, 0, 0) == 0 and libc.prctl(22, 2, program, 0, 0) == 0, ctypes.get_errno()\n\
        os.execvp(sys.argv[1], sys.argv[1:])\n";
    let args = ["-c", code, "redlock-run", "--key", KEY, "--", "echo", "ran"];
    let outcome = Run::of(&python, args).env("REDLOCK_RUN_URL", server.url()).finish();
    let hint = "hint: this host refuses prctl(PR_SET_CHILD_SUBREAPER)";
    outcome.stderr_contains(hint).expect_status(71);
    assert!(!server.redis.exists(KEY));
    let check =
        Run::of(&python, ["-c", code, "redlock-run", "check"]).env("REDLOCK_RUN_URL", server.url());
    let outcome = check
        .finish()
        .stdout_contains("FAIL  host         jobs cannot start on this host: cannot become");
    outcome.stdout_contains(hint).expect_status(71);
    let cure = ["-c", code, "redlock-run", "acquire", "--ttl", "1m", KEY];
    Run::of(&python, cure)
        .env("REDLOCK_RUN_URL", server.url())
        .finish()
        .any_output()
        .expect_status(0);
}

/// For example a FIFO without a writer, or a file on a hung mount.
#[test]
fn a_signal_ends_a_run_that_is_blocked_on_its_password_file() {
    let server = Server::start();
    let fifo = server.dir().join("password");
    nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).expect("a fifo");
    let mut run =
        sh(&server, &["--password-file", fifo.to_str().expect("a path")], "echo ran").spawn();
    wait_until("the run blocks opening the file", SOON, || {
        fs::read_to_string(format!("/proc/{}/wchan", run.pid()))
            .is_ok_and(|wchan| wchan.contains("fifo"))
            || run.started().elapsed() > Duration::from_secs(1)
    });
    run.signal(SIGTERM);
    run.finish().expect_signal(SIGTERM);
}

#[test]
fn the_signal_option_works_with_a_real_time_signal() {
    let server = Server::start();
    let script = "trap 'echo got it; exit 0' RTMIN+3; echo $$; while :; do sleep 0.05; done";
    let args = ["--key", KEY, "--ttl", "4s", "--signal", "RTMIN+3", "--", "bash", "-c", script];
    let mut run = Run::on(&server, args).spawn();
    run.job();
    server.redis.send(&["DEL", KEY]);
    run.finish().stdout_contains("got it").stderr_contains("lost lock").expect_status(79);
}

/// The time from `kill -9` of the holder to the start of the waiter's job.
fn takeover(urls: &str, password: Option<&str>) -> Duration {
    let spawn = |mut run: Run| {
        run = run.env("REDLOCK_RUN_URL", urls);
        if let Some(password) = password {
            run = run.env("REDLOCK_RUN_PASSWORD", password);
        }
        run.spawn()
    };
    let dir = JobDir::new();
    let mut holder =
        spawn(Run::without_url(["--key", KEY, "--", "sh", "-c", SLEEPS]).in_dir(dir.path()));
    holder.job();
    let mut waiter: Running = spawn(Run::without_url(["-q", "--key", KEY, "--", "date", "+%s.%N"]));
    // The waiter blocks after two requests. Sleep, because no one condition shows that for every
    // kind of server.
    std::thread::sleep(Duration::from_millis(100));
    let killed = SystemTime::now();
    holder.signal(SIGKILL);
    waiter.wait_for_stdout("\n");
    let text = waiter.finish().stdout_text();
    let began = Duration::from_secs_f64(text.trim().parse().expect("a time"));
    let left: Vec<Process> = dir.jobs();
    assert!(left.is_empty(), "{left:?}");
    (SystemTime::UNIX_EPOCH + began).duration_since(killed).unwrap_or_default()
}

/// The median of three trials, or of `REDLOCK_TRIALS`.
fn median_takeover(urls: &str, password: Option<&str>) -> Duration {
    let trials = trials(3) as usize;
    let mut times: Vec<Duration> = (0..trials).map(|_| takeover(urls, password)).collect();
    times.sort();
    println!("median of {trials}: {:?}, slowest {:?}", times[trials / 2], times[trials - 1]);
    times[trials / 2]
}

/// The waiter must not have to wait until the default lease of 30 s expires.
#[test]
fn the_next_run_starts_at_once_after_the_holder_was_killed() {
    let plain = Server::start();
    let with_password = Server::start_with_password("S3cret");
    let nodes: Vec<Server> = (0..3).map(|_| Server::start_on_port(&[])).collect();
    let nodes = nodes.iter().map(|server| (server.tcp_url(), server)).collect::<Vec<_>>();
    let node_urls = nodes.iter().map(|(url, _)| url.as_str()).collect::<Vec<_>>().join(" ");
    // 0.2 s is the goal on an idle machine.
    let limit = Duration::from_secs(3);
    assert!(median_takeover(&plain.url(), None) < limit);
    assert!(median_takeover(&with_password.url(), Some("S3cret")) < limit);
    assert!(median_takeover(&node_urls, None) < limit);
}

#[test]
fn with_redis_down_the_guard_of_a_killed_run_gives_up_when_the_lease_expires() {
    let mut server = Server::start();
    let dir = JobDir::new();
    let mut run = sh(&server, &["--ttl", "3s"], SLEEPS).in_dir(dir.path()).spawn();
    run.job();
    server.kill();
    run.signal(SIGKILL);
    wait_until("neither job nor guard is left", Duration::from_secs(10), || {
        dir.processes().is_empty()
    });
}
