//! Real losses of data under daemons, scheduled jobs and steps that need some time to exit.

use std::time::Instant;

use crate::lock::waiters::QUEUE;
use crate::support::jobs::{KEY, zone_at_three};
use crate::support::wait::SOON;
use crate::support::{
    JobDir, Mode, Proxy, Run, Running, Server, in_parallel, stalls, trials, wait_until,
};

/// Needs 3 s to exit. The kernel tells whether two jobs live at once, because each keeps a file
/// locked until it exits.
const SLOW_TO_EXIT: &str = "exec 9>>alive; flock -n 9 || echo $$ >>overlaps
trap 'sleep 3 9>&-; exit' TERM; echo $$ >>started; while :; do sleep 0.05 9>&-; done 2>/dev/null";

struct Hosts {
    dir: JobDir,
    url: String,
    /// The shell command of each host. `$0` is the job.
    script: &'static str,
    zone: String,
}

impl Hosts {
    fn new(url: &str, script: &'static str) -> Self {
        let dir = JobDir::new();
        dir.script("started", "");
        dir.script("overlaps", "");
        Self { dir, url: url.to_owned(), script, zone: zone_at_three() }
    }

    fn spawn(&self) -> Running {
        let host =
            Run::of("sh", ["-c", self.script, SLOW_TO_EXIT]).env("REDLOCK_RUN_URL", &self.url);
        host.env("TZ", &self.zone).in_dir(self.dir.path()).spawn()
    }

    fn count(&self, file: &str) -> usize {
        self.dir.read(file).lines().count()
    }

    /// Starts a job and a host that waits for it, calls `lose`, and expects the second job only
    /// after the first.
    fn take_turns(&self, waits: impl Fn() -> bool, lose: impl FnOnce()) {
        let mut first = self.spawn();
        wait_until("the job runs", SOON, || self.count("started") == 1);
        let _second = self.spawn();
        wait_until("the other host waits", SOON, waits);
        lose();
        first.finish().any_output().stderr_contains("lost lock").expect_status(79);
        let ended = Instant::now();
        wait_until("the other host runs the job", SOON, || self.count("started") == 2);
        assert_eq!(self.count("overlaps"), 0);
        stalls::assert_within("the start after the release", ended, super::PROMPTLY);
    }
}

const NIGHTLY: &str = r#"exec redlock-run --schedule '0 3 * * *' --wait 1m -k job -c "$0""#;
const DAEMON: &str = r#"exec redlock-run --standby -k job -c "$0""#;
const PIPELINE: &str = r#"token=$(redlock-run acquire --keep-alive --ttl 1h --wait 1m job) || exit
redlock-run --token "$token" -k job -c "$0"; status=$?
redlock-run release --token "$token" job; exit $status"#;

#[test]
fn a_waiting_pipeline_does_not_overlap_with_a_step_when_redis_restarts_empty() {
    in_parallel(trials(2), |_| {
        let mut server = Server::start();
        let redis = server.redis.clone();
        Hosts::new(&server.url(), PIPELINE).take_turns(
            || redis.calls("blpop") > 0,
            || {
                server.kill();
                server.start_again();
            },
        );
    });
}

#[test]
fn supervised_daemons_do_not_overlap_in_an_empty_restart_if_the_standbys_have_seen_the_leader() {
    let mut server = Server::start();
    let hosts = Hosts::new(&server.url(), DAEMON);
    let (mut runs, restarts) = ([(); 3].map(|()| hosts.spawn()), trials(2) as usize);
    for restart in 0..=restarts {
        wait_until("a new daemon leads and two hosts wait", 2 * SOON, || {
            for run in &mut runs {
                if run.status().is_some() {
                    *run = hosts.spawn();
                }
            }
            hosts.count("started") > restart && server.waiters() == 2
        });
        // A waiter that has not seen the leader yet is a limit that docs/design/guarantees.md
        // lists. Each attempt renews its entry.
        let entries = || server.redis.query::<Vec<String>>(&["ZRANGE", QUEUE, "0", "-1"]);
        let before = entries();
        wait_until("both have seen the leader", SOON, || {
            entries().iter().filter(|entry| !before.contains(entry)).count() == 2
                && server.waiters() == 2
        });
        if restart < restarts {
            server.kill();
            server.start_again();
        }
    }
    assert_eq!(hosts.count("overlaps"), 0, "overlaps in {restarts} restarts");
}

#[test]
fn a_scheduled_job_does_not_overlap_when_redis_returns_with_an_old_snapshot() {
    let mut server = Server::start();
    Run::on(&server, ["-k", KEY, "true"]).finish().expect_status(0);
    server.redis.send(&["SAVE"]);
    let (redis, fence) = (server.redis.clone(), server.redis.get("job:fence"));
    Hosts::new(&server.url(), NIGHTLY).take_turns(
        || redis.calls("blpop") > 0,
        || {
            server.kill();
            server.start_again();
        },
    );
    let runs = redis.get("job:runs").expect("records");
    assert!(runs.contains(&fence.expect("a fencing token")), "the snapshot was not loaded: {runs}");
}

/// As with a managed service, the clients know one address and no replica.
#[test]
fn a_scheduled_job_does_not_overlap_after_a_failover_that_has_lost_the_grant() {
    let (mut master, replica) =
        (Server::start_on_port(&crate::support::server::SYNCS_AT_ONCE), Server::start());
    let link = Proxy::on_port(&master);
    replica.redis.send(&["REPLICAOF", "127.0.0.1", link.url().rsplit(':').next().expect("a port")]);
    Run::on(&master, ["-k", KEY, "true"]).finish().expect_status(0);
    wait_until("the replica is in sync", SOON, || replica.redis.exists("job:last"));
    link.set(Mode::BlackHole);
    let address = replica.dir().join("service.sock");
    std::os::unix::fs::symlink(master.socket(), &address).expect("a link");
    let redis = master.redis.clone();
    Hosts::new(&address.to_string_lossy(), NIGHTLY).take_turns(
        || redis.calls("blpop") > 0,
        || {
            assert!(!replica.redis.exists(KEY));
            replica.redis.send(&["REPLICAOF", "NO", "ONE"]);
            std::fs::remove_file(&address).expect("the link");
            std::os::unix::fs::symlink(replica.socket(), &address).expect("a link");
            master.kill();
        },
    );
}
