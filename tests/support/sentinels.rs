//! A master, its replicas, and three Sentinels that watch them.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use super::client::Client;
use super::far::Far;
use super::run::Run;
use super::server::{SYNCS_AT_ONCE, Server, dying_with_this_thread, free_port, program};
use super::wait::{SOON, wait_until};

/// The name under which the Sentinels know the master.
pub(crate) const MASTER: &str = "mymaster";

/// A run waits 250 ms for the Sentinels beyond a majority. A stall of this length on the way to a
/// Sentinel, and another on the way back, can make the run miss that Sentinel's answer.
pub(crate) const STALL_THAT_HIDES_A_SENTINEL: Duration = Duration::from_millis(100);

/// `redlock-run ARGS` with the Sentinels at `urls`.
pub(crate) fn at(urls: &str, args: &[&str]) -> Run {
    Run::without_url(args).env("REDLOCK_RUN_URL", urls).env("REDLOCK_RUN_SENTINEL", MASTER)
}

/// The servers and their Sentinels.
pub(crate) struct SentinelGroup {
    /// The initial master, then its replicas.
    pub(crate) servers: Vec<Server>,
    pub(crate) sentinels: Vec<Sentinel>,
    sentinel_settings: String,
    sentinel_password: Option<String>,
    dir: TempDir,
}

pub(crate) struct Sentinel {
    port: u16,
    pub(crate) redis: Client,
    config_file: PathBuf,
    child: Child,
}

impl Sentinel {
    /// Starts a Sentinel on `port`, with `settings` in a configuration file in `dir`. The test
    /// connects to it at `host`.
    pub(crate) fn start(
        dir: &Path,
        (host, port): (&str, u16),
        settings: &str,
        password: Option<&str>,
    ) -> Self {
        let file = dir.join(format!("{host}-{port}.conf"));
        fs::write(&file, format!("port {port}\ndir {}\n{settings}", dir.display()))
            .expect("a file");
        let redis = Client::new(format!("redis://{host}:{port}"), password.map(Into::into));
        Self { port, redis, child: Self::spawn(&file), config_file: file }
    }

    fn spawn(config_file: &Path) -> Child {
        dying_with_this_thread(&program())
            .args([config_file.as_os_str(), "--sentinel".as_ref()])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .expect("a Sentinel to start")
    }

    /// Restarts the Sentinel. It keeps the addresses of the servers, but not what they told it.
    pub(crate) fn restart(&mut self) {
        self.restart_after(|_| {});
    }

    /// Like `restart`, and calls `change` with the config file while the Sentinel is down.
    pub(crate) fn restart_after(&mut self, change: impl FnOnce(&Path)) {
        self.child.kill().expect("it is our child");
        self.child.wait().expect("it is our child");
        change(&self.config_file);
        self.child = Self::spawn(&self.config_file);
    }

    /// Stops the Sentinel as a hung machine would.
    pub(crate) fn pause(&self) {
        let pid = i32::try_from(self.child.id()).expect("a pid");
        kill(Pid::from_raw(pid), Signal::SIGSTOP).expect("it is our child");
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The port of the server that this Sentinel names as the master.
    pub(crate) fn master_port(&self) -> Option<u16> {
        let words = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER];
        self.redis.try_query::<Vec<String>>(&words).ok()?.get(1)?.parse().ok()
    }

    /// The replicas that this Sentinel announces.
    pub(crate) fn replicas(&self) -> Vec<HashMap<String, String>> {
        self.redis.query(&["SENTINEL", "REPLICAS", MASTER])
    }

    /// Whether a replica has been silent for so long that this Sentinel would not promote it.
    pub(crate) fn misses_a_replica(&self) -> bool {
        self.replicas().iter().any(is_silent)
    }

    /// Whether this Sentinel has had no answer from `count` other Sentinels for over five seconds.
    pub(crate) fn misses_peers(&self, count: usize) -> bool {
        let peers: Vec<_> = self.redis.query(&["SENTINEL", "SENTINELS", MASTER]);
        peers.iter().filter(|peer| is_silent(peer)).count() == count
    }

    /// Makes this Sentinel ask the servers for news so often. By default that is every ten seconds.
    pub(crate) fn set_info_period(&self, millis: u32) {
        self.redis.send(&["SENTINEL", "DEBUG", "info-period", &millis.to_string()]);
    }

    /// Whether this Sentinel sees a healthy master and the given numbers of replicas and Sentinels.
    pub(crate) fn knows(&self, replicas: usize, sentinels: usize) -> bool {
        let seen = self.redis.try_query::<String>(&["INFO", "sentinel"]).unwrap_or_default();
        seen.contains("status=ok,")
            && seen.contains(&format!("slaves={replicas},sentinels={sentinels}"))
    }
}

fn is_silent(instance: &HashMap<String, String>) -> bool {
    instance["last-ok-ping-reply"].parse().is_ok_and(|ms: u64| ms > 5000)
}

impl SentinelGroup {
    /// Starts a master, `replicas` replicas and three Sentinels. `password` is that of the servers.
    pub(crate) fn start(
        replicas: usize,
        password: Option<&str>,
        sentinel_password: Option<&str>,
    ) -> Self {
        Self::start_with(&vec![&[][..]; replicas], password, sentinel_password)
    }

    /// Like `start`, with the options of each replica.
    pub(crate) fn start_with(
        replicas: &[&[&str]],
        password: Option<&str>,
        sentinel_password: Option<&str>,
    ) -> Self {
        let auth_args =
            password.map(|password| vec!["--requirepass", password, "--masterauth", password]);
        let args = auth_args.unwrap_or_default();
        let master =
            Server::start_on_port_with_password(&[&args[..], &SYNCS_AT_ONCE].concat(), password);
        let port = master.port().to_string();
        let mut servers = vec![master];
        for options in replicas {
            let replica_args =
                [&args[..], &SYNCS_AT_ONCE, &["--replicaof", "127.0.0.1", &port], options].concat();
            servers.push(Server::start_on_port_with_password(&replica_args, password));
        }
        wait_until("the replicas are connected", SOON, || {
            servers[1..].iter().all(|replica| {
                replica.redis.query::<String>(&["INFO"]).contains("master_link_status:up")
            })
        });
        let dir = super::scratch::dir();
        let mut settings = format!(
            "bind 127.0.0.1\nsentinel monitor {MASTER} 127.0.0.1 {port} 2\n\
             sentinel down-after-milliseconds {MASTER} 3000\nsentinel failover-timeout {MASTER} 4000\n"
        );
        if let Some(password) = password {
            let _ = writeln!(settings, "sentinel auth-pass {MASTER} {password}");
        }
        if let Some(password) = sentinel_password {
            let _ = writeln!(settings, "requirepass {password}");
        }
        let mut watched = Self {
            servers,
            sentinels: Vec::new(),
            sentinel_settings: settings,
            sentinel_password: sentinel_password.map(Into::into),
            dir,
        };
        watched.add_sentinels(3);
        watched
    }

    /// Starts `count` further Sentinels, and waits until all Sentinels know each other.
    pub(crate) fn add_sentinels(&mut self, count: usize) {
        for _ in 0..count {
            let port = free_port();
            let socket = self.socket_of_sentinel(port);
            let settings = format!("unixsocket {}\n{}", socket.display(), self.sentinel_settings);
            let password = self.sentinel_password.as_deref();
            self.sentinels.push(Sentinel::start(
                self.dir.path(),
                ("127.0.0.1", port),
                &settings,
                password,
            ));
        }
        self.wait_until_ready(self.servers.len() - 1);
    }

    /// Starts a Sentinel that is not part of the group, and monitors `server` under the same name.
    pub(crate) fn start_sentinel_of(&self, server: &Server) -> Sentinel {
        self.start_sentinel_at(free_port(), server)
    }

    /// Removes the last Sentinel, and starts one at its address that monitors `server`.
    pub(crate) fn reuse_last_address_for(&mut self, server: &Server) -> Sentinel {
        let port = self.sentinels.pop().expect("a Sentinel").port;
        self.start_sentinel_at(port, server)
    }

    fn start_sentinel_at(&self, port: u16, server: &Server) -> Sentinel {
        let settings =
            format!("bind 127.0.0.1\nsentinel monitor {MASTER} 127.0.0.1 {} 2\n", server.port());
        let sentinel = Sentinel::start(self.dir.path(), ("127.0.0.1", port), &settings, None);
        wait_until("the Sentinel answers", SOON, || sentinel.master_port().is_some());
        sentinel
    }

    fn socket_of_sentinel(&self, port: u16) -> PathBuf {
        self.dir.path().join(format!("{port}.sock"))
    }

    /// Starts a further replica of the initial master, and does not wait for the Sentinels.
    pub(crate) fn add_replica(&mut self, options: &[&str]) {
        let port = self.servers[0].port().to_string();
        let args = [options, &SYNCS_AT_ONCE, &["--replicaof", "127.0.0.1", &port]].concat();
        let replica = Server::start_on_port(&args);
        wait_until("the replica is connected", SOON, || {
            replica.redis.query::<String>(&["INFO"]).contains("master_link_status:up")
        });
        self.servers.push(replica);
    }

    pub(crate) fn wait_until_ready(&self, replicas: usize) {
        wait_until(
            "the Sentinels know all replicas and each other",
            Duration::from_secs(30),
            || self.sentinels.iter().all(|sentinel| sentinel.knows(replicas, self.sentinels.len())),
        );
    }

    /// The Sentinels' addresses.
    pub(crate) fn urls(&self) -> String {
        self.urls_of(0..self.sentinels.len())
    }

    pub(crate) fn urls_of(&self, sentinels: Range<usize>) -> String {
        let url = |sentinel: &Sentinel| format!("redis://{}", sentinel.address());
        self.sentinels[sentinels].iter().map(url).collect::<Vec<_>>().join(" ")
    }

    /// Like `urls`, but the first Sentinel is behind a proxy, so that its answer comes last.
    pub(crate) fn urls_with_slow_first_sentinel(&self) -> String {
        let far = Far::on_ports(&[self.socket_of_sentinel(self.sentinels[0].port)]);
        format!("{} {}", far.url(), self.urls_of(1..self.sentinels.len()))
    }

    /// The index of the server that a majority of the Sentinels report as the master.
    pub(crate) fn master(&self) -> Option<usize> {
        let ports: Vec<u16> = self.sentinels.iter().filter_map(Sentinel::master_port).collect();
        let port =
            ports.iter().find(|port| ports.iter().filter(|other| other == port).count() > 1)?;
        self.servers.iter().position(|server| server.port() == *port)
    }

    /// Forces a failover, and waits until the new master and a majority of the Sentinels confirm
    /// it.
    pub(crate) fn fail_over(&self) {
        let old = self.master();
        wait_until("a Sentinel accepts the failover", Duration::from_secs(30), || {
            self.sentinels[0].redis.try_query::<String>(&["SENTINEL", "FAILOVER", MASTER]).is_ok()
        });
        wait_until("another server is the master", Duration::from_secs(30), || {
            let new = self.master();
            new != old
                && new.is_some_and(|new| {
                    self.servers[new].redis.query::<String>(&["INFO"]).contains("role:master")
                })
        });
    }

    /// Cuts the replicas off from the master; clients do not notice. To end that, allow only
    /// `PSYNC` again: a replica that has fallen back to `SYNC` never acknowledges a write.
    pub(crate) fn cut_off_replicas(&self) {
        let master = &self.servers[self.master().expect("a master")].redis;
        master.send(&["ACL", "SETUSER", "default", "-psync", "-sync"]);
        master.query::<u64>(&["CLIENT", "KILL", "TYPE", "replica"]);
    }

    /// Stops one of the Sentinels as a hung machine would.
    pub(crate) fn stop_sentinel(&self, index: usize) {
        self.sentinels[index].pause();
    }
}

impl Drop for Sentinel {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
