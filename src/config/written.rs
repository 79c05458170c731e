//! Reads a call of redlock-run that is written in a crontab, for `check-crontab`. It applies the
//! checks of a run that depend on neither this host's files nor its environment.

use super::lock::{parse_key, parse_slot_count, parse_tokens_of_acquire, wait_limit_from_options};
use super::run::{
    check_shared_conflicts, check_standby_conflicts, command_words, parse_conflict_exit_code,
    parse_newest, parse_signal, parse_time_limit, parse_verbosity,
};
use super::server::check_server_options;
use super::ticks::{TickOption, check_splay_fits_period, invalid_schedule_error};
use super::ttl::parse_ttl_option;
use super::values::{Result, parse_optional_duration};
use crate::cli::{RunArgs, check_written_run_is_complete, parse_written_run};
use crate::crontab::{Obstacle, OtherHosts, WrittenCall, WrittenJob, WrittenRun, has_expansion};
use crate::lock::WaitLimit;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::time::Duration;

/// Reads the words behind `redlock-run`, in which the shell has not expanded any variable.
pub fn read_written_call(words: &[Vec<u8>]) -> WrittenCall {
    read_call(&words_for_parser(words)).unwrap_or_else(WrittenCall::Refused)
}

fn read_call(words: &[OsString]) -> Result<WrittenCall> {
    let Some(mut args) = parse_written_run(words)? else { return Ok(WrittenCall::Subcommand) };
    if let Some(obstacle) = variable_that_prevents_check(words, &args) {
        return Ok(WrittenCall::Uncheckable(obstacle));
    }
    check_written_run_is_complete(words, &args)?;
    let key = args.key.clone().unwrap_or_default().into_vec();
    let urls = args.server.url.iter().cloned().map(OsString::into_vec).collect();
    replace_variables_by_valid_values(&mut args);
    check_values(&args)?;
    let other_hosts = what_other_hosts_do(&args)?;
    let job = match args.shell_command {
        Some(code) => WrittenJob::Code(code.into_vec()),
        None => WrittenJob::LastWords(args.command.len()),
    };
    Ok(WrittenCall::Run(WrittenRun { key, urls, other_hosts, is_dry_run: args.dry_run, job }))
}

fn is_variable(value: impl AsRef<OsStr>) -> bool {
    has_expansion(value.as_ref().as_bytes())
}

/// Replaces a variable in `--on-lost`, which is the only value that the parser itself checks.
fn words_for_parser(words: &[Vec<u8>]) -> Vec<OsString> {
    let previous = std::iter::once(&[][..]).chain(words.iter().map(Vec::as_slice));
    let replaced = words.iter().zip(previous).map(|(word, previous)| {
        if has_expansion(word) && previous == b"--on-lost" {
            "stop".into()
        } else if has_expansion(word) && word.starts_with(b"--on-lost=") {
            "--on-lost=stop".into()
        } else {
            OsString::from_vec(word.clone())
        }
    });
    replaced.collect()
}

fn variable_that_prevents_check(words: &[OsString], args: &RunArgs) -> Option<Obstacle> {
    if args.schedule.as_ref().is_some_and(is_variable) {
        return Some(Obstacle::VariableSchedule);
    }
    // The parser takes `$OPTIONS` for the program. That is right for `$HOME/backup`.
    let program = args.command.first()?;
    let follows_dashes = words[..words.len() - args.command.len()].ends_with(&["--".into()]);
    let may_be_options = is_variable(program) && !program.as_bytes().contains(&b'/');
    (may_be_options && !follows_dashes).then_some(Obstacle::VariableOptions)
}

/// The options stay, so that a conflict between two of them is still found.
fn replace_variables_by_valid_values(args: &mut RunArgs) {
    for (value, valid) in [
        (&mut args.key, "key"),
        (&mut args.ttl, "30s"),
        (&mut args.wait, if args.nonblock { "0" } else { "1s" }),
        (&mut args.conflict_exit_code, "0"),
        (&mut args.time_limit, "1s"),
        (&mut args.kill_after, "1s"),
        (&mut args.once_per, "365d"),
        (&mut args.splay, "0"),
        (&mut args.newest, "1"),
        (&mut args.slots, "1"),
        (&mut args.server.sentinel, "rediss://master"),
        (&mut args.server.connect_timeout, "1s"),
        (&mut args.server.command_timeout, "1s"),
    ] {
        if value.as_ref().is_some_and(is_variable) {
            *value = Some(valid.into());
        }
    }
    args.signal.take_if(|signal| is_variable(signal));
    if args.server.url.iter().any(is_variable) {
        args.server.url.clear();
    }
}

fn check_values(args: &RunArgs) -> Result<()> {
    parse_key(args.key.as_deref())?;
    command_words(args)?;
    parse_verbosity(&args.output)?;
    check_standby_conflicts(args)?;
    check_shared_conflicts(args)?;
    parse_optional_duration("--kill-after", args.kill_after.as_deref())?;
    args.ttl.as_deref().map(parse_ttl_option).transpose()?;
    parse_time_limit(args.time_limit.as_deref())?;
    parse_conflict_exit_code(args.conflict_exit_code.as_deref())?;
    parse_signal(args.signal.as_deref())?;
    parse_slot_count(args.slots.as_deref())?;
    parse_newest(args)?;
    if let Some(token) = args.token.as_ref().filter(|token| !is_variable(token)) {
        parse_tokens_of_acquire(token)?;
    }
    check_server_options(&args.server)
}

fn what_other_hosts_do(args: &RunArgs) -> Result<OtherHosts> {
    // With a default, `REDLOCK_RUN_WAIT` is not read.
    let wait = wait_limit_from_options(args.nonblock, args.wait.as_deref(), Some(Duration::MAX))?;
    Ok(match TickOption::parse(args)? {
        Some(TickOption::Schedule { text, expression, .. }) => {
            expression
                .check_that_it_has_ticks()
                .map_err(|error| invalid_schedule_error(text, &error))?;
            OtherHosts::SkipTick(expression)
        }
        Some(TickOption::OncePer { period, splay }) => {
            check_splay_fits_period(splay, period)?;
            OtherHosts::SkipPeriod
        }
        None if matches!(wait, WaitLimit::Once) || args.standby || args.shared => {
            OtherHosts::DoNotQueue
        }
        None => OtherHosts::TakeTurns,
    })
}
