//! Network partitions: the master is cut off with a minority of the hosts, and the majority elects
//! a new one.
//!
//! The job runs on the minority side. It must be dead before the majority grants its lock again.
//!
//! `REDLOCK_DEFAULTS=1 REDLOCK_TRIALS=10` runs ten partitions at random times with Redis's default
//! settings.

use std::ops::Range;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::support::cluster::Cluster;
use crate::support::jobs::KEY;
use crate::support::network::{self, Network};
use crate::support::rng::Rng;
use crate::support::sentinels::{MASTER, Sentinel};
use crate::support::server::{SYNCS_AT_ONCE, has};
use crate::support::wait::{SOON, stays};
use crate::support::{Run, Running, Server, in_parallel, trials, wait_until};

/// Longer than a failover takes with the shortened timeouts.
const FAILOVER_LIMIT: Duration = Duration::from_secs(150);

/// Whether to use the default timeouts and lease instead of shortened ones.
fn uses_defaults() -> bool {
    std::env::var_os("REDLOCK_DEFAULTS").is_some()
}

/// The timeouts of Sentinel or of a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Timeouts {
    Default,
    Shortened,
}

impl Timeouts {
    fn from_environment() -> Self {
        if uses_defaults() { Self::Default } else { Self::Shortened }
    }
}

fn lease() -> Duration {
    Duration::from_secs(if uses_defaults() { 30 } else { 8 })
}

/// A job that ends only when it is killed.
pub(super) const RUNS_FOREVER: &str = "while :; do sleep 0.05; done";

/// Starts a Redis that the other hosts of the test network can reach. Its user `blind` may not ask
/// which replicas have confirmed.
pub(super) fn redis(options: &[&str]) -> Server {
    let reachable = ["--bind", "0.0.0.0", "--protected-mode", "no", "--port", "6379"];
    let blind = ["--user", "blind", "on", ">pw", "~*", "+@all", "-info"];
    Server::start_with(&[&reachable[..], &blind, options].concat())
}

/// Starts a run on the current host. Its job ignores TERM, and fails if another job is running.
pub(super) fn run(ttl: Duration, options: &[&str], urls: &str, dir: &Path, job: &str) -> Running {
    let ttl = format!("{}s", ttl.as_secs());
    let script = format!(
        "trap '' TERM; exec 9>alone; flock -n 9 || {{ echo overlap; exit 1; }}; echo $$; {job}"
    );
    let args = [&["--key", KEY, "--ttl", &ttl], options, &["--", "sh", "-c", &script]].concat();
    Run::without_url(args).env("REDLOCK_RUN_URL", urls).in_dir(dir).spawn()
}

/// Cuts `hosts` off while the job of `holder` runs. Asserts that `waiter`, on the other side, takes
/// over without overlap. The file `cut` tells the job that the partition has begun.
pub(super) fn assert_takeover(
    network: &Network,
    servers: &[Server],
    hosts: &[usize],
    holder: &mut Running,
    waiter: &mut Running,
    trial: u32,
) {
    let max_delay_ms = if uses_defaults() { 12_000 } else { 3000 };
    sleep(Duration::from_millis(Rng::new(1, trial.into()).number(0..max_delay_ms)));
    let is_master = |server: &&Server| {
        server
            .redis
            .try_query::<String>(&["INFO", "replication"])
            .is_ok_and(|info| info.contains("role:master"))
    };
    let replicas: Vec<_> = servers.iter().filter(|server| !is_master(server)).collect();
    network.cut_off(hosts);
    std::fs::write(servers[0].dir().join("cut"), "").expect("a file for the job");
    let cut = Instant::now();
    // By default, Sentinels wait three minutes for a replica that is cut off, and repeat a split
    // vote after six.
    let limit = if uses_defaults() { 3 * FAILOVER_LIMIT } else { FAILOVER_LIMIT };
    wait_until("a replica takes over", limit, || {
        sleep(Duration::from_millis(200));
        replicas.iter().any(is_master)
    });
    let failover = cut.elapsed();
    wait_until("the other side runs the job", limit, || waiter.status().is_some());
    println!(
        "trial {trial}: a new master after {failover:.0?}, the next job after {:.0?}",
        cut.elapsed()
    );
    let outcome = waiter.finish();
    outcome.check(!outcome.stdout_text().contains("overlap"), "one job at a time");
    outcome.any_output().expect_status(0);
    holder.finish().any_output().expect_status(79);
}

/// A master on the first host, replicas on the next ones, and Sentinels.
pub(super) struct SentinelNetwork {
    pub(super) network: Network,
    pub(super) servers: Vec<Server>,
    pub(super) sentinels: Vec<Sentinel>,
    /// The hosts of the Sentinels.
    watchers: Range<usize>,
}

impl SentinelNetwork {
    /// A server and a Sentinel on each host.
    fn start(hosts: usize) -> Self {
        Self::start_with(&vec![&[][..]; hosts - 1], 0..hosts)
    }

    /// `replicas` has the options of each.
    pub(super) fn start_with(replicas: &[&[&str]], watchers: Range<usize>) -> Self {
        Self::start_with_timeouts(replicas, watchers, Timeouts::from_environment())
    }

    pub(super) fn start_with_timeouts(
        replicas: &[&[&str]],
        watchers: Range<usize>,
        timeouts: Timeouts,
    ) -> Self {
        let network = Network::new(watchers.end);
        let mut servers = vec![network.on(0, || redis(&SYNCS_AT_ONCE))];
        let replica_of = ["--replicaof", &network.address(0), "6379"];
        for (options, host) in replicas.iter().zip(1..) {
            servers.push(network.on(host, || redis(&[&replica_of, *options].concat())));
        }
        // A Sentinel looks for new replicas only every ten seconds.
        wait_until("the master knows its replicas", SOON, || {
            let info: String = servers[0].redis.query(&["INFO", "replication"]);
            info.contains(&format!("connected_slaves:{}", replicas.len()))
        });
        let timeouts = if timeouts == Timeouts::Default {
            String::new()
        } else {
            format!(
                "sentinel down-after-milliseconds {MASTER} 3000\nsentinel failover-timeout {MASTER} 6000\n"
            )
        };
        let (master, majority) = (network.address(0), watchers.len() / 2 + 1);
        let settings = format!(
            "protected-mode no\nsentinel monitor {MASTER} {master} 6379 {majority}\n{timeouts}"
        );
        let start = |host: usize| {
            let address = network.address(host);
            network
                .on(host, || Sentinel::start(servers[0].dir(), (&address, 26379), &settings, None))
        };
        let sentinels: Vec<_> = watchers.clone().map(start).collect();
        wait_until(
            "each Sentinel knows all replicas and Sentinels",
            Duration::from_secs(60),
            || {
                let knows = |(one, host): (&Sentinel, _)| {
                    network.on(host, || one.knows(replicas.len(), watchers.len()))
                };
                sentinels.iter().zip(watchers.clone()).all(knows)
            },
        );
        Self { network, servers, sentinels, watchers }
    }

    /// A run on one of the hosts.
    pub(super) fn run(&self, host: usize, ttl: Duration, job: &str) -> Running {
        self.run_as("", host, self.watchers.clone(), ttl, job)
    }

    /// A run with this `login`, which names only the Sentinels on the hosts `named`.
    fn run_as(
        &self,
        login: &str,
        host: usize,
        named: Range<usize>,
        ttl: Duration,
        job: &str,
    ) -> Running {
        let urls: Vec<_> = named.map(|host| self.network.address(host)).collect();
        let options = ["--sentinel", &format!("redis://{login}{MASTER}"), "-w", "10m"];
        self.network.on(host, || run(ttl, &options, &urls.join(" "), self.servers[0].dir(), job))
    }

    /// Cuts `hosts` off while a job runs on the first host, and another waits on the last.
    pub(super) fn assert_takeover(&self, mut holder: Running, hosts: &[usize], trial: u32) {
        holder.job();
        let mut waiter = self.run(self.watchers.end - 1, lease(), "true");
        wait_until("the run waits for the lock", SOON, || self.servers[0].redis.calls("blpop") > 0);
        assert_takeover(&self.network, &self.servers, hosts, &mut holder, &mut waiter, trial);
    }
}

/// Every second trial is made without the right to `INFO`.
fn login(trial: u32) -> &'static str {
    if trial % 2 == 1 { "blind:pw@" } else { "" }
}

/// Three masters and a replica of each, on hosts of their own.
pub(super) fn start_cluster(network: &Network) -> Cluster {
    start_cluster_with(network, Timeouts::from_environment())
}

pub(super) fn start_cluster_with(network: &Network, timeouts: Timeouts) -> Cluster {
    let node_timeout =
        if timeouts == Timeouts::Default { &[][..] } else { &["--cluster-node-timeout", "3000"] };
    let options = [&["--cluster-enabled", "yes"], node_timeout].concat();
    let start = |host| redis(&[&options[..], if host < 3 { &SYNCS_AT_ONCE } else { &[] }].concat());
    let servers = (0..6).map(|host| network.on(host, || start(host))).collect();
    let address = |host: usize| [network.address(host), "6379".into(), "16379".into()];
    Cluster::join(servers, &(0..6).map(address).collect::<Vec<_>>())
}

#[test]
fn jobs_do_not_overlap_when_sentinels_replace_a_partitioned_master() {
    if !network::possible() {
        return;
    }
    in_parallel(trials(1), |trial| {
        let setup = SentinelNetwork::start(5);
        setup.assert_takeover(setup.run(0, lease(), RUNS_FOREVER), &[0, 1], trial);
    });
}

/// That Sentinel still reaches the master, and takes both replicas for dead.
#[test]
fn jobs_do_not_overlap_when_the_only_named_sentinel_is_cut_off_too() {
    if !network::possible() {
        return;
    }
    in_parallel(trials(1), |trial| {
        let setup = SentinelNetwork::start(3);
        // The lease must outlast the five seconds after which a replica counts as silent.
        let ttl = lease().max(Duration::from_secs(16));
        setup.assert_takeover(setup.run_as(login(trial), 0, 0..1, ttl, RUNS_FOREVER), &[0], trial);
    });
}

#[test]
fn jobs_do_not_overlap_when_a_replica_with_priority_0_is_cut_off_too() {
    if !network::possible() {
        return;
    }
    in_parallel(trials(2), |trial| {
        let setup = SentinelNetwork::start_with(&[&["--replica-priority", "0"], &[]], 2..5);
        let ttl = lease().max(Duration::from_secs(16));
        setup.assert_takeover(
            setup.run_as(login(trial), 0, 2..5, ttl, RUNS_FOREVER),
            &[0, 1],
            trial,
        );
    });
}

#[test]
fn jobs_do_not_overlap_when_an_unannounced_replica_takes_over() {
    if !network::possible() || !has("hide a replica") {
        return;
    }
    in_parallel(trials(1), |trial| {
        let setup = SentinelNetwork::start_with(&[&["--replica-announced", "no"]], 1..4);
        wait_until("the Sentinels hide the replica", SOON, || {
            setup.network.on(1, || setup.sentinels.iter().all(|one| one.replicas().is_empty()))
        });
        let ttl = lease().max(Duration::from_secs(16));
        setup.assert_takeover(setup.run_as(login(trial), 0, 1..4, ttl, RUNS_FOREVER), &[0], trial);
    });
}

/// The link of the replica that can take over is broken, and its copy of the lock expires.
#[test]
fn jobs_do_not_overlap_when_only_a_replica_without_failover_follows() {
    if !network::possible() {
        return;
    }
    in_parallel(trials(2), |trial| {
        let network = Network::new(6);
        let cluster = start_cluster(&network);
        let owner = cluster.initial_master_of(KEY);
        let other = (owner + 1) % 3;
        let (master, backup) = (&cluster.servers[owner].redis, &cluster.servers[other + 3].redis);
        cluster.send_to_all("CONFIG SET cluster-migration-barrier 9");
        backup.send(&["CONFIG", "SET", "cluster-replica-no-failover", "yes"]);
        backup.send(&["CONFIG", "SET", "masteruser", "blind"]);
        backup.send(&["CONFIG", "SET", "masterauth", "pw"]);
        backup.send(&["CLUSTER", "REPLICATE", &master.query::<String>(&["CLUSTER", "MYID"])]);
        wait_until("both replicas follow", SOON, || {
            master.query::<String>(&["CLUSTER", "NODES"]).contains("nofailover")
                && master.query::<String>(&["INFO", "replication"]).matches("state=online").count()
                    == 2
        });
        let run = |host: usize, job| {
            let url = format!("redis://{}{}", login(trial), network.address(host));
            network.on(host, || run(lease(), &["-w", "10m"], &url, cluster.servers[0].dir(), job))
        };
        let mut holder = run(owner, RUNS_FOREVER);
        holder.job();
        master.send(&["ACL", "SETUSER", "default", "-psync", "-sync"]);
        master.send(&["CLIENT", "KILL", "TYPE", "replica", "USER", "default"]);
        let mut waiter = run(other, "true");
        sleep(lease() / 2);
        assert_takeover(
            &network,
            &cluster.servers,
            &[owner, other + 3],
            &mut holder,
            &mut waiter,
            trial,
        );
    });
}

#[test]
fn jobs_do_not_overlap_when_a_cluster_replaces_a_partitioned_master() {
    if !network::possible() {
        return;
    }
    in_parallel(trials(1), |trial| {
        let network = Network::new(6);
        let cluster = start_cluster(&network);
        let owner = cluster.initial_master_of(KEY);
        let other_master = (owner + 1) % 3;
        let run = |host: usize, job| {
            network.on(host, || {
                run(lease(), &[], &network.address(host), cluster.servers[0].dir(), job)
            })
        };
        let mut holder = run(owner, RUNS_FOREVER);
        holder.job();
        let mut waiter = run(other_master, "true");
        wait_until("the run waits for the lock", SOON, || {
            cluster.servers[owner].redis.calls("blpop") > 0
        });
        assert_takeover(&network, &cluster.servers, &[owner], &mut holder, &mut waiter, trial);
    });
}

/// Renewals do not count until the old master replicates from the new one.
#[test]
fn a_job_survives_a_planned_failover_to_the_only_replica() {
    if !network::possible() {
        return;
    }
    in_parallel(trials(1), |_| {
        let setup = SentinelNetwork::start(2);
        let mut holder = setup.run(0, Duration::from_secs(30), RUNS_FOREVER);
        holder.job();
        let request_failover =
            || setup.sentinels[0].redis.try_query::<String>(&["SENTINEL", "FAILOVER", MASTER]);
        wait_until("the Sentinel accepts the failover", SOON, || {
            setup.network.on(0, || request_failover().is_ok())
        });
        stays("the job keeps running", Duration::from_secs(40), || holder.status().is_none());
    });
}

#[test]
fn check_warns_of_an_unencrypted_master_on_another_host() {
    if !network::possible() {
        return;
    }
    let setup = SentinelNetwork::start(2);
    // Unlike `check`, a run waits until the new replica confirms writes.
    setup.run(1, lease(), "true").finish().any_output().expect_status(0);
    let line = ["check", "--sentinel", MASTER, "--url", &setup.network.address(1)];
    let mut check = setup.network.on(1, || Run::without_url(line).spawn());
    check.finish().stdout_contains("are sent unencrypted").expect_status(1);
}
