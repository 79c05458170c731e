//! Records when each process of a trial was seen alive and dead.

use std::sync::Mutex;

use crate::moment::Moment;

/// The maximum number of processes that a message lists.
pub(crate) const MAX_LISTED: usize = 6;

/// All processes that were ever seen to carry one trial's marker.
#[derive(Default)]
pub(crate) struct Tree {
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    job: Vec<JobProcess>,
    guard: Option<(i32, u64)>,
}

/// A process of the job.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JobProcess {
    pub(crate) pid: i32,
    /// The start time distinguishes it from a later process with the same pid.
    pub(crate) started: u64,
    /// The start of its first sample.
    pub(crate) first_seen: Moment,
    /// The start of the last sample that showed it alive. It was alive then or later.
    pub(crate) alive_at: Option<Moment>,
    /// The start of the last sample that showed it alive without SIGKILL pending. It may have run
    /// code then.
    pub(crate) running_at: Option<Moment>,
    /// The end of the first sample that showed it dead. It was dead by then.
    pub(crate) dead_by: Option<Moment>,
}

/// One reading of a process's state, with the times before and after it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) began: Moment,
    pub(crate) ended: Moment,
    pub(crate) dead: bool,
    /// Dead, or killed and not yet dead.
    pub(crate) dead_or_killed: bool,
}

impl Tree {
    /// Records a sample of one of the job's processes.
    pub(crate) fn record(&self, pid: i32, started: u64, sample: Sample) {
        let job = &mut self.known.lock().expect("not poisoned").job;
        let at = job.iter().position(|process| (process.pid, process.started) == (pid, started));
        let at = at.unwrap_or_else(|| {
            job.push(JobProcess {
                pid,
                started,
                first_seen: sample.began,
                alive_at: None,
                running_at: None,
                dead_by: None,
            });
            job.len() - 1
        });
        let process = &mut job[at];
        if sample.dead {
            // Two threads take samples, so they can arrive out of order.
            process.dead_by = Some(process.dead_by.map_or(sample.ended, |by| by.min(sample.ended)));
        } else {
            process.alive_at = process.alive_at.max(Some(sample.began));
        }
        if !sample.dead_or_killed {
            process.running_at = process.running_at.max(Some(sample.began));
        }
    }

    /// Records the guard's pid and start time.
    pub(crate) fn record_guard(&self, pid: i32, started: u64) {
        self.known.lock().expect("not poisoned").guard = Some((pid, started));
    }

    /// The guard's pid and start time, once it was seen.
    pub(crate) fn guard(&self) -> Option<(i32, u64)> {
        self.known.lock().expect("not poisoned").guard
    }

    /// All processes of the job so far.
    pub(crate) fn processes(&self) -> Vec<JobProcess> {
        self.known.lock().expect("not poisoned").job.clone()
    }

    /// The processes that have not been seen dead.
    pub(crate) fn living(&self) -> Vec<JobProcess> {
        self.processes().into_iter().filter(|process| process.dead_by.is_none()).collect()
    }

    /// The last moment at which a process of the job was certainly alive.
    pub(crate) fn alive_at(&self) -> Option<Moment> {
        self.processes().iter().filter_map(|process| process.alive_at).max()
    }

    /// The time by which all known processes were certainly dead; `None` if one has not been seen
    /// dead.
    pub(crate) fn dead_by(&self) -> Option<Moment> {
        let processes = self.processes();
        let dead: Option<Vec<Moment>> = processes.iter().map(|process| process.dead_by).collect();
        dead?.into_iter().max()
    }
}

/// Lists up to `MAX_LISTED` pids for a message.
pub(crate) fn list_pids(processes: &[JobProcess]) -> String {
    let pids: Vec<String> = processes.iter().map(|process| process.pid.to_string()).collect();
    let more = pids.len().saturating_sub(MAX_LISTED);
    let shown = pids[..pids.len() - more].join(", ");
    if more == 0 { format!("process {shown}") } else { format!("process {shown} and {more} more") }
}
