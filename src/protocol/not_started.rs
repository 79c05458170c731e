//! The request that records a failed start: a run with `--schedule` whose command cannot be
//! executed.

use super::COMMANDS_TO_HOLD;
use super::script::{RECORD_NOT_STARTED, to_json};
use crate::client::{Fault, LockEffect, Request};
use crate::duration::whole_millis;
use crate::key::{Key, NodeKeySettings};
use crate::schedule::ScheduledTick;
use crate::stored::RunRecord;
use redis::{Cmd, Value};

/// A request that records that a scheduled command could not be started. The record is stored only
/// if the lock is free and no run has completed the tick. The script replaces the record's fencing
/// token.
pub struct RecordNotStarted<'a> {
    pub key: &'a Key,
    pub tick: ScheduledTick,
    pub record: &'a RunRecord,
}

impl Request for RecordNotStarted<'_> {
    type Reply = ();

    fn pack(&self, _: usize, key_settings: &NodeKeySettings) -> Cmd {
        let record = to_json(self.record);
        let tick = self.tick;
        let [ttl, near, lead] = [
            tick.period().record_ttl(),
            tick.other_schedule_tolerance(),
            tick.max_lead_over_server_clock(),
        ]
        .map(whole_millis);
        let mut cmd = RECORD_NOT_STARTED.eval(self.key, key_settings);
        cmd.arg(record.trim_start_matches(|sign| sign != ','));
        cmd.arg(&[ttl, tick.earliest_start(), tick.at, near, lead, tick.coming.schedule]).take()
    }

    fn read(&self, _: Value) -> Result<(), Fault> {
        Ok(())
    }

    fn required_permissions(&self) -> (&Key, &'static [&'static str]) {
        (self.key, COMMANDS_TO_HOLD)
    }

    fn effect(&self) -> LockEffect {
        LockEffect::None
    }
}
