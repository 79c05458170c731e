//! The job: this test program, re-executed by `redlock-run`. Its heartbeats are the only evidence of when it ran.

use std::io::Write as _;
use std::time::Duration;
use std::{env, thread};

use crate::moment::Moment;

/// The first argument that makes this program act as a job.
pub(crate) const JOB: &str = "--as-a-job";

/// A job that is killed is known to have been alive until its last heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(5);

/// A job, as its heartbeats show it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Job {
    /// The number of its run.
    pub(crate) run: usize,
    pub(crate) fencing: u64,
    /// Its first and last heartbeat.
    pub(crate) first: Moment,
    pub(crate) last: Moment,
}

/// Acts as the job of run number `run` for `millis` milliseconds. Each heartbeat is one line on stdout, in a
/// single write because all jobs of a round share the file.
pub(crate) fn work(run: &str, millis: &str) {
    let end = Moment::now() + Duration::from_millis(millis.parse().expect("a number"));
    let fencing = env::var("REDLOCK_RUN_FENCING_TOKEN").unwrap_or_else(|_| "0".into());
    loop {
        let heartbeat = format!("{run} {fencing} {}\n", Moment::now().nanos());
        std::io::stdout().write_all(heartbeat.as_bytes()).expect("to write a line");
        if end.left().is_zero() {
            return;
        }
        thread::sleep(end.left().min(HEARTBEAT_INTERVAL));
    }
}

/// The jobs of a log, in the order in which they began.
pub(crate) fn read(log: &str) -> Vec<Job> {
    let mut jobs: Vec<Job> = Vec::new();
    for line in log.lines() {
        let heartbeat = parse_heartbeat(line).unwrap_or_else(|| panic!("not a heartbeat: {line:?}"));
        match jobs.iter_mut().rev().find(|job| job.run == heartbeat.run) {
            Some(job) => job.last = heartbeat.last,
            None => jobs.push(heartbeat),
        }
    }
    jobs.sort_by_key(|job| job.first);
    jobs
}

fn parse_heartbeat(line: &str) -> Option<Job> {
    let mut words = line.split(' ');
    let (run, fencing) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    let now = Moment::from_nanos(words.next()?.parse().ok()?);
    Some(Job { run, fencing, first: now, last: now })
}
