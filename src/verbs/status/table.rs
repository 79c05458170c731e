//! Tables: aligned and cut to the window's width on a terminal, tab-separated otherwise.

use super::state::{Lock, State};
use super::words::{columns, last, standing};
use crate::escape::escape;
use std::io::IsTerminal;

/// The state column is never cut below this width, which fits `held 5m12s by ci@runner-7`.
const NARROWEST: usize = 25;

/// Lock names are never cut below this width.
const SHORTEST_NAME: usize = 15;

/// A line for each lock.
pub(super) fn locks<'a>(states: impl Iterator<Item = &'a State>) -> String {
    let row = |state: &State| [escape(state.key.as_bytes()), standing(state), last(state.last_run.as_ref())];
    let rows = states.map(row);
    if !std::io::stdout().is_terminal() {
        return rows.map(|row| row.join("\t") + "\n").collect();
    }
    let heads = ["LOCK", "STATE", "LAST RUN"].map(str::to_owned);
    fit(&[heads].into_iter().chain(rows).collect::<Vec<_>>())
}

/// A line for each recorded run, newest first. The lock column is omitted if there is only one lock.
pub(super) fn history(locks: &[Lock]) -> String {
    let mut rows = Vec::new();
    if std::io::stdout().is_terminal() {
        rows.push(["LOCK", "RESULT", "ENDED", "TOOK", "HOLDER"].map(str::to_owned));
    }
    for lock in locks {
        for run in lock.runs() {
            let [how, when, took, holder] = columns(&run).map(|text| text.unwrap_or_else(|| "-".to_owned()));
            rows.push([escape(lock.key.as_bytes()), how, when, took, holder]);
        }
    }
    let first = usize::from(locks.len() == 1);
    if !std::io::stdout().is_terminal() {
        return rows.iter().map(|row| row[first..].join("\t") + "\n").collect();
    }
    let widths = [0, 1, 2, 3, 4].map(|column| widest(&rows, column));
    let line = |row: &[String; 5]| {
        let cells = row.iter().zip(widths).skip(first).map(|(cell, width)| format!("{cell:width$}"));
        cut(cells.collect::<Vec<_>>().join("  ").trim_end(), terminal_width()) + "\n"
    };
    rows.iter().map(line).collect()
}

/// Fits the rows to the terminal. Shortens the names (in the middle) and the state, which may include a note, so that
/// the last run stays visible.
fn fit(rows: &[[String; 3]]) -> String {
    let width = terminal_width();
    let others = widest(rows, 1).min(NARROWEST) + widest(rows, 2) + 4;
    let first = widest(rows, 0).min(width.saturating_sub(others).max(SHORTEST_NAME));
    let second = widest(rows, 1).min(width.saturating_sub(first + widest(rows, 2) + 4).max(NARROWEST));
    let line = |[lock, state, last]: &[String; 3]| {
        let line =
            format!("{:first$}  {:second$}  {last}", cut_in_the_middle(lock, first), cut(state, second));
        cut(line.trim_end(), width) + "\n"
    };
    rows.iter().map(line).collect()
}

fn widest<const N: usize>(rows: &[[String; N]], column: usize) -> usize {
    rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0)
}

fn terminal_width() -> usize {
    terminal_size::terminal_size().map_or(usize::MAX, |(width, _)| width.0.into())
}

fn cut_in_the_middle(text: &str, width: usize) -> String {
    let length = text.chars().count();
    if length <= width {
        return text.to_owned();
    }
    let (before, behind) = (width / 2, (width - 1) / 2);
    text.chars().take(before).chain(['…']).chain(text.chars().skip(length - behind)).collect()
}

fn cut(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    text.chars().take(width.saturating_sub(1)).chain(['…']).collect()
}
