//! The sentences that both subcommands print.

use crate::crontab::{IGNORE_MARK, LockEscape};
use crate::stderr::Message;

pub(super) const NO_JOB: &str = "the input contains no job";

pub(super) const USER_COLUMN_HINT: &str =
    "add the user, or leave out --system if the crontab has no user column";

pub(super) const NESTED_LOCK_HINT: &str = "in the wrapped lines, replace each flock FILE by redlock-run --key NAME --, with one new NAME for that file; flock's -n becomes -n -E 0";

/// The hint to mark a line. It names the line above, because that form also works with a `%`.
pub(super) fn mark_hint(condition: &str) -> String {
    format!("if {condition}, put this line above it: {IGNORE_MARK}")
}

pub(super) fn count_jobs(count: usize) -> String {
    format!("{count} {}", if count == 1 { "job" } else { "jobs" })
}

pub(super) fn describe_percent() -> Message {
    Message::new("most cron daemons cut a command at a % without a backslash")
        .hint(r"write \% (but not for BusyBox crond), or move the command into a script")
}

pub(super) fn describe_escape(escape: LockEscape) -> Message {
    match escape {
        LockEscape::Background => Message::new(
            "& starts a command in the background, where it would run without the lock",
        )
        .hint("remove the &, quote it if it is part of a URL, or use a script that ends with wait"),
        LockEscape::BashRedirection => Message::new(
            "in dash, &> starts the command in the background, where it would run without the lock",
        )
        .hint("write >FILE 2>&1 for &>FILE, or >>FILE 2>&1 for &>>FILE"),
        LockEscape::Client { place } => Message::new(format!(
            "the command calls a client, whose work {place} could outlive the lock"
        ))
        .hint(format!("run redlock-run {place}")),
    }
}
