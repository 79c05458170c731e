//! Finds out which cron this host has, from its crontab(1).

use crate::config::find_executable;
use crate::crontab::CronDaemon;
use crate::subcommands::crontab::input::read_text;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// The programs that contain the `crontab` of busybox(1). Alpine has the second for ordinary users.
const BUSYBOX_PROGRAMS: [&str; 2] = ["busybox", "bbsuid"];

/// Returns `None` for the crond of busybox(1). An unknown cron is taken for Debian's.
pub(super) fn cron_daemon() -> Option<CronDaemon> {
    match find_executable("crontab".as_ref()) {
        Ok(program) if is_busybox(&program) => None,
        Ok(program) if is_cronie(&program) => Some(CronDaemon::Cronie),
        _ => Some(CronDaemon::Debian),
    }
}

/// Since 1.5.2, cronie answers `-V` with its name, even to a user who may have no crontab. Without
/// `-l`, a program that ignores `-V` would replace the user's crontab with its empty input.
fn is_cronie(program: &Path) -> bool {
    let mut command = Command::new(program);
    command.args(["-l", "-V"]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let Ok(mut crontab) = command.spawn() else { return false };
    let version = read_text(crontab.stdout.take().expect("a pipe"));
    crontab.wait().is_ok() && version.is_ok_and(|text| text.starts_with(b"cronie "))
}

/// Whether `program` is a symbolic or a hard link to busybox(1).
fn is_busybox(program: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    let Ok(target) = program.canonicalize() else { return false };
    BUSYBOX_PROGRAMS.iter().any(|name| identity(&target.with_file_name(name)) == identity(&target))
}
