//! `REDLOCK_RUN_DEBUG_LOG` explains a slow start, shows no secret, and never costs a job its lock.

use std::fs;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use nix::libc;
use nix::sys::signal::Signal::{SIGKILL, SIGTERM};
use nix::sys::stat::Mode;

use crate::support::jobs::{KEY, SLEEPS, holding, sh};
use crate::support::lease::await_renewal;
use crate::support::wait::SOON;
use crate::support::{Run, Server, dns, proc, skip, tools, wait_until};

const VARIABLE: &str = "REDLOCK_RUN_DEBUG_LOG";

fn log_of(server: &Server) -> PathBuf {
    server.dir().join("debug.log")
}

/// Waits until the log has lines that contain `parts`, in this order.
#[track_caller]
fn await_lines(log: &Path, parts: &[&str]) {
    wait_until(&format!("{} has {parts:?}", log.display()), SOON, || {
        let text = fs::read_to_string(log).unwrap_or_default();
        let mut lines = text.lines();
        parts.iter().all(|part| lines.any(|line| line.contains(part)))
    });
}

#[test]
fn it_tells_of_a_wait_for_a_busy_lock_a_renewal_a_signal_and_the_end() {
    let server = Server::start();
    let holder = holding(&server, &[]);
    let mut run =
        sh(&server, &["-q", "--ttl", "6s"], SLEEPS).env(VARIABLE, log_of(&server)).spawn();
    let holder_pid = format!("pid {}), we are number 1 in the wait queue", holder.pid());
    await_lines(&log_of(&server), &["script acquire to ", "reply 'busy' after ", &holder_pid]);
    holder.signal(SIGTERM);
    await_lines(
        &log_of(&server),
        &["granted", "starting the job", "script extend to ", "the lock is ours"],
    );
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
    await_lines(
        &log_of(&server),
        &["received SIGTERM", " was killed by SIGTERM", "script release_and_record", "ends with"],
    );
    let text = fs::read_to_string(log_of(&server)).expect("the log");
    for line in text.lines() {
        let (time, rest) = line.split_once(' ').expect("a time");
        assert!(
            time.parse::<jiff::Timestamp>().is_ok()
                && rest.starts_with(&format!("[{}] ", run.pid())),
            "{line}"
        );
    }
}

#[test]
fn it_names_the_hung_server_among_three() {
    let servers = [(); 3].map(|()| Server::start());
    servers[2].pause();
    let urls = servers.each_ref().map(Server::url).join(" ");
    let status =
        Run::without_url(["status", "--url", &urls, KEY]).env(VARIABLE, log_of(&servers[0]));
    status.finish().any_output().expect_status(1);
    await_lines(
        &log_of(&servers[0]),
        &[&format!("{}: failed (timed out", servers[2].socket().display())],
    );
}

#[test]
fn it_shows_a_slow_name_lookup() {
    dns::with_slow_name(|| {
        let server = Server::start_on_port(&[]);
        let url = format!("{}:{}", dns::SLOW_NAME, server.port());
        let run = sh(&server, &["--url", &url, "--connect-timeout", "20s"], "true");
        run.env(VARIABLE, log_of(&server)).finish().expect_status(0);
        await_lines(
            &log_of(&server),
            &["looking up the address of redis.test", "the address of redis.test"],
        );
    });
}

#[test]
fn it_shows_the_sleep_of_splay_and_how_the_run_ends() {
    let server = Server::start();
    let options = ["-v", "--once-per", "1000d", "--splay", "250d"];
    let mut run = sh(&server, &options, "true").env(VARIABLE, log_of(&server)).spawn();
    run.wait_for_stderr("sleeping ");
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
    sh(&server, &[], "exit 3").env(VARIABLE, log_of(&server)).finish().expect_status(3);
    await_lines(
        &log_of(&server),
        &["because of --splay", "] ends with SIGTERM", "] ends with exit code 3"],
    );
}

/// Nobody serves this FUSE mount, so each access to it hangs. It ends with its mount namespace.
const ON_HUNG_FILE_SYSTEM: &str = r#"exec 3<>/dev/fuse && mkdir -p hung &&
    mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 hung "$PWD/hung" && "$@" 3<&-"#;

#[test]
fn a_hung_file_system_does_not_keep_a_job_with_splay_from_starting() {
    let server = Server::start();
    let on_hung_file_system = |command: &[&str]| {
        let line = [&["--mount", "sh", "-c", ON_HUNG_FILE_SYSTEM, "sh"], command].concat();
        Run::of("unshare", line).in_dir(server.dir()).env("REDLOCK_RUN_URL", server.url())
    };
    if tools::find("unshare").is_none() {
        return;
    }
    if on_hung_file_system(&["true"]).finish().code() != Some(0) {
        return skip("FUSE cannot be mounted here");
    }
    let line = ["redlock-run", "-k", KEY, "--once-per", "1h", "--splay", "200ms", "echo", "ran"];
    let outcome = on_hung_file_system(&line).env(VARIABLE, "hung/debug.log").finish();
    outcome.stdout("ran\n").stderr_contains("cannot write the debug log").expect_status(0);
}

#[test]
fn the_background_process_of_keep_alive_keeps_no_pipe_open_for_it() {
    let server = Server::start();
    for log in ["/dev/fd/2", "/dev/stdout", "/dev/stderr", "/dev/fd/7"] {
        let line = "redlock-run acquire --keep-alive --ttl 1h job 2>&1 7>&1 | cat";
        let run = Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url());
        let mut run = run.env(VARIABLE, log).spawn();
        wait_until("the pipeline has ended", SOON, || run.status().is_some());
        assert!(server.redis.exists(KEY) && run.stdout_so_far().contains("reply 'taken'"), "{log}");
        drop(run);
        server.redis.send(&["DEL", KEY]);
    }
}

#[test]
fn the_background_process_of_keep_alive_goes_on_writing_to_a_file() {
    let server = Server::start();
    let acquire = Run::on(&server, ["acquire", "--keep-alive", "--ttl", "1h", KEY]);
    let _run = acquire.env("REDLOCK_RUN_TTL", "3s").env(VARIABLE, log_of(&server)).spawn();
    await_lines(&log_of(&server), &["reply 'taken'", "the lock is ours", "the lock is ours"]);
}

#[test]
fn it_shows_no_password_no_argument_and_no_token() {
    let server = Server::start_with_password("s3cret");
    let url = format!("{}?password=s3cret", server.url());
    let script = r#"token=$(redlock-run acquire --keep-alive --ttl 1h job) && echo "$token" &&
        redlock-run --token "$token" -k job -- sh -c 'echo $REDLOCK_RUN_TOKEN' private-argument &&
        ! redlock-run -n -k job -- env private-argument && redlock-run status && redlock-run check -k job
        redlock-run stop job; redlock-run release --token "$token" job
        REDLOCK_RUN_URL=${REDLOCK_RUN_URL}wrong redlock-run -k job true"#;
    let run =
        Run::of("sh", ["-c", script]).env("REDLOCK_RUN_URL", url).env(VARIABLE, log_of(&server));
    let outcome = run.finish();
    let text = fs::read_to_string(log_of(&server)).expect("the log");
    let stdout = outcome.stdout_text();
    outcome.any_output().expect_status(77);
    for script in ["acquire", "acquire_nested", "inspect", "release"] {
        assert!(text.contains(&format!("script {script} ")), "{script} is not in {text}");
    }
    let tokens: Vec<_> = stdout.lines().take(2).collect();
    assert!(tokens.iter().all(|token| token.len() == 36), "{stdout}");
    for secret in [&tokens[..], &["s3cret", "private-argument"]].concat() {
        assert!(!text.contains(secret), "{secret} is in {text}");
    }
}

#[test]
fn the_job_and_the_guard_do_not_inherit_the_log() {
    let server = Server::start();
    let mut run = sh(&server, &[], SLEEPS).env(VARIABLE, log_of(&server)).spawn();
    run.job();
    await_lines(&log_of(&server), &["starting the job"]);
    let has_log = |pid| proc::open_files(pid).iter().any(|(_, file)| *file == log_of(&server));
    assert!(has_log(run.pid()));
    assert!(!proc::descendants(run.pid()).iter().any(|process| has_log(process.pid)));
}

#[test]
fn it_can_go_to_standard_error() {
    let server = Server::start();
    let run = sh(&server, &[], "echo ran").env(VARIABLE, "/dev/stderr");
    run.finish().stdout("ran\n").stderr_contains("reply 'taken'").expect_status(0);
}

/// The job keeps its lock through two renewals, and the guard still releases it after the wrapper
/// is killed.
#[track_caller]
fn assert_harmless(server: &Server, log: &Path, reason: &str) {
    let mut run = sh(server, &["--ttl", "6s"], SLEEPS).env(VARIABLE, log).spawn();
    let job = run.job();
    await_renewal(server);
    await_renewal(server);
    run.wait_for_stderr(reason);
    let warning =
        format!("redlock-run: cannot write the debug log '{}': {reason}; ", log.display());
    assert_eq!(run.stderr_so_far(), format!("{warning}correct or unset {VARIABLE}\n"));
    assert!(!job.is_dead());
    run.signal(SIGKILL);
    wait_until("the guard has released the lock", SOON, || server.redis.exists("job:last"));
}

fn fifo(server: &Server) -> PathBuf {
    nix::unistd::mkfifo(&log_of(server), Mode::S_IRWXU).expect("a FIFO");
    log_of(server)
}

#[test]
fn a_file_that_cannot_be_opened_gets_one_warning() {
    assert_harmless(&Server::start(), "/no/such/log".as_ref(), "no such file or directory");
}

#[test]
fn a_full_disk_does_not_cost_the_job_its_lock() {
    assert_harmless(&Server::start(), "/dev/full".as_ref(), "no space left on device");
}

#[test]
fn a_fifo_that_nobody_has_opened_does_not_cost_the_job_its_lock() {
    let server = Server::start();
    assert_harmless(&server, &fifo(&server), "nobody reads it");
}

#[test]
fn a_full_fifo_does_not_cost_the_job_its_lock() {
    let server = Server::start();
    let path = fifo(&server);
    let never_read =
        fs::File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(&path);
    let never_read = never_read.expect("the FIFO");
    while nix::unistd::write(&never_read, &[0; 4096]).is_ok() {}
    assert_harmless(&server, &path, "timed out");
}
