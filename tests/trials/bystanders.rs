//! Bystanders: processes that are unrelated to the job and must not be affected when it is ended.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;
use std::{fs, thread};

use nix::sys::signal::Signal;

use crate::moment::Moment;
use crate::support::Process;
use crate::{roles, scanner};

/// How long a bystander may take to be ready.
const SOON: Duration = Duration::from_secs(10);

/// The bystanders of one trial.
pub(crate) struct Bystanders {
    dir: PathBuf,
    children: Vec<Child>,
    all: Vec<Bystander>,
}

struct Bystander {
    who: &'static str,
    process: Option<Process>,
    log: PathBuf,
}

impl Bystanders {
    /// Starts three bystanders: a calling script, which leads the process group that the wrapper
    /// will join; another member of that group; and the leader of a separate group.
    pub(crate) fn start(dir: &Path, owner: &str) -> Self {
        let mut bystanders = Self { dir: dir.to_owned(), children: Vec::new(), all: Vec::new() };
        bystanders.add("the calling script", owner, 0);
        let group = bystanders.caller_group();
        bystanders.add("the script's other child", owner, group);
        bystanders.add("the separate process group", owner, 0);
        bystanders.wait_until_ready();
        bystanders
    }

    fn add(&mut self, who: &'static str, owner: &str, group: i32) {
        let log = self.log(self.all.len());
        let mut command = roles::bystander(owner, &log.to_string_lossy());
        let child = command.process_group(group).spawn().expect("a bystander to start");
        let process = Process::find(child.id().cast_signed());
        self.children.push(child);
        self.all.push(Bystander { who, process, log });
    }

    /// The process group of the caller.
    pub(crate) fn caller_group(&self) -> i32 {
        self.children[0].id().cast_signed()
    }

    /// The signal log of the child that the wrapper had before its exec.
    pub(crate) fn child_log(&self) -> PathBuf {
        self.log(9)
    }

    fn log(&self, number: usize) -> PathBuf {
        self.dir.join(format!("bystander-{number}"))
    }

    /// Waits for the child that the wrapper had before its exec.
    pub(crate) fn wait_for_child(&mut self) {
        let log = self.child_log();
        self.all.push(Bystander { who: "the wrapper's earlier child", process: None, log });
        self.wait_until_ready();
        let child = self.all.last_mut().expect("just added");
        child.process = find(&child.log);
    }

    /// Waits until every bystander has created its signal log.
    fn wait_until_ready(&self) {
        let end = Moment::now() + SOON;
        while self.all.iter().any(|bystander| !bystander.log.exists()) && !end.left().is_zero() {
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// Signals a bystander on purpose, for `PLANT=stray-signal`.
    pub(crate) fn send_stray_signal(&self) {
        if let Some(process) = &self.all[0].process {
            process.signal(Signal::SIGUSR1);
        }
    }

    /// One line for each bystander that was affected.
    pub(crate) fn violations(&self) -> Vec<String> {
        self.all.iter().filter_map(Bystander::violation).collect()
    }
}

impl Bystander {
    fn violation(&self) -> Option<String> {
        let Some(process) = &self.process else {
            return Some(format!("{} never started", self.who));
        };
        if process.is_dead() {
            return Some(format!("{} is dead", self.who));
        }
        if process.state() == 'T' {
            return Some(format!("{} is stopped", self.who));
        }
        match fs::read_to_string(&self.log) {
            Ok(log) if log.is_empty() => None,
            Ok(log) => Some(format!("{} got {}", self.who, log.trim_end().replace('\n', ", "))),
            Err(error) => Some(format!("{} has no signal log: {error}", self.who)),
        }
    }
}

impl Drop for Bystanders {
    fn drop(&mut self) {
        for bystander in &self.all {
            if let Some(process) = &bystander.process {
                process.signal(Signal::SIGKILL);
            }
        }
        for child in &mut self.children {
            let _ = child.wait();
        }
    }
}

/// Finds the bystander whose signal log is `file`.
fn find(file: &Path) -> Option<Process> {
    let is_it = |pid: &i32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let words: Vec<&[u8]> = line.split(|byte| *byte == 0).collect();
        let role = words.get(1) == Some(&roles::BYSTANDER.as_bytes());
        role && words.contains(&file.as_os_str().as_encoded_bytes())
    };
    scanner::pids().into_iter().find(is_it).and_then(Process::find)
}
