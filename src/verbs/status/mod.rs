//! `status`: shows who holds a lock and how its last runs ended. It never writes to Redis.
//!
//! | file | |
//! |---|---|
//! | `wanted` | selects the locks and reads them |
//! | `state`, `run`, `overdue` | what is known of a lock, of a run, and of the next tick |
//! | `view` | chooses among the following |
//! | `checks`, `metrics` | for monitoring |
//! | `lines`, `json` | for scripts |
//! | `table`, `detail`, `watch` | for people, on a terminal |
//! | `grid`, `screen`, `words` | columns, colour and width, wording |

mod checks;
mod detail;
mod grid;
mod json;
mod lines;
mod metrics;
mod overdue;
mod run;
mod screen;
mod state;
mod table;
mod view;
mod wanted;
mod watch;
mod words;

use super::stdout::write;
use crate::cli::StatusArgs;
use crate::config;
use crate::exit_status::Ending;
use crate::lease::SideKey;
use crate::messages;
use crate::node::Fault;
use crate::stderr::say;
use anyhow::{Context, Result};
use grid::Grid;
use state::Lock;
use std::io::ErrorKind;
use view::{Form, View};
use wanted::Wanted;
use watch::Watch;

pub(super) fn status(args: &StatusArgs) -> Result<Ending> {
    let (wanted, view) = (Wanted::new(args)?, View::new(args)?);
    let (mut nodes, default_url) = config::nodes(&args.server)?;
    let wanted = wanted.resolve(&mut nodes);
    let is_for_a_person = matches!(Form::new(args), Form::Terminal(_));
    let mut watch = args.watch.then(|| Watch::new(is_for_a_person)).transpose()?;
    let (mut grid, mut is_first) = (Grid::default(), true);
    loop {
        // The window may have a new size.
        let form = Form::new(args);
        let reading = view.reading(form, wanted.is_named() && args.keys.len() == 1);
        let locks = match wanted.find(&mut nodes, reading) {
            Ok(locks) => locks,
            Err(fault) => return Ok(messages::gave_up(&fault, default_url)),
        };
        if let Some(fault) = view.needs().and_then(|side_key| refusal(&locks, side_key)) {
            return Ok(messages::gave_up(fault, default_url));
        }
        if std::mem::take(&mut is_first) {
            warn(&locks, default_url);
        }
        let (mut text, status) = view.show(&locks, wanted.is_named(), form, &mut grid)?;
        if let (Some(_), Form::Terminal(screen)) = (&watch, form) {
            text = watch::frame(screen, &text);
        }
        match write(text.as_bytes()) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(status.into()),
            written => written.context("cannot write to standard output")?,
        }
        if args.history {
            view::tell_of_dropped_runs(&locks);
        }
        if !watch.as_mut().is_some_and(Watch::goes_on) {
            return Ok(status.into());
        }
    }
}

/// The fault, if the user may not read this side key of one of the locks.
fn refusal(locks: &[Lock], side_key: SideKey) -> Option<&Fault> {
    let mut refused = locks.iter().flat_map(|lock| &lock.slots).flat_map(|slot| &slot.found.refused);
    refused.find(|(refused, _)| *refused == side_key).map(|(_, fault)| fault)
}

/// Says why the answer may be too good.
fn warn(locks: &[Lock], default_url: bool) {
    if default_url {
        messages::no_redis_named();
    }
    let unseen = [
        (SideKey::Last, "KEY:last, so failed runs"),
        (SideKey::Runs, "KEY:runs, so runs whose host has died"),
        (SideKey::Tick, "KEY:tick, so overdue runs"),
    ];
    if let Some((fault, what)) = unseen.iter().find_map(|(key, what)| Some((refusal(locks, *key)?, what))) {
        let hint = fault.hint.as_ref().map(|hint| format!("\n{}", messages::hint(hint)));
        say(&format!("this user may not read {what} go unnoticed{}", hint.unwrap_or_default()));
    }
}
