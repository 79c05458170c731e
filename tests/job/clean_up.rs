//! A program that cleans up behind a shell which has already died.

use std::time::Duration;

use nix::sys::signal::Signal::SIGTERM;

use crate::support::jobs::{KEY, sh};
use crate::support::pty::Pty;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Run, Server, job_dir, proc, wait_until};

/// Behind a shell and a script, it ignores TERM.
const STUBBORN: &str = "sh -c \"(trap '' TERM; exec tail -f /dev/null); :\"; :";

/// The options are those of the guide.
#[test]
fn a_long_kill_after_lets_a_program_behind_a_script_clean_up_for_over_ten_seconds() {
    let guide = include_str!("../../docs/guide/deployments.md");
    let cure = "--kill-after 5m --ttl 10m";
    assert!(guide.contains(cure));
    let server = Server::start();
    let start = |key: &str| {
        let dir = JobDir::new();
        let cleans_up =
            "trap 'sleep 11 && echo >clean; exit' TERM; echo >ready; while :; do sleep 0.2; done";
        dir.script("slow", cleans_up);
        dir.script("deploy", "sh slow; echo deployed");
        let args = cure.split(' ').chain(["--key", key, "-c", "sh deploy; echo done"]);
        (Run::on(&server, args).in_dir(dir.path()), dir)
    };
    let ((plain, plain_dir), (on_terminal, terminal_dir)) = (start("plain"), start("terminal"));
    let (mut plain, _terminal) = (plain.spawn(), Pty::spawn(on_terminal.into_command()));
    wait_until("both are ready", SOON, || plain_dir.has("ready") && terminal_dir.has("ready"));
    let stops = ["plain", "terminal"].map(|key| Run::on(&server, ["stop", key]).spawn());
    for (mut stop, dir) in stops.into_iter().zip([&plain_dir, &terminal_dir]) {
        stop.finish()
            .stderr_contains("its other processes get SIGKILL after the run's --kill-after")
            .expect_status(0);
        assert!(dir.has("clean"));
    }
    let outcome = plain.finish();
    outcome.check(!outcome.stderr_text().contains("SIGKILL"), "no KILL");
    outcome.any_output().expect_signal(SIGTERM);
}

/// Makes a folder in which `deploy` is the script of `page` that has a trap.
fn deployment_from(page: &str) -> JobDir {
    let dir = JobDir::new();
    let script = page
        .split("```")
        .find_map(|block| block.strip_prefix("sh\n").filter(|text| text.contains("trap ")));
    dir.script("deploy", script.expect("a script"));
    dir.script("migrate", "exec sleep 600");
    dir.script("roll-back", "sleep 0.5 && echo >clean");
    for name in ["deploy", "migrate", "roll-back"] {
        job_dir::chmod(&dir.path().join(name), 0o755);
    }
    dir
}

#[test]
fn the_traps_of_the_manual_roll_back_without_waiting_for_the_work() {
    enum Ending {
        Stop,
        StopOnTerminal,
        CtrlC,
    }
    let guide = include_str!("../../docs/guide/deployments.md");
    let reference = include_str!("../../docs/reference/commands.md");
    for (page, ending) in [
        (guide, Ending::Stop),
        (guide, Ending::CtrlC),
        (reference, Ending::Stop),
        (reference, Ending::StopOnTerminal),
        (reference, Ending::CtrlC),
    ] {
        let (server, dir) = (Server::start(), deployment_from(page));
        // The clean-up takes longer than this `--kill-after`, which must not apply to it.
        let args = ["--kill-after", "100ms", "--key", KEY, "./deploy"];
        let run = Run::on(&server, args).in_dir(dir.path());
        let stop = || Run::on(&server, ["stop", KEY]).finish().any_output().expect_status(0);
        let code = if matches!(ending, Ending::Stop) {
            let mut run = run.spawn();
            dir.one("sleep");
            stop();
            run.finish().code()
        } else {
            let mut terminal = Pty::spawn(run.into_command());
            dir.one("sleep");
            if matches!(ending, Ending::CtrlC) {
                terminal.write("\x03");
            } else {
                stop();
            }
            terminal.wait().code()
        };
        assert_eq!((code, dir.has("clean")), (Some(1), true));
        assert!(dir.named("sleep").is_empty() && !server.redis.exists(KEY));
    }
}

#[test]
fn the_run_names_the_program_that_it_kills_and_the_cure() {
    let (server, dir) = (Server::start(), JobDir::new());
    let script = format!("echo $$; exec 2>/dev/null; {STUBBORN}");
    let mut run = sh(&server, &["-q", "--kill-after", "300ms"], &script).in_dir(dir.path()).spawn();
    let (shell, program) = (run.job().pid, dir.one("tail").pid);
    run.signal(SIGTERM);
    let message = format!(
        "redlock-run: sent SIGKILL to 'tail' (pid {program}), which was still running 300ms after \
         the job for lock 'job' (pid {shell}) exited; \
         to give it more time, raise --kill-after and --ttl, \
         or start it with exec if it is the script's last command\n"
    );
    run.finish().stdout(format!("{shell}\n")).stderr(message).expect_signal(SIGTERM);
}

#[test]
fn with_a_kill_after_of_zero_the_run_does_not_advise_to_raise_it() {
    let (server, dir) = (Server::start(), JobDir::new());
    let script = "(trap '' TERM; exec tail -f /dev/null) & wait";
    let mut run = sh(&server, &["--kill-after", "0"], script).in_dir(dir.path()).spawn();
    let program = dir.one("tail").pid;
    run.signal(SIGTERM);
    let message =
        format!("redlock-run: sent SIGKILL to 'tail' (pid {program}), because --kill-after is 0\n");
    run.finish().stderr(message).expect_signal(SIGTERM);
}

/// timeout(1) has a process group of its own, which the job's signal has not reached.
#[test]
fn a_program_that_a_clean_up_has_started_gets_no_signal() {
    let (server, dir) = (Server::start(), JobDir::new());
    let cleans_up = "timeout 20 sh -c \"echo >begun; sleep 3 && echo >clean\"; exit";
    dir.script("worker", &format!("trap '{cleans_up}' TERM; (echo ready; exec sleep 600) & wait"));
    let script = "trap 'until [ -e begun ]; do :; done; exit 3' TERM; sh worker & wait";
    let mut run = sh(&server, &["--kill-after", "5500ms"], script).in_dir(dir.path()).spawn();
    run.wait_for_stdout("ready\n");
    run.signal(SIGTERM);
    run.finish().stdout("ready\n").expect_status(3);
    assert!(dir.has("clean"));
}

/// The time limit ends with the command, and so must not stand in the way of a later request.
#[test]
fn stop_force_reaches_leftovers_after_the_time_limit_has_passed() {
    let (server, dir) = (Server::start(), JobDir::new());
    let counts = "(trap 'echo TERM; [ $n ] && exit; n=1' TERM; echo ready; while :; do sleep 0.1; done) 2>/dev/null & wait";
    let options = ["--ttl", "6s", "--time-limit", "2s", "--kill-after", "1m"];
    let mut run = sh(&server, &options, counts).in_dir(dir.path()).spawn();
    run.wait_for_stdout("ready\n");
    run.signal(SIGTERM);
    run.wait_for_stdout("TERM\n");
    if run.stderr_so_far().contains("time limit") {
        return crate::support::skip(crate::support::stalls::TOO_SLOW);
    }
    run.keeps_running(Duration::from_secs(2));
    Run::on(&server, ["stop", "--force", "--wait", "20s", KEY])
        .finish()
        .any_output()
        .expect_status(0);
    run.finish().stdout("ready\nTERM\nTERM\n").any_output().expect_signal(SIGTERM);
}

/// A scan reads one file for each process. At 30 µs each, 1,600 reads take 5 % of a second.
#[test]
fn waiting_for_a_clean_up_does_not_scan_all_processes_again_and_again() {
    let (server, dir) = (Server::start(), JobDir::new());
    let bystanders =
        Run::of("sh", ["-c", "for i in $(seq 200); do sleep 600 & done; echo ready; wait"]);
    let mut bystanders = bystanders.spawn();
    bystanders.wait_for_stdout("ready");
    let mut run = sh(&server, &["--kill-after", "1m"], STUBBORN).in_dir(dir.path()).spawn();
    let (program, guard) = (dir.one("tail"), job_dir::guard_of(&run.wrapper()));
    let reads = || -> Option<u64> {
        let counters = std::fs::read_to_string(format!("/proc/{}/io", guard.pid)).ok()?;
        counters.lines().find_map(|line| line.strip_prefix("syscr: ")?.parse().ok())
    };
    run.signal(SIGTERM);
    dir.all("sh", 0);
    let (began, Some(before)) = (std::time::Instant::now(), reads()) else {
        return crate::support::skip("this kernel does not count the reads of a process");
    };
    stays("the program lives", Duration::from_secs(3), || !program.is_dead());
    // The first scans, which follow the deaths of the shells, are not part of the wait.
    let allowed = 1600 * began.elapsed().as_secs() + 3 * proc::all().len() as u64;
    let reads = reads().expect("the guard lives") - before;
    assert!(reads < allowed, "{reads} reads");
    program.signal(nix::sys::signal::Signal::SIGKILL);
    run.finish().any_output().expect_signal(SIGTERM);
}
