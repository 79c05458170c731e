//! With the servers' default timeouts, a job survives the death of its master only if the user has
//! followed `check` or the manual. These tests take that advice from its text.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::healthy_job::HealthyJob;
use super::partitions::{SentinelNetwork, Timeouts, start_cluster_with};
use crate::support::jobs::{KEY, SLEEPS};
use crate::support::network::{self, Network};
use crate::support::sentinels::{MASTER, Sentinel, SentinelGroup, at};
use crate::support::wait::{SOON, wait_for};
use crate::support::{Run, Server, stalls};

const WARNING: &str = "can terminate all jobs without --ttl";
const ONE_REPLICA: &str = "only one replica can be promoted";

struct ConfigFile(PathBuf);

impl ConfigFile {
    fn new(dir: &Path, urls: &str, more: &str) -> Self {
        let file = dir.join("redlock-run.conf");
        fs::write(&file, format!("REDLOCK_RUN_URL={urls}\n{more}\n")).expect("a file");
        Self(file)
    }

    fn for_sentinels(dir: &Path, urls: &str) -> Self {
        Self::new(dir, urls, &format!("REDLOCK_RUN_SENTINEL={MASTER}"))
    }

    fn call(&self, args: &[&str]) -> Run {
        Run::without_url(args).env("REDLOCK_RUN_CONFIG", &self.0)
    }
}

#[derive(Clone, Copy)]
enum Remedy {
    LongerLease,
    EarlierFailover,
}

impl Remedy {
    /// Does what `check` advises, and asserts that the warning is then gone.
    fn apply(self, file: &ConfigFile, sentinels: &[Sentinel]) {
        // Unlike `check`, a run waits until the new replicas confirm writes.
        file.call(&["-q", "-k", KEY, "true"]).finish().any_output().expect_status(0);
        let before = file.call(&["check"]).finish();
        let findings = before.stdout_text();
        before.stdout_contains(WARNING).expect_status(1);
        match self {
            Self::LongerLease => {
                let text = fs::read_to_string(&file.0).expect("the file");
                fs::write(&file.0, text + behind(&findings, "on each host: ")).expect("the file");
            }
            Self::EarlierFailover => {
                let words: Vec<_> = behind(&findings, "on each Sentinel: ").split(' ').collect();
                for sentinel in sentinels {
                    sentinel.redis.send(&words);
                }
            }
        }
        assert_no_warning(file.call(&["check"]));
    }
}

#[track_caller]
fn assert_no_warning(check: Run) {
    let outcome = check.finish();
    let findings = outcome.stdout_text();
    outcome
        .check(findings.contains("a lock was taken") && !findings.contains(WARNING), "no warning");
}

fn set_down_after(watched: &SentinelGroup, millis: &str) {
    for sentinel in &watched.sentinels {
        sentinel.redis.send(&["SENTINEL", "SET", MASTER, "down-after-milliseconds", millis]);
    }
}

/// The rest of the line behind `mark`.
#[track_caller]
fn behind<'a>(text: &'a str, mark: &str) -> &'a str {
    text.split_once(mark).and_then(|(_, rest)| rest.lines().next()).expect(mark)
}

#[derive(Clone, Copy)]
enum Death {
    Killed,
    PacketsDropped,
}

impl Death {
    /// Lets the master on the host `victim` die. Asserts that `job` outlives the lease that it had
    /// then. Returns `None` after a split vote, which Sentinel repeats only after six minutes.
    fn assert_survived_by(
        self,
        mut job: HealthyJob,
        network: &Network,
        servers: &mut [Server],
        victim: usize,
    ) -> Option<()> {
        let lease = Duration::from_millis(servers[victim].redis.pttl(KEY).unsigned_abs());
        let is_replica = |server: &Server| {
            server.redis.query::<String>(&["INFO", "replication"]).contains("role:slave")
        };
        let replicas: Vec<_> = (0..servers.len()).filter(|at| is_replica(&servers[*at])).collect();
        match self {
            Self::Killed => servers[victim].kill(),
            Self::PacketsDropped => network.cut_off(&[victim]),
        }
        let died = Instant::now();
        let promoted = std::iter::repeat_with(|| sleep(Duration::from_millis(200)))
            .take_while(|()| died.elapsed() < lease)
            .find_map(|()| replicas.iter().find(|at| !is_replica(&servers[**at])))?;
        println!("a new master after {:.0?}", died.elapsed());
        job.run.keeps_running(lease.saturating_sub(died.elapsed()));
        job.assert_survives(&servers[*promoted]);
        Some(())
    }
}

#[test]
fn check_warns_of_the_default_lease_until_either_hint_is_followed() {
    let watched = SentinelGroup::start(2, None, None);
    set_down_after(&watched, "30000");
    let file = || ConfigFile::for_sentinels(watched.servers[0].dir(), &watched.urls());
    Remedy::LongerLease.apply(&file(), &watched.sentinels);

    // A line in the file would have no effect in these two cases.
    let by_variable = || at(&watched.urls(), &["check"]);
    for check in [by_variable(), file().call(&["check"]).env("REDLOCK_RUN_TTL", "49s")] {
        let findings = check.finish().stdout_text();
        assert_eq!(behind(&findings, "for all jobs: "), "REDLOCK_RUN_TTL=75s");
        assert!(!findings.contains(ONE_REPLICA), "{findings}");
    }
    assert_no_warning(by_variable().env("REDLOCK_RUN_TTL", "50s"));

    Remedy::EarlierFailover.apply(&file(), &watched.sentinels);
}

#[test]
fn check_needs_a_longer_lease_if_only_one_replica_can_be_promoted() {
    let watched = SentinelGroup::start_with(&[&[], &["--replica-priority", "0"]], None, None);
    set_down_after(&watched, "10000");
    let check = |lease| at(&watched.urls(), &["check"]).env("REDLOCK_RUN_TTL", lease);
    at(&watched.urls(), &["-q", "-k", KEY, "true"]).finish().any_output().expect_status(0);
    let findings = wait_for("the Sentinels have read the priority", SOON, || {
        Some(check("30s").finish().stdout_text()).filter(|text| text.contains(ONE_REPLICA))
    });
    assert_eq!(behind(&findings, "for all jobs: "), "REDLOCK_RUN_TTL=55s");
    assert!(!findings.contains("SENTINEL SET"), "no lower setting would help: {findings}");
    check("49s").finish().stdout_contains("down-after-milliseconds 9000").expect_status(1);
    assert_no_warning(check("50s"));
}

#[test]
fn the_manual_the_man_page_and_the_template_advise_the_lease_of_check() {
    let manual = include_str!("../../docs/redis/high-availability.md");
    let template = include_str!("../../packaging/redlock-run.conf");
    let watched = SentinelGroup::start(0, None, None);
    let advice = |down_after| {
        set_down_after(&watched, down_after);
        let findings = at(&watched.urls(), &["check"]).finish().stdout_text();
        let line = behind(&findings, "for all jobs: ").to_owned();
        let row = behind(manual, &format!("| Sentinel, `down-after-milliseconds {down_after}`"));
        assert!(row.contains(&line), "{row}");
        line
    };
    advice("60000");
    let line = advice("30000");
    assert!(template.contains(&line), "{line}");
    let by_default = format!("({} by default)", behind(&line, "="));
    assert!(include_str!("../../src/subcommands/man/redis.txt").contains(&by_default));
}

/// The old master is then the only replica, so nothing is confirmed until it has been demoted and has
/// synced. A job with the default lease shows that the trial has hit that case.
#[test]
#[ignore = "make test-slow"]
fn slow_with_one_replica_the_advised_lease_survives_a_master_that_returns_after_the_promotion() {
    stalls::until_conclusive(|| {
        let mut watched = SentinelGroup::start(1, None, None);
        set_down_after(&watched, "10000");
        watched.servers[1].redis.send(&["CONFIG", "SET", "repl-diskless-sync-delay", "5"]);
        let file = ConfigFile::for_sentinels(watched.servers[0].dir(), &watched.urls());
        let mut default_lease = file.call(&["-k", "other", "-c", SLEEPS]).spawn();
        default_lease.job();
        file.call(&["check"]).finish().stdout_contains(ONE_REPLICA).expect_status(1);
        Remedy::LongerLease.apply(&file, &watched.sentinels);
        let call = |args: &[&str]| file.call(args);
        let mut job = HealthyJob::start(&call, &watched.servers[0], &[]);

        let lease = Duration::from_millis(watched.servers[0].redis.pttl(KEY).unsigned_abs());
        watched.servers[0].kill();
        let died = Instant::now();
        // A split vote takes longer than the advice allows for.
        std::iter::repeat_with(|| sleep(Duration::from_millis(100)))
            .take_while(|()| died.elapsed() < Duration::from_secs(15))
            .find(|()| watched.master() == Some(1))?;
        sleep(Duration::from_secs(1));
        watched.servers[0].start_again();
        job.run.keeps_running(lease.saturating_sub(died.elapsed()));
        job.assert_survives(&watched.servers[1]);
        default_lease.status()?;
        default_lease.finish().any_output().expect_status(79);
        Some(())
    });
}

/// The first three hosts have a server each, and the other three a Sentinel.
fn assert_survives_with_sentinel(remedy: Remedy, death: Death) {
    if !network::possible() {
        return;
    }
    stalls::until_conclusive(|| {
        let SentinelNetwork { network, mut servers, sentinels, .. } =
            SentinelNetwork::start_with_timeouts(&[&[], &[]], 3..6, Timeouts::Default);
        let urls = [3, 4, 5].map(|host| network.address(host)).join(" ");
        let file = ConfigFile::for_sentinels(servers[0].dir(), &urls);
        network.on(5, || {
            remedy.apply(&file, &sentinels);
            let call = |args: &[&str]| file.call(args);
            let job = HealthyJob::start(&call, &servers[0], &[]);
            death.assert_survived_by(job, &network, &mut servers, 0)
        })
    });
}

fn assert_survives_in_cluster(death: Death) {
    if !network::possible() {
        return;
    }
    let manual = include_str!("../../docs/redis/high-availability.md");
    let line = behind(manual, "| Redis Cluster, `cluster-node-timeout 15000`").split('`').nth(1);
    let network = Network::new(7);
    let mut cluster = start_cluster_with(&network, Timeouts::Default);
    let owner = cluster.initial_master_of(KEY);
    let urls = [owner, 3, 4].map(|host| network.address(host)).join(" ");
    let file = ConfigFile::new(cluster.servers[0].dir(), &urls, line.expect("a line for the file"));
    network.on(6, || {
        let call = |args: &[&str]| file.call(args);
        let job = HealthyJob::start(&call, &cluster.servers[0], &[]);
        // The default lease often survives too, so survival does not show that the line has effect.
        let lease_ms: i64 = cluster.servers[owner].redis.query(&["PTTL", KEY]);
        assert!(lease_ms > 30_000, "the lease is only {lease_ms} ms");
        death.assert_survived_by(job, &network, &mut cluster.servers, owner).expect("a failover");
    });
}

#[test]
#[ignore = "make test-slow"]
fn slow_the_advised_lease_survives_a_killed_master() {
    assert_survives_with_sentinel(Remedy::LongerLease, Death::Killed);
}

#[test]
#[ignore = "make test-slow"]
fn slow_the_advised_lease_survives_a_master_that_drops_packets() {
    assert_survives_with_sentinel(Remedy::LongerLease, Death::PacketsDropped);
}

#[test]
#[ignore = "make test-slow"]
fn slow_the_advised_sentinel_setting_lets_a_job_survive_a_killed_master() {
    assert_survives_with_sentinel(Remedy::EarlierFailover, Death::Killed);
}

#[test]
#[ignore = "make test-slow"]
fn slow_the_advised_sentinel_setting_lets_a_job_survive_a_master_that_drops_packets() {
    assert_survives_with_sentinel(Remedy::EarlierFailover, Death::PacketsDropped);
}

#[test]
#[ignore = "make test-slow"]
fn slow_the_lease_for_a_cluster_survives_a_killed_master() {
    assert_survives_in_cluster(Death::Killed);
}

#[test]
#[ignore = "make test-slow"]
fn slow_the_lease_for_a_cluster_survives_a_master_that_drops_packets() {
    assert_survives_in_cluster(Death::PacketsDropped);
}
