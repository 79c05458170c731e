//! The request that records in Redis that a run has started.

use super::script::{RECORD_START, to_json};
use super::{COMMANDS_TO_HOLD, reply_text};
use crate::client::{Fault, LockEffect, Request};
use crate::duration::whole_millis;
use crate::key::{Key, NodeKeySettings};
use crate::schedule::Period;
use crate::stored::{RunStart, Token};
use redis::{Cmd, Value};

/// A request that stores the record of a run's start, but only if that run holds the lock. The
/// reply is true if the run holds the lock.
pub struct RecordStart<'a> {
    pub key: &'a Key,
    pub token: Token,
    pub start: &'a RunStart,
    /// The period of `--schedule` or `--once-per`, if the run has one. The records of such a run
    /// get a longer TTL.
    pub period: Option<Period>,
}

impl Request for RecordStart<'_> {
    type Reply = bool;

    fn pack(&self, _: usize, key_settings: &NodeKeySettings) -> Cmd {
        let tick_ttl = self.period.map_or(0, |period| whole_millis(period.record_ttl()));
        RECORD_START
            .eval(self.key, key_settings)
            .arg(self.token.to_string())
            .arg(to_json(self.start))
            .arg(tick_ttl)
            .take()
    }

    fn read(&self, reply: Value) -> Result<bool, Fault> {
        match &*reply_text(&reply)? {
            "ours" => Ok(true),
            "not ours" => Ok(false),
            _ => Err(Fault::unexpected_reply()),
        }
    }

    fn required_permissions(&self) -> (&Key, &'static [&'static str]) {
        (self.key, COMMANDS_TO_HOLD)
    }

    fn effect(&self) -> LockEffect {
        LockEffect::None
    }
}
