//! The two subcommands for a crontab. They share `input`, and in `wording` some sentences. Their
//! rules are in [`crate::crontab`].

mod check;
mod convert;
mod input;
mod wording;

pub(super) use check::check_crontab;
pub(super) use convert::convert_crontab;
