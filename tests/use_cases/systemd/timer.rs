//! `examples/systemd/report.service`: no step of a unit reports work that was not done.

use std::time::Duration;

use super::{HOSTS, Hosts, example_unit};
use crate::command_line::documentation::inline_code;
use crate::support::wait::{SOON, stays};
use crate::support::{Run, Running, wait_until};

const KEY: &str = "report";

/// The time between two ticks of the example.
const PERIOD: Duration = Duration::from_secs(300);

/// A job that exits with the code that the test writes to the file `exit-code`.
const JOB: &str = r#"say job; await exit-code; exit "$(cat exit-code)""#;

/// What a reader may overlook when converting a unit, such as pruning and a heartbeat.
const FURTHER_STEPS: &str =
    "[Service]\nExecStart=say second-command\nExecStartPost=say start-post\n";

/// What a host logs if its unit goes on after redlock-run.
const SUCCEEDED: [&str; 3] = ["second-command", "start-post", "on-success"];

/// How the job on web1 ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Success,
    Failure,
    TimeLimit,
    RedlockRunStop,
    SystemctlStop,
}

/// The example, in a time zone whose next tick comes after `time_left`. So the time of day at
/// which a test runs does not matter.
fn service(time_left: Duration) -> String {
    let next_tick = jiff::Timestamp::now().as_second().unsigned_abs() + time_left.as_secs();
    let behind = next_tick % PERIOD.as_secs();
    let zone = format!("CRON_TZ=AAA0:{:02}:{:02} */5 ", behind / 60, behind % 60);
    replace_once(&example_unit("systemd/report.service"), "CRON_TZ=UTC */5 ", &zone)
}

#[track_caller]
fn replace_once(text: &str, old: &str, new: &str) -> String {
    assert_eq!(text.matches(old).count(), 1, "{old} in {text}");
    text.replace(old, new)
}

/// One tick, in which web1 runs the job while web2 waits.
struct Tick {
    hosts: Hosts,
    ending: Ending,
}

impl Tick {
    /// Installs `script` as the example's job, adds the `settings` to the units, and starts them.
    fn start(ending: Ending, script: &str, settings: &str) -> Option<Self> {
        let hosts = Hosts::new()?;
        hosts.systemd.add_program("report", script);
        let mut unit = service(PERIOD);
        if ending == Ending::TimeLimit {
            unit = replace_once(&unit, "--time-limit 4m", "--time-limit 3s");
        }
        hosts.install(&(unit + settings));
        // Both hosts queue up first, so that even a short time limit finds web2 waiting.
        hosts.operator(&["pause", "--for", "1m", KEY]).expect_status(0);
        for (waiters, host) in (1..).zip(HOSTS) {
            hosts.systemd.systemctl(&["start", "--no-block", host]);
            hosts.await_waiters(waiters);
        }
        hosts.operator(&["resume", KEY]).expect_status(0);
        hosts.await_event("web1", "job");
        Some(Self { hosts, ending })
    }

    /// Makes the job on web1 end, and returns the `redlock-run stop` that waits for that, if any.
    fn end_job(&self) -> Option<Running> {
        let Hosts { systemd, server } = &self.hosts;
        match self.ending {
            Ending::Success => self.let_job_exit(0),
            Ending::Failure => self.let_job_exit(3),
            Ending::TimeLimit => {}
            Ending::RedlockRunStop => return Some(Run::on(server, ["stop", KEY]).spawn()),
            Ending::SystemctlStop => drop(systemd.systemctl(&["stop", "--no-block", "web1"])),
        }
        None
    }

    fn let_job_exit(&self, code: u8) {
        self.hosts.systemd.dir.script("exit-code", &code.to_string());
    }

    /// Waits for both units. After `systemctl stop`, web2 takes the job over and completes it.
    fn finish(self, stop: Option<Running>) -> Hosts {
        if let Some(mut stop) = stop {
            stop.finish().any_output().expect_status(0);
        }
        if self.ending == Ending::SystemctlStop {
            self.hosts.await_event("web2", "job");
            self.let_job_exit(0);
        }
        await_units(&self.hosts, SOON);
        assert!(!self.hosts.server.redis.exists(KEY));
        self.hosts
    }
}

/// Waits until both units have ended and their handlers have run.
#[track_caller]
fn await_units(hosts: &Hosts, limit: Duration) {
    wait_until("each host has run a handler", limit, || {
        HOSTS.iter().all(|host| hosts.events(host).iter().any(|it| it.starts_with("on-")))
    });
    wait_until("systemd is idle", SOON, || {
        hosts.systemd.systemctl(&["list-jobs", "--no-legend"]).is_empty()
    });
}

fn with_further_steps(ending: Ending) -> Option<Hosts> {
    let tick = Tick::start(ending, JOB, FURTHER_STEPS)?;
    let stop = tick.end_job();
    Some(tick.finish(stop))
}

/// Asserts that the unit of `host` has logged `events`, and has then failed with the exit code or
/// signal `status`.
#[track_caller]
fn assert_failed(hosts: &Hosts, host: &str, events: &[&str], status: &str) {
    assert_eq!(hosts.events(host), [events, &["on-failure"]].concat(), "{host}");
    assert_eq!(hosts.systemd.property(host, "ActiveState"), "failed", "{host}");
    assert_eq!(hosts.systemd.property(host, "ExecMainStatus"), status, "{host}");
}

#[track_caller]
fn assert_succeeded(hosts: &Hosts, host: &str, events: &[&str]) {
    assert_eq!(hosts.events(host), [events, &SUCCEEDED].concat(), "{host}");
    assert_eq!(hosts.systemd.property(host, "ActiveState"), "inactive", "{host}");
}

#[test]
fn a_successful_job_runs_once_and_every_host_runs_the_further_steps() {
    let Some(hosts) = with_further_steps(Ending::Success) else { return };
    assert_succeeded(&hosts, "web1", &["job"]);
    assert_succeeded(&hosts, "web2", &[]);
}

#[test]
fn no_host_runs_a_further_step_after_a_failure() {
    let Some(hosts) = with_further_steps(Ending::Failure) else { return };
    assert_failed(&hosts, "web1", &["job"], "3");
    assert_failed(&hosts, "web2", &[], "75");
}

#[test]
fn no_host_runs_a_further_step_after_the_time_limit() {
    let Some(hosts) = with_further_steps(Ending::TimeLimit) else { return };
    assert_failed(&hosts, "web1", &["job"], "124");
    assert_failed(&hosts, "web2", &[], "75");
}

#[test]
fn no_host_runs_a_further_step_after_redlock_run_stop() {
    let Some(hosts) = with_further_steps(Ending::RedlockRunStop) else { return };
    assert_failed(&hosts, "web1", &["job"], "15");
    assert_failed(&hosts, "web2", &[], "75");
}

#[test]
fn after_systemctl_stop_only_the_host_that_completes_the_job_runs_the_further_steps() {
    let Some(hosts) = with_further_steps(Ending::SystemctlStop) else { return };
    assert_failed(&hosts, "web1", &["job"], "15");
    assert_succeeded(&hosts, "web2", &["job"]);
}

#[test]
fn no_host_runs_a_further_step_at_the_end_of_a_paused_tick() {
    // A run that starts within ten seconds of a tick already belongs to that tick.
    const TIME_LEFT: Duration = Duration::from_secs(20);
    let Some(hosts) = Hosts::new() else { return };
    hosts.systemd.add_program("report", JOB);
    hosts.operator(&["pause", "--for", "1h", KEY]).expect_status(0);
    hosts.install(&(service(TIME_LEFT) + FURTHER_STEPS));
    hosts.systemd.systemctl(&["start", "--no-block", "web1", "web2"]);
    await_units(&hosts, TIME_LEFT + SOON);
    for host in HOSTS {
        assert_failed(&hosts, host, &[], "75");
    }
}

/// The script that the manual advises. Its clean-up lasts until the file `cleaned` exists.
fn script_with_traps() -> String {
    let advised = |start| inline_code("docs/reference/schedules.md", "systemd timers", start);
    format!(
        "{}\ncleanup() {{ say cleanup; await cleaned; }}\n{}\nsay first\nsh -c '{JOB}'\nsay last",
        advised("set -e"),
        advised("trap cleanup"),
    )
}

/// Asserts what both hosts log, and that web1 holds the lock during its clean-up.
#[track_caller]
fn assert_script_logs(ending: Ending, web1: &[&str], web2: &[&str]) {
    let Some(tick) = Tick::start(ending, &script_with_traps(), "") else { return };
    // The token is the first field of the lock's value. `stop` adds another field.
    let token = || Some(tick.hosts.server.redis.get(KEY)?.split_once(',')?.0.to_owned());
    let holder = token();
    let stop = tick.end_job();
    tick.hosts.await_event("web1", "cleanup");
    stays("web1 holds the lock during its clean-up", Duration::from_millis(500), || {
        holder.is_some() && token() == holder && tick.hosts.events("web2").is_empty()
    });
    tick.hosts.systemd.dir.script("cleaned", "yes");
    let hosts = tick.finish(stop);
    assert_eq!(hosts.events("web1"), web1);
    assert_eq!(hosts.events("web2"), web2);
}

const COMPLETED: &[&str] = &["first", "job", "last", "cleanup", "on-success"];
const ABORTED: &[&str] = &["first", "job", "cleanup", "on-failure"];

#[test]
fn the_script_runs_each_step_and_its_clean_up_once() {
    assert_script_logs(Ending::Success, COMPLETED, &["on-success"]);
}

#[test]
fn the_script_cleans_up_once_after_a_failure() {
    assert_script_logs(Ending::Failure, ABORTED, &["on-failure"]);
}

#[test]
fn the_script_cleans_up_once_after_the_time_limit() {
    assert_script_logs(Ending::TimeLimit, ABORTED, &["on-failure"]);
}

#[test]
fn the_script_cleans_up_once_after_redlock_run_stop() {
    assert_script_logs(Ending::RedlockRunStop, ABORTED, &["on-failure"]);
}

#[test]
fn the_script_cleans_up_after_systemctl_stop_before_the_other_host_starts() {
    assert_script_logs(Ending::SystemctlStop, ABORTED, COMPLETED);
}
