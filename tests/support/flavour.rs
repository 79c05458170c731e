//! Which server the tests run on, and what it lacks.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use super::downloads;

/// Debian's `redis-tools` contains the server under this name. The binary chooses its role by
/// `argv[0]`.
const DEBIAN_SERVER: &str = "/usr/bin/redis-check-rdb";

/// From the server that can do least to the one that can do all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flavour {
    Kvrocks,
    Redis6_0,
    Redis6_2,
    /// Or later, or Valkey.
    Redis7,
}

impl Flavour {
    /// The flavour of [`program`].
    pub(crate) fn tested() -> Self {
        static TESTED: LazyLock<Flavour> = LazyLock::new(|| Flavour::of(&program()));
        *TESTED
    }

    pub(super) fn of(program: &Path) -> Self {
        let version = version(program);
        let known =
            [("kvrocks", Self::Kvrocks), ("v=6.0", Self::Redis6_0), ("v=6.", Self::Redis6_2)];
        known
            .iter()
            .find(|(mark, _)| version.contains(mark))
            .map_or(Self::Redis7, |(_, flavour)| *flavour)
    }

    /// Whether the tested server is at least this one. If not, reports the test as skipped: the
    /// server cannot do `what`.
    pub(crate) fn needed_to(self, what: &str) -> bool {
        let name = match Self::tested() {
            tested if tested >= self => return true,
            Self::Kvrocks => "Kvrocks",
            Self::Redis6_0 => "Redis 6.0",
            Self::Redis6_2 | Self::Redis7 => "Redis 6.2",
        };
        super::skip(&format!("{name} cannot {what}"));
        false
    }
}

/// Whether the tested server is Redis 6.2.6, which `make test-servers` uses. If so, reports the
/// test as skipped: that server has this `flaw`.
pub(crate) fn is_6_2_6_which(flaw: &str) -> bool {
    let is = version(&program()).contains("v=6.2.6 ");
    if is {
        super::skip(&format!("Redis 6.2.6 {flaw}"));
    }
    is
}

fn version(program: &Path) -> String {
    let version = Command::new(program).arg0("redis-server").arg("--version").output();
    String::from_utf8_lossy(&version.expect("a redis-server").stdout).into_owned()
}

/// `$REDIS_SERVER`, else `redis-server` from PATH, else Debian's binary under its other name.
pub(super) fn program() -> PathBuf {
    if let Some(given) = std::env::var_os("REDIS_SERVER") {
        // `make test-servers`
        let borrowed = given.to_str().and_then(|given| given.strip_prefix("borrowed:"));
        return borrowed
            .map_or(given.clone().into(), |name| downloads::server(name).expect("the server"));
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path)
        .map(|folder| folder.join("redis-server"))
        .find(|file| file.exists());
    let program = found.unwrap_or_else(|| DEBIAN_SERVER.into());
    assert!(
        program.exists(),
        "no redis-server: set REDIS_SERVER, or install the package redis-tools"
    );
    program
}

/// The options of Kvrocks for those of Redis in `args`. It always keeps its data.
pub(super) fn for_kvrocks(port: Option<u16>, args: &[String]) -> Vec<String> {
    let always = ["--appendonly", "--appendfsync"];
    let own =
        args.chunks(2).filter(|option| !always.contains(&option[0].as_str())).flatten().cloned();
    // Without `--bind` it listens only on its socket.
    let tcp = port.map(|port| {
        ["--bind".to_owned(), "127.0.0.1".to_owned(), "--port".to_owned(), port.to_string()]
    });
    ["--workers", "2", "--log-dir", "stdout"]
        .map(str::to_owned)
        .into_iter()
        .chain(tcp.into_iter().flatten())
        .chain(own)
        .collect()
}
