//! Finds optional programs that some tests need.

use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Finds the program `name` in PATH, or reports the test as skipped.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    // Callers go on to initialise what other tests may be waiting for.
    super::lanes::enter();
    let found = all(name).into_iter().next();
    if found.is_none() {
        super::skip(&format!("{name} is not installed"));
    }
    found
}

/// Whether the tests run as root, possibly in a user namespace. If not, reports the test as
/// skipped.
pub(crate) fn root() -> bool {
    let root = nix::unistd::geteuid().is_root();
    if !root {
        super::skip("it needs root");
    }
    root
}

/// Finds a Python binary, or reports the test as skipped. Ignores shim scripts, which are slow and
/// at first appear as shell processes.
pub(crate) fn python() -> Option<String> {
    let runs = |program: &PathBuf| {
        if std::fs::read(program).is_ok_and(|bytes| bytes.starts_with(b"#!")) {
            return false;
        }
        let mut probe = Command::new(program);
        probe.args(["-c", "import getpass, signal"]).env_clear().stdin(Stdio::null());
        let status = probe.stdout(Stdio::null()).stderr(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    };
    let found = all("python3").into_iter().find(runs);
    if found.is_none() {
        super::skip("python3 is not installed");
    }
    found?.into_os_string().into_string().ok()
}

pub(super) fn all(name: &str) -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .map(|folder| folder.join(name))
        .filter(|file| file.is_file())
        .collect()
}
