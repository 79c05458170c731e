//! Wraps the command of one job in redlock-run, or says why a person has to decide.

use super::command::{CronCommand, ShellOperator, base_name};
use super::line::JobColumns;
use crate::escape::{shell_option, shell_word, single_quoted};
use crate::known_commands::{place_of_clients_work, shell_builtin};
use crate::schedule::{CronExpression, ExpressionError};
use std::time::Duration;

/// Debian's cron ignores a whole crontab that has a longer command.
pub const MAX_CRON_COMMAND_BYTES: usize = 998;

/// The default shell of cron, and the only shell of our `-c`.
const DEFAULT_SHELL: &[u8] = b"/bin/sh";

/// The shells that take all text between single quotes literally. fish and csh do not.
const POSIX_SHELLS: [&[u8]; 7] = [b"sh", b"ash", b"bash", b"dash", b"ksh", b"mksh", b"zsh"];
const SHELLS_WITH_BASH_REDIRECTION: [&[u8]; 2] = [b"bash", b"zsh"];

const TESTS: [&[u8]; 5] = [b"test", b"[", b"[[", b"if", b"command"];
const DISPATCHERS: [&[u8]; 3] = [b"run-parts", b"schedule:run", b"cron:run"];

/// A time in 2027, in milliseconds. Any time shows whether a schedule has ticks at all.
const SOME_TIME: u64 = 1_800_000_000_000;

/// Why a line stays as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReasonToLeave {
    Times(ExpressionError),
    InvalidUser,
    /// The command is empty, or begins like an option or a sixth time field.
    NoCommand,
    TimeZone,
    Test,
    Percent,
    /// The line ends with a backslash, which only some crons take for a continuation.
    Continuation,
    Background,
    BashRedirection,
    Client {
        place: &'static str,
    },
    Dispatcher,
    UnknownShell,
    TooLong,
}

/// What the variables above a job have set.
pub(super) struct CronVariables<'a> {
    shell: &'a [u8],
    pub(super) path: &'a [u8],
    zone: Option<&'a [u8]>,
}

impl<'a> CronVariables<'a> {
    pub(super) const DEFAULT: Self =
        Self { shell: DEFAULT_SHELL, path: b"/usr/bin:/bin", zone: None };

    pub(super) fn set(&mut self, name: &[u8], value: &'a [u8]) {
        match name {
            b"SHELL" => self.shell = value,
            b"PATH" => self.path = value,
            b"CRON_TZ" | b"TZ" => self.zone = Some(value),
            _ => {}
        }
    }
}

/// Returns the job's new command, with any comment.
pub(super) fn wrap(
    job: &JobColumns<'_>,
    command: &CronCommand<'_>,
    variables: &CronVariables<'_>,
    key: &str,
) -> Result<Vec<u8>, ReasonToLeave> {
    check_columns(job)?;
    check_command(command, variables)?;
    let (times, key) = (&job.times, shell_option("--key", key.as_bytes()));
    let mut wrapped = format!("redlock-run --schedule '{times}' {key} ").into_bytes();
    wrapped.extend(arguments_for(command, variables.shell)?);
    // Directly behind the closing quote, a `#` would begin no comment.
    wrapped.extend(command.tail.starts_with(b"#").then_some(b' '));
    wrapped.extend(command.tail);
    if wrapped.len() > MAX_CRON_COMMAND_BYTES { Err(ReasonToLeave::TooLong) } else { Ok(wrapped) }
}

/// Returns the arguments with which redlock-run does what `shell` did with `command`.
fn arguments_for(command: &CronCommand<'_>, shell: &[u8]) -> Result<Vec<u8>, ReasonToLeave> {
    if command.is_plain() {
        return Ok([b"-- ", command.code].concat());
    }
    let word = shell_word(shell);
    if !POSIX_SHELLS.contains(&base_name(shell)) || !passes_every_cron(&word) {
        return Err(ReasonToLeave::UnknownShell);
    }
    let option = if shell == DEFAULT_SHELL { "-c ".into() } else { format!("-- {word} -c ") };
    Ok([option.into_bytes(), single_quoted(command.code)].concat())
}

/// Whether all cron daemons hand `text` to the shell unchanged.
pub(super) fn passes_every_cron(text: &str) -> bool {
    !text.contains(['%', '#', '\\'])
}

fn check_columns(job: &JobColumns<'_>) -> Result<(), ReasonToLeave> {
    check_times(&job.times).map_err(ReasonToLeave::Times)?;
    if job.user.is_none_or(is_user_name) { Ok(()) } else { Err(ReasonToLeave::InvalidUser) }
}

fn check_times(times: &str) -> Result<(), ExpressionError> {
    // `--schedule` takes a no-break space for a space, but cron does not.
    if let Some(foreign) = times.chars().find(|c| !c.is_ascii() || c.is_control()) {
        return Err(ExpressionError::Character(foreign));
    }
    let schedule = CronExpression::parse(times)?.in_zone(jiff::tz::TimeZone::UTC);
    schedule.tick_for_process_start(SOME_TIME, Duration::ZERO).map(drop)
}

fn is_user_name(word: &[u8]) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-.@".contains(byte);
    word.iter().all(is_allowed) && !word.starts_with(b"-") && shell_builtin(word).is_none()
}

fn check_command(
    command: &CronCommand<'_>,
    variables: &CronVariables<'_>,
) -> Result<(), ReasonToLeave> {
    let knows_bash_redirection = SHELLS_WITH_BASH_REDIRECTION.contains(&base_name(variables.shell));
    Err(if matches!(command.code, [] | [b'-' | b'*', ..]) {
        ReasonToLeave::NoCommand
    } else if command.all_names().any(|name| DISPATCHERS.contains(&name)) {
        ReasonToLeave::Dispatcher
    } else if let Some(place) = command.unquoted_names().find_map(place_of_clients_work) {
        ReasonToLeave::Client { place }
    } else if command.programs().next().is_some_and(|name| TESTS.contains(&name)) {
        ReasonToLeave::Test
    } else if has_unescaped_percent(command.code) {
        ReasonToLeave::Percent
    } else if command.tail.is_empty() && ends_with_escape(command.code) {
        ReasonToLeave::Continuation
    } else if command.has(ShellOperator::Background) {
        ReasonToLeave::Background
    } else if command.has(ShellOperator::BashRedirection) && !knows_bash_redirection {
        ReasonToLeave::BashRedirection
    } else if variables.zone.is_some() {
        ReasonToLeave::TimeZone
    } else {
        return Ok(());
    })
}

/// Cron knows no quotes, so only a backslash protects a `%`.
fn has_unescaped_percent(code: &[u8]) -> bool {
    code.rsplit(|byte| *byte == b'%').skip(1).any(|before| !ends_with_escape(before))
}

fn ends_with_escape(text: &[u8]) -> bool {
    text.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1
}
