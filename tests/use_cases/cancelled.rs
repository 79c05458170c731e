//! CI jobs that are cancelled leave no stuck lock, and never overlap with the next job.
//!
//! `REDLOCK_TRIALS=200 make test ARGS='--test tests -- cancelled:: --nocapture'` plays 200
//! cancellations of the example workflow on one server, and 200 on three.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGINT, SIGKILL, SIGSTOP, SIGTERM};

use super::github::{Step, steps_of_the_example};
use crate::command_line::documentation::code_below;
use crate::command_line::documentation::deployments::COPIED_TRAP_SCRIPTS;
use crate::support::jobs::write_executable;
use crate::support::program::random_seed;
use crate::support::rng::Rng;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Running, Server, in_parallel, proc, trials, wait_until};

/// Logs its pipeline while it works, and also while it cleans up after a signal.
const WORK: &str = "#!/bin/sh
trap 'sleep 0.1; echo $PIPELINE >>log; exit 1' INT TERM
for _ in 1 2 3; do echo $PIPELINE >>log; sleep 0.03; done
echo $PIPELINE >>log
";

/// How long the runner gives a step after INT, and again after TERM. GitHub gives it 7.5 s and
/// 2.5 s.
const GRACE_TIME: Duration = Duration::from_millis(150);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cancellation {
    /// The step's shell gets INT and then TERM, and then the step's processes are killed.
    Signals,
    /// The step gets no signal and goes on, as in a job that runs in a container.
    NoSignal,
    /// All processes of the job die at once, and no further step runs.
    Crash,
}

/// A job of GitHub Actions. Dropping it kills what its steps have left, as the runner does.
struct Job<'a> {
    name: &'static str,
    dir: &'a JobDir,
    urls: &'a str,
    started: Vec<Running>,
}

impl<'a> Job<'a> {
    fn new(name: &'static str, dir: &'a JobDir, urls: &'a str) -> Self {
        dir.script(name, "");
        Self { name, dir, urls, started: Vec::new() }
    }

    fn start(&mut self, step: &Step) -> &mut Running {
        let file = format!("{}-{}", self.name, self.started.len());
        self.dir.script(&file, &step.script);
        let mut run = Run::of("bash", ["-e", &file]).in_dir(self.dir.path()).env("CI", "true");
        for (name, value) in
            self.dir.read(self.name).lines().filter_map(|line| line.split_once('='))
        {
            run = run.env(name, value);
        }
        let run = run.env("REDLOCK_RUN_URL", self.urls).env("REDLOCK_RUN_TTL", "3s");
        self.started.push(run.env("GITHUB_ENV", self.name).env("PIPELINE", self.name).spawn());
        self.started.last_mut().expect("this step")
    }

    fn complete(&mut self, steps: &[Step]) {
        for step in steps {
            self.start(step).finish().any_output().expect_status(0);
        }
    }

    /// Runs the steps before the one at `index`, and cancels the job `delay` after the start of
    /// that step.
    fn cancel(mut self, steps: &[Step], index: usize, delay: Duration, how: Cancellation) {
        self.complete(&steps[..index]);
        let step = self.start(&steps[index]);
        ends_within(step, delay);
        match how {
            Cancellation::Signals => end_by_signals(step),
            Cancellation::NoSignal => {}
            Cancellation::Crash => return self.kill_all(),
        }
        if self.dir.read(self.name).contains("REDLOCK_RUN_HELD=") {
            for step in steps[index + 1..].iter().filter(|step| step.cleans_up) {
                self.start(step).finish().any_output().expect_status(0);
            }
        }
        self.kill_all();
    }

    /// Stops all processes first, so that none sees another one die.
    fn kill_all(&self) {
        let processes = || self.started.iter().flat_map(Running::processes).collect::<Vec<_>>();
        for process in processes() {
            process.signal(SIGSTOP);
        }
        wait_until("the job has no process", SOON, || {
            let left = processes();
            left.iter().rev().for_each(|process| process.signal(SIGKILL));
            left.is_empty()
        });
    }
}

fn ends_within(step: &mut Running, limit: Duration) -> bool {
    let end = Instant::now() + limit;
    while step.status().is_none() && Instant::now() < end {
        thread::sleep(Duration::from_millis(2));
    }
    step.status().is_some()
}

fn end_by_signals(step: &mut Running) {
    for signal in [SIGINT, SIGTERM] {
        if step.status().is_none() {
            step.signal(signal);
            ends_within(step, GRACE_TIME);
        }
    }
    if step.status().is_none() {
        let tree = proc::descendants(step.pid()).into_iter().chain([step.wrapper()]);
        tree.for_each(|process| process.signal(SIGKILL));
    }
}

/// Plays one cancellation beside a second pipeline. Returns in which step it came, how, and for how
/// long the second pipeline went on after it.
fn play(nodes: usize, steps: &[Step], rng: &mut Rng) -> (usize, Cancellation, Duration) {
    use Cancellation::{Crash, NoSignal, Signals};
    let (servers, dir) = ((0..nodes).map(|_| Server::start()).collect::<Vec<_>>(), JobDir::new());
    let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
    for name in ["deploy.sh", "test.sh"] {
        write_executable(&dir.path().join(name), WORK, 0o755);
    }
    let index = usize::try_from(rng.number(0..steps.len() as u64)).expect("a small number");
    let how = rng.one_of(&[Signals, Signals, NoSignal, Crash]);
    // In its first step, the job may itself be the one that waits.
    let waits = index == 0 && rng.chance(50);
    let longest = match index {
        0 if waits => 500,
        1 | 2 => 200,
        _ => 40,
    };
    let delay = rng.length(Duration::ZERO..Duration::from_millis(longest));
    let is_held =
        || servers.iter().filter(|server| server.redis.exists("staging")).count() > nodes / 2;
    let cancelled_at = Mutex::new(None);
    thread::scope(|scope| {
        scope.spawn(|| {
            wait_until("the other job has the lock", SOON, || {
                !waits || is_held() || dir.has("log")
            });
            Job::new("cancelled", &dir, &urls).cancel(steps, index, delay, how);
            *cancelled_at.lock().expect("no panic") = Some(Instant::now());
        });
        let is_over = || cancelled_at.lock().expect("no panic").is_some();
        wait_until("the job has the lock", SOON, || waits || is_held() || is_over());
        // A stuck lock would keep this job waiting for 20 minutes, which fails the test.
        Job::new("second", &dir, &urls).complete(steps);
    });
    let went_on = cancelled_at.into_inner().expect("no panic").expect("a time").elapsed();
    let free = Run::without_url(["--wait", "15s", "--key", "staging", "true"])
        .env("REDLOCK_RUN_URL", &urls);
    free.finish().expect_status(0);
    let log = dir.read("log");
    let mut turns: Vec<_> = log.lines().collect();
    turns.dedup();
    assert!(turns.len() <= 2, "the jobs overlapped after {how:?} in step {index}: {turns:?}");
    (index, how, went_on)
}

fn play_many(nodes: usize) {
    let (seed, steps, results) = (random_seed(), steps_of_the_example(), Mutex::new(Vec::new()));
    println!("seed {seed}");
    in_parallel(trials(5), |trial| {
        let result = play(nodes, &steps, &mut Rng::new(seed, trial.into()));
        results.lock().expect("no panic").push(result);
    });
    let results = results.into_inner().expect("no panic");
    let mut counts = BTreeMap::new();
    for (index, how, _) in &results {
        *counts.entry((index + 1, *how)).or_insert(0) += 1;
    }
    let longest = results.iter().map(|(.., went_on)| *went_on).max().unwrap_or_default();
    println!("{} cancellations on {nodes} server(s), by step and kind: {counts:?}", results.len());
    println!("the second pipeline ended at most {longest:.1?} after the cancelled one");
}

#[test]
fn the_example_workflow_leaves_no_lock_on_one_server() {
    play_many(1);
}

#[test]
fn the_example_workflow_leaves_no_lock_on_three_servers() {
    play_many(3);
}

/// Only the shell gets the signal, and the lock becomes free after that.
#[test]
fn the_recipes_without_keep_alive_do_not_lose_the_token_to_a_signal_during_the_wait() {
    let steps = code_below("docs/reference/commands.md", "Never lose the token");
    let copied = COPIED_TRAP_SCRIPTS.map(|script| (script, ""));
    for (script, last_step) in [(&*steps[0], &*steps[1])].into_iter().chain(copied) {
        for (shell, signal) in
            [("bash", SIGINT), ("bash", SIGTERM), ("sh", SIGINT), ("sh", SIGTERM)]
        {
            let (server, dir) = (Server::start(), JobDir::new());
            let step = |script| {
                Run::of(shell, ["-c", script])
                    .env("REDLOCK_RUN_URL", server.url())
                    .in_dir(dir.path())
            };
            let mut holder =
                step("exec redlock-run --key staging -c 'echo $$; exec sleep 600'").spawn();
            holder.job();
            let mut job = step(script).spawn();
            wait_until("acquire waits", SOON, || server.waiters() == 1);
            job.signal(signal);
            holder.signal(SIGTERM);
            let _ = holder.finish().any_output();
            wait_until("the job has no process", SOON, || {
                job.status().is_some() && job.processes().is_empty()
            });
            step(last_step).finish().expect_status(0);
            assert!(!server.redis.exists("staging"), "{shell}, {signal}: {script}");
        }
    }
}
