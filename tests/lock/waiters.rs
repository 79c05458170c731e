//! Runs that come to one lock one after another, and the order in which their jobs start.

use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal::SIGTERM;

use crate::support::jobs::{KEY, SLEEPS};
use crate::support::scratch::program;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Running, Server, stalls, wait_until};

/// The wait queue of [`KEY`] outside a cluster.
pub(crate) const QUEUE: &str = "job:intent";

pub(crate) struct Waiters<'a> {
    /// The servers on which the wait queue is looked for.
    servers: Vec<&'a Server>,
    urls: String,
    dir: JobDir,
}

impl<'a> Waiters<'a> {
    pub(crate) fn on(server: &'a Server) -> Self {
        Self::at(server.url(), [server])
    }

    pub(crate) fn at(urls: String, servers: impl IntoIterator<Item = &'a Server>) -> Self {
        Self { servers: servers.into_iter().collect(), urls, dir: JobDir::new() }
    }

    /// `redlock-run ARGS`.
    pub(crate) fn command(&self, args: &[&str]) -> Run {
        self.command_of(program().as_ref(), args)
    }

    /// The same with `program`, which is another version of redlock-run.
    pub(crate) fn command_of(&self, program: &Path, args: &[&str]) -> Run {
        Run::of(program, args).env("REDLOCK_RUN_URL", &self.urls).in_dir(self.dir.path())
    }

    /// `redlock-run --key job OPTIONS -- sh -c SCRIPT`.
    pub(crate) fn run(&self, options: &[&str], script: &str) -> Run {
        self.command(&[&["--key", KEY], options, &["--", "sh", "-c", script]].concat())
    }

    /// A run whose job has started, and lasts.
    #[track_caller]
    pub(crate) fn holding(&self, options: &[&str]) -> Running {
        let mut run = self.run(options, SLEEPS).spawn();
        run.job();
        run
    }

    /// Starts `run`, and returns once it is in the wait queue.
    #[track_caller]
    pub(crate) fn enter(&self, run: Run) -> Running {
        let run = run.spawn();
        wait_until("the run is in the wait queue", SOON, || self.has(&run));
        run
    }

    /// A run in the wait queue, whose job notes `name` and then runs `script`.
    #[track_caller]
    pub(crate) fn wait(
        &self,
        name: impl std::fmt::Display,
        options: &[&str],
        script: &str,
    ) -> Running {
        self.enter(self.run(options, &format!("printf '{name} ' >>served; {script}")))
    }

    /// Runs in the wait queue that are named from 1 to `count`.
    pub(crate) fn several(&self, count: usize, options: &[&str]) -> Vec<Running> {
        (1..=count).map(|name| self.wait(name, options, ":")).collect()
    }

    /// The entries of the wait queue, on all servers.
    pub(crate) fn entries(&self) -> Vec<String> {
        // A script without keys also works on a server of a cluster, whatever the wait queue is
        // called there.
        let script = "local queue = redis.call('KEYS', '*:intent*')[1] return queue and redis.call('ZRANGE', queue, 0, -1) or {}";
        let of = |server: &&Server| server.redis.try_query::<Vec<String>>(&["EVAL", script, "0"]);
        self.servers.iter().flat_map(of).flatten().collect()
    }

    pub(crate) fn has(&self, run: &Running) -> bool {
        self.entries().iter().any(|entry| entry.contains(&format!("\"pid\":{},", run.pid())))
    }

    /// The names of the jobs that have started, in order.
    pub(crate) fn served(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("served"))
            .unwrap_or_default()
            .trim_end()
            .to_owned()
    }

    #[track_caller]
    pub(crate) fn until_served(&self, names: &str) {
        wait_until("the jobs have started", SOON, || self.served().len() >= names.len());
        assert_eq!(self.served(), names);
    }

    /// Ends `holder`, and asserts that the jobs `names` have started within `limit`.
    #[track_caller]
    pub(crate) fn hand_over(&self, holder: Running, names: &str, limit: Duration) {
        stalls::watch();
        end(holder);
        let released = Instant::now();
        self.until_served(names);
        stalls::assert_within("the hand-over", released, limit);
    }
}

/// Ends a run that holds the lock or waits for it.
#[track_caller]
pub(crate) fn end(mut run: Running) {
    run.signal(SIGTERM);
    run.finish().any_output().expect_signal(SIGTERM);
}

#[track_caller]
pub(crate) fn all_succeed(runs: impl IntoIterator<Item = Running>) {
    for mut run in runs {
        run.finish().expect_status(0);
    }
}
