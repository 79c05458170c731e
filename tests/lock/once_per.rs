//! `--once-per`: the same crontab line on many hosts, and one completed run per tick.
//!
//! `REDLOCK_FLEET="20 3000 500 40"` sets 20 hosts, a period of 3,000 ms, a clock skew of up to
//! 500 ms, and 40 ticks.

use std::fs;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use crate::support::bash::Bash;
use crate::support::jobs::{Gate, KEY, SLEEPS, sh, write_executable};
use crate::support::lanes::spawn_for_test;
use crate::support::pty::Pty;
use crate::support::rng::Rng;
use crate::support::wait::SOON;
use crate::support::{JobDir, Outcome, Run, Running, Server, wait_until};

/// Hosts that have the same line in their crontabs.
struct CronHosts {
    hosts: usize,
    /// From one tick to the next.
    period: Duration,
    /// The maximum error of a host's clock, in either direction.
    skew: Duration,
    ticks: usize,
    longest_job: Duration,
}

impl CronHosts {
    fn new() -> Self {
        let setting = std::env::var("REDLOCK_FLEET").unwrap_or_else(|_| "8 6000 400 4".to_owned());
        let numbers: Vec<u64> =
            setting.split(' ').map(|number| number.parse().expect("a number")).collect();
        let &[hosts, period, skew, ticks] = &numbers[..] else {
            panic!("REDLOCK_FLEET has four numbers")
        };
        let count = |number: u64| usize::try_from(number).expect("a small number");
        let millis = Duration::from_millis;
        Self {
            hosts: count(hosts),
            period: millis(period),
            skew: millis(skew),
            ticks: count(ticks),
            longest_job: millis(1000),
        }
    }

    /// Runs the fleet and returns the number of completed runs per tick. A tick is `None` if the
    /// test started one of its runs so late that it could count for the next tick. Every tenth job
    /// is killed midway, with its wrapper and guard. If more than half of the ticks start late,
    /// reports the test as skipped.
    fn run(&self, urls: &str, options: &[&str]) -> Option<Vec<Option<usize>>> {
        let dir = JobDir::new();
        dir.script("job", JOB);
        // The lock of a killed run must expire within its tick.
        let ttl = format!("{}ms", self.period.as_millis() / 3);
        let job = ["--ttl", &ttl, "--key", KEY, "--", "sh", "job"];
        let args = options.iter().chain(&job);
        let mut random = Rng::new(7, 0);
        let mut starts: Vec<(Duration, usize)> = Vec::new();
        for tick in 0..self.ticks {
            let first = self.period * u32::try_from(tick).expect("a small number");
            starts.extend(
                (0..self.hosts)
                    .map(|_| (first + random.length(Duration::ZERO..2 * self.skew), tick)),
            );
        }
        starts.sort();
        let max_delay = (self.period / 2).saturating_sub(2 * self.skew);
        let mut late = vec![false; self.ticks];
        let (sender, started) = mpsc::channel::<Running>();
        thread::scope(|scope| {
            scope.spawn(|| started.into_iter().for_each(|mut run| assert_quiet(&run.finish())));
            let began = Instant::now();
            for (at, tick) in starts {
                thread::sleep(at.saturating_sub(began.elapsed()));
                let seconds =
                    random.length(Duration::from_millis(10)..self.longest_job).as_secs_f64();
                let run =
                    Run::without_url(args.clone()).env("REDLOCK_RUN_URL", urls).in_dir(dir.path());
                let run =
                    run.env("TICK", tick.to_string()).env("TAKES", seconds.to_string()).spawn();
                late[tick] |= began.elapsed().saturating_sub(at) > max_delay;
                sender.send(run).expect("a running receiver thread");
            }
            drop(sender);
        });
        let done = fs::read_to_string(dir.path().join("completed")).unwrap_or_default();
        let count = |tick: usize| done.lines().filter(|line| **line == *tick.to_string()).count();
        let completed: Vec<_> =
            (0..self.ticks).map(|tick| (!late[tick]).then(|| count(tick))).collect();
        println!("completed runs per tick: {completed:?}");
        let on_time = completed.iter().flatten().count();
        if 2 * on_time < self.ticks {
            crate::support::skip(crate::support::stalls::TOO_SLOW);
            return None;
        }
        Some(completed)
    }
}

/// Logs its tick when it starts and when it completes. Every tenth job kills its wrapper and guard.
const JOB: &str = r#"
echo "$TICK" >>started
if [ $(($(wc -l <started) % 10)) = 5 ]; then
    kill -9 "$(cut -d' ' -f4 "/proc/$PPID/stat")" $PPID
    sleep 60
fi
sleep "$TAKES"
echo "$TICK" >>completed
"#;

/// Asserts that the run printed nothing for cron to mail, except for the notice that a large clock
/// skew causes.
#[track_caller]
fn assert_quiet(outcome: &Outcome) {
    // A run that has won only two of three nodes cannot renew when one of them is killed, and must
    // say so.
    if outcome.stderr_text().contains("too few servers responded")
        && outcome.stderr_text().contains("refused")
    {
        return outcome.check(matches!(outcome.code(), Some(0 | 79)), "0 (done) or 79 (lock lost)");
    }
    let silent =
        outcome.stderr.is_empty() || outcome.stderr_text().contains("which counts for this tick");
    outcome.check(silent && outcome.stdout.is_empty(), "no output");
    outcome.check(matches!(outcome.code(), None | Some(0 | 75)), "0 (done), 75 (busy) or a signal");
}

#[test]
fn exactly_one_run_completes_per_tick() {
    let server = Server::start();
    let cron_hosts = CronHosts::new();
    let period = format!("{}ms", cron_hosts.period.as_millis());
    let Some(completed) = cron_hosts.run(&server.url(), &["--once-per", &period]) else { return };
    assert!(completed.iter().flatten().all(|runs| *runs == 1), "{completed:?}");
}

/// The delay does not shift a run into another tick.
#[test]
fn exactly_one_run_completes_per_tick_with_splay() {
    let server = Server::start();
    let cron_hosts = CronHosts::new();
    let (period, splay) = (cron_hosts.period.as_millis(), cron_hosts.period.as_millis() / 4);
    let options = ["--once-per", &format!("{period}ms"), "--splay", &format!("{splay}ms")];
    let Some(completed) = cron_hosts.run(&server.url(), &options) else { return };
    assert!(completed.iter().flatten().all(|runs| *runs == 1), "{completed:?}");
}

#[test]
fn splay_can_be_interrupted_and_needs_a_long_enough_period() {
    let server = Server::start();
    let splay = |options: &[&str]| sh(&server, options, "true").spawn();
    let mut run = splay(&["--once-per", "1d", "--splay", "6h"]);
    std::thread::sleep(Duration::from_millis(300));
    run.signal(SIGTERM);
    run.finish().expect_signal(SIGTERM);
    assert_eq!(server.redis.calls("eval"), 0);
    splay(&["--splay", "1m"]).finish().stderr_contains("requires --once-per").expect_status(78);
    let long = splay(&["--once-per", "1h", "--splay", "16m"]).finish();
    long.stderr_contains("at most 15m (a quarter of the period)").expect_status(78);
}

#[test]
fn exactly_one_run_completes_per_tick_while_three_nodes_restart_in_turn() {
    let mut nodes: Vec<Server> = (0..3)
        .map(|_| Server::start_on_port(&["--appendonly", "yes", "--appendfsync", "always"]))
        .collect();
    let urls = nodes.iter().map(Server::tcp_url).collect::<Vec<_>>().join(" ");
    let cron_hosts = CronHosts::new();
    let period = format!("{}ms", cron_hosts.period.as_millis());
    let completed = thread::scope(|scope| {
        let runs = spawn_for_test(scope, || cron_hosts.run(&urls, &["--once-per", &period]));
        let mut turn = 0;
        while !runs.is_finished() {
            let node = &mut nodes[turn % 3];
            node.kill();
            thread::sleep(Duration::from_millis(700));
            node.start_again();
            thread::sleep(Duration::from_millis(1100));
            turn += 1;
        }
        runs.join().expect("the fleet")
    });
    let Some(completed) = completed else { return };
    assert!(completed.iter().flatten().all(|runs| *runs == 1), "{completed:?}");
}

/// The control case: the same fleet with a plain lock.
#[test]
fn without_once_per_a_short_job_runs_several_times_per_tick() {
    let server = Server::start();
    let cron_hosts =
        CronHosts { ticks: 1, longest_job: Duration::from_millis(50), ..CronHosts::new() };
    let Some(completed) = cron_hosts.run(&server.url(), &["-w", "20s", "-q"]) else { return };
    assert!(completed.iter().flatten().any(|runs| *runs > 1), "{completed:?}");
}

/// A run whose command line is always the same, as in a shared crontab: `script` is passed in the
/// environment.
fn cron_job(server: &Server, options: &[&str], script: &str) -> Run {
    sh(server, options, "eval \"$DOES\"").env("DOES", script)
}

/// A run with a period so long that the whole test falls within one tick.
fn hourly_job(server: &Server, options: &[&str], script: &str) -> Run {
    cron_job(server, &[&["--once-per", "1h"], options].concat(), script)
}

#[test]
fn other_hosts_wait_and_exit_0_when_the_run_completes() {
    let server = Server::start();
    let gate = Gate::new(&server);
    let mut first = hourly_job(&server, &[], &format!("echo $$; {}; exit 3", gate.wait())).spawn();
    first.job();
    // -E and --wait apply to a held lock, not to a finished tick.
    let others = [&[][..], &["-E", "9"], &["-w", "50s"]];
    let mut others: Vec<Running> =
        others.iter().map(|options| hourly_job(&server, options, "echo ran").spawn()).collect();
    wait_until("the other three runs are waiting", SOON, || server.waiters() == 3);
    hourly_job(&server, &["-n"], "echo ran").finish().expect_status(75);
    hourly_job(&server, &["-n", "-E", "0"], "echo ran").finish().expect_status(0);
    gate.open();
    first.finish().any_output().expect_status(3);
    for other in &mut others {
        other.finish().expect_status(0);
    }
    hourly_job(&server, &["-n"], "echo ran").finish().expect_status(0);
}

#[test]
fn the_next_host_takes_over_after_exit_75_or_a_kill_but_not_after_a_failure() {
    // The first job, the signal sent to its wrapper, and whether the next host runs the command.
    let cases = [
        ("exit 3", None, false),
        ("kill -SEGV $$", None, false),
        // With 75 (EX_TEMPFAIL), a job leaves the tick to another host.
        ("exit 75", None, true),
        // A reboot.
        ("exec sleep 600", Some(SIGTERM), true),
        ("exec sleep 600", Some(SIGKILL), true),
    ];
    for (script, signal, runs_again) in cases {
        let server = Server::start();
        let gate = Gate::new(&server);
        let mut first =
            hourly_job(&server, &[], &format!("echo $$; {}; {script}", gate.wait())).spawn();
        first.job();
        let mut second = hourly_job(&server, &[], "echo ran").spawn();
        wait_until("the second run is waiting", SOON, || server.waiters() == 1);
        gate.open();
        if let Some(signal) = signal {
            first.signal(signal);
        }
        let _ = first.finish();
        second.finish().stdout(if runs_again { "ran\n" } else { "" }).expect_status(0);
    }
}

#[test]
fn the_next_host_takes_over_after_a_lost_lock_or_a_failed_start() {
    let server = Server::start();
    let mut first = hourly_job(&server, &["--ttl", "2s"], SLEEPS).spawn();
    first.job();
    server.redis.send(&["DEL", KEY]);
    hourly_job(&server, &[], "echo ran").finish().stdout("ran\n").expect_status(0);
    first.finish().any_output().expect_status(79);

    let server = Server::start();
    let dir = JobDir::new();
    write_executable(&dir.path().join("job"), "#!/no/such/interpreter\n", 0o755);
    let broken = ["--once-per", "1h", "--key", KEY, "./job"];
    Run::on(&server, broken).in_dir(dir.path()).finish().any_output().expect_status(127);
    hourly_job(&server, &[], "echo ran").finish().stdout("ran\n").expect_status(0);
}

#[test]
fn a_job_that_is_longer_than_the_period_is_followed_by_the_next_ticks_run() {
    let server = Server::start();
    let gate = Gate::new(&server);
    let run = |script: &str| cron_job(&server, &["--once-per", "4s"], script).spawn();
    let mut long = run(&format!("echo $$; {}", gate.wait()));
    long.job();
    let mut same_tick = run("echo ran");
    // Start the next run one period after the first.
    thread::sleep(Duration::from_secs(4).saturating_sub(long.started().elapsed()));
    let mut next_tick = run("echo ran");
    // It gives up silently, so cron sends no mail.
    same_tick.finish().expect_status(75);
    gate.open();
    long.finish().any_output().expect_status(0);
    next_tick.finish().stdout("ran\n").expect_status(0);
}

#[test]
fn with_two_commands_under_one_key_one_runs_once_and_the_other_exits_78() {
    let server = Server::start();
    let dir = JobDir::new();
    let run = |number: usize| {
        let script =
            if number.is_multiple_of(2) { "echo backup >>ran" } else { "echo vacuum >>ran" };
        sh(&server, &["--once-per", "1h"], script).in_dir(dir.path()).spawn()
    };
    let mut hosts: Vec<Running> = (0..20).map(run).collect();
    let refused =
        hosts.iter_mut().map(Running::finish).filter(|outcome| outcome.code() == Some(78));
    let refused: Vec<Outcome> = refused.collect();
    assert_eq!(refused.len(), 10);
    for outcome in refused {
        outcome
            .stderr_contains("already ran a job (")
            .stderr_contains("redlock-run -k job -- COMMAND")
            .stderr_contains("hint: give each crontab line its own key")
            .expect_status(78);
    }
    assert_eq!(dir.read("ran").lines().count(), 1);
}

fn attribute_tick_to_another_host(server: &Server) {
    let host = nix::unistd::gethostname().expect("a name").to_string_lossy().into_owned();
    let tick_record = server.redis.get("job:tick").expect("a tick record");
    server.redis.send(&[
        "SET",
        "job:tick",
        &tick_record.replace(&format!("@{host}"), "@elsewhere"),
    ]);
}

#[test]
fn jobs_behind_a_launcher_are_told_apart_by_their_own_names() {
    let server = Server::start();
    let run = |job: &str| {
        let line =
            format!("--once-per 1h --key {KEY} -- timeout -k 5 1h nice env PASSWORD=/bin/sh {job}");
        Run::on(&server, line.split(' ')).finish()
    };
    run("true here").expect_status(0);
    attribute_tick_to_another_host(&server);
    run("true there").expect_status(0);
    run("false").stderr_contains("already ran 'true' (another command)").expect_status(78);

    // Older versions store and compare only the launcher.
    let tick_record = server.redis.get("job:tick").expect("a tick record");
    assert!(tick_record.contains(r#""program":"timeout","launches":"true","#), "{tick_record}");
    server.redis.send(&["SET", "job:tick", &tick_record.replace(r#""launches":"true","#, "")]);
    run("true there").expect_status(0);
}

/// Arguments differ with `$(hostname)` or `$(date)`, and while a changed crontab is rolled out. An
/// error would make every other host send mail on every tick.
#[test]
fn different_arguments_on_another_host_count_as_the_same_command() {
    let server = Server::start();
    let run = |options: &[&str], script: &str| {
        sh(&server, &[&["--once-per", "1h"], options].concat(), script).finish()
    };
    run(&[], "true # here").expect_status(0);
    attribute_tick_to_another_host(&server);
    run(&[], "true # there").expect_status(0);
    run(&["-v"], "true # there")
        .stderr_contains("the arguments differ between hosts")
        .expect_status(0);
    let other = ["--once-per", "1h", "--key", KEY, "echo", "ran"];
    Run::on(&server, other).finish().stderr_contains("its own key").expect_status(78);
}

/// Testing the nightly command at noon must not suppress the nightly run.
#[test]
fn once_per_is_ignored_in_an_interactive_shell() {
    let server = Server::start();
    let mut bash = Bash::start(&server);
    let line = "redlock-run --once-per 1h --key job -- echo ran";
    for _ in 0..2 {
        let shown = bash.run(line);
        assert!(shown.contains("--once-per is ignored on a terminal"), "{shown}");
        assert!(shown.contains("\nran") || shown.starts_with("ran"), "{shown}");
    }
    assert!(!server.redis.exists("job:tick"));
    sh(&server, &["--once-per", "1h"], "true").finish().expect_status(0);
    assert!(server.redis.exists("job:tick"));
    // A CI job can have a terminal, but is not interactive.
    assert!(bash.run(&format!("CI=true {line}")).contains("already ran"));
}

/// As in a container with `tty: true`: standard input is a terminal, but there is no user.
#[test]
fn once_per_applies_on_a_non_interactive_terminal() {
    let line = "redlock-run --once-per 1h --key job -- echo ran";
    // In a background process group, as a crond starts jobs; then in the foreground, as most other
    // services do.
    for script in [format!("set -m; {line} & wait; echo over"), format!("{line}; echo over")] {
        let server = Server::start();
        let run = Run::of("bash", ["-c", &script]).env("REDLOCK_RUN_URL", server.url());
        let mut pty = Pty::spawn(run.into_command());
        let shown = pty.read_until("over\r\n");
        assert!(shown.contains("ran\r\n") && !shown.contains("ignored"), "{shown}");
        assert!(server.redis.exists("job:tick"));
    }
}

#[test]
fn a_nested_run_does_not_record_a_tick() {
    let server = Server::start();
    let inner = "redlock-run --once-per 1h --key job -- echo inner; exit 75";
    hourly_job(&server, &[], inner).finish().stdout("inner\n").expect_status(75);
    assert!(!server.redis.exists("job:tick"));
}

#[test]
fn once_per_rejects_subsecond_periods_slots_and_no_trace() {
    let server = Server::start();
    sh(&server, &["--once-per", "999ms"], "true")
        .finish()
        .stderr_contains("one second")
        .expect_status(64);
    for other in [&["--slots", "2"][..], &["--no-trace"]] {
        hourly_job(&server, other, "true")
            .finish()
            .stderr_contains("cannot be combined")
            .expect_status(78);
    }
}

#[test]
fn shell_commands_that_end_in_the_same_path_are_told_apart() {
    let server = Server::start();
    let run = |script| sh(&server, &["--once-per", "1h"], script).finish();
    run("echo backup >/dev/null").expect_status(0);
    run("echo report >/dev/null").stderr_contains("its own key").expect_status(78);
}

#[test]
fn a_key_without_expiry_does_not_block_ticks_silently() {
    let server = Server::start();
    server.redis.send(&["SET", KEY, "foreign"]);
    sh(&server, &["-n", "--once-per", "1h"], "true")
        .finish()
        .stderr_contains("no expiry")
        .expect_status(75);
}

/// As with `docker exec -t` or `ssh -tt` from a scheduler: no shell has started it, so nobody has
/// typed it.
#[test]
fn once_per_applies_to_the_leader_of_a_terminals_session() {
    let server = Server::start();
    for _ in 0..3 {
        let run = hourly_job(&server, &[], "echo ran >>runs").in_dir(server.dir());
        assert!(Pty::spawn(run.into_command()).wait().success());
    }
    assert_eq!(fs::read_to_string(server.dir().join("runs")).expect("a run"), "ran\n");
}

#[test]
fn jobs_of_one_interpreter_are_told_apart_by_their_scripts() {
    let dir = JobDir::new();
    dir.script("a.sh", "");
    dir.script("b.sh", "");
    for (first, same, other) in [
        ("sh a.sh here", "sh -e ./a.sh there", "sh b.sh"),
        (
            "timeout 1h bash -o pipefail a.sh",
            "timeout 2h bash a.sh",
            "timeout 1h bash -o pipefail b.sh",
        ),
        ("-c true;here=1", "-c true;there=1", "-c false"),
    ] {
        let server = Server::start();
        let run = |job: &str| {
            Run::on(&server, format!("--once-per 1h --key {KEY} {job}").split(' '))
                .in_dir(dir.path())
                .finish()
        };
        run(first).expect_status(0);
        attribute_tick_to_another_host(&server);
        run(same).expect_status(0);
        run(other).stderr_contains("(another command)").expect_status(78);
    }
}

#[test]
fn an_interpreters_option_does_not_turn_an_argument_into_the_script() {
    let dir = JobDir::new();
    // Only the interpreter's name matters.
    write_executable(&dir.path().join("python3"), "#!/bin/sh\n", 0o755);
    for job in ["./python3 -O a.py ", "./python3 -I a.py ", "sh -ce true\t"] {
        for option in ["--once-per 1h", "--schedule @daily"] {
            let server = Server::start();
            let run = |host: &str| {
                let line = format!("-q {option} --key {KEY} {job}{host}");
                Run::on(&server, line.split(' ')).in_dir(dir.path()).finish()
            };
            run("web1").any_output().expect_status(0);
            attribute_tick_to_another_host(&server);
            run("web2").any_output().expect_status(0);
        }
    }
}
