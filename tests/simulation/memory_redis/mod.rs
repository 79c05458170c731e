//! A Redis in memory, with the commands that the scripts call. It reads no clock.
//!
//! `tests/lock/scripts/in_memory.rs` holds it against a real Redis.

#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    reason = "Lua has one kind of number"
)]

mod scripts;
mod store;

pub(crate) use scripts::Scripts;
pub(crate) use store::{Reply, Store};
