//! Adds and removes independent servers as docs/redis/restart-and-move.md says, under a daemon, a
//! long run and scheduled runs.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use nix::sys::signal::Signal::SIGTERM;

use super::inline_code;
use super::moving::{JOB, PAGE, starts};
use crate::support::jobs::{write_executable, zone_at_three};
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Running, Server, tools, wait_until};

const HEADING: &str = "Add or remove one of several servers";
const HOSTS: [&str; 3] = ["web1", "web2", "web3"];

/// Hosts that each have a config file and a daemon `beat`, and the servers that they can list.
struct Fleet {
    daemons: Vec<Running>,
    dir: JobDir,
    servers: [Server; 4],
    zone: String,
    ticks: usize,
}

impl Fleet {
    /// All hosts use the first server, and web1 leads the daemon.
    fn start() -> Option<Self> {
        tools::find("flock")?;
        tools::find("ps")?;
        let (dir, servers) = (JobDir::new(), std::array::from_fn(|_| Server::start()));
        write_executable(&dir.path().join("job"), JOB, 0o755);
        let mut fleet = Self { daemons: Vec::new(), dir, servers, zone: zone_at_three(), ticks: 0 };
        for host in HOSTS {
            fleet.edit(host, &[0]);
            fleet.daemons.push(fleet.start_daemon(host));
        }
        fleet.await_leader();
        Some(fleet)
    }

    fn edit(&self, host: &str, list: &[usize]) {
        let urls: Vec<_> = list.iter().map(|index| self.servers[*index].url()).collect();
        self.dir.script(host, &format!("REDLOCK_RUN_URL={}\n", urls.join(" ")));
    }

    fn on(&self, host: &str, arguments: &str) -> Run {
        Run::of("sh", ["-c", &format!("exec redlock-run {arguments}")])
            .env("REDLOCK_RUN_CONFIG", self.dir.path().join(host))
            .env("TZ", &self.zone)
            .in_dir(self.dir.path())
    }

    /// The job has a full path, which tells this fleet's runs from those of other tests.
    fn run(&self, host: &str, options: &str, key: &str) -> Run {
        let job = self.dir.path().join("job");
        self.on(host, &format!("{options} --key {key} -- '{}' {key}", job.display()))
    }

    /// Returns once the run has been granted or refused its lock. Only the debug log shows that,
    /// because a run prints nothing while it gets one of two servers.
    fn start_run(&self, host: &str, options: &str, key: &str) -> Running {
        let log = self.dir.path().join("debug.log");
        let _ = fs::remove_file(&log);
        let run = self.run(host, options, key).env("REDLOCK_RUN_DEBUG_LOG", &log).spawn();
        wait_until("the run has asked for its lock", SOON, || {
            fs::read_to_string(&log).is_ok_and(|log| log.contains(&format!("lock '{key}': ")))
        });
        run
    }

    fn start_daemon(&self, host: &str) -> Running {
        self.start_run(host, "--standby", "beat")
    }

    fn restart_daemon(&mut self, index: usize) {
        self.daemons[index].signal(SIGTERM);
        self.daemons[index].finish().any_output().expect_signal(SIGTERM);
        self.daemons[index] = self.start_daemon(HOSTS[index]);
    }

    fn await_leader(&self) {
        wait_until("the daemon runs", SOON, || self.dir.named("job").len() == 1);
    }

    /// Starts a crontab line on all hosts. Each tick has a key of its own, so that the test need not
    /// wait for the next one.
    fn assert_tick_runs_once(&mut self) {
        self.ticks += 1;
        let key = format!("tick{}", self.ticks);
        self.dir.script(&format!("{key}.ends"), "");
        for mut run in HOSTS.map(|host| self.run(host, "--schedule '0 3 * * *'", &key).spawn()) {
            run.finish().any_output().expect_status(0);
        }
        assert_eq!(starts(&self.dir, &key).len(), 1, "{key}");
    }

    /// When each backup of this fleet started, according to the page's command.
    fn backups_in_ps(&self) -> Vec<Timestamp> {
        let ps = Run::of("sh", ["-c", &inline_code(PAGE, HEADING, "ps ")]).env("TZ", "UTC");
        let listed = ps.finish();
        let (text, job) = (listed.stdout_text(), self.dir.path().join("job backup"));
        listed.any_output().expect_status(0);
        let start = |line: &str| {
            let (time, _) = line.split_once(" redlock-run ").expect("a time and a command");
            let time = DateTime::strptime("%a %b %e %T %Y", time).expect("a time");
            TimeZone::UTC.to_timestamp(time).expect("a valid time")
        };
        text.lines().filter(|line| line.ends_with(&*job.to_string_lossy())).map(start).collect()
    }

    /// Follows the page's three steps, while a backup from before the edit is running.
    fn change_to(&mut self, list: &[usize]) {
        let backups = starts(&self.dir, "backup").len();
        let _ = fs::remove_file(self.dir.path().join("backup.ends"));
        let mut old_backup = self.start_run("web3", "", "backup");
        wait_until("the backup has started", SOON, || starts(&self.dir, "backup").len() > backups);

        for host in HOSTS {
            self.edit(host, list);
            self.assert_tick_runs_once();
        }
        let mut new_backup = self.start_run("web1", "", "backup");

        (0..HOSTS.len()).for_each(|index| self.restart_daemon(index));

        assert_eq!(self.backups_in_ps().len(), 2, "{list:?}");
        assert_eq!(starts(&self.dir, "backup").len(), backups + 1, "{list:?}");
        self.dir.script("backup.ends", "");
        wait_until("ps lists no backup", SOON, || self.backups_in_ps().is_empty());
        old_backup.finish().any_output().expect_status(0);
        new_backup.finish().any_output().expect_status(0);
        self.await_leader();
        assert!(!self.dir.has("overlaps"), "{list:?}: {}", self.dir.read("overlaps"));
    }
}

#[test]
fn a_fleet_goes_from_one_server_to_three_and_replaces_one_without_an_overlap() {
    let Some(mut fleet) = Fleet::start() else { return };
    for list in [&[0, 1][..], &[0, 1, 2], &[0, 1, 2, 3], &[1, 2, 3]] {
        fleet.change_to(list);
    }
    fleet.servers[0].kill();
    fleet.assert_tick_runs_once();
    fleet.on("web1", "status beat").finish().any_output().expect_status(0);
    fleet.on("web1", "status --failed --overdue").finish().any_output().expect_status(0);
    assert_eq!(starts(&fleet.dir, "backup").len(), 8);
    for job in ["beat", "backup"] {
        assert!(starts(&fleet.dir, job).is_sorted_by(|earlier, later| earlier < later), "{job}");
    }
    assert!(!fleet.dir.has("overlaps"), "{}", fleet.dir.read("overlaps"));
}

#[test]
fn ps_tells_a_run_from_before_the_edit_from_a_later_one() {
    // ps(1) rounds both the boot time and the start time to a second.
    const ROUNDING: Duration = Duration::from_secs(2);
    let Some(fleet) = Fleet::start() else { return };
    let _old = fleet.start_run("web1", "", "backup");
    sleep(ROUNDING);
    fleet.edit("web1", &[0, 1]);
    let edited = Timestamp::now();
    sleep(ROUNDING);
    let _new = fleet.start_run("web1", "", "backup");
    wait_until("ps lists both backups", SOON, || fleet.backups_in_ps().len() == 2);
    let listed = fleet.backups_in_ps();
    let old = listed.iter().filter(|started| **started < edited).count();
    assert_eq!(old, 1, "{listed:?}, edited {edited}");
}

#[test]
fn going_from_one_server_to_three_in_one_edit_gives_a_daemon_two_leaders() {
    let Some(mut fleet) = Fleet::start() else { return };
    for host in HOSTS {
        fleet.edit(host, &[0, 1, 2]);
    }
    fleet.restart_daemon(1);
    wait_until("a second leader runs", SOON, || fleet.dir.has("overlaps"));
    assert_eq!(fleet.dir.read("overlaps"), "beat");
    assert!(fleet.daemons[..2].iter_mut().all(|daemon| daemon.status().is_none()));
}
