//! A host for `examples/queue`, on which tests can see what redis-cli was given.

use std::path::Path;

use super::examples::queue_script;
use crate::support::flavour::Flavour;
use crate::support::jobs::write_executable;
use crate::support::run::path_with_the_program;
use crate::support::wait::{SOON, wait_until};
use crate::support::{JobDir, Run, Running, Server, tools};

/// The start of every password. No URL escapes this part.
pub(super) const SECRET: &str = "s3cret";

/// A server, and a host on which redis-cli logs its arguments.
pub(super) struct Queue {
    pub(super) server: Server,
    pub(super) dir: JobDir,
}

impl Queue {
    /// A queue with one task, for a `user` who has all permissions. Returns `None` if the test is
    /// skipped.
    pub(super) fn new(user: &str, password: &str) -> Option<Self> {
        let queue = Self::on(server_for(user, password))?;
        queue.server.redis.send(&["RPUSH", "tasks", "customer-7 invoice"]);
        Some(queue)
    }

    /// An empty queue on `server`. Returns `None` if the test is skipped.
    pub(super) fn on(server: Server) -> Option<Self> {
        let cli = tools::find("redis-cli")?;
        if !Flavour::Redis6_2.needed_to("run BLMOVE for an ACL user") {
            return None;
        }
        let queue = Self { server, dir: JobDir::new() };
        queue.install_client(&cli);
        Some(queue)
    }

    /// Makes `cli` this host's redis-cli, with its arguments logged to the file `arguments`.
    pub(super) fn install_client(&self, cli: &Path) {
        let wrapper = format!(
            "#!/bin/sh\nprintf '%s\\n' \"$*\" >>'{}'\nexec '{}' \"$@\"\n",
            self.dir.path().join("arguments").display(),
            cli.display()
        );
        write_executable(&self.dir.path().join("redis-cli"), &wrapper, 0o755);
    }

    /// Prepares `run` for this host. `HOST` in `url` stands for the server's address.
    pub(super) fn on_host(&self, run: Run, url: &str) -> Run {
        // A TLS server has no plain port, so look up the address only if the URL needs it.
        let url = match url.split_once("HOST") {
            Some((before, after)) => format!("{before}{}{after}", address(&self.server)),
            None => url.to_owned(),
        };
        run.env("PATH", format!("{}:{}", self.dir.path().display(), path_with_the_program()))
            .env("REDLOCK_RUN_URL", url)
            .in_dir(self.dir.path())
    }

    pub(super) fn worker(&self, url: &str) -> Run {
        self.on_host(queue_script("worker", &["sh", "-c", "env >environment"]), url)
    }

    /// The entries of the list `name`.
    pub(super) fn list(&self, name: &str) -> Vec<String> {
        self.server.redis.query(&["LRANGE", name, "0", "-1"])
    }

    /// Waits until the task is done, and returns the environment that its program had.
    pub(super) fn await_task(&self, worker: &mut Running) -> String {
        run_until(worker, "the task is done", || self.server.redis.exists("tasks:results"));
        self.dir.read("environment")
    }

    /// Asserts that redis-cli ran each of `scripts`, and never had the password as an argument.
    #[track_caller]
    pub(super) fn assert_password_is_hidden(&self, scripts: &[&str]) {
        let calls = self.dir.read("arguments");
        assert!(scripts.iter().all(|script| calls.contains(script)), "{calls}");
        assert!(!calls.contains(SECRET), "redis-cli got the password as an argument:\n{calls}");
    }

    /// Asserts that `worker` does the task without exposing the password.
    #[track_caller]
    pub(super) fn assert_works(&self, worker: Run) {
        self.await_task(&mut worker.spawn());
        self.assert_password_is_hidden(&["next-lock.lua", "oldest-task.lua", "finish.lua"]);
    }
}

/// Waits until `condition` holds. Panics if `worker` exits first.
#[track_caller]
pub(super) fn run_until(worker: &mut Running, what: &str, condition: impl Fn() -> bool) {
    wait_until(what, SOON, || {
        assert_eq!(worker.status(), None, "{}", worker.stderr_so_far());
        condition()
    });
}

/// A server on which `password` is valid only for `user`.
pub(super) fn server_for(user: &str, password: &str) -> Server {
    let server = Server::start_on_port_with_password(&["--requirepass", "admin"], Some("admin"));
    server.redis.send(&["ACL", "SETUSER", user, "on", &format!(">{password}"), "~*", "+@all"]);
    server
}

pub(super) fn address(server: &Server) -> String {
    format!("127.0.0.1:{}", server.port())
}
