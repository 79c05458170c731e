//! `pause` from 20 ms away: beside busy workers, and cut short at each of its steps.
//!
//! `REDLOCK_TRIALS=20` repeats the first, and tries every fault at each step on three nodes and in
//! a cluster too.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::sys::signal::Signal::{self, SIGKILL, SIGTERM};

use super::bulk::at;
use crate::support::cluster::Cluster;
use crate::support::far::Far;
use crate::support::flavour::Flavour;
use crate::support::jobs::KEY;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Run, Server, trials, wait_until};

const JOB: Duration = Duration::from_secs(1);

/// Ten workers loop on three slots at `near`, three of them with `-n`. The pause reaches Redis at
/// `far`.
fn assert_pauses_beside_workers(near: &str, far: &str, dir: &Path) {
    let worker = |number| {
        let (option, rest) = if number < 3 { ("-n", 0.05) } else { ("-w1m", 0.0) };
        let job = format!(
            "echo $REDLOCK_RUN_FENCING_TOKEN >>started; sleep {}; echo >>ended",
            JOB.as_secs()
        );
        let script = format!(
            "while :; do redlock-run -q {option} --slots 3 -k work -c '{job}'; sleep {rest}; done"
        );
        Run::of("sh", ["-c", &script]).env("REDLOCK_RUN_URL", near).in_dir(dir).spawn()
    };
    let _workers: Vec<_> = (0..10).map(worker).collect();
    let read = |file| std::fs::read_to_string(dir.join(file)).unwrap_or_default();
    let mut slowest = Duration::ZERO;
    for _ in 0..trials(1) {
        let before = read("started").lines().count();
        wait_until("all slots are at work", SOON, || read("started").lines().count() >= before + 4);
        let mut pause = Run::without_url(["pause", "wor*"]).env("REDLOCK_RUN_URL", far).spawn();
        pause.wait_for_stderr("job 'work' ");
        let told = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_micros();
        let outcome = pause.finish().within(JOB + Duration::from_secs(2));
        slowest = slowest.max(outcome.took);
        outcome.any_output().expect_status(0);
        stays("no job runs", JOB / 2, || {
            read("started").lines().count() == read("ended").lines().count()
        });
        // A fencing token is the time at which Redis has granted the lock.
        let last =
            read("started").lines().map(|token| token.parse::<u128>().expect("a token")).max();
        assert!(
            last < Some(told),
            "a run got its lock at {last:?}, after the first line at {told}"
        );
        at(far, &["resume", "work"]).stderr_contains("resumed job 'work'").expect_status(0);
    }
    println!("{} pauses, the slowest in {slowest:.2?}", trials(1));
}

/// Servers, and their addresses from near by and from far away.
struct NearAndFarServers {
    servers: Vec<Server>,
    near: String,
    far: Far,
    far_url: String,
}

impl NearAndFarServers {
    fn of_nodes(count: usize) -> Self {
        let servers: Vec<_> = (0..count).map(|_| Server::start()).collect();
        let near = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
        let far = Far::from_all(&servers.iter().map(Server::socket).collect::<Vec<_>>());
        Self { servers, near, far_url: far.url(), far }
    }

    /// The cluster sends everybody to the proxies, so only the runs of [`KEY`] are near: they begin
    /// at its master.
    fn of_cluster() -> Option<Self> {
        if !Flavour::Redis6_2.needed_to("announce another port while it runs") {
            return None;
        }
        let cluster = Cluster::start(0);
        let (near, servers) = (cluster.url(cluster.initial_master_of(KEY)), cluster.servers);
        let far = Far::on_ports(&servers.iter().map(Server::socket).collect::<Vec<_>>());
        let urls = far.url();
        let ports: Vec<_> =
            urls.split(' ').map(|url| url.rsplit(':').next().expect("a port")).collect();
        for (server, port) in servers.iter().zip(&ports) {
            server.redis.send(&["CONFIG", "SET", "cluster-announce-port", port]);
        }
        wait_until("each server knows the proxies", SOON, || {
            let mut known =
                servers.iter().map(|server| server.redis.query::<String>(&["CLUSTER", "NODES"]));
            known.all(|known| ports.iter().all(|port| known.contains(&format!(":{port}@"))))
        });
        Some(Self { servers, near, far_url: format!("redis://127.0.0.1:{}", ports[0]), far })
    }

    fn assert_pauses_beside_workers(&self) {
        assert_pauses_beside_workers(&self.near, &self.far_url, self.servers[0].dir());
    }

    fn any_server_has(&self, key: &str) -> bool {
        self.servers
            .iter()
            .any(|server| !server.redis.query::<Vec<String>>(&["KEYS", key]).is_empty())
    }

    /// Loses the replies to round trip `step`, and sends `signal` meanwhile. Returns false if the
    /// pause has no such step.
    fn cut_short(&self, step: usize, signal: Option<Signal>) -> bool {
        self.servers.iter().for_each(|server| server.redis.send(&["FLUSHALL"]));
        let (url, far, names) = (&self.near, &self.far, ["id*", KEY, "new"]);
        at(url, &["-k", "idle", "true"]).expect_status(0);
        let dir = JobDir::new();
        let script = "echo $$; until [ -e go ]; do sleep 0.05; done";
        let job =
            Run::without_url(["--ttl", "5m", "-k", KEY, "-c", script]).env("REDLOCK_RUN_URL", url);
        let mut job = job.in_dir(dir.path()).spawn();
        job.job();
        wait_until("the start is recorded", SOON, || {
            self.any_server_has(&format!("*{KEY}*:runs*"))
        });
        let end_job = || std::fs::write(dir.path().join("go"), "").expect("a file");
        far.lose_reply(step);
        let mut pause = Run::without_url([&["pause"], &names[..]].concat())
            .env("REDLOCK_RUN_URL", &self.far_url)
            .spawn();
        wait_until("it has come to the step", SOON, || {
            if pause.stderr_so_far().contains("waiting for") {
                end_job();
            }
            far.has_lost_reply() || pause.status().is_some()
        });
        let was_cut = far.has_lost_reply();
        let signal = signal.filter(|_| was_cut).inspect(|signal| pause.signal(*signal));
        far.hang_up();
        end_job();
        job.finish().any_output().expect_status(0);
        let (outcome, locks) = (pause.finish().any_output(), ["idle", KEY, "new"]);
        let held: Vec<_> = locks.into_iter().filter(|key| self.any_server_has(key)).collect();
        match signal {
            Some(SIGKILL) => outcome.expect_signal(SIGKILL),
            // Several nodes can do without the lost reply, so the pause may be complete before the
            // signal arrives.
            Some(_) if self.near.contains(' ') && outcome.code() == Some(0) => {
                outcome.check(held == locks, "all paused");
            }
            Some(_) => outcome
                .check(outcome.code() == Some(75) && held.is_empty(), "75, and all given back"),
            None => outcome.check(outcome.code() == Some(0) && held == locks, "0, and all paused"),
        }
        let shown = at(url, &["status", "--json"]).stdout_text();
        assert_eq!(shown.matches(r#""paused":true"#).count(), held.len(), "step {step}: {shown}");
        at(url, &[&["resume"], &names[..]].concat()).any_output().expect_status(0);
        assert!(
            !locks.iter().any(|key| self.any_server_has(key)),
            "step {step}: a server keeps a pause"
        );
        for key in locks {
            at(url, &["-n", "-k", key, "true"]).expect_status(0);
        }
        was_cut
    }

    /// The three faults take turns, so three `rounds` bring each to each step.
    fn cut_short_at_each_step(&self, rounds: usize) {
        for round in 0..rounds {
            let fault = |step: usize| [Some(SIGTERM), Some(SIGKILL), None][(step + round) % 3];
            let steps = (1..40).take_while(|step| self.cut_short(*step, fault(*step))).count();
            println!("{steps} steps");
            assert!((9..39).contains(&steps), "{steps} steps");
        }
    }
}

#[test]
fn no_busy_worker_gets_a_lock_after_the_first_line_on_one_node() {
    NearAndFarServers::of_nodes(1).assert_pauses_beside_workers();
}

#[test]
fn no_busy_worker_gets_a_lock_after_the_first_line_on_three_nodes() {
    NearAndFarServers::of_nodes(3).assert_pauses_beside_workers();
}

#[test]
fn no_busy_worker_gets_a_lock_after_the_first_line_in_a_cluster() {
    NearAndFarServers::of_cluster().inspect(NearAndFarServers::assert_pauses_beside_workers);
}

#[test]
fn whatever_cuts_a_pause_short_status_shows_and_resume_lifts_what_is_left() {
    NearAndFarServers::of_nodes(1).cut_short_at_each_step(3);
}

#[test]
fn whatever_cuts_a_pause_short_on_three_nodes_leaves_nothing_hidden() {
    NearAndFarServers::of_nodes(3).cut_short_at_each_step(trials(1).min(3) as usize);
}

#[test]
fn whatever_cuts_a_pause_short_in_a_cluster_leaves_nothing_hidden() {
    NearAndFarServers::of_cluster()
        .inspect(|sites| sites.cut_short_at_each_step(trials(1).min(3) as usize));
}

#[test]
fn resume_outlasts_a_lost_reply_at_each_of_its_steps() {
    let server = Server::start();
    let far = Far::from(&server.socket());
    for step in 1.. {
        at(&server.url(), &["pause", KEY]).any_output().expect_status(0);
        far.lose_reply(step);
        let mut resume = Run::without_url(["resume", "--url", &far.url(), KEY]).spawn();
        wait_until("it has come to the step", SOON, || {
            far.has_lost_reply() || resume.status().is_some()
        });
        let was_cut = far.has_lost_reply();
        far.hang_up();
        let outcome = resume.finish();
        outcome
            .check(!outcome.stderr_text().contains("nothing was paused"), "no denial of the pause");
        outcome.any_output().expect_status(0);
        assert!(!server.redis.exists(KEY) && (was_cut || step > 3));
        if !was_cut {
            return;
        }
    }
}
