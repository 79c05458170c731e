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
use crate::exit_status::{Ending, ExitStatus};
use crate::lease::SideKey;
use crate::messages;
use crate::node::{Fault, Nodes};
use crate::stderr::say;
use anyhow::{Context, Result};
use grid::Grid;
use state::Lock;
use std::io::ErrorKind;
use view::{Form, View};
use wanted::{Listed, Wanted};
use watch::Watch;

/// How many locks of a long listing are read and shown at a time, which bounds its memory.
const PART: usize = 2000;

pub(super) fn status(args: &StatusArgs) -> Result<Ending> {
    let (wanted, view) = (Wanted::new(args)?, View::new(args)?);
    let (mut nodes, default_url) = config::nodes(&args.server)?;
    let wanted = wanted.resolve(&mut nodes);
    let is_for_a_person = matches!(Form::new(args), Form::Terminal(_));
    let mut watch = args.watch.then(|| Watch::new(is_for_a_person)).transpose()?;
    let (listed, grid) = (Listed::default(), Grid::default());
    let mut status = Status {
        args,
        wanted,
        view,
        nodes,
        default_url,
        listed,
        grid,
        was_answered: false,
        has_warned: false,
    };
    loop {
        let shown = match status.show() {
            Ok(shown) => shown,
            Err(error) => {
                let fault: Fault = error.downcast()?;
                let why = messages::fault(&fault, default_url);
                let watch = watch.as_mut().filter(|_| status.was_answered && fault.kind.is_temporary());
                if watch.is_some_and(|watch| watch.sits_out(&why, Form::new(args))) {
                    continue;
                }
                return Ok(messages::gave_up(&fault, default_url));
            }
        };
        if shown.is_unread || !watch.as_mut().is_some_and(Watch::goes_on) {
            return Ok(shown.status.into());
        }
    }
}

struct Status<'a> {
    args: &'a StatusArgs,
    wanted: Wanted,
    view: View,
    nodes: Nodes,
    default_url: bool,
    listed: Listed,
    grid: Grid,
    was_answered: bool,
    has_warned: bool,
}

struct Shown {
    status: ExitStatus,
    /// The reader has closed the pipe.
    is_unread: bool,
}

impl Status<'_> {
    /// Reads the locks and shows them, once.
    fn show(&mut self) -> Result<Shown> {
        // The window may have a new size.
        let (form, is_named) = (Form::new(self.args), self.wanted.is_named());
        let reading = self.view.reading(form, is_named && self.args.keys.len() == 1);
        let chosen = self.wanted.choose(&mut self.nodes, &mut self.listed)?;
        let size = if self.view.has_parts(form) && !is_named { PART } else { usize::MAX };
        let mut shown = Shown { status: ExitStatus::Success, is_unread: false };
        for part in chosen.chunks(size).chain(chosen.is_empty().then_some(&[][..])) {
            let locks = self.wanted.read(&mut self.nodes, part, reading)?;
            if let Some(fault) = self.view.needs().and_then(|side_key| refusal(&locks, side_key)) {
                return Err(fault.clone().into());
            }
            if !std::mem::replace(&mut self.was_answered, true) && self.default_url {
                messages::no_redis_named();
            }
            if let Some(warning) = blind_spot(&locks).filter(|_| !self.has_warned) {
                self.has_warned = true;
                say(&warning);
            }
            let (mut text, status) = self.view.show(&locks, is_named, form, &mut self.grid)?;
            if status != ExitStatus::Success {
                shown.status = status;
            }
            if let (true, Form::Terminal(screen)) = (self.args.watch, form) {
                text = watch::frame(screen, &text);
            }
            match write(text.as_bytes()) {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                    return Ok(Shown { is_unread: true, ..shown });
                }
                written => written.context("cannot write to standard output")?,
            }
            if self.args.history {
                view::tell_of_dropped_runs(&locks);
            }
        }
        Ok(shown)
    }
}

/// The fault, if the user may not read this side key of one of the locks.
fn refusal(locks: &[Lock], side_key: SideKey) -> Option<&Fault> {
    let mut refused = locks.iter().flat_map(|lock| &lock.slots).flat_map(|slot| &slot.found.refused);
    refused.find(|(refused, _)| *refused == side_key).map(|(_, fault)| fault)
}

/// Why the answer may be too good.
fn blind_spot(locks: &[Lock]) -> Option<String> {
    let unseen = [
        (SideKey::Last, "KEY:last, so failed runs"),
        (SideKey::Runs, "KEY:runs, so runs whose host has died"),
        (SideKey::Tick, "KEY:tick, so overdue runs"),
    ];
    let (fault, what) = unseen.iter().find_map(|(key, what)| Some((refusal(locks, *key)?, what)))?;
    let hint = fault.hint.as_ref().map(|hint| format!("\n{}", messages::hint(hint)));
    Some(format!("this user may not read {what} go unnoticed{}", hint.unwrap_or_default()))
}
