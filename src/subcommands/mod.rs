//! The subcommands, one module each, except that `crontab` has three. They share `lookup`, which
//! finds and reads locks, `redis_access` and `stdout`.

mod acquire;
mod check;
mod complete;
mod crontab;
mod forget;
mod lookup;
mod man;
mod pause;
mod redis_access;
mod release;
mod resume;
mod status;
mod stdout;
mod stop;

use crate::cli::{Shell, Subcommand};
use crate::exit_status::{ExitStatus, ProgramExit};
use anyhow::Result;
use lookup::odd_names;
use std::io::IsTerminal;

pub fn run_subcommand(subcommand: &Subcommand) -> Result<ProgramExit> {
    let exit = dispatch(subcommand);
    let has_succeeded = exit.as_ref().is_ok_and(|exit| *exit == ExitStatus::Success.into());
    // Warn if a lock's name looks like a Redis URL, but only after a failure or on a terminal. A
    // script that succeeds must print no warning, because cron would mail it.
    if !has_succeeded || std::io::stderr().is_terminal() {
        odd_names::warn_if_name_is_url(odd_names::names_not_checked_for_urls(subcommand));
    }
    exit
}

fn dispatch(subcommand: &Subcommand) -> Result<ProgramExit> {
    match subcommand {
        Subcommand::Status(args) => status::status(args),
        Subcommand::Check(args) => check::check(args),
        Subcommand::Acquire(args) => acquire::acquire(args),
        Subcommand::Release(args) => release::release(args),
        Subcommand::Stop(args) => stop::stop(args),
        Subcommand::Pause(args) => pause::pause(args),
        Subcommand::Resume(args) => resume::resume(args),
        Subcommand::Forget(args) => forget::forget(args),
        Subcommand::ConvertCrontab(args) => crontab::convert_crontab(args),
        Subcommand::CheckCrontab(args) => crontab::check_crontab(args),
        Subcommand::Rerun(args) => crontab::rerun(args),
        Subcommand::Completions(args) => print(completion_script(args.shell)),
        Subcommand::Man => print(man::render_man_page()?),
    }
}

/// Prints the shell completions for `words`.
pub fn print_completions(words: &[String]) -> Result<ProgramExit> {
    print(complete::complete_last_word(words))
}

/// Prints `text` and returns success.
pub fn print(text: impl AsRef<[u8]>) -> Result<ProgramExit> {
    stdout::print(text.as_ref())?;
    Ok(ExitStatus::Success.into())
}

const fn completion_script(shell: Shell) -> &'static str {
    match shell {
        Shell::Bash => include_str!("../../completions/redlock-run.bash"),
        Shell::Zsh => include_str!("../../completions/_redlock-run"),
        Shell::Fish => include_str!("../../completions/redlock-run.fish"),
        Shell::Elvish => include_str!("../../completions/redlock-run.elv"),
        Shell::PowerShell => include_str!("../../completions/redlock-run.ps1"),
    }
}
