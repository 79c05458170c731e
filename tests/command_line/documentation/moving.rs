//! Moves to another Redis by each procedure of docs/redis/restart-and-move.md, under a daemon with
//! a standby and scheduled jobs.

mod empty_server;

use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal::SIGTERM;

use super::steps::{save_commands, words};
use super::{blocks, section};
use crate::support::client::Client;
use crate::support::configured::ConfiguredServer;
use crate::support::flavour::Flavour;
use crate::support::jobs::{write_executable, zone_at_three};
use crate::support::run::path_with_the_program;
use crate::support::server::free_port;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Outcome, Run, Running, tools, wait_until};

pub(super) const PAGE: &str = "docs/redis/restart-and-move.md";
const HOSTS: [&str; 2] = ["web1", "web2"];

/// The servers have the same port, as they must if only a DNS record changes.
const OLD: &str = "127.0.0.1";
const NEW: &str = "127.0.0.2";

/// The TTL of the daemon, which is short so that a test can outlast it.
const DAEMON_TTL: Duration = Duration::from_secs(12);

/// Logs its start in `NAME.starts`, and runs until the file `NAME.ends` exists. It finds an overlap
/// without Redis.
pub(super) const JOB: &str = r#"#!/bin/sh
exec 9>"$1.flock"
flock -n 9 || echo "$1" >>overlaps
echo "$REDLOCK_RUN_FENCING_TOKEN" >>"$1.starts"
until [ -e "$1.ends" ]; do sleep 0.1 9>&-; done
"#;

/// The fencing token of each start of the [`JOB`] called `name`.
pub(super) fn starts(dir: &JobDir, name: &str) -> Vec<u64> {
    let log = fs::read_to_string(dir.path().join(format!("{name}.starts"))).unwrap_or_default();
    log.lines().map(|token| token.parse().expect("a fencing token")).collect()
}

/// Two hosts, each with a config file and a service `beat`, and the two servers.
struct Site {
    daemons: Vec<Running>,
    dir: JobDir,
    old: ConfiguredServer,
    new: ConfiguredServer,
    port: u16,
    zone: String,
}

impl Site {
    /// web1 leads the daemon, and web2 stands by. `host` is the name or address in their URL.
    fn start(host: &str) -> Option<Self> {
        tools::find("redis-cli")?;
        tools::find("flock")?;
        if !Flavour::Redis7.needed_to("hand over with FAILOVER") {
            return None;
        }
        let port = free_port();
        // Protected mode refuses every loopback address but 127.0.0.1.
        let settings = format!("port {port}\nprotected-mode no\nrepl-diskless-sync-delay 0\n");
        let old = ConfiguredServer::start(&settings);
        let new =
            ConfiguredServer::start(&format!("{settings}bind {NEW}\nbind-source-addr {NEW}\n"));
        let dir = JobDir::new();
        write_executable(&dir.path().join("job"), JOB, 0o755);
        write_executable(
            &dir.path().join("getent"),
            "#!/bin/sh\necho \"$(cat record) STREAM\"\n",
            0o755,
        );
        dir.script("record", OLD);
        for config in HOSTS {
            dir.script(config, &format!("REDLOCK_RUN_URL=redis://{host}:{port}\n"));
        }
        let mut site = Self { daemons: Vec::new(), dir, old, new, port, zone: zone_at_three() };
        site.start_daemons();
        Some(site)
    }

    fn on(&self, host: &str, line: &str) -> Run {
        Run::of("sh", ["-c", line])
            .env("PATH", format!("{}:{}", self.dir.path().display(), path_with_the_program()))
            .env("REDLOCK_RUN_CONFIG", self.dir.path().join(host))
            .env("TZ", &self.zone)
            .in_dir(self.dir.path())
    }

    fn start_daemon(&self, host: &str) -> Running {
        let ttl = DAEMON_TTL.as_secs();
        self.on(host, &format!("exec redlock-run --standby --ttl {ttl} --key beat -- ./job beat"))
            .spawn()
    }

    fn start_daemons(&mut self) {
        let before = starts(&self.dir, "beat").len();
        for (host, message) in HOSTS.into_iter().zip(["active", "standing by"]) {
            let mut run = self.start_daemon(host);
            run.wait_for_stderr(message);
            self.daemons.push(run);
        }
        self.wait_for_starts("beat", before + 1);
    }

    fn stop_daemons(&mut self) {
        while let Some(mut run) = self.daemons.pop() {
            run.signal(SIGTERM);
            run.finish().any_output().expect_signal(SIGTERM);
        }
    }

    /// Starts the crontab line of `job` on both hosts.
    fn cron(&self, job: &str) -> [Running; 2] {
        let line = format!("exec redlock-run --schedule '0 3 * * *' --key {job} -- ./job {job}");
        HOSTS.map(|host| self.on(host, &line).spawn())
    }

    fn wait_for_starts(&self, job: &str, count: usize) {
        wait_until(&format!("start {count} of {job}"), SOON, || {
            starts(&self.dir, job).len() >= count
        });
    }

    fn let_finish(&self, job: &str) {
        self.dir.script(&format!("{job}.ends"), "");
    }

    /// Puts the addresses and files of this site into `lines` of the manual.
    fn adapt(&self, lines: &str) -> String {
        let port = self.port.to_string();
        lines
            .replace("sudo ", "")
            .replace("6379", &port)
            .replace("redis-cli", &format!("redis-cli -e -p {port}"))
            .replace("--url redis-new", &format!("--url {NEW}:{port}"))
            .replace("/etc/redlock-run.conf", "\"$REDLOCK_RUN_CONFIG\"")
            .replace("redis-old", OLD)
            .replace("redis-new", NEW)
            .replace("192.0.2.2", NEW)
    }

    /// Calls the function that the manual defines.
    fn hand_over(&self) -> Outcome {
        self.hand_over_after("")
    }

    /// The same in a shell that has run `lines` first.
    fn hand_over_after(&self, lines: &str) -> Outcome {
        let (_, function) = blocks(&section(PAGE, "Move to another Redis")).remove(1);
        let script = self.adapt(&format!("{lines}\n{function}hand_over"));
        self.on(HOSTS[0], &script).finish().any_output()
    }

    /// Carries out one line of the manual. `nightly` finishes only when `pause` is waiting for it.
    fn step(&mut self, line: &str) {
        let command = self.adapt(line);
        match command.split_whitespace().collect::<Vec<_>>()[..] {
            ["systemctl", "stop", "beat", ..] => self.stop_daemons(),
            ["systemctl", "start", "beat", ..] => self.start_daemons(),
            ["systemctl", "disable", "--now", "redis-server", "#", "on", OLD] => self.old.kill(),
            ["hand_over"] => self.hand_over().expect_status(0),
            ["#", "Now", "point", "the", "DNS", ..] => self.dir.script("record", NEW),
            ["redlock-run", "pause", ..] => {
                let mut pause = self.on(HOSTS[0], &command).spawn();
                pause.wait_for_stderr("waiting for nightly");
                self.let_finish("nightly");
                pause.finish().any_output().expect_status(0);
            }
            _ => {
                for host in &HOSTS[..if command.ends_with("# on each host") { 2 } else { 1 }] {
                    self.on(host, &command).finish().any_output().expect_status(0);
                }
            }
        }
    }

    /// Follows `steps` while `nightly` runs and its other host waits. After each step, both hosts
    /// start the crontab line once more, as late hosts would. Returns all of these runs.
    fn follow(&mut self, steps: &[String]) -> Vec<Running> {
        let mut runs = Vec::from(self.cron("nightly"));
        self.wait_for_starts("nightly", 1);
        for line in steps {
            self.step(line);
            runs.extend(self.cron("nightly"));
        }
        runs
    }

    /// Asserts that the new server has taken over, and that nothing has run twice.
    /// `late_code` is the exit code of a host that starts `nightly` now.
    fn assert_moved(&mut self, leaders_so_far: usize, late_code: i32) {
        self.let_finish("report");
        for (job, code) in [("nightly", late_code), ("report", 0)] {
            for mut run in self.cron(job) {
                run.finish().any_output().expect_status(code);
            }
        }
        assert_eq!([starts(&self.dir, "nightly").len(), starts(&self.dir, "report").len()], [1, 1]);
        assert!(self.new.redis.exists("beat") && self.new.redis.exists("report:tick"));
        assert_eq!(starts(&self.dir, "beat").len(), leaders_so_far);

        self.daemons[0].signal(SIGTERM);
        self.wait_for_starts("beat", leaders_so_far + 1);
        assert!(starts(&self.dir, "beat").is_sorted_by(|earlier, later| earlier < later));
        let alert = "redlock-run status --failed --overdue '*' nightly report beat";
        self.on(HOSTS[1], alert).finish().expect_status(0);
        assert!(!self.dir.has("overlaps"), "{}", self.dir.read("overlaps"));
    }
}

/// The lines of the first code block below each heading.
fn steps(headings: &[&str]) -> Vec<String> {
    let first_block = |heading: &&str| blocks(&section(PAGE, heading)).remove(0).1;
    headings.iter().map(first_block).collect::<String>().lines().map(Into::into).collect()
}

fn move_to_another_url(steps: &[String], late_code: i32) {
    let Some(mut site) = Site::start(OLD) else { return };
    // Some of these runs wait at the old URL for ever. They stay alive, to show that they start
    // nothing.
    let _runs = site.follow(steps);
    site.assert_moved(2, late_code);
}

#[test]
fn jobs_keep_running_if_the_url_stays_the_same() {
    // The label is too long for DNS, so only the `getent` of the test answers.
    let name = format!("{}.invalid", "r".repeat(64));
    let Some(mut site) = Site::start(&name) else { return };
    let runs = site.follow(&steps(&["Move to another Redis", "If the URL stays the same"]));
    stays("the leader keeps its lock", DAEMON_TTL, || site.daemons[0].status().is_none());
    site.let_finish("nightly");
    for mut run in runs {
        run.finish().any_output().expect_status(0);
    }
    site.assert_moved(1, 0);
}

#[test]
fn nothing_runs_twice_if_the_url_changes() {
    let steps = steps(&["Move to another Redis", "If the URL changes"]);
    move_to_another_url(&steps, 0);
}

#[test]
fn nothing_runs_twice_without_the_command_failover() {
    let (_, instead) = blocks(&section(PAGE, "If the URL changes")).remove(1);
    let mut steps = steps(&["Move to another Redis", "If the URL changes"]);
    let failover = steps.iter().position(|line| line == "hand_over").expect("a step");
    steps.splice(failover..=failover, instead.lines().map(Into::into));
    move_to_another_url(&steps, 0);
}

#[test]
fn nothing_runs_twice_on_an_empty_server() {
    let steps = steps(&["If the new server cannot copy the old one"]);
    // The tick is done, but by `true`, which is another command.
    move_to_another_url(&steps, 78);
}

#[test]
fn a_move_whose_failover_hangs_ends_with_a_master_and_the_job_still_runs() {
    let Some(mut site) = Site::start(OLD) else { return };
    // Their TTL is too short for this outage.
    site.stop_daemons();
    site.old.redis.send(&["SET", "shop:1", "data"]);
    let mut run =
        site.on(HOSTS[0], "exec redlock-run --ttl 10m --key nightly -- ./job nightly").spawn();
    site.wait_for_starts("nightly", 1);
    let copy = steps(&["Move to another Redis"]);
    for line in &copy {
        site.step(line);
    }
    site.old.redis.send(&["CONFIG", "SET", "masterauth", "wrong"]);

    let aborted = site.hand_over();
    // The first reply is that to FAILOVER TO. Only a failover that is still in progress can be
    // aborted.
    aborted.check(aborted.stdout_text().starts_with("OK\nOK\nThe move has failed."), "an abort");
    aborted.expect_status(1);
    assert!(site.old.reports("role:master") && site.new.reports("role:slave"));
    site.on(HOSTS[1], "redlock-run -n --key other true").finish().expect_status(0);

    site.old.redis.send(&["CONFIG", "SET", "masterauth", ""]);
    site.let_finish("nightly");
    run.finish().any_output().expect_status(0);
    for line in &copy {
        site.step(line);
    }
    site.hand_over().expect_status(0);
    assert!(site.new.reports("role:master") && site.new.redis.exists("shop:1"));
}

/// A site without daemons, whose new server has copied the old one.
fn ready_to_hand_over() -> Option<Site> {
    let mut site = Site::start(OLD)?;
    site.stop_daemons();
    for line in &steps(&["Move to another Redis"]) {
        site.step(line);
    }
    Some(site)
}

#[test]
fn a_failover_that_finishes_just_before_the_abort_is_a_success() {
    let Some(site) = ready_to_hand_over() else { return };
    // The wait gives up at the moment when the failover is complete.
    let late = "timeout() {
        until redis-cli -h redis-old INFO replication | grep -q master_link_status:up; do sleep 0.05; done
        return 124
    }";
    site.hand_over_after(late).expect_status(0);
    assert!(site.old.reports("role:slave") && site.new.reports("role:master"));
}

#[test]
fn a_refused_abort_that_leaves_two_replicas_is_no_success() {
    let Some(site) = ready_to_hand_over() else { return };
    site.old.redis.send(&["CONFIG", "SET", "masterauth", "wrong"]);
    let refuses_the_abort = "timeout() {
        until redis-cli -h redis-old ROLE | grep -qx slave; do sleep 0.05; done
        redis-cli -h redis-old ACL SETUSER default -failover
        return 124
    }";
    site.hand_over_after(refuses_the_abort).expect_status(1);
    assert!(site.old.reports("role:slave") && site.new.reports("role:slave"));
}

#[test]
fn the_new_server_restarts_as_a_master_although_its_config_was_rewritten_during_the_move() {
    for procedure in ["If the URL stays the same", "If the URL changes"] {
        let Some(mut site) = Site::start(OLD) else { return };
        site.stop_daemons();
        let mut steps = steps(&["Move to another Redis", procedure]);
        steps.retain(|line| line.contains("redis-cli") || line == "hand_over");
        steps.insert(1, "redis-cli -h redis-new CONFIG REWRITE".into());
        for line in &steps {
            site.step(line);
        }
        site.new.kill();
        site.new.start_again();
        assert!(site.new.reports("role:master"), "{procedure}");
    }
}

#[test]
fn a_new_server_with_an_acl_file_has_its_users_and_needs_a_password_after_a_restart() {
    const LOG_IN: &str = "export REDISCLI_AUTH=admin";
    let advice = section(PAGE, "Move to another Redis");
    let Some(mut site) = Site::start(OLD) else { return };
    site.stop_daemons();
    site.dir.script("users.acl", "");
    let config = fs::read_to_string(site.new.config_file()).expect("the config file");
    let config = format!("{config}aclfile {}/users.acl\n", site.dir.path().display());
    fs::write(site.new.config_file(), config).expect("the config file");
    site.new.kill();
    site.new.start_again();

    assert!(advice.contains("all ACL users, including `default`"), "{advice}");
    for server in [&mut site.old, &mut site.new] {
        server.redis.send(&["CONFIG", "SET", "masterauth", "admin"]);
        server.redis.send(&["ACL", "SETUSER", "jobs", "on", ">secret", "~*", "&*", "+@all"]);
        server.redis.send(&["ACL", "SETUSER", "default", ">admin"]);
        server.redis = Client::new(server.url(), Some("admin".into()));
    }
    assert!(advice.contains("(tls-and-acl.md#save-a-change)"), "{advice}");
    for command in save_commands(true) {
        site.new.redis.send(&words(&command));
    }
    for line in steps(&["Move to another Redis", "If the URL changes"]) {
        if line == "hand_over" {
            site.hand_over_after(LOG_IN).expect_status(0);
        } else if line.contains("redis-cli") {
            site.step(&format!("{LOG_IN}; {line}"));
        }
    }

    site.new.kill();
    site.new.start_again();
    let refusal = Client::new(site.new.url(), None).try_query::<String>(&["PING"]);
    assert_eq!(refusal.expect_err("a refusal").code(), Some("NOAUTH"));
    let job = format!("redlock-run -n --url redis://jobs:secret@{NEW}:{} -k job true", site.port);
    site.on(HOSTS[0], &job).finish().any_output().expect_status(0);
}

/// The manual warns of this. It also shows that the other tests would notice an overlap and a
/// repeated tick.
#[test]
fn only_changing_the_url_gives_two_leaders_and_repeats_a_tick() {
    let Some(mut site) = Site::start(OLD) else { return };
    let mut steps = steps(&["If the URL changes"]);
    steps.retain(|line| line.contains("redlock-run.conf"));
    site.let_finish("nightly");
    let _runs = site.follow(&steps);
    site.wait_for_starts("nightly", 2);
    let _restarted = site.start_daemon(HOSTS[1]);
    site.wait_for_starts("beat", 2);
    assert!(site.dir.read("overlaps").contains("beat"));
}
