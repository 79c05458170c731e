//! The job: this test program, started again by `redlock-run`. Its log is the only evidence of when
//! it ran.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitCode, ExitStatus};
use std::time::Duration;
use std::{env, thread};

use crate::counter::Counter;
use crate::moment::Moment;
use crate::support::program::{end_on_signals, shutdown_requested};

/// The first argument that makes this program act as a job.
pub(crate) const JOB: &str = "--as-a-job";

/// The variable that has the job's orders, one word per line. They are not arguments, because all
/// hosts must run the same command for a tick.
pub(crate) const ORDERS: &str = "CHAOS_ORDERS";

/// In place of the counter's name, for a job that has no fencing token of its own.
pub(crate) const NO_COUNTER: &str = "-";

/// What a job writes to standard error when it has read its counter.
pub(crate) const AT_WORK: &str = "the job is at work";

/// A job that is killed is known to have been alive until its last heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(5);

/// How long a job goes on after TERM. Its lock must be kept for that time.
const CLEAN_UP: Duration = Duration::from_millis(40);

/// A job, as its log shows it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Job {
    pub(crate) fencing: u64,
    pub(crate) slot: u64,
    /// Its first and last heartbeat.
    pub(crate) first: Moment,
    pub(crate) last: Moment,
    /// It did all its work, and was neither terminated nor killed before that.
    pub(crate) is_complete: bool,
    /// When and how the run that it started has ended.
    pub(crate) nested_end: Option<(Moment, ExitStatus)>,
}

/// Acts as a job. Its orders are the number of its call, how many milliseconds to work, and the
/// counter to increment. The command line of a nested run may follow, and then the orders of that
/// run's job.
pub(crate) fn work() -> ExitCode {
    let orders = env::var(ORDERS).expect("the job's orders");
    let orders: Vec<&str> = orders.lines().collect();
    let [call, millis, counter, ref nested @ ..] = orders[..] else {
        panic!("too few orders: {orders:?}")
    };
    let variable =
        |name| env::var(name).ok().map(|text: String| text.parse::<u64>().expect("a number"));
    let fencing = variable("REDLOCK_RUN_FENCING_TOKEN").unwrap_or(0);
    let slot = variable("REDLOCK_RUN_SLOT").unwrap_or(1);
    // Each line is a single write, because all jobs of a round share the file. KILL can cut a write
    // short at the end of a page, so all lines have one length, which divides that of a page.
    let log = |event: &str| {
        let line = format!("{call} {fencing} {slot} {} {event}", Moment::now().nanos());
        std::io::stdout().write_all(format!("{line:<63}\n").as_bytes()).expect("to write a line");
    };
    let beat_until = |is_over: &mut dyn FnMut() -> bool| {
        while !is_over() {
            thread::sleep(HEARTBEAT_INTERVAL);
            log("alive");
        }
    };
    end_on_signals();
    log("alive");
    let counter = (counter != NO_COUNTER).then(|| Counter::open(counter, slot));
    let value = counter.as_ref().and_then(|counter| counter.read(fencing));
    let _ = writeln!(std::io::stderr(), "{AT_WORK}");
    let end = Moment::now() + Duration::from_millis(millis.parse().expect("a number"));
    beat_until(&mut || end.left().is_zero() || shutdown_requested());
    if let (Some(last), false) = (nested.iter().position(|word| *word == JOB), shutdown_requested())
    {
        let mut command = Command::new(nested[0]);
        command.args(&nested[1..=last]).env(ORDERS, nested[last + 1..].join("\n"));
        let mut run = command.spawn().expect("the program under test to start");
        beat_until(&mut || shutdown_requested() || run.try_wait().expect("our child").is_some());
        if let Some(status) = run.try_wait().expect("our child") {
            log(&status.into_raw().to_string());
        }
    }
    if shutdown_requested() {
        let end = Moment::now() + CLEAN_UP;
        beat_until(&mut || end.left().is_zero());
        return ExitCode::FAILURE;
    }
    if let Some((counter, value)) = counter.zip(value) {
        counter.write(fencing, value + 1);
    }
    log("complete");
    ExitCode::SUCCESS
}

/// The jobs of a log, by the number of their call.
pub(crate) fn read(log: &str) -> BTreeMap<usize, Job> {
    let mut jobs = BTreeMap::new();
    for line in log.lines() {
        let (call, line) =
            parse_line(line).unwrap_or_else(|| panic!("not a line of a job: {line:?}"));
        let job = jobs.entry(call).or_insert(line);
        job.last = line.last;
        job.is_complete |= line.is_complete;
        job.nested_end = job.nested_end.or(line.nested_end);
    }
    jobs
}

fn parse_line(line: &str) -> Option<(usize, Job)> {
    let [call, fencing, slot, now, event] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    let now = Moment::from_nanos(now.parse().ok()?);
    let job = Job {
        fencing: fencing.parse().ok()?,
        slot: slot.parse().ok()?,
        first: now,
        last: now,
        is_complete: event == "complete",
        nested_end: event.parse().ok().map(|raw| (now, ExitStatus::from_raw(raw))),
    };
    Some((call.parse().ok()?, job))
}
