//! The servers and the directory of a fleet whose clock a test can advance.
//!
//! Time passes by moving the stored times into the past. The hosts' time zone moves along, so that
//! their wall clock advances too. That clock shows 03:00 at first.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use serde_json::Value;

use crate::support::jobs::{KEY, write_executable};
use crate::support::past::{pass, pass_at};
use crate::support::wait::SOON;
use crate::support::{JobDir, Process, Run, Running, Server, proc, wait_until};

pub(super) const HOUR: i64 = 60;
pub(super) const DAY: i64 = 24 * HOUR;

/// Replaces ARGV[1] by ARGV[2] in all KEYS. It is a script, because runs may write to those keys at
/// the same time.
const REPLACE: &str = "for _, key in ipairs(KEYS) do
    local text = redis.call('GET', key)
    if text then redis.call('SET', key, (text:gsub(ARGV[1]:gsub('%p', '%%%0'), ARGV[2])), 'KEEPTTL') end
end";

/// A run whose job has started, and whose start is on record.
pub(super) struct Holding {
    pub(super) run: Running,
    pub(super) job: Process,
    /// When the run itself believes that it began.
    since: String,
    /// [`Fleet::behind`] at that time.
    behind: i64,
}

pub(super) struct Fleet {
    pub(super) dir: JobDir,
    pub(super) nodes: Vec<Server>,
    /// How many seconds the hosts' time zone is behind UTC.
    behind: Cell<i64>,
}

fn zone(behind: i64) -> String {
    let behind = behind.rem_euclid(DAY * 60);
    format!("AAA{}:{:02}:{:02}", behind / 3600, behind / 60 % 60, behind % 60)
}

impl Fleet {
    pub(super) fn new(nodes: usize) -> Self {
        let servers = (0..nodes).map(|_| Server::start()).collect();
        let behind = Cell::new(jiff::Timestamp::now().as_second() - 3 * 3600);
        let fleet = Self { dir: JobDir::new(), nodes: servers, behind };
        write_executable(&fleet.dir.path().join("backup"), "#!/bin/sh\neval \"$DOES\"\n", 0o755);
        symlink("backup", fleet.dir.path().join("cleanup")).expect("a link");
        (0..nodes).for_each(|node| fleet.connect(node));
        fleet.dir.script("log", "");
        fleet
    }

    /// Runs reach a node through this link, so that it can be cut off with its data.
    fn link(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("node-{node}"))
    }

    pub(super) fn connect(&self, node: usize) {
        symlink(self.nodes[node].socket(), self.link(node)).expect("a link");
    }

    pub(super) fn cut_off(&self, node: usize) {
        fs::remove_file(self.link(node)).expect("the link");
        self.nodes[node].redis.send(&["CLIENT", "KILL", "TYPE", "normal"]);
    }

    pub(super) fn without(&self, node: Option<usize>, action: impl FnOnce()) {
        node.inspect(|node| self.cut_off(*node));
        action();
        node.inspect(|node| self.connect(*node));
    }

    pub(super) fn run(&self, args: &[&str]) -> Run {
        let urls =
            (0..self.nodes.len()).map(|node| format!("unix://{}", self.link(node).display()));
        let run = Run::without_url(args).env("REDLOCK_RUN_URL", urls.collect::<Vec<_>>().join(" "));
        run.env("TZ", self.zone()).in_dir(self.dir.path())
    }

    /// A run of `./backup` or `./cleanup`, which execute the shell command `does`.
    pub(super) fn job(&self, options: &[&str], program: &str, does: &str) -> Run {
        self.run(&[&["--key", KEY], options, &["--", program]].concat()).env("DOES", does)
    }

    /// Starts a job that sleeps, and succeeds when it gets USR1.
    pub(super) fn hold(&self, options: &[&str], program: &str) -> Holding {
        let does = "sleep 600 & trap 'kill $!; exit 0' USR1; echo $$; wait";
        self.once_it_holds(self.job(options, program, does).spawn())
    }

    pub(super) fn once_it_holds(&self, mut run: Running) -> Holding {
        let (job, since) = (run.job(), self.since_of(&run));
        let has_start =
            |node: &Server| node.redis.get("job:runs").is_some_and(|runs| runs.contains(&since));
        wait_until("the start is recorded", SOON, || self.nodes.iter().all(has_start));
        Holding { run, job, since, behind: self.behind.get() }
    }

    /// Ends a run by `action`. The run does not know that time has passed, so its records are
    /// corrected.
    pub(super) fn end(&self, mut holding: Holding, action: impl FnOnce(&Holding)) {
        let earlier = self.since_of(&holding.run);
        self.replace(&earlier, &holding.since);
        action(&holding);
        let _ = holding.run.finish();
        let is_guard =
            |process: &Process| proc::name(process.pid).as_deref() == Some("redlock-guard");
        wait_until("the guard has done its work", SOON, || {
            !holding.run.processes().iter().any(is_guard)
        });
        let has_its_tick = |node: &&Server| {
            node.redis.get("job:tick").is_some_and(|it| it.contains(&holding.since))
        };
        for node in self.nodes.iter().filter(has_its_tick) {
            pass_at(node, "job:tick", (holding.behind - self.behind.get()) / 60);
        }
        self.replace(&zone(holding.behind), &self.zone());
        self.replace(&holding.since, &earlier);
    }

    fn since_of(&self, holder: &Running) -> String {
        let mut values = self.nodes.iter().filter_map(|node| node.redis.get(KEY));
        let value = values
            .find(|value| value.contains(&format!(r#""pid":{},"#, holder.pid())))
            .expect("its lock");
        value.parse::<Value>().expect("JSON")["since"].as_str().expect("a time").to_owned()
    }

    fn replace(&self, old: &str, new: &str) {
        for node in &self.nodes {
            node.redis
                .send(&["EVAL", REPLACE, "4", KEY, "job:last", "job:runs", "job:tick", old, new]);
        }
    }

    /// The hosts' time zone, as a POSIX rule.
    pub(super) fn zone(&self) -> String {
        zone(self.behind.get())
    }

    /// What `status --failed --overdue` reports. It is empty if the alert is green.
    #[track_caller]
    pub(super) fn alert(&self) -> String {
        let (code, report) = self.status(&["--failed", "--overdue"]);
        assert_eq!(code, i32::from(!report.is_empty()), "{report}");
        report
    }

    #[track_caller]
    pub(super) fn is_green(&self) {
        assert_eq!(self.alert(), "", "\n{}", self.nodes[0].redis.keys());
    }

    #[track_caller]
    pub(super) fn is_red(&self, reason: &str) {
        let report = self.alert();
        assert!(
            report.contains(reason),
            "expected {reason:?}: {report:?}\n{}",
            self.nodes[0].redis.keys()
        );
    }

    /// Asserts that the checks, the JSON and the metrics all say this of the job.
    #[track_caller]
    pub(super) fn must_say(&self, failed: bool, overdue: bool, story: &str) {
        let (json, (_, metrics)) = (self.json(), self.status(&["--metrics"]));
        for (name, is_so) in [("failed", failed), ("overdue", overdue)] {
            let gauge = format!("redlock_run_{name}{{lock=\"job\"}} 1");
            let said = [
                self.status(&[&format!("--{name}")]).0 == 1,
                json[name] == true,
                metrics.contains(&gauge),
            ];
            assert_eq!(said, [is_so; 3], "{name}: {story}\n{}", self.nodes[0].redis.keys());
        }
    }

    pub(super) fn json(&self) -> Value {
        self.status(&["--json", KEY]).1.parse().expect("JSON")
    }

    /// The exit status and the output of `status`.
    pub(super) fn status(&self, args: &[&str]) -> (i32, String) {
        // Not `finish`, which searches /proc for leftovers: that would be most of the test's work.
        let output =
            self.run(&[&["status"], args].concat()).into_command().output().expect("the program");
        assert!(output.stderr.is_empty(), "{output:?}");
        (
            output.status.code().expect("a status"),
            String::from_utf8_lossy(&output.stdout).into_owned(),
        )
    }

    pub(super) fn pass(&self, minutes: i64) {
        for node in &self.nodes {
            pass(node, KEY, minutes);
            for key in ["job:last", "job:runs", "job:tick", "job:fence"] {
                let left = node.redis.pttl(key);
                node.redis.send(&["PEXPIRE", key, &(left - minutes * 60_000).to_string()]);
            }
        }
        let zone = self.zone();
        self.behind.set(self.behind.get() - minutes * 60);
        self.replace(&zone, &self.zone());
    }

    /// Does at once what the lock's expiry would do.
    pub(super) fn expire_lock(&self) {
        // A run restores a key that is deleted on one node while the others still have it.
        self.nodes.iter().for_each(|node| node.redis.send(&["SET", KEY, "expired", "XX"]));
        self.nodes.iter().for_each(|node| node.redis.send(&["DEL", KEY]));
    }

    /// What the job of that hour has logged.
    pub(super) fn log(&self, hour: u32) -> Vec<String> {
        let (log, prefix) = (self.dir.read("log"), format!("{hour} "));
        log.lines().filter_map(|line| line.strip_prefix(&prefix)).map(str::to_owned).collect()
    }
}
