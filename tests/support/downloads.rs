//! Programs that tests download from conda-forge (with micromamba) and Debian, cached under the
//! target directory. If a download is not available, the tests that need it are skipped. A download
//! is tried only once, with a short timeout, so that the tests are skipped quickly without a
//! network.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

/// The servers that `REDIS_SERVER=borrowed:NAME` can select: the oldest supported Redis, the
/// newest, and Valkey.
pub(crate) const SERVERS: [&str; 3] = ["redis-6.2", "redis-8.8", "valkey-9.0"];

/// The path of one of [`SERVERS`]. If it is not available, reports the test as skipped.
pub(crate) fn server(name: &str) -> Option<PathBuf> {
    let (program, version) = match name {
        "redis-6.2" => ("redis-server", "6.2.6"),
        "redis-8.8" => ("redis-server", "8.8.0"),
        "valkey-9.0" => ("valkey-server", "9.0.3"),
        _ => panic!("REDIS_SERVER is {name:?}; expected one of: {SERVERS:?}"),
    };
    let home = home(name);
    let server = home.join("bin").join(program);
    let works = || succeeds(Command::new(&server).arg("--version"));
    let install = || {
        let mut micromamba = Command::new("micromamba");
        micromamba.args([
            "create",
            "--yes",
            "--quiet",
            "--channel",
            "conda-forge",
            "--root-prefix",
        ]);
        micromamba
            .arg(self::home("packages"))
            .arg("--prefix")
            .arg(&home)
            .arg(format!("{program}={version}"));
        succeeds(
            micromamba.env("MAMBA_MAX_RETRIES", "0").env("MAMBA_REMOTE_CONNECT_TIMEOUT_SECS", "5"),
        )
    };
    let found = once(&home, works, install);
    if !found {
        super::skip(&format!("{name} cannot be installed from conda-forge with micromamba"));
    }
    found.then_some(server)
}

/// The path of Debian's cron. If it is not available, reports the test as skipped.
pub(crate) fn cron() -> Option<PathBuf> {
    from_debian("cron", "usr/sbin/cron")
}

/// The path of Prometheus's promtool. If it is not available, reports the test as skipped.
pub(crate) fn promtool() -> Option<PathBuf> {
    let is_installed = succeeds(Command::new("promtool").arg("--version"));
    if is_installed {
        Some("promtool".into())
    } else {
        from_debian("prometheus", "usr/bin/promtool")
    }
}

/// The path of Lua 5.4. If it is not available, reports the test as skipped.
pub(crate) fn lua_5_4() -> Option<PathBuf> {
    let is_installed = succeeds(Command::new("lua5.4").arg("-v"));
    if is_installed { Some("lua5.4".into()) } else { from_debian("lua5.4", "usr/bin/lua5.4") }
}

/// A program of a Debian package. The package is only unpacked, because installing it would start
/// its daemon.
fn from_debian(package: &str, program: &str) -> Option<PathBuf> {
    let home = home(package);
    let program = home.join(program);
    let download = || {
        let line = r#"mkdir -p "$1" && cd "$1" &&
            apt-get -o Acquire::Retries=0 -o Acquire::http::Timeout=10 download "$2" && dpkg-deb --extract "$2"_*.deb ."#;
        succeeds(Command::new("sh").args(["-c", line, "sh"]).arg(&home).arg(package))
    };
    let found = once(&home, || program.exists(), download);
    if !found {
        super::skip(&format!("Debian's package {package} cannot be downloaded"));
    }
    found.then_some(program)
}

/// The cache directory for `name`.
pub(crate) fn home(name: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(name)
}

/// Runs `make` unless the installation in `home` works already, and returns whether it works. A
/// file lock keeps other tests from installing it too, or from using a file that is half written.
pub(crate) fn once(home: &Path, works: impl Fn() -> bool, make: impl FnOnce() -> bool) -> bool {
    static TRIED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let is_first_try = || TRIED.lock().expect("not poisoned").insert(home.to_owned());
    let mut lock = home.as_os_str().to_owned();
    lock.push(".lock");
    let lock = fs::File::create(lock).expect("a file under the target directory");
    lock.lock().expect("a lock file");
    works() || is_first_try() && make() && works()
}

/// Whether `command` exits with 0. Its output is discarded.
pub(crate) fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}
