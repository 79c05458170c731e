//! `status`: shows who holds a lock and how its last runs ended. It never writes to Redis.
//!
//! | file | |
//! |---|---|
//! | `wanted` | selects the locks and reads them |
//! | `state` | a lock's state, and its JSON form |
//! | `checks`, `metrics` | for monitoring |
//! | `table`, `words` | human-readable output |

mod checks;
mod metrics;
mod state;
mod table;
mod wanted;
mod words;

use super::stdout::write;
use crate::cli::StatusArgs;
use crate::config;
use crate::exit_status::{Ending, ExitStatus, UserError};
use crate::lease::SideKey;
use crate::messages;
use anyhow::{Context, Result};
use checks::Checks;
use state::{Lock, Standing, json};
use std::io::{ErrorKind, IsTerminal};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;
use wanted::Wanted;

/// The refresh interval of `--watch`.
const EVERY: Duration = Duration::from_secs(1);

enum View {
    /// The holder and the last run of each lock.
    Locks,
    History,
    Metrics,
    /// Only the locks that fail a check.
    Checks(Checks),
}

impl View {
    fn new(args: &StatusArgs) -> Result<Self, UserError> {
        let max_age = config::optional_duration("--max-age", args.max_age.as_deref())?;
        Ok(match args {
            _ if max_age.is_some() || args.failed || args.overdue => {
                Self::Checks(Checks { max_age, failed: args.failed, overdue: args.overdue })
            }
            _ if args.history => Self::History,
            _ if args.metrics => Self::Metrics,
            _ => Self::Locks,
        })
    }

    /// The side keys that this view needs. No others are read, since the Redis user may lack access to them.
    const fn side_keys(&self) -> &'static [SideKey] {
        match self {
            Self::History => &[SideKey::Last, SideKey::Runs],
            Self::Checks(Checks { overdue: true, .. }) => &[SideKey::Last, SideKey::Tick],
            _ => &[SideKey::Last],
        }
    }

    fn show(&self, locks: &[Lock], is_named: bool, as_json: bool) -> Result<(String, ExitStatus)> {
        let states = || locks.iter().flat_map(|lock| &lock.slots);
        let is_any = |standing: Standing| is_named && states().any(|state| state.state == standing);
        let text = match self {
            Self::Locks if as_json => states().map(json).collect::<serde_json::Result<_>>()?,
            Self::Locks => table::locks(states()),
            Self::History if as_json => locks.iter().map(Lock::history).collect::<serde_json::Result<_>>()?,
            Self::History => table::history(locks),
            Self::Metrics => metrics::text(states()),
            Self::Checks(checks) => checks.report(locks),
        };
        let status = match self {
            Self::Locks if is_any(Standing::NotALock) => ExitStatus::NotALock,
            Self::Locks if is_any(Standing::Free) => ExitStatus::Negative,
            Self::History if states().all(|state| state.runs.is_empty()) => ExitStatus::Negative,
            Self::Checks(_) if !text.is_empty() => ExitStatus::Negative,
            _ => ExitStatus::Success,
        };
        Ok((text, status))
    }
}

pub(super) fn status(args: &StatusArgs) -> Result<Ending> {
    let (wanted, view) = (Wanted::new(args)?, View::new(args)?);
    let (mut nodes, default_url) = config::nodes(&args.server)?;
    let wanted = wanted.resolve(&mut nodes);
    let stop = if args.watch { Some(until_interrupted()?) } else { None };
    let clears = args.watch && !args.json && std::io::stdout().is_terminal();
    let mut is_first = true;
    loop {
        let locks = match wanted.find(&mut nodes, view.side_keys()) {
            Ok(locks) => locks,
            Err(fault) => return Ok(messages::gave_up(&fault, default_url)),
        };
        if std::mem::take(&mut is_first) && default_url {
            messages::no_redis_named();
        }
        let (text, status) = view.show(&locks, wanted.is_named(), args.json)?;
        let clear = if clears { "\x1b[H\x1b[J" } else { "" };
        match write(format!("{clear}{text}").as_bytes()) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(status.into()),
            written => written.context("cannot write to standard output")?,
        }
        match stop.as_ref().map(|stop| stop.recv_timeout(EVERY)) {
            Some(Err(RecvTimeoutError::Timeout)) => {}
            _ => return Ok(status.into()),
        }
    }
}

/// Catches ^C, so that `--watch` finishes its current refresh and exits with the status of that refresh.
fn until_interrupted() -> Result<Receiver<()>> {
    let (sender, receiver) = sync_channel(1);
    ctrlc::set_handler(move || {
        let _ = sender.try_send(());
    })
    .context("cannot receive signals")?;
    Ok(receiver)
}
