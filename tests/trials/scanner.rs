//! Scans `/proc` repeatedly to find the processes of each trial's job. One thread does this for all
//! trials.
//!
//! A process belongs to a job if its arguments contain the trial's marker but not the program under
//! test. That excludes the wrapper, which has the whole command line. The guard is known by its
//! name, and by its parent's arguments.

use std::collections::HashMap;
use std::fs;
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

use crate::moment::Moment;
use crate::tree::{Sample, Tree};

/// SIGKILL in the mask of pending signals. The process dies when it is next scheduled, and runs no
/// more of its own code.
const KILL_PENDING: u64 = 1 << 8;

/// The guard's process name.
const GUARD: &str = "redlock-guard";

/// In the flags of `/proc/PID/stat`: the process is being torn down and runs no code any more.
const PF_EXITING: u64 = 0x4;

/// The pause between two scans. A scan takes about 5 ms of CPU time.
const PAUSE: Duration = Duration::from_millis(25);

/// How long a new, unrelated process is checked again, because it may still exec and turn out to
/// belong to a trial. After that, its arguments are no longer read.
const EXEC_WINDOW: Duration = Duration::from_secs(1);

/// Scans `/proc` and records the processes in each trial's tree.
pub(crate) struct Scanner {
    program: String,
    trees: Mutex<Vec<(String, Arc<Tree>)>>,
    /// When the last complete scan began.
    last: Mutex<Option<Moment>>,
    done: Condvar,
}

/// The fields of `/proc/PID/stat` that matter here.
pub(crate) struct Stat {
    pub(crate) name: String,
    pub(crate) state: char,
    pub(crate) parent: i32,
    pub(crate) started: u64,
    pub(crate) dead: bool,
    /// Dead, or killed and not yet dead.
    pub(crate) dead_or_killed: bool,
}

/// How a process relates to the trials.
enum Class {
    /// Not part of a trial. Holds the time at which it was first seen.
    Unrelated(Moment),
    /// The wrapper, its guard, or a child of theirs before its exec.
    Wrapper,
    Job(Arc<Tree>),
}

type Classes = HashMap<(i32, u64), Class>;

impl Scanner {
    /// Starts the scanning thread. `program` is the path of the program under test.
    pub(crate) fn start(program: &str) -> Arc<Self> {
        let scanner = Arc::new(Self {
            program: program.to_owned(),
            trees: Mutex::default(),
            last: Mutex::default(),
            done: Condvar::new(),
        });
        let reader = Arc::clone(&scanner);
        thread::spawn(move || {
            let mut classes = Classes::new();
            loop {
                reader.scan(&mut classes);
                // Poll, because `/proc` does not signal new processes.
                thread::sleep(PAUSE);
            }
        });
        scanner
    }

    /// Starts recording processes with `marker` among their arguments in the returned tree.
    pub(crate) fn register(&self, marker: &str) -> Arc<Tree> {
        let tree = Arc::new(Tree::default());
        self.trees.lock().expect("not poisoned").push((marker.to_owned(), Arc::clone(&tree)));
        tree
    }

    /// Stops looking for processes with `marker`.
    pub(crate) fn unregister(&self, marker: &str) {
        self.trees.lock().expect("not poisoned").retain(|(entered, _)| entered != marker);
    }

    /// Waits until a scan that began after `moment` is complete.
    pub(crate) fn wait_for_scan_after(&self, moment: Moment) {
        let last = self.last.lock().expect("not poisoned");
        drop(self.done.wait_while(last, |last| last.is_none_or(|began| began <= moment)));
    }

    fn scan(&self, classes: &mut Classes) {
        let scan_began = Moment::now();
        let trees = self.trees.lock().expect("not poisoned").clone();
        let mut seen = Classes::new();
        for pid in pids() {
            let began = Moment::now();
            let Some(stat) = Stat::read(pid) else { continue };
            let key = (pid, stat.started);
            let class = match classes.remove(&key) {
                Some(Class::Job(tree)) => Class::Job(tree),
                Some(Class::Unrelated(since)) if Moment::now() > since + EXEC_WINDOW => {
                    Class::Unrelated(since)
                }
                Some(Class::Unrelated(since)) => self.classify(pid, &stat, &trees, since),
                Some(Class::Wrapper) | None => self.classify(pid, &stat, &trees, began),
            };
            if let Class::Job(tree) = &class {
                tree.record(pid, stat.started, stat.to_sample(began));
            }
            seen.insert(key, class);
        }
        *classes = seen;
        *self.last.lock().expect("not poisoned") = Some(scan_began);
        self.done.notify_all();
    }

    fn classify(
        &self,
        pid: i32,
        stat: &Stat,
        trees: &[(String, Arc<Tree>)],
        since: Moment,
    ) -> Class {
        // The guard's child has the guard's name too, until it executes the job. Its parent has no
        // marker.
        let is_guard = stat.name == GUARD;
        let described = if is_guard { stat.parent } else { pid };
        let line = fs::read(format!("/proc/{described}/cmdline")).unwrap_or_default();
        let words: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
        let Some((_, tree)) = trees.iter().find(|(marker, _)| words.contains(&marker.as_bytes()))
        else {
            return if is_guard { Class::Wrapper } else { Class::Unrelated(since) };
        };
        if !words.contains(&self.program.as_bytes()) {
            return Class::Job(Arc::clone(tree));
        }
        if is_guard && tree.guard().is_none() {
            tree.record_guard(pid, stat.started);
        }
        Class::Wrapper
    }
}

impl Stat {
    /// Returns `None` if the process is gone.
    pub(crate) fn read(pid: i32) -> Option<Self> {
        let text = fs::read(format!("/proc/{pid}/stat")).ok()?;
        let text = String::from_utf8_lossy(&text);
        let (head, fields) = text.rsplit_once(')')?;
        let name = head.split_once('(')?.1.to_owned();
        // Field 3 of the manual is the first one here.
        let mut fields = fields.split_ascii_whitespace();
        let state = fields.next()?.chars().next()?;
        let parent = fields.next()?.parse().ok()?;
        let flags: u64 = fields.nth(4)?.parse().ok()?;
        let started = fields.nth(12)?.parse().ok()?;
        let pending: u64 = fields.nth(8)?.parse().ok()?;
        let dead = matches!(state, 'Z' | 'X') || flags & PF_EXITING != 0;
        let dead_or_killed = dead || pending & KILL_PENDING != 0;
        Some(Self { name, state, parent, started, dead, dead_or_killed })
    }

    /// Samples the state of one process. A process that is gone counts as dead.
    pub(crate) fn sample(pid: i32, started: u64) -> Sample {
        let began = Moment::now();
        match Self::read(pid).filter(|stat| stat.started == started) {
            Some(stat) => stat.to_sample(began),
            None => Sample { began, ended: Moment::now(), dead: true, dead_or_killed: true },
        }
    }

    /// This state as a sample that was taken between `began` and now.
    fn to_sample(&self, began: Moment) -> Sample {
        Sample { began, ended: Moment::now(), dead: self.dead, dead_or_killed: self.dead_or_killed }
    }
}

/// The pids of all processes.
pub(crate) fn pids() -> Vec<i32> {
    let entries = fs::read_dir("/proc").expect("/proc");
    entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect()
}
