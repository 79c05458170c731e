//! Converts a crontab, so that the whole command of each job runs under a lock and means what it
//! meant before. Nothing here does I/O, so the result is the same on every host.
//!
//! | file | |
//! |---|---|
//! | `keys` | the key of each job |
//! | `job` | wraps one job, or says why its line stays |
//! | `command`, `quoting` | a command as the shell reads it |
//! | `line` | a line as cron reads it |
//!
//! The cron daemons differ in what they make of `\%` and `\\`. So a conversion never adds or removes
//! a backslash, except in `'\''`.

mod command;
mod job;
mod keys;
mod line;
mod quoting;
#[cfg(test)]
mod tests;

pub use job::{MAX_CRON_COMMAND_BYTES, ReasonToLeave};
pub use keys::{KeyPrefix, PrefixError};
pub use line::CrontabFormat;

use command::{CronCommand, ShellOperator};
use job::CronVariables;
use keys::JobKeys;
use line::{CrontabLine, JobColumns, lines_of};

#[derive(Default)]
pub struct ConvertedCrontab<'a> {
    /// The complete new crontab.
    pub text: Vec<u8>,
    /// The number of each job's line, and what has become of the job.
    pub jobs: Vec<(usize, JobConversion<'a>)>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum JobConversion<'a> {
    Wrapped(WrappedJob<'a>),
    AlreadyWrapped,
    Left(ReasonToLeave),
}

#[derive(Debug, PartialEq, Eq)]
pub struct WrappedJob<'a> {
    /// The `PATH` with which cron starts the job.
    pub path: &'a [u8],
    /// The command's first word, if that word is searched for in `PATH`.
    pub bare_name: Option<&'a [u8]>,
    /// The command has a pipe, and does not set `pipefail`.
    pub has_unchecked_pipe: bool,
    /// cronic exits with code 0 after a failure.
    pub has_cronic: bool,
}

/// A command of a user's crontab begins with `root`, so the file has a user column after all.
#[derive(Debug, PartialEq, Eq)]
pub struct UnexpectedUserColumn {
    pub line: usize,
}

pub fn convert<'a>(
    crontab: &'a [u8],
    format: CrontabFormat,
    prefix: &KeyPrefix,
) -> Result<ConvertedCrontab<'a>, UnexpectedUserColumn> {
    let mut keys = survey(crontab, format, prefix)?;
    let mut variables = CronVariables::DEFAULT;
    let mut converted = ConvertedCrontab::default();
    for (number, line) in (1..).zip(lines_of(crontab)) {
        match CrontabLine::parse(line, format) {
            CrontabLine::CommentOrEmpty => converted.text.extend(line),
            CrontabLine::Variable { name, value } => {
                variables.set(name, value);
                converted.text.extend(line);
            }
            CrontabLine::Job(job) => {
                let (command, conversion) = convert_job(&job, &variables, &mut keys);
                converted.text.extend([job.head, &command].concat());
                converted.jobs.push((number, conversion));
            }
        }
        converted.text.push(b'\n');
    }
    Ok(converted)
}

/// Looks for what concerns the whole file: a user column, and the keys that are in use.
fn survey<'a>(
    crontab: &'a [u8],
    format: CrontabFormat,
    prefix: &'a KeyPrefix,
) -> Result<JobKeys<'a>, UnexpectedUserColumn> {
    let mut keys = JobKeys::new(prefix);
    for (line, text) in (1..).zip(lines_of(crontab)) {
        let CrontabLine::Job(job) = CrontabLine::parse(text, format) else { continue };
        let command = CronCommand::parse(job.command);
        if format == CrontabFormat::User && command.leading_program() == Some(b"root") {
            return Err(UnexpectedUserColumn { line });
        }
        if uses_redlock_run(&command) {
            keys.reserve_key_of(&command);
        }
    }
    Ok(keys)
}

/// Returns the command to print, which is the old one unless the job has been wrapped.
fn convert_job<'a>(
    job: &JobColumns<'a>,
    variables: &CronVariables<'a>,
    keys: &mut JobKeys<'_>,
) -> (Vec<u8>, JobConversion<'a>) {
    let command = CronCommand::parse(job.command);
    if uses_redlock_run(&command) {
        return (job.command.into(), JobConversion::AlreadyWrapped);
    }
    let facts = WrappedJob {
        path: variables.path,
        bare_name: command.leading_program().filter(|word| !word.contains(&b'/')),
        has_unchecked_pipe: command.has(ShellOperator::Pipe)
            && command.words().all(|word| word != b"pipefail"),
        has_cronic: command.unquoted_names().any(|name| name == b"cronic"),
    };
    match job::wrap(job, &command, variables, &keys.new_key(job, &command)) {
        Ok(wrapped) => (wrapped, JobConversion::Wrapped(facts)),
        Err(reason) => (job.command.into(), JobConversion::Left(reason)),
    }
}

/// Behind a launcher, any path to redlock-run counts if an option follows it.
fn uses_redlock_run(command: &CronCommand<'_>) -> bool {
    let mut pairs = command.words().zip(command.words().skip(1));
    command.all_names().any(|name| name == b"redlock-run")
        || pairs.any(|(word, next)| word.ends_with(b"/redlock-run") && next.starts_with(b"-"))
}
