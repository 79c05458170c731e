//! Celery beat on two hosts, with the state that the guide tells them to share.

use std::time::Duration;

use jiff::{Timestamp, ToSpan as _, Unit};
use nix::sys::signal::Signal::SIGTERM;

use super::jobs::line_of_the_unit;
use super::pipeline::SLOWLY;
use super::real;
use crate::command_line::documentation::code_below;
use crate::support::{JobDir, Run, Running, Server, wait_until};

/// The Celery module of an ordinary Django project.
const SHOP: &str = "
import os
from celery import Celery

os.environ['DJANGO_SETTINGS_MODULE'] = 'settings'
app = Celery('shop')
app.config_from_object('django.conf:settings', namespace='CELERY')
";

/// Each task has its own queue, and no worker. `pulse` shows that a leader has read its schedule.
const DJANGO_SETTINGS: &str = "
import os
from celery.schedules import crontab

INSTALLED_APPS = ['django_celery_beat']
DATABASES = {'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': os.environ['DATABASE']}}
SECRET_KEY = 'test'
TIME_ZONE = 'UTC'

hour, minute = os.environ['DUE'].split(':')
daily = crontab(hour=hour, minute=minute)
CELERY_BROKER_URL = os.environ['BROKER']
CELERY_BEAT_SCHEDULE = {
    name: {'task': 'shop.' + name, 'schedule': schedule, 'options': {'queue': name}}
    for name, schedule in [('daily', daily), ('new', daily), ('pulse', 1)]
}
";

/// Creates the database, in which `daily` has run before. `new` is due at the same time, but has
/// never run.
const CREATE_DATABASE: &str = "
import shop, django
from django.core.management import call_command
from django.utils import timezone

django.setup()
call_command('migrate')
from django_celery_beat.models import CrontabSchedule, PeriodicTask
PeriodicTask.objects.create(name='daily', crontab=CrontabSchedule.objects.create(), last_run_at=timezone.now())
";

/// Two starts of Celery must fit into this time.
const LEAST_TIME_UNTIL_DUE: i64 = 40;

/// Two hosts, each with its own working directory.
struct Fleet {
    hosts: [JobDir; 2],
    server: Server,
    /// When the daily tasks are due.
    due: Timestamp,
}

/// The service on one host.
struct Service<'a> {
    run: Running,
    host: &'a JobDir,
}

impl Fleet {
    fn new(celery_settings: &str) -> Self {
        let hosts = [JobDir::new(), JobDir::new()];
        for host in &hosts {
            host.script("shop.py", SHOP);
            host.script("settings.py", &[DJANGO_SETTINGS, celery_settings].concat());
        }
        let mut fleet = Self { hosts, server: Server::start_on_port(&[]), due: Timestamp::now() };
        fleet.hosts[0].script("create.py", CREATE_DATABASE);
        fleet.command(&fleet.hosts[0], "python create.py").finish().any_output().expect_status(0);
        // Rounding takes off 30 s at most.
        let later = Timestamp::now() + (LEAST_TIME_UNTIL_DUE + 30).seconds();
        fleet.due = later.round(Unit::Minute).expect("a time");
        fleet
    }

    fn command(&self, host: &JobDir, line: &str) -> Run {
        real(host, line.split_whitespace())
            .env("REDLOCK_RUN_URL", self.server.url())
            .env("REDLOCK_RUN_TTL", "10s")
            .env("BROKER", self.server.tcp_url())
            .env("DATABASE", self.server.dir().join("shop.sqlite"))
            .env("DUE", self.due.strftime("%-H:%-M").to_string())
    }

    fn start<'a>(&self, host: &'a JobDir) -> Service<'a> {
        Service { run: self.command(host, &line_of_the_unit()).spawn(), host }
    }

    fn start_as_standby<'a>(&self, host: &'a JobDir) -> Service<'a> {
        let mut service = self.start(host);
        service.run.wait_for_stderr("standing by");
        service
    }

    fn sent(&self, task: &str) -> u64 {
        self.server.redis.query(&["LLEN", task])
    }

    /// Waits until the leader has sent all tasks that are due now.
    fn await_pulses(&self) {
        let before = self.sent("pulse");
        wait_until("the leader sends tasks", SLOWLY, || self.sent("pulse") >= before + 3);
    }

    /// Restarts the standby first and the leader last. Returns the new leader and the new standby.
    fn deploy<'a>(&self, [leader, standby]: [Service<'a>; 2]) -> [Service<'a>; 2] {
        let next = self.start_as_standby(standby.stop());
        self.replace_leader(leader.stop(), next)
    }

    /// Waits until `next` leads, and starts the service on `former` again.
    fn replace_leader<'a>(&self, former: &'a JobDir, mut next: Service<'a>) -> [Service<'a>; 2] {
        next.run.wait_for_stderr("active: holding lock");
        let standby = self.start_as_standby(former);
        self.await_pulses();
        [next, standby]
    }
}

impl<'a> Service<'a> {
    fn stop(mut self) -> &'a JobDir {
        self.run.signal(SIGTERM);
        assert!(self.run.exits_within(SLOWLY), "{}", self.run.stderr_so_far());
        self.host
    }

    /// systemd kills the whole service when redlock-run gets `kill -9`.
    fn kill(self) -> &'a JobDir {
        self.run.lose_host();
        self.host
    }
}

#[derive(Debug, PartialEq, Eq)]
struct TimesSent {
    daily: u64,
    new: u64,
}

/// The daily tasks become due after one deployment. Then their sender is killed, and a second
/// deployment follows.
fn times_sent(celery_settings: &str) -> TimesSent {
    let fleet = Fleet::new(celery_settings);
    let leader = fleet.start(&fleet.hosts[0]);
    fleet.await_pulses();
    let [leader, standby] = fleet.deploy([leader, fleet.start_as_standby(&fleet.hosts[1])]);
    assert!(Timestamp::now() < fleet.due, "the first deployment took too long");
    wait_until("the task is sent", SLOWLY + Duration::from_secs(30), || fleet.sent("daily") > 0);
    fleet.await_pulses();
    let _services = fleet.deploy(fleet.replace_leader(leader.kill(), standby));
    TimesSent { daily: fleet.sent("daily"), new: fleet.sent("new") }
}

fn advised_settings() -> String {
    code_below("docs/guide/daemons.md", "Celery beat").remove(0)
}

fn advised_settings_without(name: &str) -> String {
    advised_settings().split_inclusive('\n').filter(|line| !line.starts_with(name)).collect()
}

#[test]
#[ignore = "make test-real"]
fn a_due_task_is_sent_once_across_two_deployments_and_a_killed_leader() {
    assert_eq!(times_sent(&advised_settings()), TimesSent { daily: 1, new: 1 });
}

#[test]
#[ignore = "make test-real"]
fn with_a_schedule_file_on_each_host_the_task_is_repeated() {
    assert!(times_sent(&advised_settings_without("CELERY_BEAT_SCHEDULER")).daily > 1);
}

#[test]
#[ignore = "make test-real"]
fn with_the_lowercase_setting_that_django_ignores_the_task_is_repeated() {
    let settings = advised_settings_without("CELERY_BEAT_SYNC_EVERY") + "beat_sync_every = 1\n";
    assert!(times_sent(&settings).daily > 1);
}
