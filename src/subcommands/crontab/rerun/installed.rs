//! Finds out which cron this host has, from its crontab(1).

use crate::config::find_executable;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The programs that contain the `crontab` of busybox(1). Alpine has the second for ordinary users.
const BUSYBOX_PROGRAMS: [&str; 2] = ["busybox", "bbsuid"];

pub(super) fn has_busybox_cron() -> bool {
    find_executable("crontab".as_ref()).is_ok_and(|program| is_busybox(&program))
}

/// Whether `program` is a symbolic or a hard link to busybox(1).
fn is_busybox(program: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    let Ok(target) = program.canonicalize() else { return false };
    BUSYBOX_PROGRAMS.iter().any(|name| identity(&target.with_file_name(name)) == identity(&target))
}
