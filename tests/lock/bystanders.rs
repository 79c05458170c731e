//! A call changes only what is its own.
//!
//! Puts the key `job` into each state, with durations as long as real ones. Then makes every call
//! that only reads, is refused or concerns another lock, and compares the value and expiry of all
//! keys before and after it.

mod calls;
mod states;

use nix::sys::signal::Signal::SIGSTOP;

use self::calls::{Call, NEIGHBOURS};
use self::states::{STATES, State, Step};
use crate::support::cluster::Cluster;
use crate::support::jobs::{SLEEPS, write_executable, zone_at_three};
use crate::support::run::path_with_the_program;
use crate::support::snapshot::Snapshot;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Running, Server, wait_until};

/// A host, and the servers that it uses.
struct Site<'a> {
    servers: &'a [Server],
    /// How many of the servers store each key.
    copies: usize,
    dir: JobDir,
    variables: [(&'static str, String); 4],
}

impl<'a> Site<'a> {
    fn new(servers: &'a [Server], copies: usize) -> Self {
        let dir = JobDir::new();
        let urls: Vec<_> = servers.iter().map(Server::tcp_url).collect();
        let variables = [
            ("PATH", format!("{}:{}", dir.path().display(), path_with_the_program())),
            ("TZ", zone_at_three()),
            ("REDLOCK_RUN_CONFIG", "/dev/null".into()),
            ("REDLOCK_RUN_URL", urls.join(" ")),
        ];
        let site = Self { servers, copies, dir, variables };
        site.install_crontab();
        site
    }

    /// Writes the file `jobs`, and a crontab(1) that prints it.
    fn install_crontab(&self) {
        let settings = self.variables.iter().map(|(name, value)| format!("{name}={value}\n"));
        let jobs = ["job"]
            .iter()
            .chain(&NEIGHBOURS)
            .map(|key| format!("0 3 * * * redlock-run --schedule '0 3 * * *' -k {key} -- true\n"));
        self.dir.script("jobs", &settings.chain(jobs).collect::<String>());
        let script = format!("#!/bin/sh\nexec cat {}/jobs\n", self.dir.path().display());
        write_executable(&self.dir.path().join("crontab"), &script, 0o755);
    }

    fn run<'b>(&self, words: impl IntoIterator<Item = &'b str>) -> Run {
        let run = Run::without_url(words).in_dir(self.dir.path());
        self.variables.iter().fold(run, |run, (name, value)| run.env(name, value))
    }

    /// Empties the servers, and puts `job` into `state`. Returns its holders, which are suspended
    /// so that no renewal can undo or explain a change.
    fn enter(&self, state: &State) -> Vec<Running> {
        self.servers.iter().for_each(|server| server.redis.send(&["FLUSHALL"]));
        let holders: Vec<_> = state.steps.iter().filter_map(|step| self.carry_out(step)).collect();
        for key in state.keys {
            wait_until(&format!("{}: {key} is stored", state.name), SOON, || {
                self.send_to_all(&format!("EXISTS {key}"), &redis::Value::Int(1)) == self.copies
            });
        }
        for holder in &holders {
            holder.signal(SIGSTOP);
            wait_until("the holder is suspended", SOON, || holder.wrapper().state() == 'T');
        }
        holders
    }

    fn carry_out(&self, step: &Step) -> Option<Running> {
        match step {
            Step::Call(line) => self.run(line.split(' ')).finish().any_output().expect_status(0),
            Step::Redis(line, reply) => assert_eq!(self.send_to_all(line, reply), self.copies),
            Step::Hold(options) => {
                // If the tests' group is orphaned, the kernel resumes all of its processes.
                let run = self.run(options.split(' ').chain(["-c", SLEEPS]));
                let mut holder = run.in_own_process_group().spawn();
                holder.job();
                return Some(holder);
            }
        }
        None
    }

    /// Returns how many servers have sent `reply`. In a cluster, all but one redirect the command.
    fn send_to_all(&self, line: &str, reply: &redis::Value) -> usize {
        let words: Vec<_> = line.split(' ').collect();
        let replies = self.servers.iter().map(|server| server.redis.try_query(&words).ok());
        replies.filter(|actual| actual.as_ref() == Some(reply)).count()
    }

    /// Makes `call`, and describes each change that it was not entitled to.
    fn violations_of(&self, call: &Call, state: &State) -> Vec<String> {
        let before = Snapshot::of(self.servers);
        let outcome = self.run(call.line.split(' ')).finish();
        let mut changes = before.changes_in(&Snapshot::of(self.servers));
        // A call that fails for another reason would prove nothing.
        let is_expected = outcome.code().is_some_and(|code| call.may_exit_with(code, state));
        outcome.check(is_expected, &format!("an exit code of its row, with {}", state.name));
        changes.retain(|change| !call.may_make(change));
        changes
            .iter()
            .map(|it| format!("{}: {:?} {} on server {}", call.line, it.effect, it.key, it.server))
            .collect()
    }

    fn assert_calls_change_only_their_own(&self) {
        let mut violations = Vec::new();
        for (state, neighbour) in STATES.iter().zip(NEIGHBOURS.into_iter().cycle()) {
            let _holders = self.enter(state);
            let calls = calls::in_state(state, neighbour);
            // The state is spoiled after the first violation.
            let mut found = calls.iter().flat_map(|call| self.violations_of(call, state));
            violations.extend(found.next().map(|found| format!("{}: {found}", state.name)));
        }
        assert!(violations.is_empty(), "{}", violations.join("\n"));
    }
}

#[test]
fn a_call_changes_only_its_own_keys_on_one_server() {
    Site::new(&[Server::start_on_port(&[])], 1).assert_calls_change_only_their_own();
}

#[test]
fn a_call_changes_only_its_own_keys_on_three_servers() {
    let servers = [(); 3].map(|()| Server::start_on_port(&[]));
    Site::new(&servers, 3).assert_calls_change_only_their_own();
}

#[test]
fn a_call_changes_only_its_own_keys_in_a_cluster() {
    // A stall must not make the masters give each other up.
    let cluster = Cluster::start_with(0, &["--cluster-node-timeout", "600000"]);
    Site::new(&cluster.servers, 1).assert_calls_change_only_their_own();
}

#[test]
fn every_subcommand_has_a_call() {
    let calls: Vec<_> =
        STATES.iter().flat_map(|state| calls::in_state(state, NEIGHBOURS[0])).collect();
    for subcommand in redlock_run::cli::full_clap_command().get_subcommands() {
        let name = subcommand.get_name();
        let has_call = calls.iter().any(|call| call.line.split(' ').next() == Some(name));
        assert!(has_call, "add a call of {name} to tests/lock/bystanders/calls.rs");
    }
}
