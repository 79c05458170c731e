//! `examples/queue` on a Redis that is secured as in the manual's "A complete setup".

use std::fs;

use super::examples::{queue_script, text_after};
use super::queue_host::{Queue, SECRET, run_until};
use crate::command_line::documentation::inline_code;
use crate::support::certificates::Certificates;
use crate::support::{Run, Server};

const LIST: &str = "jobs:tasks";
const RESULTS: &str = "jobs:tasks:results";

/// Fails for the task `stuck 1`.
const WORK: &str = r#"echo "$0" >>started; [ "$0" != 'stuck 1' ] && echo "$0""#;

/// A queue whose server requires a client certificate and has the manual's user. The server's
/// certificate is from a private CA, and names only `redis.example`.
struct Secured {
    queue: Queue,
    certificates: Certificates,
    url: String,
}

impl Secured {
    /// Returns `None` if the test is skipped.
    fn new(tasks: &[&str]) -> Option<Self> {
        let certificates = Certificates::make()?;
        let (server, url) = certificates.server("elsewhere", &["--tls-auth-clients", "yes"]);
        let queue = Queue::on(server)?;
        grant(&queue.server, &manuals_user());
        grant(&queue.server, &headers_permissions());
        queue.server.redis.send(&[&["RPUSH", LIST], tasks].concat());
        Some(Self { queue, certificates, url: url.replace("://", "://jobs@") })
    }

    /// A worker with the manual's settings. `spell` rewrites the value of each TLS variable.
    fn worker_with(&self, spell: impl Fn(&str) -> String) -> Run {
        for (file, copy) in [("ca.crt", "my ca"), ("rsa.crt", "my cert"), ("rsa.key", "my key")] {
            fs::copy(self.certificates.file(file), self.queue.dir.path().join(copy)).expect(file);
        }
        let run = self.queue.on_host(queue_script("worker", &["sh", "-c", WORK]), &self.url);
        run.env("QUEUE", LIST)
            .env("REDLOCK_RUN_PASSWORD", SECRET)
            .env("REDLOCK_RUN_CACERT", spell("my ca"))
            .env("REDLOCK_RUN_CERT", spell("my cert"))
            .env("REDLOCK_RUN_CERT_KEY", spell("my key"))
            .env("REDLOCK_RUN_SNI", spell("redis.example"))
    }

    fn worker(&self) -> Run {
        self.worker_with(str::to_owned)
    }
}

/// The manual's command that creates the user.
fn manuals_user() -> String {
    inline_code("docs/redis/tls-and-acl.md", "A complete setup", "ACL SETUSER jobs ")
}

/// The command in the worker's header that adds the queue's permissions.
fn headers_permissions() -> String {
    format!("ACL SETUSER {}", text_after("queue/worker", "ACL SETUSER"))
}

/// Sends an `ACL SETUSER` command, with the tests' password.
fn grant(server: &Server, command: &str) {
    server.redis.send(&command.replace("PASSWORD", SECRET).split(' ').collect::<Vec<_>>());
}

/// Sets all TLS variables to `value`.
fn with_tls_variables(run: Run, value: &str) -> Run {
    let names = ["CACERT", "CERT", "CERT_KEY", "SNI"];
    names.iter().fold(run, |run, name| run.env(&format!("REDLOCK_RUN_{name}"), value))
}

#[test]
fn the_manuals_user_does_tasks_over_mutual_tls_and_gets_past_one_that_fails() {
    let Some(secured) = Secured::new(&["stuck 1", "stuck 2", "c 1", "c 2"]) else { return };
    let Queue { server, dir } = &secured.queue;
    let mut worker = secured.worker().spawn();
    run_until(&mut worker, "two tasks are done", || secured.queue.list(RESULTS).len() == 2);
    assert_eq!(secured.queue.list(RESULTS), ["c 1", "c 2"]);
    assert_eq!(secured.queue.list(LIST), ["stuck 1", "stuck 2"]);
    let started = dir.read("started");
    assert_eq!(
        started.lines().filter(|task| *task != "stuck 1").collect::<Vec<_>>(),
        ["c 1", "c 2"]
    );
    let log = worker.stderr_so_far();
    assert_eq!(log.lines().next(), Some("do-task: a task for stuck failed with exit code 1"));
    assert!(log.lines().all(|line| line.starts_with("do-task: a task for stuck")), "{log}");

    // Only an idle worker needs BLMOVE.
    drop(worker);
    server.redis.send(&["DEL", LIST]);
    let mut worker = secured.worker().spawn();
    run_until(&mut worker, "the worker is idle", || server.redis.calls("blmove") > 0);
    assert_eq!(worker.stderr_so_far(), "");

    let denials: Vec<redis::Value> = server.redis.query(&["ACL", "LOG"]);
    assert_eq!(denials, []);
    let scripts = ["next-lock.lua", "oldest-task.lua", "finish.lua", "postpone.lua"];
    secured.queue.assert_password_is_hidden(&scripts);
    // Redis ignores the server name, but a proxy may route by it.
    let calls = dir.read("arguments");
    assert!(calls.lines().all(|call| call.contains("--sni redis.example ")), "{calls}");
}

/// This happens if Redis restarts before the header's permissions were saved.
#[test]
fn a_worker_stops_if_its_user_is_left_with_only_the_manuals_permissions() {
    let Some(secured) = Secured::new(&["c 1"]) else { return };
    let server = &secured.queue.server;
    let mut worker = secured.worker().spawn();
    run_until(&mut worker, "the worker is idle", || server.redis.calls("blmove") > 0);
    grant(server, &manuals_user().replace("jobs on", "jobs nocommands on"));
    worker.finish().stderr_contains("stopping, because Redis refuses").expect_status(1);
}

/// `docker run --env-file` keeps quotes, and a shell keeps the CR of a file with CRLF line endings.
#[test]
fn tls_variables_may_have_the_whitespace_and_quotes_that_redlock_run_accepts() {
    for form in ["VALUE\r", " \"VALUE\" ", "'VALUE'"] {
        let Some(secured) = Secured::new(&["c 1"]) else { return };
        let mut worker = secured.worker_with(|value| form.replace("VALUE", value)).spawn();
        run_until(&mut worker, "the task is done", || secured.queue.list(RESULTS) == ["c 1"]);
        assert_eq!(worker.stderr_so_far(), "", "{form:?}");
    }
}

#[test]
fn ssl_cert_file_applies_if_the_tls_variables_are_blank() {
    for blank in ["", "\r", "\"\""] {
        let Some(certificates) = Certificates::make() else { return };
        let (server, url) = certificates.server("ecdsa", &[]);
        let Some(queue) = Queue::on(server) else { return };
        queue.server.redis.send(&["RPUSH", "tasks", "c 1"]);
        let worker = queue.worker(&url).env("SSL_CERT_FILE", certificates.file("ca.crt"));
        queue.assert_works(with_tls_variables(worker, blank));
    }
}

#[test]
fn a_wrong_ca_stops_the_worker_before_any_task_runs() {
    let Some(secured) = Secured::new(&["c 1"]) else { return };
    let other = secured.certificates.file("itself.crt");
    // As in redlock-run, the variable overrides SSL_CERT_FILE.
    let worker = secured.worker().env("REDLOCK_RUN_CACERT", other).env("SSL_CERT_FILE", "my ca");
    worker.finish().stderr_contains("certificate").expect_status(1);
    assert!(!secured.queue.dir.has("started"));
    assert_eq!(secured.queue.list(LIST), ["c 1"]);
}

/// A redis-cli that was built without TLS rejects these options.
#[test]
fn a_url_without_tls_gets_no_tls_option() {
    let Some(queue) = Queue::new("default", SECRET) else { return };
    queue.assert_works(with_tls_variables(queue.worker("redis://:s3cret@HOST"), "stale"));
    let calls = queue.dir.read("arguments");
    assert!(!calls.contains("stale"), "{calls}");
}
