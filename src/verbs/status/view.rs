//! Which of its views `status` shows: what each must read from Redis, its text and its exit status.

use super::checks::Checks;
use super::grid::Grid;
use super::run::Run;
use super::screen::Screen;
use super::state::{Lock, State};
use super::{detail, json, lines, metrics, table};
use crate::cli::StatusArgs;
use crate::config;
use crate::escape::escape;
use crate::exit_status::{ExitStatus, UserError};
use crate::lease::SideKey;
use crate::node::Reading;
use crate::stderr::say;
use serde_json::Result;
use std::fmt::Write as _;

pub(super) enum View {
    /// The holder and the last run of each lock.
    Locks,
    History {
        only_failures: bool,
    },
    Metrics,
    /// Only the locks that fail a check.
    Checks(Checks),
}

/// Who reads the output.
#[derive(Clone, Copy)]
pub(super) enum Form {
    Terminal(Screen),
    Lines,
    Json,
}

impl Form {
    pub(super) fn new(args: &StatusArgs) -> Self {
        if args.json { Self::Json } else { Screen::find().map_or(Self::Lines, Self::Terminal) }
    }
}

impl View {
    pub(super) fn new(args: &StatusArgs) -> std::result::Result<Self, UserError> {
        let max_age = config::optional_duration("--max-age", args.max_age.as_deref())?;
        Ok(match args {
            _ if args.history => Self::History { only_failures: args.failed },
            _ if max_age.is_some() || args.failed || args.overdue => {
                Self::Checks(Checks { max_age, failed: args.failed, overdue: args.overdue })
            }
            _ if args.metrics => Self::Metrics,
            _ => Self::Locks,
        })
    }

    /// `is_one`: the user has named a single lock.
    pub(super) const fn reading(&self, form: Form, is_one: bool) -> Reading<'static> {
        use SideKey::{Fence, Last, Line, Newest, Runs, Tick};
        let (side_keys, all_runs): (&[_], _) = match (self, form) {
            (Self::History { .. }, _) => (&[Last, Runs], true),
            (Self::Locks, Form::Terminal(_)) if is_one => (&[Last, Runs, Tick, Fence, Line, Newest], true),
            (Self::Locks, Form::Terminal(_)) => (&[Last, Runs, Tick, Fence, Line], false),
            (Self::Locks, Form::Lines) => (&[Last, Runs, Line], false),
            (_, Form::Json) | (Self::Metrics, _) => (&[Last, Runs, Tick, Line], false),
            (Self::Checks(Checks { overdue: true, .. }), _) => (&[Last, Runs, Tick], false),
            (Self::Checks(_), _) => (&[Last, Runs], false),
        };
        Reading { side_keys, all_runs }
    }

    /// Whether what it shows of a lock depends on no other, so that a long listing can be shown in parts.
    pub(super) const fn has_parts(&self, form: Form) -> bool {
        matches!((self, form), (Self::Locks | Self::Checks(_), Form::Lines | Form::Json))
    }

    /// The side key without which this view has no answer.
    pub(super) const fn needs(&self) -> Option<SideKey> {
        match self {
            Self::History { .. } => Some(SideKey::Runs),
            Self::Checks(Checks { overdue: true, .. }) => Some(SideKey::Tick),
            _ => None,
        }
    }

    /// `is_named`: the user gave only exact names.
    pub(super) fn show(
        &self,
        locks: &[Lock],
        is_named: bool,
        form: Form,
        grid: &mut Grid,
    ) -> Result<(String, ExitStatus)> {
        match self {
            Self::Locks => show_locks(locks, is_named, form, grid),
            Self::History { only_failures } => history(locks, *only_failures, form, grid),
            Self::Metrics => Ok((metrics::text(locks), ExitStatus::Success)),
            Self::Checks(checks) => report(checks, locks, form),
        }
    }
}

fn show_locks(locks: &[Lock], is_named: bool, form: Form, grid: &mut Grid) -> Result<(String, ExitStatus)> {
    let slots = || locks.iter().flat_map(|lock| &lock.slots);
    let text = match (form, locks) {
        (Form::Json, _) => locks.iter().map(|lock| json::lock(lock, &[])).collect::<Result<_>>()?,
        (Form::Lines, _) => slots().map(lines::slot).collect(),
        (Form::Terminal(_), []) => "no lock was found\n".to_owned(),
        (Form::Terminal(screen), [lock]) if is_named => detail::text(screen, grid, lock),
        (Form::Terminal(screen), _) => table::locks(screen, grid, locks),
    };
    let status = match is_named {
        true if slots().any(State::is_no_lock) => ExitStatus::NotALock,
        true if slots().any(State::is_free) => ExitStatus::Negative,
        _ => ExitStatus::Success,
    };
    Ok((text, status))
}

/// Only a person is shown the runs in progress: scripts expect the first line to be the last result.
fn history(locks: &[Lock], only_failures: bool, form: Form, grid: &mut Grid) -> Result<(String, ExitStatus)> {
    let runs = locks.iter().flat_map(|lock| lock.runs().into_iter().map(move |run| (lock, run)));
    let runs: Vec<_> = runs.filter(|(_, run)| run.is_failure() || !only_failures).collect();
    let over = || runs.iter().copied().filter(|(_, run)| !matches!(run, Run::Running(_)));
    let named = |lock| (locks.len() > 1).then_some(lock);
    let text = match form {
        Form::Json => over().map(|(lock, run)| json::run(lock, run)).collect::<Result<_>>()?,
        Form::Lines => over().map(|(lock, run)| lines::run(named(lock), run)).collect(),
        Form::Terminal(_) if runs.is_empty() => {
            format!("no {} is known\n", if only_failures { "failure" } else { "run" })
        }
        Form::Terminal(screen) => {
            table::runs(screen, grid, runs.iter().map(|(lock, run)| (named(lock), *run)))
        }
    };
    Ok((text, if over().next().is_some() { ExitStatus::Success } else { ExitStatus::Negative }))
}

/// Says of which locks `--history` lacks runs.
pub(super) fn tell_of_dropped_runs(locks: &[Lock]) {
    let mut cut = locks.iter().filter(|lock| lock.slots.iter().any(|slot| slot.found.history.is_cut));
    let Some(first) = cut.next() else { return };
    let others = Some(cut.count()).filter(|count| *count > 0).map(|count| format!(" and {count} more"));
    say(&format!("older runs of {}{} were left out, successes first", first.key, others.unwrap_or_default()));
}

fn report(checks: &Checks, locks: &[Lock], form: Form) -> Result<(String, ExitStatus)> {
    let mut text = String::new();
    for lock in locks {
        let problems = checks.problems(lock);
        match form {
            _ if problems.is_empty() => {}
            Form::Json => text += &json::lock(lock, &problems)?,
            _ => drop(writeln!(text, "{}: {}", escape(lock.key.as_bytes()), problems.join("; "))),
        }
    }
    let status = if text.is_empty() { ExitStatus::Success } else { ExitStatus::Negative };
    Ok((text, status))
}
