//! The three subcommands for a crontab. They share `input`, and the sentences in `reasons` and
//! `wording`. Their rules are in [`crate::crontab`].

mod check;
mod convert;
mod input;
mod reasons;
mod rerun;
mod wording;

pub(super) use check::check_crontab;
pub(super) use convert::convert_crontab;
pub(super) use rerun::rerun;
