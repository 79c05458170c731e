//! The directory that holds the files of all tests, and a copy of the program under test.
//!
//! It is not in the checkout, because the checkout's path may be too long for a socket, may contain
//! spaces, and may be closed to the other users that some tests switch to.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use nix::sys::stat::{Mode, umask};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::{AccessFlags, access};
use tempfile::TempDir;

/// The program as it was built. `make test-built` names the optimised one.
const BUILT: &str = match option_env!("REDLOCK_RUN_BUILT") {
    Some(built) => built,
    None => env!("CARGO_BIN_EXE_redlock-run"),
};

/// The path of a socket may have 107 bytes, and our own part of it needs most of them.
const LONGEST_PARENT: usize = 24;

static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
    // Other users must be able to read what the tests write.
    umask(Mode::S_IWGRP | Mode::S_IWOTH);
    let candidates = [std::env::temp_dir(), "/tmp".into(), "/var/tmp".into(), "/dev/shm".into()];
    let parent = candidates
        .iter()
        .filter_map(|path| path.canonicalize().ok())
        .find(|path| is_suitable(path));
    let parent =
        parent.expect("TMPDIR to name a short, public directory from which programs can be run");
    let root = tempfile::Builder::new().prefix("redlock-").tempdir_in(parent);
    let root = root.expect("a temporary directory").keep();
    remove_at_exit(&root);
    root
});

/// A new directory, which is removed when it is dropped.
pub(crate) fn dir() -> TempDir {
    super::lanes::enter();
    tempfile::Builder::new().prefix("test-").tempdir_in(&*ROOT).expect("a temporary directory")
}

/// A new file without a name.
pub(crate) fn file() -> fs::File {
    tempfile::tempfile_in(&*ROOT).expect("a temporary file")
}

/// The path of the program under test. It needs no quotes in a shell, and every user can execute
/// it.
pub(crate) fn program() -> &'static str {
    static COPY: LazyLock<String> = LazyLock::new(|| {
        let copy = format!("{}/bin/redlock-run", ROOT.display());
        // If this process wrote the copy, a fork in another thread could keep it open, and
        // executing it would fail.
        let status = Command::new("install").args(["-D", "-m", "755", BUILT, &copy]).status();
        assert!(status.is_ok_and(|status| status.success()), "cannot copy {BUILT} to {copy}");
        copy
    });
    &COPY
}

fn is_suitable(parent: &Path) -> bool {
    let path = parent.as_os_str().as_encoded_bytes();
    let needs_no_quotes =
        path.iter().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(byte));
    let is_public =
        |dir: &Path| dir.metadata().is_ok_and(|dir| dir.permissions().mode() & 0o001 != 0);
    path.len() <= LONGEST_PARENT
        && needs_no_quotes
        && parent.ancestors().all(is_public)
        && access(parent, AccessFlags::W_OK).is_ok()
        && statvfs(parent).is_ok_and(|mount| !mount.flags().contains(FsFlags::ST_NOEXEC))
}

/// Starts a shell that removes `root` once its input ends. That happens however this process exits,
/// even after KILL.
#[allow(clippy::zombie_processes, reason = "the shell outlives this process")]
fn remove_at_exit(root: &Path) {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"read _; chmod -R u+rwx "$0"; rm -rf "$0""#]).arg(root).current_dir("/");
    shell.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    std::mem::forget(shell.spawn().expect("a shell").stdin.take());
}
