//! A private etcd, to measure `etcdctl lock` beside us.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::{prctl, signal::Signal};
use tempfile::TempDir;

use crate::cost;
use crate::server::free_port;

/// One member, which ends with this program. Its data is in memory, like that of the private Redis.
pub(crate) struct Etcd {
    process: Child,
    /// `etcdctl … lock KEY --`
    pub(crate) lock: Vec<String>,
    pub(crate) port: u16,
    _data: TempDir,
}

impl Etcd {
    /// `None` unless etcd and etcdctl are on the `PATH`.
    pub(crate) fn start() -> Option<Self> {
        let path = std::env::var_os("PATH")?;
        let etcdctl =
            std::env::split_paths(&path).map(|dir| dir.join("etcdctl")).find(|it| it.exists())?;
        let data = TempDir::new_in("/dev/shm").ok()?;
        let port = free_port();
        let [clients, peers] = [port, free_port()].map(|port| format!("http://127.0.0.1:{port}"));
        let mut etcd = Command::new("etcd");
        etcd.arg("--data-dir").arg(data.path()).stdout(Stdio::null()).stderr(Stdio::null());
        etcd.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
        etcd.args(["--listen-peer-urls", &peers]);
        // SAFETY: prctl(2) is safe between fork and exec.
        unsafe { etcd.pre_exec(|| Ok(prctl::set_pdeathsig(Signal::SIGKILL)?)) };
        let lock = [etcdctl.to_str()?, "--endpoints", &clients, "lock", "job", "--"]
            .map(str::to_owned)
            .into();
        let etcd = Self { process: etcd.spawn().ok()?, lock, port, _data: data };
        let (began, first_run) =
            (Instant::now(), [&etcd.lock[..], &["/bin/true".to_owned()]].concat());
        while cost::of(&first_run).is_none() {
            assert!(began.elapsed() < Duration::from_secs(30), "etcd grants a lock");
            thread::sleep(Duration::from_millis(100));
        }
        Some(etcd)
    }

    /// Like [`Self::lock`], through a proxy on this port.
    pub(crate) fn lock_at(&self, port: u16) -> Vec<String> {
        self.lock
            .iter()
            .map(|word| word.replace(&format!(":{}", self.port), &format!(":{port}")))
            .collect()
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
