//! Celery and gunicorn, which shut their own workers down, under the lines of `examples/standby/`.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use super::pipeline::{SLOWLY, output};
use super::real;
use crate::support::wait::{SOON, stays, wait_for};
use crate::support::{JobDir, Run, Running, Server, wait_until};
use crate::use_cases::examples::example;

/// A Celery application and a WSGI application. Both do their work in a subprocess, which lasts
/// until `finish` exists.
const SHOP: &str = r"
import os, subprocess
from celery import Celery

def work():
    script = 'echo >started; until [ -e finish ]; do sleep 0.05; done'
    return 'exit code %d' % subprocess.run(['sh', '-c', script]).returncode

app = Celery('shop', broker=os.environ['BROKER'])
app.conf.beat_schedule = {'tick': {'task': 'shop.task', 'schedule': 1}}

@app.task
def task():
    result = work()
    with open('result', 'w') as file:
        file.write(result)

def site(environ, start_response):
    result = work().encode()
    start_response('200 OK', [('Content-Length', str(len(result)))])
    return [result]
";

const WORKER: &str = "celery --app shop worker --beat --concurrency 1 --loglevel info";
const GUNICORN: &str = "gunicorn --bind unix:site.sock shop:site";

struct Shop {
    dir: JobDir,
    server: Server,
}

impl Shop {
    fn new() -> Self {
        let shop = Self { dir: JobDir::new(), server: Server::start_on_port(&[]) };
        shop.dir.script("shop.py", SHOP);
        shop
    }

    fn start(&self, line: &str) -> Running {
        let run =
            real(&self.dir, line.split_whitespace()).env("REDLOCK_RUN_URL", self.server.url());
        run.env("BROKER", self.server.tcp_url()).spawn()
    }

    /// Starts `daemon` with the options of the example unit, and with `more`.
    fn wrap(&self, more: &str, daemon: &str) -> Running {
        let line = line_of_the_unit();
        let (wrapper, _) = line.split_once(" -- ").expect("a command");
        self.start(&format!("{wrapper} {more} -- {daemon}"))
    }

    fn await_work(&self, run: &mut Running) {
        wait_until("the work has started", SLOWLY, || {
            assert!(run.status().is_none(), "{}", output(run));
            self.dir.has("started")
        });
    }

    fn request(&self) -> UnixStream {
        let connect = || UnixStream::connect(self.dir.path().join("site.sock")).ok();
        let mut stream = wait_for("gunicorn listens", SLOWLY, connect);
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").expect("a request");
        stream.set_read_timeout(Some(SLOWLY)).expect("a timeout");
        stream
    }

    /// Asks the daemon to end, and lets its work finish once the daemon has printed `heard`.
    fn end_during_work(&self, run: &mut Running, how: Request, heard: &str) {
        self.await_work(run);
        let stop = match how {
            Request::Term => {
                run.signal(SIGTERM);
                None
            }
            Request::Stop => Some(Run::on(&self.server, ["stop", "--wait", "1m", "beat"]).spawn()),
        };
        wait_until("the daemon shuts down", SOON, || output(run).contains(heard));
        stays("the lock is held during the work", Duration::from_secs(1), || {
            self.server.redis.exists("beat")
        });
        self.dir.script("finish", "");
        run.finish().any_output().expect_status(0);
        if let Some(mut stop) = stop {
            stop.finish().any_output().expect_status(0);
        }
        assert_eq!(self.dir.jobs(), []);
    }
}

#[derive(Clone, Copy, Debug)]
enum Request {
    Term,
    Stop,
}

pub(super) fn line_of_the_unit() -> String {
    let unit = fs::read_to_string(example("standby/beat.service")).expect("the example");
    unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).expect("a command").to_owned()
}

#[test]
#[ignore = "make test-real"]
fn a_celery_task_finishes_after_term_and_after_stop() {
    for how in [Request::Term, Request::Stop] {
        let shop = Shop::new();
        shop.end_during_work(&mut shop.wrap("", WORKER), how, "Warm shutdown");
        assert_eq!(shop.dir.read("result"), "exit code 0", "{how:?}");
    }
}

#[test]
#[ignore = "make test-real"]
fn a_gunicorn_request_finishes_after_term_and_after_stop() {
    for how in [Request::Term, Request::Stop] {
        let shop = Shop::new();
        let mut run = shop.wrap("", GUNICORN);
        let (mut request, mut response) = (shop.request(), String::new());
        shop.end_during_work(&mut run, how, "Handling signal: term");
        request.read_to_string(&mut response).expect("a response");
        assert!(response.ends_with("exit code 0"), "{how:?}: {response}");
    }
}

/// This shows that the tests above can fail.
#[test]
#[ignore = "make test-real"]
fn without_the_flag_term_kills_the_work_of_a_request() {
    let shop = Shop::new();
    let mut run = shop.start(&format!("redlock-run --key beat -- {GUNICORN}"));
    let (mut request, mut response) = (shop.request(), String::new());
    shop.await_work(&mut run);
    run.signal(SIGTERM);
    request.read_to_string(&mut response).expect("a response");
    assert!(response.ends_with("exit code -15"), "{response}");
}

/// The task never finishes, so Celery would wait for ever.
#[test]
#[ignore = "make test-real"]
fn no_process_of_celery_outlives_a_time_limit_a_lost_lock_or_a_killed_wrapper() {
    let start = |options: &str| {
        let shop = Shop::new();
        let mut run = shop.start(&format!(
            "redlock-run --signal-main --kill-after 1s --key beat {options} {WORKER}"
        ));
        shop.await_work(&mut run);
        (shop, run)
    };
    let (limited, mut limited_run) = start("--time-limit 30s");

    let (shop, mut run) = start("");
    shop.server.redis.send(&["DEL", "beat"]);
    run.finish().any_output().expect_status(79);
    assert_eq!(shop.dir.jobs(), []);

    let (shop, run) = start("");
    run.signal(SIGKILL);
    wait_until("the lock is free", SOON, || !shop.server.redis.exists("beat"));
    assert_eq!(shop.dir.jobs(), []);

    limited_run.finish().any_output().expect_status(124);
    assert_eq!(limited.dir.jobs(), []);
}

#[test]
#[ignore = "make test-real"]
fn celery_beat_moves_from_the_unit_to_the_pod() {
    let shop = Shop::new();
    let pod = fs::read_to_string(example("standby/deployment.yml")).expect("the example");
    let command =
        pod.lines().find_map(|line| line.trim().strip_prefix("command: ")).expect("a command");
    let tasks = || shop.server.redis.query::<u64>(&["LLEN", "celery"]);
    let mut leader = shop.start(&line_of_the_unit());
    wait_until("the leader sends a task", SLOWLY, || tasks() > 0);
    let mut standby = shop.start(&command.replace(['[', ',', ']'], ""));
    standby.wait_for_stderr("standing by");
    leader.signal(SIGTERM);
    leader.finish().any_output().expect_status(0);
    let sent = tasks();
    wait_until("the next leader sends a task", SLOWLY, || tasks() > sent);
    Run::on(&shop.server, ["status", "--failed", "--overdue", "beat"]).finish().expect_status(0);
}
