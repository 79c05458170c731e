//! Networks that fall apart: a master and some others are cut off, and those on the other side choose a new one.
//!
//! The job runs on the smaller side. It has to be dead before the other side grants its lock again.
//! `REDLOCK_DEFAULTS=1 REDLOCK_TRIALS=10` tries ten cuts at random moments with every setting of Redis at its default.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::support::cluster::Cluster;
use crate::support::jobs::KEY;
use crate::support::network::{self, Network};
use crate::support::rng::Rng;
use crate::support::sentinels::{MASTER, Sentinel};
use crate::support::wait::{SOON, stays};
use crate::support::{Run, Running, Server, side_by_side, trials, wait_until};

/// Longer than a failover with the quicker settings.
const LONG: Duration = Duration::from_secs(150);

/// Whether everything has its default, or is quicker.
fn at_defaults() -> bool {
    std::env::var_os("REDLOCK_DEFAULTS").is_some()
}

fn lease() -> Duration {
    Duration::from_secs(if at_defaults() { 30 } else { 8 })
}

/// A job that ends only when it is killed.
const RUNS_ON: &str = "while :; do sleep 0.05; done";

/// A Redis that other hosts reach.
fn redis(options: &[&str]) -> Server {
    let reachable = ["--bind", "0.0.0.0", "--protected-mode", "no", "--port", "6379"];
    Server::start_with(&[&reachable, options].concat())
}

/// A run on this host. Its job fails if another one is running, and only KILL ends it.
fn run(ttl: Duration, options: &[&str], urls: &str, dir: &Path, job: &str) -> Running {
    let ttl = format!("{}s", ttl.as_secs());
    let alone =
        format!("trap '' TERM; exec 9>alone; flock -n 9 || {{ echo overlap; exit 1; }}; echo $$; {job}");
    let args = [&["--key", KEY, "--ttl", &ttl], options, &["--", "sh", "-c", &alone]].concat();
    Run::without_url(args).env("REDLOCK_RUN_URL", urls).in_dir(dir).spawn()
}

/// Cuts `hosts` off while the job of `holder` runs, with `waiter` on the other side.
fn cut_under(
    network: &Network,
    servers: &[Server],
    hosts: &[usize],
    holder: &mut Running,
    waiter: &mut Running,
    trial: u32,
) {
    let longest = if at_defaults() { 12_000 } else { 3000 };
    sleep(Duration::from_millis(Rng::new(1, trial.into()).number(0..longest)));
    let is_master = |server: &&Server| {
        server
            .redis
            .try_query::<String>(&["INFO", "replication"])
            .is_ok_and(|info| info.contains("role:master"))
    };
    let replicas: Vec<_> = servers.iter().filter(|server| !is_master(server)).collect();
    network.cut_off(hosts);
    let cut = Instant::now();
    // By default, Sentinels wait three minutes for a replica that is cut off, and repeat a split vote after six.
    let limit = if at_defaults() { 3 * LONG } else { LONG };
    wait_until("a replica takes over", limit, || {
        sleep(Duration::from_millis(200));
        replicas.iter().any(is_master)
    });
    let failover = cut.elapsed();
    wait_until("the other side runs the job", limit, || waiter.status().is_some());
    println!("trial {trial}: a new master after {failover:.0?}, the next job after {:.0?}", cut.elapsed());
    let outcome = waiter.finish();
    outcome.check(!outcome.stdout_text().contains("overlap"), "one job at a time");
    outcome.any_output().expect_status(0);
    holder.finish().any_output().expect_status(79);
}

/// A master on the first host, a replica on each other one, and a Sentinel beside each.
struct Watched {
    network: Network,
    servers: Vec<Server>,
    sentinels: Vec<Sentinel>,
}

impl Watched {
    fn start(hosts: usize) -> Self {
        let network = Network::new(hosts);
        let mut servers = vec![network.on(0, || redis(&[]))];
        let follows = ["--replicaof", &network.address(0), "6379"];
        servers.extend((1..hosts).map(|host| network.on(host, || redis(&follows))));
        let quicker = if at_defaults() {
            String::new()
        } else {
            format!(
                "sentinel down-after-milliseconds {MASTER} 3000\nsentinel failover-timeout {MASTER} 6000\n"
            )
        };
        let (master, majority) = (network.address(0), hosts / 2 + 1);
        let settings =
            format!("protected-mode no\nsentinel monitor {MASTER} {master} 6379 {majority}\n{quicker}");
        let start = |host: usize| {
            let address = network.address(host);
            network.on(host, || Sentinel::start(servers[0].dir(), (&address, 26379), &settings, None))
        };
        let sentinels: Vec<_> = (0..hosts).map(start).collect();
        wait_until("the Sentinels know everybody", Duration::from_secs(60), || {
            (0..hosts).all(|host| network.on(host, || sentinels[host].knows(hosts - 1, hosts)))
        });
        Self { network, servers, sentinels }
    }

    /// A run on one of the hosts.
    fn run(&self, host: usize, ttl: Duration, job: &str) -> Running {
        let urls: Vec<_> = (0..self.servers.len()).map(|host| self.network.address(host)).collect();
        let dir = self.servers[0].dir();
        self.network.on(host, || run(ttl, &["--sentinel", MASTER], &urls.join(" "), dir, job))
    }
}

/// Three masters and a replica of each, on hosts of their own.
fn start_cluster(network: &Network) -> Cluster {
    let patience = if at_defaults() { &[][..] } else { &["--cluster-node-timeout", "3000"] };
    let options = [&["--cluster-enabled", "yes"], patience].concat();
    let servers = (0..6).map(|host| network.on(host, || redis(&options))).collect();
    let address = |host: usize| [network.address(host), "6379".into(), "16379".into()];
    Cluster::join(servers, &(0..6).map(address).collect::<Vec<_>>())
}

#[test]
fn sentinels_choose_another_master_than_the_one_that_was_cut_off_with_the_job() {
    if !network::possible("sentinels_choose_another_master_than_the_one_that_was_cut_off_with_the_job") {
        return;
    }
    side_by_side(trials(1), |trial| {
        let watched = Watched::start(5);
        let mut holder = watched.run(0, lease(), RUNS_ON);
        holder.job();
        let mut waiter = watched.run(2, lease(), "true");
        wait_until("it waits", SOON, || watched.servers[0].redis.calls("blpop") > 0);
        cut_under(&watched.network, &watched.servers, &[0, 1], &mut holder, &mut waiter, trial);
    });
}

#[test]
fn a_cluster_replaces_a_master_that_was_cut_off_with_the_job() {
    if !network::possible("a_cluster_replaces_a_master_that_was_cut_off_with_the_job") {
        return;
    }
    side_by_side(trials(1), |trial| {
        let network = Network::new(6);
        let cluster = start_cluster(&network);
        let owner = cluster.master_of(KEY);
        let far = (owner + 1) % 3;
        let run = |host: usize, job| {
            network.on(host, || run(lease(), &[], &network.address(host), cluster.servers[0].dir(), job))
        };
        let mut holder = run(owner, RUNS_ON);
        holder.job();
        let mut waiter = run(far, "true");
        wait_until("it waits", SOON, || cluster.servers[owner].redis.calls("blpop") > 0);
        cut_under(&network, &cluster.servers, &[owner], &mut holder, &mut waiter, trial);
    });
}

/// No renewal counts until the others call the replica failed.
#[test]
fn a_job_outlives_a_replica_of_its_master() {
    if !network::possible("a_job_outlives_a_replica_of_its_master") {
        return;
    }
    // On a busy machine the others need a while to agree.
    let ttl = if at_defaults() { lease() } else { Duration::from_secs(16) };
    side_by_side(trials(1), |_| {
        let network = Network::new(6);
        let mut cluster = start_cluster(&network);
        let owner = cluster.master_of(KEY);
        let dir = cluster.servers[0].dir().to_owned();
        let mut holder = network.on(owner, || run(ttl, &[], &network.address(owner), &dir, RUNS_ON));
        holder.job();
        cluster.servers[owner + 3].kill();
        stays("the job goes on", ttl * 3 / 2, || holder.status().is_none());
    });
}

/// No renewal counts until the old master follows the new one.
#[test]
fn a_job_outlives_a_planned_failover_to_the_only_replica() {
    if !network::possible("a_job_outlives_a_planned_failover_to_the_only_replica") {
        return;
    }
    side_by_side(trials(1), |_| {
        let watched = Watched::start(2);
        let mut holder = watched.run(0, Duration::from_secs(30), RUNS_ON);
        holder.job();
        let ask = || watched.sentinels[0].redis.try_query::<String>(&["SENTINEL", "FAILOVER", MASTER]);
        wait_until("a Sentinel is willing", SOON, || watched.network.on(0, || ask().is_ok()));
        stays("the job goes on", Duration::from_secs(40), || holder.status().is_none());
    });
}
