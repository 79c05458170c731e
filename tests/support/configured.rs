//! A private redis-server that reads a config file, so that `CONFIG REWRITE` decides how it starts
//! again.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use tempfile::TempDir;

use super::client::Client;
use super::flavour::program;
use super::server::dying_with_this_thread;
use super::wait::{SOON, wait_until};

/// Settings that it is not given have the server's defaults, so it writes a snapshot when it is
/// shut down.
pub(crate) struct ConfiguredServer {
    /// A client for the test's own queries.
    pub(crate) redis: Client,
    dir: TempDir,
    child: Child,
}

impl ConfiguredServer {
    /// A server on a unix socket only, unless the lines in `settings` say otherwise.
    pub(crate) fn start(settings: &str) -> Self {
        let dir = super::scratch::dir();
        let home = dir.path().display();
        let own = format!("dir {home}\nunixsocket {home}/redis.sock\nbind 127.0.0.1\nport 0\n");
        fs::write(dir.path().join("redis.conf"), own + settings).expect("a config file");
        let server = Self { redis: Client::new(url(&dir), None), child: spawn(&dir), dir };
        server.wait_until_ready();
        server
    }

    pub(crate) fn url(&self) -> String {
        url(&self.dir)
    }

    pub(crate) fn config_file(&self) -> PathBuf {
        self.dir.path().join("redis.conf")
    }

    /// Shuts the server down as `systemctl stop` does.
    pub(crate) fn shut_down(&mut self) {
        wait_until("the server has exited", SOON, || {
            // There is no reply, unless a replica refuses because it is still writing its first AOF.
            let _ = self.redis.try_query::<()>(&["SHUTDOWN"]);
            self.child.try_wait().expect("our child").is_some()
        });
    }

    pub(crate) fn kill(&mut self) {
        let _ = self.child.kill();
        self.child.wait().expect("our child");
    }

    pub(crate) fn start_again(&mut self) {
        self.child = spawn(&self.dir);
        self.wait_until_ready();
    }

    /// Whether the reply to `INFO` has this line, such as `role:master`.
    pub(crate) fn reports(&self, fact: &str) -> bool {
        self.redis.query::<String>(&["INFO"]).lines().any(|line| line == fact)
    }

    fn wait_until_ready(&self) {
        wait_until("the server is ready", SOON, || {
            self.redis.try_query::<String>(&["PING"]).is_ok()
        });
    }
}

impl Drop for ConfiguredServer {
    fn drop(&mut self) {
        self.kill();
    }
}

fn url(dir: &TempDir) -> String {
    format!("unix://{}/redis.sock", dir.path().display())
}

fn spawn(dir: &TempDir) -> Child {
    let mut command = dying_with_this_thread(&program());
    command.arg(dir.path().join("redis.conf"));
    command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().expect("a redis-server to start")
}
