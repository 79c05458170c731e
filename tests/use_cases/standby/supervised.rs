//! Three hosts whose supervisors restart a daemon with `--standby`, in real time.
//!
//! `SEED` gives other faults. With `--nocapture`, the second test prints the hand-over times of
//! docs/guide/daemons.md.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use nix::sys::signal::Signal::{SIGCONT, SIGHUP, SIGKILL, SIGSTOP, SIGTERM};

use crate::support::jobs::KEY;
use crate::support::rng::Rng;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Outcome, Process, Run, Running, Server, wait_until};

/// The kernel tells whether two daemons live at once, because each keeps a file locked until it
/// dies.
const DAEMON: &str = r#"began=$EPOCHREALTIME; exec 9>>alive; flock -n 9 || echo $$ >>overlaps
echo "$0 $$ $began" >>log; exec sleep 600"#;

const TTL: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Mishap {
    Term,
    HangUp,
    Stop,
    KillWrapper,
    KillDaemon,
    KillStandby,
    LoseHost,
    FreezeWrapper,
    RedisHangs,
    RedisRestarts,
}

struct Hosts {
    runs: Vec<Running>,
    dir: JobDir,
    server: Server,
    ttl: &'static str,
}

/// A line of the daemons' log.
struct Leader {
    host: usize,
    pid: i32,
    began: SystemTime,
}

impl Hosts {
    fn start(ttl: &'static str) -> Self {
        let server = Server::start_with(&["--appendonly", "yes", "--appendfsync", "always"]);
        let mut hosts = Self { runs: Vec::new(), dir: JobDir::new(), server, ttl };
        hosts.dir.script("log", "");
        hosts.runs = (0..3).map(|host| hosts.spawn(host)).collect();
        hosts.settle();
        hosts
    }

    fn spawn(&self, host: usize) -> Running {
        let line = [
            "--standby",
            "--ttl",
            self.ttl,
            "-k",
            KEY,
            "--",
            "bash",
            "-c",
            DAEMON,
            &host.to_string(),
        ];
        Run::on(&self.server, line).in_dir(self.dir.path()).spawn()
    }

    /// Restarts what has ended. A run is dropped only when its processes are gone, because dropping
    /// it kills them.
    fn supervise(&mut self) {
        for host in 0..self.runs.len() {
            if self.runs[host].status().is_some() && self.runs[host].processes().is_empty() {
                self.runs[host] = self.spawn(host);
            }
        }
    }

    fn supervise_for(&mut self, length: Duration) {
        stays("no two daemons run at once", length, || {
            self.supervise();
            !self.dir.has("overlaps")
        });
    }

    fn leaders(&self) -> Vec<Leader> {
        let leader = |line: &str| {
            let [host, pid, began] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
            let began = SystemTime::UNIX_EPOCH + Duration::from_secs_f64(began.parse().ok()?);
            Some(Leader { host: host.parse().ok()?, pid: pid.parse().ok()?, began })
        };
        self.dir.read("log").lines().filter_map(leader).collect()
    }

    /// Waits until one host runs the daemon and two stand by.
    fn settle(&mut self) -> Leader {
        wait_until("one host leads and two wait", 3 * SOON, || {
            self.supervise();
            let daemon = self.leaders().pop().and_then(|leader| Process::find(leader.pid));
            daemon.is_some_and(|daemon| !daemon.is_dead()) && self.server.waiters() == 2
        });
        self.leaders().pop().expect("a leader")
    }

    fn await_successor(&mut self, of: &Leader) -> Leader {
        wait_until("another daemon starts", 3 * SOON, || {
            self.leaders().pop().is_some_and(|it| it.pid != of.pid)
        });
        self.settle()
    }

    fn alert(&self) -> Outcome {
        Run::on(&self.server, ["status", "--failed", "--overdue"]).finish()
    }

    fn suffer(&mut self, mishap: Mishap, leader: &Leader, outage: Duration) {
        let run = &self.runs[leader.host];
        match mishap {
            Mishap::Term => run.signal(SIGTERM),
            Mishap::HangUp => run.signal(SIGHUP),
            Mishap::Stop => {
                Run::on(&self.server, ["stop", KEY]).finish().any_output().expect_status(0);
            }
            Mishap::KillWrapper => run.signal(SIGKILL),
            Mishap::KillDaemon => Process::find(leader.pid).expect("the daemon").signal(SIGKILL),
            Mishap::LoseHost => run.lose_host(),
            Mishap::FreezeWrapper => {
                let wrapper = run.wrapper();
                wrapper.signal(SIGSTOP);
                self.supervise_for(outage);
                wrapper.signal(SIGCONT);
            }
            Mishap::KillStandby => self.runs[(leader.host + 1) % 3].signal(SIGKILL),
            Mishap::RedisHangs => {
                self.server.pause();
                self.supervise_for(outage);
                self.server.resume();
            }
            Mishap::RedisRestarts => {
                self.server.kill();
                self.supervise_for(outage);
                self.server.start_again();
            }
        }
    }
}

#[test]
#[ignore = "make test-slow"]
fn slow_three_supervised_daemons_never_run_at_once_under_fifty_faults() {
    use Mishap::{
        FreezeWrapper, HangUp, KillDaemon, KillStandby, KillWrapper, LoseHost, RedisHangs,
        RedisRestarts, Stop, Term,
    };
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let (mut random, mut hosts, mut counts) =
        (Rng::new(seed, 0), Hosts::start("3s"), BTreeMap::new());
    let crashes = [KillWrapper, KillDaemon, LoseHost];
    let others = [KillStandby, FreezeWrapper, RedisHangs, RedisRestarts];
    let mut mishaps = [&[Term, HangUp, Stop][..], &crashes, &others].concat().repeat(5);
    random.shuffle(&mut mishaps);
    for mishap in mishaps {
        let leader = hosts.settle();
        println!("{mishap:?}");
        hosts.suffer(mishap, &leader, random.length(TTL / 10..TTL * 2));
        *counts.entry(mishap).or_insert(0) += 1;
        if others.contains(&mishap) {
            // The leader's lease decides whether it has survived.
            hosts.supervise_for(TTL);
        } else {
            hosts.await_successor(&leader);
            hosts.alert().any_output().expect_status(crashes.contains(&mishap).into());
            // A run is on record only once it has lasted for 0.1 s.
            hosts.supervise_for(Duration::from_millis(500));
        }
        assert!(!hosts.dir.has("overlaps"), "two daemons ran at once after {mishap:?}");
    }
    let leader = hosts.settle();
    for host in [1, 2, 0].map(|after| (leader.host + after) % 3) {
        hosts.runs[host].signal(SIGTERM);
        hosts.runs[host].finish().any_output().expect_signal(SIGTERM);
    }
    let gone = Instant::now();
    hosts.alert().expect_status(0);
    wait_until("the alert is red", Duration::from_secs(90), || {
        std::thread::sleep(Duration::from_millis(500));
        hosts.alert().stdout_text().starts_with("job: down since")
    });
    assert!(gone.elapsed() > Duration::from_secs(50));
    println!(
        "{} daemons, never two at once; red {:.0?} after the last; {counts:?}",
        hosts.leaders().len(),
        gone.elapsed()
    );
}

#[test]
#[ignore = "make test-slow"]
fn slow_a_standby_takes_over_at_once_unless_the_leaders_host_is_lost() {
    let (mut hosts, mut random) = (Hosts::start("30s"), Rng::new(1, 0));
    for (mishap, count, longest) in
        [(Mishap::Term, 21, 2), (Mishap::KillWrapper, 21, 2), (Mishap::LoseHost, 3, 33)]
    {
        let hand_over = |_| {
            let leader = hosts.settle();
            let lasts = if mishap == Mishap::LoseHost {
                Duration::from_secs(10)
            } else {
                Duration::from_millis(400)
            };
            hosts.supervise_for(random.length(Duration::from_millis(200)..lasts));
            let began = SystemTime::now();
            hosts.suffer(mishap, &leader, Duration::ZERO);
            hosts.await_successor(&leader).began.duration_since(began).expect("a later start")
        };
        let mut times: Vec<_> = (0..count).map(hand_over).collect();
        times.sort();
        println!(
            "{mishap:?}: median {:.1?}, from {:.1?} to {:.1?}",
            times[count / 2],
            times[0],
            times[count - 1]
        );
        assert!(times[count / 2] < Duration::from_secs(longest) && !hosts.dir.has("overlaps"));
    }
}
