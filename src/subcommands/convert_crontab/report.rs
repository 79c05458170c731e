//! The messages of `convert-crontab`. Each cause gets one message, which names the lines by their
//! numbers and never repeats a command, because its arguments may be secret.

use crate::config::find_executable_in;
use crate::crontab::{
    CrontabFormat, JobConversion, MAX_CRON_COMMAND_BYTES, ReasonToLeave, WrappedJob,
};
use crate::schedule::ExpressionError;
use crate::stderr::Message;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

const NEXT_STEPS: &str = "next, give each job a --time-limit in front of its --key, and run redlock-run check on each host";

/// What there is to say about a line.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum LineRemark {
    AlreadyWrapped,
    Left { why: String, hint: String },
    Pipe,
    Cronic,
    ProgramNotInPath,
    WrapperNotInPath,
}

pub(super) fn describe_conversion(
    jobs: &[(usize, JobConversion<'_>)],
    format: CrontabFormat,
) -> String {
    let mut lines_by_remark = BTreeMap::<_, Vec<_>>::new();
    for (line, job) in jobs {
        for remark in remarks_on(job) {
            lines_by_remark.entry(remark).or_default().push(*line);
        }
    }
    // The lines that need a decision come first, in the order of the file.
    let mut remarks = Vec::from_iter(lines_by_remark);
    remarks.sort_by_key(|(remark, lines)| (!matches!(remark, LineRemark::Left { .. }), lines[0]));
    let remarks = remarks
        .iter()
        .map(|(remark, lines)| format!("{}: {}", name_lines(lines), remark.describe(format)));
    remarks.chain([summary(jobs)]).collect::<Vec<_>>().join("\n")
}

fn summary(jobs: &[(usize, JobConversion<'_>)]) -> String {
    let wrapped =
        match jobs.iter().filter(|(_, job)| matches!(job, JobConversion::Wrapped(_))).count() {
            0 if jobs.is_empty() => return "the input contains no job".into(),
            0 => return "no job was converted".into(),
            1 => "1 job".to_owned(),
            count => format!("{count} jobs"),
        };
    let hint = "after the last conversion, put back the old line of each job that concerns its own host, such as log rotation or a watchdog";
    let message = Message::new(format!("{wrapped} will now run on only one host")).hint(hint);
    format!("{message}\n{NEXT_STEPS}")
}

fn remarks_on(job: &JobConversion<'_>) -> Vec<LineRemark> {
    match job {
        JobConversion::AlreadyWrapped => vec![LineRemark::AlreadyWrapped],
        JobConversion::Left(reason) => vec![explain(reason)],
        JobConversion::Wrapped(WrappedJob { path, bare_name, has_unchecked_pipe, has_cronic }) => {
            let is_missing = |name: &[u8]| {
                find_executable_in(OsStr::from_bytes(path), OsStr::from_bytes(name)).is_err()
            };
            let remarks = [
                has_unchecked_pipe.then_some(LineRemark::Pipe),
                has_cronic.then_some(LineRemark::Cronic),
                bare_name.is_some_and(is_missing).then_some(LineRemark::ProgramNotInPath),
                is_missing(b"redlock-run").then_some(LineRemark::WrapperNotInPath),
            ];
            remarks.into_iter().flatten().collect()
        }
    }
}

impl LineRemark {
    fn describe(&self, format: CrontabFormat) -> Message {
        let (fact, hint): (&str, &str) = match self {
            Self::AlreadyWrapped => {
                return Message::new("unchanged, because redlock-run is already in use there");
            }
            Self::Left { why, hint } => (&format!("not converted, because {why}"), hint),
            Self::Pipe => (
                "a failure in front of the | is recorded as ok",
                r"let the new line start a bash script with set -e -o pipefail; in a script, write % for \%",
            ),
            Self::Cronic => {
                ("a failure behind cronic is recorded as ok", "move cronic in front of redlock-run")
            }
            Self::ProgramNotInPath => (
                "on this host, the command's first word is no program in the crontab's PATH",
                match format {
                    CrontabFormat::User => {
                        "if that word is a user, convert the old crontab again with --system"
                    }
                    CrontabFormat::System => "check the word's spelling, and PATH= in the crontab",
                },
            ),
            Self::WrapperNotInPath => (
                "this host has no redlock-run in the crontab's PATH, whose default is /usr/bin:/bin",
                "set or extend PATH= above the jobs; command -v redlock-run shows which directory to add",
            ),
        };
        Message::new(fact).hint(hint)
    }
}

fn explain(reason: &ReasonToLeave) -> LineRemark {
    const USE_A_SCRIPT: &str = "move the command into a script, and convert again";
    let (why, hint): (&str, &str) = match reason {
        ReasonToLeave::Times(ExpressionError::Reboot) => (
            "@reboot is no scheduled time, so every host still runs the command",
            "move a daemon to a service that restarts redlock-run --standby --key KEY -- COMMAND\n\
             a one-time command takes turns with redlock-run --wait 10m --key KEY -- COMMAND",
        ),
        ReasonToLeave::Times(error) => {
            (&format!("--schedule refuses the times: {error}"), &hint_for_times(error))
        }
        ReasonToLeave::InvalidUser => (
            "the user column has no valid name",
            "add the user, or leave out --system if the crontab has no user column",
        ),
        ReasonToLeave::NoCommand => (
            "the command is missing, or begins with - or *",
            "count the columns in front of the command; an option of cron, such as -n, belongs in front of redlock-run",
        ),
        ReasonToLeave::TimeZone => (
            "CRON_TZ or TZ is set above, which some cron daemons ignore",
            "comment that variable out while you convert, and then name the zone by which cron really starts the job: --schedule 'CRON_TZ=ZONE 0 3 * * *'",
        ),
        ReasonToLeave::Test => (
            "the command begins with a test, and a host that fails the test would use up the tick",
            "keep a test of the host in front of redlock-run; move any other into a script with its command, and convert again",
        ),
        ReasonToLeave::Percent => (
            "most cron daemons cut a command at a % without a backslash",
            r"write \% (but not for BusyBox crond) or move the command into a script, and convert again",
        ),
        ReasonToLeave::Continuation => (
            "the line ends with a backslash, which only some cron daemons take for a continuation",
            "write the command on one line, and convert again",
        ),
        ReasonToLeave::Background => (
            "& starts a command in the background, where it would run without the lock",
            "remove the &, quote it if it is part of a URL, or use a script that ends with wait, and convert again",
        ),
        ReasonToLeave::BashRedirection => (
            "in dash, &> starts the command in the background, where it would run without the lock",
            "write >FILE 2>&1 for &>FILE, or >>FILE 2>&1 for &>>FILE, and convert again",
        ),
        ReasonToLeave::Client { place } => (
            &format!("the command calls a client, whose work {place} could outlive the lock"),
            &format!("run redlock-run {place}"),
        ),
        ReasonToLeave::Dispatcher => (
            "the command is a dispatcher, in which one slow task would make all hosts skip the others",
            "every host still runs its tasks, so give each task that must run only once a lock of its own",
        ),
        ReasonToLeave::UnknownShell => {
            ("the crontab's SHELL may not read quotes as sh does", USE_A_SCRIPT)
        }
        ReasonToLeave::TooLong => (
            &format!(
                "the new command would have over {MAX_CRON_COMMAND_BYTES} bytes, and Debian's cron would ignore the whole file"
            ),
            USE_A_SCRIPT,
        ),
    };
    LineRemark::Left { why: why.into(), hint: hint.into() }
}

fn hint_for_times(error: &ExpressionError) -> String {
    match error {
        ExpressionError::Backwards { corrected, .. } => {
            format!("write {corrected}, and convert again")
        }
        ExpressionError::Days | ExpressionError::Random(_) | ExpressionError::Interval(_) => {
            error.hint()
        }
        _ => "correct the times, or put a # in front of a line that is no job, and convert again"
            .into(),
    }
}

/// Formats ascending line numbers, as in `lines 2, 5-9`.
fn name_lines(numbers: &[usize]) -> String {
    let ranges = numbers.chunk_by(|one, next| one + 1 == *next).map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    });
    let noun = if numbers.len() == 1 { "line" } else { "lines" };
    format!("{noun} {}", ranges.collect::<Vec<_>>().join(", "))
}
