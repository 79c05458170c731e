//! `--once-per`: the same crontab line on many hosts, and one completed run per tick.
//!
//! `REDLOCK_FLEET="20 3000 500 40"` makes it 20 hosts, a tick every 3,000 ms, clocks that are up to 500 ms off, and 40
//! ticks.

use std::fs;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use crate::support::bash::Bash;
use crate::support::jobs::{Gate, KEY, SLEEPS, sh, write_executable};
use crate::support::pty::Pty;
use crate::support::rng::Rng;
use crate::support::wait::SOON;
use crate::support::{Nest, Outcome, Run, Running, Server, wait_until};

/// Hosts that have the same line in their crontabs.
struct Fleet {
    hosts: usize,
    /// From one tick to the next.
    period: Duration,
    /// How far a host's clock is off at most, either way.
    off: Duration,
    ticks: usize,
}

impl Fleet {
    fn new() -> Self {
        let given = std::env::var("REDLOCK_FLEET").unwrap_or_else(|_| "8 4000 400 4".to_owned());
        let numbers: Vec<u64> = given.split(' ').map(|number| number.parse().expect("a number")).collect();
        let &[hosts, period, off, ticks] = &numbers[..] else { panic!("REDLOCK_FLEET has four numbers") };
        let count = |number: u64| usize::try_from(number).expect("a few");
        let millis = Duration::from_millis;
        Self { hosts: count(hosts), period: millis(period), off: millis(off), ticks: count(ticks) }
    }

    /// Runs it on `urls` with `options`, and returns how many runs were completed in each tick; `None`: this machine was so
    /// late in that tick that a run of it looked like one of the next. Every tenth run is killed in the middle, with its
    /// wrapper and its guard.
    fn completed(&self, urls: &str, options: &[&str]) -> Vec<Option<usize>> {
        let nest = Nest::new();
        nest.script("job", JOB);
        let job = ["--ttl", "1s", "--key", KEY, "--", "sh", "job"];
        let args = options.iter().chain(&job);
        let mut random = Rng::new(7, 0);
        let mut starts: Vec<(Duration, usize)> = Vec::new();
        for tick in 0..self.ticks {
            let first = self.period * u32::try_from(tick).expect("a few");
            starts
                .extend((0..self.hosts).map(|_| (first + random.length(Duration::ZERO..2 * self.off), tick)));
        }
        starts.sort();
        let allowed = (self.period / 2).saturating_sub(2 * self.off);
        let mut late = vec![false; self.ticks];
        let (sender, started) = mpsc::channel::<Running>();
        thread::scope(|scope| {
            scope.spawn(|| started.into_iter().for_each(|mut run| check(&run.finish())));
            let began = Instant::now();
            for (at, tick) in starts {
                thread::sleep(at.saturating_sub(began.elapsed()));
                let takes = random.length(Duration::from_millis(10)..Duration::from_secs(1)).as_secs_f64();
                let run = Run::without_url(args.clone()).env("REDLOCK_RUN_URL", urls).in_dir(nest.dir());
                let run = run.env("TICK", tick.to_string()).env("TAKES", takes.to_string()).spawn();
                late[tick] |= began.elapsed().saturating_sub(at) > allowed;
                sender.send(run).expect("somebody waits for its end");
            }
            drop(sender);
        });
        let done = fs::read_to_string(nest.dir().join("completed")).unwrap_or_default();
        let count = |tick: usize| done.lines().filter(|line| **line == *tick.to_string()).count();
        let completed: Vec<_> = (0..self.ticks).map(|tick| (!late[tick]).then(|| count(tick))).collect();
        println!("completed runs per tick: {completed:?}");
        let judged = completed.iter().flatten().count();
        assert!(2 * judged >= self.ticks, "this machine is too late to judge: {completed:?}");
        completed
    }
}

/// Notes its tick at the start and at the end.
const JOB: &str = r#"
echo "$TICK" >>started
if [ $(($(wc -l <started) % 10)) = 5 ]; then
    kill -9 "$(cut -d' ' -f4 "/proc/$PPID/stat")" $PPID
    sleep 60
fi
sleep "$TAKES"
echo "$TICK" >>completed
"#;

/// Nobody would get a mail; unless the clocks are so far off that one should look at them.
#[track_caller]
fn check(outcome: &Outcome) {
    // A run that has won only two of three nodes cannot renew when one of them is killed, and must say so.
    if outcome.stderr_text().contains("too few nodes answer") && outcome.stderr_text().contains("refused") {
        return outcome.check(matches!(outcome.code(), Some(0 | 79)), "done, or left to another host");
    }
    let silent = outcome.stderr.is_empty() || outcome.stderr_text().contains("which counts for this tick");
    outcome.check(silent && outcome.stdout.is_empty(), "no word");
    outcome.check(matches!(outcome.code(), None | Some(0 | 75)), "done, or busy");
}

#[test]
fn of_each_tick_one_run_is_completed() {
    let server = Server::start();
    let fleet = Fleet::new();
    let period = format!("{}ms", fleet.period.as_millis());
    let completed = fleet.completed(&server.url(), &["--once-per", &period]);
    assert!(completed.iter().flatten().all(|runs| *runs == 1), "{completed:?}");
}

/// The delay does not shift a run into another tick.
#[test]
fn hosts_that_take_turns_complete_one_run_of_each_tick() {
    let server = Server::start();
    let fleet = Fleet::new();
    let (period, splay) = (fleet.period.as_millis(), fleet.period.as_millis() / 4);
    let options = ["--once-per", &format!("{period}ms"), "--splay", &format!("{splay}ms")];
    let completed = fleet.completed(&server.url(), &options);
    assert!(completed.iter().flatten().all(|runs| *runs == 1), "{completed:?}");
}

#[test]
fn a_delay_ends_with_a_signal_and_belongs_to_a_tick() {
    let server = Server::start();
    let splay = |options: &[&str]| sh(&server, options, "true").spawn();
    let mut run = splay(&["--once-per", "1d", "--splay", "6h"]);
    std::thread::sleep(Duration::from_millis(300));
    run.signal(SIGTERM);
    run.finish().expect_signal(SIGTERM);
    assert_eq!(server.redis.calls("eval"), 0);
    splay(&["--splay", "1m"]).finish().stderr_contains("without --once-per").expect_status(78);
    let long = splay(&["--once-per", "1h", "--splay", "16m"]).finish();
    long.stderr_contains("at most 15m (a quarter of the period)").expect_status(78);
}

#[test]
fn on_three_nodes_it_is_one_run_too_while_one_of_them_comes_and_goes() {
    let mut nodes: Vec<Server> =
        (0..3).map(|_| Server::start_on_port(&["--appendonly", "yes", "--appendfsync", "always"])).collect();
    let urls = nodes.iter().map(Server::tcp_url).collect::<Vec<_>>().join(" ");
    let fleet = Fleet::new();
    let period = format!("{}ms", fleet.period.as_millis());
    let completed = thread::scope(|scope| {
        let runs = scope.spawn(|| fleet.completed(&urls, &["--once-per", &period]));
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
    assert!(completed.iter().flatten().all(|runs| *runs == 1), "{completed:?}");
}

/// The same fleet with a plain lock: what all this is for.
#[test]
fn without_it_a_short_job_runs_again_and_again() {
    let server = Server::start();
    let fleet = Fleet { ticks: 2, ..Fleet::new() };
    let completed = fleet.completed(&server.url(), &["-n", "-q"]);
    assert!(completed.iter().flatten().any(|runs| *runs > 1), "{completed:?}");
}

/// A line of the crontab: the same command on all hosts, whatever it does there.
fn line(server: &Server, options: &[&str], does: &str) -> Run {
    sh(server, options, "eval \"$DOES\"").env("DOES", does)
}

/// A run for the tick of now; the period is so long that all of a test belongs to one.
fn ticking(server: &Server, options: &[&str], does: &str) -> Run {
    line(server, &[&["--once-per", "1h"], options].concat(), does)
}

#[test]
fn the_others_stand_by_and_end_with_0_when_the_run_is_complete() {
    let server = Server::start();
    let gate = Gate::new(&server);
    let mut first = ticking(&server, &[], &format!("echo $$; {}; exit 3", gate.wait())).spawn();
    first.job();
    // -E and --wait say what to do about a lock that is held, not about a run that is done.
    let others = [&[][..], &["-E", "9"], &["-w", "50s"]];
    let mut others: Vec<Running> =
        others.iter().map(|options| ticking(&server, options, "echo ran").spawn()).collect();
    wait_until("they stand by", SOON, || server.waiters() == 3);
    ticking(&server, &["-n"], "echo ran").finish().expect_status(75);
    ticking(&server, &["-n", "-E", "0"], "echo ran").finish().expect_status(0);
    gate.open();
    first.finish().any_output().expect_status(3);
    for other in &mut others {
        other.finish().expect_status(0);
    }
    ticking(&server, &["-n"], "echo ran").finish().expect_status(0);
}

/// How a run ends; whether the next host runs the command after it.
#[test]
fn what_was_no_run_of_the_tick_is_made_up_for_by_the_next_host() {
    let ends = [
        ("exit 3", None, false),
        ("kill -SEGV $$", None, false),
        // "Not here, not now."
        ("exit 75", None, true),
        // A reboot.
        ("exec sleep 600", Some(SIGTERM), true),
        ("exec sleep 600", Some(SIGKILL), true),
    ];
    for (script, signal, made_up) in ends {
        let server = Server::start();
        let gate = Gate::new(&server);
        let mut first = ticking(&server, &[], &format!("echo $$; {}; {script}", gate.wait())).spawn();
        first.job();
        let mut second = ticking(&server, &[], "echo ran").spawn();
        wait_until("it stands by", SOON, || server.waiters() == 1);
        gate.open();
        if let Some(signal) = signal {
            first.signal(signal);
        }
        let _ = first.finish();
        second.finish().stdout(if made_up { "ran\n" } else { "" }).expect_status(0);
    }
}

#[test]
fn a_run_that_lost_its_lock_or_could_not_start_is_made_up_for() {
    let server = Server::start();
    let mut first = ticking(&server, &["--ttl", "2s"], SLEEPS).spawn();
    first.job();
    server.redis.tell(&["DEL", KEY]);
    ticking(&server, &[], "echo ran").finish().stdout("ran\n").expect_status(0);
    first.finish().any_output().expect_status(79);

    let server = Server::start();
    let nest = Nest::new();
    write_executable(&nest.dir().join("job"), "#!/no/such/interpreter\n", 0o755);
    let broken = ["--once-per", "1h", "--key", KEY, "./job"];
    Run::on(&server, broken).in_dir(nest.dir()).finish().any_output().expect_status(127);
    ticking(&server, &[], "echo ran").finish().stdout("ran\n").expect_status(0);
}

/// The next tick comes while its run still goes on.
#[test]
fn a_job_that_is_longer_than_the_period_is_followed_by_the_next_ticks_run() {
    let server = Server::start();
    let gate = Gate::new(&server);
    let run = |does: &str| line(&server, &["--once-per", "4s"], does).spawn();
    let mut long = run(&format!("echo $$; {}", gate.wait()));
    long.job();
    let mut same_tick = run("echo ran");
    // Asked for one period after the first.
    thread::sleep(Duration::from_secs(4).saturating_sub(long.started().elapsed()));
    let mut next_tick = run("echo ran");
    // Nobody mails that either.
    same_tick.finish().expect_status(75);
    gate.open();
    long.finish().any_output().expect_status(0);
    next_tick.finish().stdout("ran\n").expect_status(0);
}

#[test]
fn of_two_commands_under_one_key_one_runs_once_and_the_others_are_told() {
    let server = Server::start();
    let nest = Nest::new();
    let run = |number: usize| {
        let script = if number.is_multiple_of(2) { "echo backup >>ran" } else { "echo vacuum >>ran" };
        sh(&server, &["--once-per", "1h"], script).in_dir(nest.dir()).spawn()
    };
    let mut hosts: Vec<Running> = (0..20).map(run).collect();
    let told = hosts.iter_mut().map(Running::finish).filter(|outcome| outcome.code() == Some(78));
    let told: Vec<Outcome> = told.collect();
    assert_eq!(told.len(), 10);
    for outcome in told {
        outcome
            .stderr_contains("already ran 'sh' (")
            .stderr_contains("hint: give each crontab line a key of its own")
            .expect_status(78);
    }
    assert_eq!(nest.read("ran").lines().count(), 1);
}

/// `$(hostname)` and `$(date)` differ, and so does a changed line while it is rolled out: each of the other hosts had a
/// mail from every tick.
#[test]
fn arguments_that_differ_between_hosts_are_no_other_command() {
    let server = Server::start();
    let run = |options: &[&str], script: &str| {
        sh(&server, &[&["--once-per", "1h"], options].concat(), script).finish()
    };
    run(&[], "true # here").expect_status(0);
    let host = nix::unistd::gethostname().expect("a name").to_string_lossy().into_owned();
    let mark = server.redis.get("job:tick").expect("a mark");
    server.redis.tell(&["SET", "job:tick", &mark.replace(&format!("@{host}"), "@elsewhere")]);
    run(&[], "true # there").expect_status(0);
    run(&["-v"], "true # there").stderr_contains("the arguments differ between hosts").expect_status(0);
    let other = ["--once-per", "1h", "--key", KEY, "echo", "ran"];
    Run::on(&server, other).finish().stderr_contains("a key of its own").expect_status(78);
}

/// Somebody tries the nightly line at noon. The night's run must not be missing for that.
#[test]
fn the_line_typed_on_a_terminal_takes_no_tick_away() {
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
    // A CI service has terminals with nobody at them.
    assert!(bash.run(&format!("CI=true {line}")).contains("already ran"));
}

/// As in a container with `tty: true`: standard input is a terminal, and nobody types.
#[test]
fn a_job_that_a_service_starts_on_its_terminal_belongs_to_its_tick() {
    let line = "redlock-run --once-per 1h --key job -- echo ran";
    // As a crond does it, in a process group that has not got the terminal; and as most others do.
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
fn a_run_inside_asks_for_no_tick_and_leaves_none() {
    let server = Server::start();
    let inner = "redlock-run --once-per 1h --key job -- echo inner; exit 75";
    ticking(&server, &[], inner).finish().stdout("inner\n").expect_status(75);
    assert!(!server.redis.exists("job:tick"));
}

#[test]
fn a_period_is_a_second_at_least_and_slots_contradict() {
    let server = Server::start();
    sh(&server, &["--once-per", "999ms"], "true").finish().stderr_contains("one second").expect_status(64);
    for other in [&["--slots", "2"][..], &["--no-trace"]] {
        ticking(&server, other, "true").finish().stderr_contains("contradict").expect_status(78);
    }
}
