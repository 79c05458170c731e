//! Reads the state, parent and open files of processes from `/proc`. Tests use it to check the
//! promises about a job from outside.

use std::fs;
use std::io::Read as _;
use std::path::PathBuf;

use nix::libc;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// In the flags of `/proc/PID/stat`: the process is being torn down and runs no code any more.
const PF_EXITING: u64 = 0x4;

/// A process. Its start time distinguishes it from a later process with the same pid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    started: u64,
}

/// The fields of `/proc/PID/stat` that tests ask for.
#[derive(Clone, Debug)]
pub(crate) struct Stat {
    /// `R`, `S`, `D`, `T`, `Z` …
    pub(crate) state: char,
    /// The parent.
    pub(crate) ppid: i32,
    /// The process group.
    pub(crate) pgrp: i32,
    /// The session.
    pub(crate) session: i32,
    /// The foreground group of its terminal; −1 without one.
    pub(crate) tpgid: i32,
    flags: u64,
    started: u64,
    environment_end: u64,
}

impl Process {
    /// The process `pid`, if there is one.
    pub(crate) fn find(pid: i32) -> Option<Self> {
        let started = Stat::of(pid)?.started;
        Some(Self { pid, started })
    }

    /// Its `/proc/PID/stat`, unless it is gone.
    pub(crate) fn stat(&self) -> Option<Stat> {
        Stat::of(self.pid).filter(|stat| stat.started == self.started)
    }

    /// Gone, a zombie, or exiting: runs no code any more.
    pub(crate) fn is_dead(&self) -> bool {
        self.stat().is_none_or(|stat| stat.is_dead())
    }

    /// Whether the process has completed its execve(2). During that call it already has the new
    /// name, but no arguments or environment, and still the old program's signal handlers and
    /// files.
    pub(crate) fn has_executed(&self) -> bool {
        self.stat().is_some_and(|stat| stat.environment_end != 0)
    }

    /// Its state letter, `-` when it is gone.
    pub(crate) fn state(&self) -> char {
        self.stat().map_or('-', |stat| stat.state)
    }

    /// Sends a signal by number, unless the process is gone. (nix has no real-time signals.)
    pub(crate) fn signal_number(&self, signal: i32) {
        if self.stat().is_some() {
            // SAFETY: kill(2) touches no memory.
            unsafe { libc::kill(self.pid, signal) };
        }
    }

    /// Sends it a signal, unless it is gone.
    pub(crate) fn signal(&self, signal: Signal) {
        if self.stat().is_some() {
            let _ = kill(Pid::from_raw(self.pid), signal);
        }
    }
}

impl Stat {
    /// Parses `/proc/PID/stat`: the name in parentheses may hold anything, so counting starts
    /// after the last `)`; field 3 is the first one there.
    fn of(pid: i32) -> Option<Self> {
        let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_ascii_whitespace().collect();
        let number = |field: usize| fields.get(field - 3)?.parse::<i64>().ok();
        let small = |field: usize| number(field).and_then(|value| i32::try_from(value).ok());
        Some(Self {
            state: fields.first()?.chars().next()?,
            ppid: small(4)?,
            pgrp: small(5)?,
            session: small(6)?,
            tpgid: small(8)?,
            flags: u64::try_from(number(9)?).ok()?,
            started: u64::try_from(number(22)?).ok()?,
            // An address may not fit in an i64.
            environment_end: fields.get(51 - 3)?.parse().ok()?,
        })
    }

    fn is_dead(&self) -> bool {
        matches!(self.state, 'Z' | 'X') || self.flags & PF_EXITING != 0
    }
}

/// All processes.
pub(crate) fn all() -> Vec<Process> {
    matching(|_| true)
}

/// The processes whose pid passes `test`. It is called before `stat` is parsed, which is slow, and
/// again afterwards, in case the pid was reused.
pub(crate) fn matching(test: impl Fn(i32) -> bool) -> Vec<Process> {
    pids()
        .filter(|pid| test(*pid))
        .filter_map(Process::find)
        .filter(|process| test(process.pid))
        .collect()
}

/// The direct children of `pid`, zombies included.
pub(crate) fn children(pid: i32) -> Vec<Process> {
    matching(|child| parent(child) == Some(pid))
}

/// The children of `pid`, their children, and so on.
pub(crate) fn descendants(pid: i32) -> Vec<Process> {
    let parents: Vec<_> = pids().filter_map(|child| Some((child, parent(child)?))).collect();
    let children = |pid: i32| {
        let listed = parents.iter().filter(move |(_, parent)| *parent == pid);
        // The pid may have been reused since.
        listed
            .filter_map(|(child, _)| Process::find(*child))
            .filter(move |it| parent(it.pid) == Some(pid))
    };
    let mut found: Vec<_> = children(pid).collect();
    let mut next = 0;
    while next < found.len() {
        found.extend(children(found[next].pid));
        next += 1;
    }
    found
}

fn pids() -> impl Iterator<Item = i32> {
    fs::read_dir("/proc")
        .expect("/proc")
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

/// Tests ask this of every process, so it reads only as far as it must.
fn parent(pid: i32) -> Option<i32> {
    let mut start = [0; 128];
    let length = fs::File::open(file(pid, "stat")).ok()?.read(&mut start).ok()?;
    String::from_utf8_lossy(&start[..length]).rsplit_once(')')?.1.split(' ').nth(2)?.parse().ok()
}

/// The live processes whose initial environment contains `entry` (`NAME=value`).
pub(crate) fn with_environment(entry: &str) -> Vec<Process> {
    with_environment_among(entry, |_| true)
}

/// Like [`with_environment`], for the process `first` and those after it. The pids must not have
/// gone full circle since.
pub(crate) fn with_environment_since(entry: &str, first: i32) -> Vec<Process> {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let newest = load.split_whitespace().last().and_then(|pid| pid.parse::<i32>().ok());
    // The pids may begin anew while we look, so small ones count too.
    let has_not_wrapped = newest.is_some_and(|newest| newest >= first && first > 1000);
    with_environment_among(entry, |pid| !has_not_wrapped || pid >= first || pid < 1000)
}

fn with_environment_among(entry: &str, may_have: impl Fn(i32) -> bool) -> Vec<Process> {
    let entry = format!("\0{entry}\0");
    let has_entry = |pid| {
        // With room enough, it takes two reads. `take` keeps std from asking for the file's size
        // first.
        let mut all = Vec::with_capacity(16 * 1024);
        all.push(0);
        let _ = fs::File::open(file(pid, "environ"))
            .map(|file| file.take(u64::MAX).read_to_end(&mut all));
        // SAFETY: memmem(3) only reads, and within both lengths. Unlike a search in Rust, it is
        // fast in a debug build.
        !unsafe { libc::memmem(all.as_ptr().cast(), all.len(), entry.as_ptr().cast(), entry.len()) }
            .is_null()
    };
    matching(|pid| may_have(pid) && has_entry(pid))
        .into_iter()
        .filter(|process| !process.is_dead())
        .collect()
}

/// The program's name, at most 15 bytes of it.
pub(crate) fn name(pid: i32) -> Option<String> {
    let name = fs::read_to_string(file(pid, "comm")).ok()?;
    Some(name.trim_end().to_string())
}

/// The value of one line of `/proc/PID/status`, such as `SigIgn`.
pub(crate) fn status_field(pid: i32, name: &str) -> Option<String> {
    let text = fs::read_to_string(file(pid, "status")).ok()?;
    let head = format!("{name}:");
    let line = text.lines().find_map(|line| line.strip_prefix(&head))?;
    Some(line.trim().to_string())
}

/// The open file descriptors of `pid` with what they point to, by number.
pub(crate) fn open_files(pid: i32) -> Vec<(i32, PathBuf)> {
    let Ok(entries) = fs::read_dir(file(pid, "fd")) else {
        return Vec::new();
    };
    let mut found: Vec<(i32, PathBuf)> = entries
        .filter_map(|entry| {
            let entry = entry.ok()?;
            let number = entry.file_name().to_str()?.parse().ok()?;
            Some((number, fs::read_link(entry.path()).ok()?))
        })
        .collect();
    found.sort();
    found
}

fn file(pid: i32, name: &str) -> PathBuf {
    format!("/proc/{pid}/{name}").into()
}
