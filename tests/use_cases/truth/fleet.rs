//! The servers and the directory of one history.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use crate::support::jobs::KEY;
use crate::support::past::pass;
use crate::support::{JobDir, Run, Server};

pub(super) struct Fleet {
    pub(super) dir: JobDir,
    pub(super) nodes: Vec<Server>,
}

impl Fleet {
    pub(super) fn new(nodes: usize) -> Self {
        let fleet = Self { dir: JobDir::new(), nodes: (0..nodes).map(|_| Server::start()).collect() };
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
        let urls = (0..self.nodes.len()).map(|node| format!("unix://{}", self.link(node).display()));
        let run = Run::without_url(args).env("REDLOCK_RUN_URL", urls.collect::<Vec<_>>().join(" "));
        run.in_dir(self.dir.path())
    }

    /// The exit status and the output of `status`.
    pub(super) fn status(&self, args: &[&str]) -> (i32, String) {
        // Not `finish`, which searches /proc for leftovers: that would be most of the test's work.
        let output = self.run(&[&["status"], args].concat()).into_command().output().expect("the program");
        assert!(output.stderr.is_empty(), "{output:?}");
        (output.status.code().expect("a status"), String::from_utf8_lossy(&output.stdout).into_owned())
    }

    pub(super) fn pass(&self, minutes: i64) {
        self.nodes.iter().for_each(|node| pass(node, KEY, minutes));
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
