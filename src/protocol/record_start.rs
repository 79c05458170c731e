//! Recording the start of a run.

use super::script::{RECORD_START, to_json};
use super::{COMMANDS_TO_HOLD, reply_text};
use crate::client::{Fault, Request};
use crate::duration::millis;
use crate::key::{Key, KeyNames};
use crate::schedule::Period;
use crate::stored::{Start, Token};
use redis::{Cmd, Value};

/// Stores the start of a run if that run holds the lock. The reply says whether it does.
pub struct RecordStart<'a> {
    pub key: &'a Key,
    pub token: Token,
    pub start: &'a Start,
    /// Set for the run of a tick, whose records live longer.
    pub period: Option<Period>,
}

impl Request for RecordStart<'_> {
    type Reply = bool;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        let tick_ttl = self.period.map_or(0, |period| millis(period.record_ttl()));
        RECORD_START
            .eval(self.key, names)
            .arg(self.token.to_string())
            .arg(to_json(self.start))
            .arg(tick_ttl)
            .take()
    }

    fn read(&self, reply: Value) -> Result<bool, Fault> {
        match &*reply_text(&reply)? {
            "ours" => Ok(true),
            "not ours" => Ok(false),
            _ => Err(Fault::unexpected()),
        }
    }

    fn required_permissions(&self) -> (&Key, &'static [&'static str]) {
        (self.key, COMMANDS_TO_HOLD)
    }
}
