//! Taking a lock, keeping it, giving it back.

use super::inspect::Busy;
use super::script::{ACQUIRE, EXTEND, KeyNames, RELEASE, REPAIR, call, json, tokens};
use super::{Request, TO_HOLD, text};
use crate::duration::millis;
use crate::lease::{
    Condition, Fingerprint, Key, LearnedSchedule, LockValue, Newest, Occupant, OuterRuns, Period, Record,
    RunEnd, SideKey, Tick, TickRecord, Token,
};
use crate::node::connection::Effect;
use crate::node::fault::Fault;
use redis::{Cmd, Value};
use std::time::Duration;

/// Takes the lock if it is free, or joins an outer run that holds it.
pub struct Acquire<'a> {
    pub key: &'a Key,
    /// New for each attempt.
    pub token: Token,
    /// The value to store. With `None` the request only joins, and never takes a free lock.
    pub value: Option<LockValue>,
    pub ttl: Duration,
    pub outer_runs: &'a OuterRuns,
    pub condition: Option<Condition>,
    /// The time since the run was requested, which decides its tick.
    pub age: Duration,
}

impl Request for Acquire<'_> {
    type Reply = Grant;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        let mut wanted = vec![SideKey::Wake, SideKey::Fence];
        wanted.extend(self.condition.map(Condition::side_key));
        let mut cmd = call(ACQUIRE, self.key, &tokens(self.token, self.outer_runs), &wanted, names);
        cmd.arg(millis(self.ttl)).arg(self.value.as_ref().map_or(&b""[..], LockValue::text));
        match self.condition {
            Some(Condition::OncePer(period)) => {
                cmd.arg(millis(self.age)).arg(millis(period.length())).arg(millis(period.apart())).take()
            }
            Some(Condition::Newest(number)) => cmd.arg(number).take(),
            None => cmd,
        }
    }

    fn read(&self, reply: Value) -> Result<Grant, Fault> {
        let Value::Array(parts) = reply else { return Err(Fault::unexpected()) };
        match parts.as_slice() {
            [Value::Int(1), fencing, requested_at, tick_record] => {
                let before = serde_json::from_str::<TickRecord>(&text(tick_record)?).ok();
                let tick = |period| {
                    Some(LearnedSchedule::after(
                        before.as_ref(),
                        period,
                        text(requested_at).ok()?.parse().ok()?,
                    ))
                };
                Ok(Grant::Taken {
                    fencing: text(fencing)?.parse().ok(),
                    tick: self.condition.and_then(Condition::period).and_then(tick),
                })
            }
            [Value::Int(2), token] => {
                Token::parse(&text(token)?).map(Grant::Joined).ok_or_else(Fault::unexpected)
            }
            [Value::Int(0), Value::Int(pttl), Value::BulkString(value), kind, Value::Int(wakes)] => {
                match Busy::read(kind, *pttl, value)? {
                    Busy { occupant: Occupant::Data(kind), .. } => Err(Fault::not_a_lock(self.key, &kind)),
                    busy => Ok(Grant::Busy(Busy { wakes: *wakes == 1, ..busy })),
                }
            }
            [Value::Int(3), Value::Int(0)] => Err(Fault::foreign_side_key(self.key, SideKey::Fence)),
            [Value::Int(3), Value::Int(1)] => Err(Fault::foreign_side_key(self.key, SideKey::Tick)),
            [Value::Int(3), _] => Err(Fault::foreign_side_key(self.key, SideKey::Newest)),
            [Value::Int(5), Value::BulkString(tick_record), Value::Int(requested_at)] => {
                match serde_json::from_slice(tick_record) {
                    Ok(tick_record) => Ok(Grant::Done(Box::new(tick_record), requested_at.unsigned_abs())),
                    Err(_) => Err(Fault::foreign_side_key(self.key, SideKey::Tick)),
                }
            }
            [Value::Int(4)] => Ok(Grant::Free),
            [Value::Int(6), Value::BulkString(newest)] => match serde_json::from_slice(newest) {
                Ok(newest) => Ok(Grant::Outdated(Box::new(newest))),
                Err(_) => Err(Fault::foreign_side_key(self.key, SideKey::Newest)),
            },
            _ => Err(Fault::unexpected()),
        }
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (self.key, TO_HOLD)
    }

    fn effect(&self) -> Effect {
        Effect::Sets
    }

    fn must_be_replicated(&self, reply: &Grant) -> bool {
        reply.is_ours()
    }
}

#[derive(Debug)]
pub enum Grant {
    /// It was free and is ours.
    Taken {
        /// `None` if fencing tokens are turned off.
        fencing: Option<u64>,
        /// With `--once-per`: the tick and schedule to store on this node when the run completes.
        tick: Option<(Tick, LearnedSchedule)>,
    },
    /// The outer run with this token shares the lock with us.
    Joined(Token),
    Busy(Busy),
    /// The lock is free, but the request was only to join.
    Free,
    /// This tick has already been completed. Includes the request time of our run, by the node's clock.
    Done(Box<TickRecord>, u64),
    /// This newer run has been started.
    Outdated(Box<Newest>),
}

impl Grant {
    pub const fn is_ours(&self) -> bool {
        matches!(self, Self::Taken { .. } | Self::Joined(_))
    }
}

pub struct Extend<'a> {
    pub key: &'a Key,
    pub token: Token,
    /// The new TTL. A longer remaining TTL is kept.
    pub ttl: Duration,
    /// If one of these runs has restored the lock without our token, we join it again.
    pub outer_runs: &'a OuterRuns,
}

impl Request for Extend<'_> {
    type Reply = Ownership;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        call(EXTEND, self.key, &tokens(self.token, self.outer_runs), &[], names).arg(millis(self.ttl)).take()
    }

    fn read(&self, reply: Value) -> Result<Ownership, Fault> {
        match reply {
            Value::Int(0) => Ok(Ownership::NotOurs),
            Value::Int(1) => Ok(Ownership::Ours),
            Value::Int(2) => Ok(Ownership::Shared),
            Value::Int(3) => Ok(Ownership::ToStop),
            _ => Err(Fault::unexpected()),
        }
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (self.key, TO_HOLD)
    }

    fn effect(&self) -> Effect {
        Effect::Lengthens
    }

    fn must_be_replicated(&self, reply: &Ownership) -> bool {
        *reply != Ownership::NotOurs
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ownership {
    /// Another run has it, or it is free.
    NotOurs,
    Ours,
    /// Shared with an outer run.
    Shared,
    /// Ours, and `redlock-run stop` has asked for the end of our job.
    ToStop,
}

/// After a majority has granted the lock, sets it on nodes that lack it and raises their fencing counters.
pub struct Repair<'a> {
    pub key: &'a Key,
    pub value: &'a LockValue,
    pub ttl: Duration,
    /// The largest fencing token that any node issued.
    pub fencing: Option<u64>,
    /// With `--newest`: this run.
    pub newest: Option<&'a Newest>,
}

impl Request for Repair<'_> {
    type Reply = Repaired;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        let mut wanted = Vec::from_iter(self.fencing.map(|_| SideKey::Fence));
        wanted.extend(self.newest.map(|_| SideKey::Newest));
        let mut cmd = call(REPAIR, self.key, &self.value.token().to_string(), &wanted, names);
        cmd.arg(millis(self.ttl)).arg(self.value.text()).arg(self.fencing.unwrap_or_default());
        cmd.arg(self.newest.map(json)).take()
    }

    fn read(&self, reply: Value) -> Result<Repaired, Fault> {
        match reply {
            Value::Int(0) => Ok(Repaired::NotOurs),
            Value::Int(1) => Ok(Repaired::Held),
            Value::Int(2) => Ok(Repaired::Restored),
            _ => Err(Fault::unexpected()),
        }
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (self.key, TO_HOLD)
    }

    fn effect(&self) -> Effect {
        Effect::Sets
    }

    /// If a failover lost the `--newest` number, an older run could start after this one.
    fn must_be_replicated(&self, repaired: &Repaired) -> bool {
        self.newest.is_some() && *repaired != Repaired::NotOurs
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repaired {
    /// The node already had our lock.
    Held,
    /// The key was absent and has been set.
    Restored,
    /// The key has another holder.
    NotOurs,
}

/// Releases the lock. The reply says whether it was ours.
pub struct Release<'a> {
    pub key: &'a Key,
    pub token: Token,
    /// True when undoing an attempt, which may or may not have set the key. No waiter is woken.
    pub undoes: bool,
    pub records: Option<&'a RunRecords>,
}

impl Request for Release<'_> {
    type Reply = bool;

    fn pack(&self, index: usize, names: &KeyNames) -> Cmd {
        let mut wanted = if self.undoes { Vec::new() } else { vec![SideKey::Wake] };
        if self.records.is_some() {
            wanted.extend([SideKey::Last, SideKey::Tick, SideKey::Fence, SideKey::Runs]);
        }
        let mut cmd = call(RELEASE, self.key, &self.token.to_string(), &wanted, names);
        if let Some(records) = self.records {
            cmd.arg(records.record.as_ref().map_or_else(|| "killed".to_owned(), json));
            cmd.arg(records.tick_at(index).unwrap_or_default());
        }
        cmd
    }

    fn read(&self, reply: Value) -> Result<bool, Fault> {
        match reply {
            Value::Int(was_ours @ (0 | 1)) => Ok(was_ours == 1),
            _ => Err(Fault::unexpected()),
        }
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (self.key, TO_HOLD)
    }

    fn effect(&self) -> Effect {
        Effect::Frees
    }

    /// Without replication, a new master could keep the lock until it expires, or lack the tick record.
    fn must_be_replicated(&self, released: &bool) -> bool {
        *released || self.records.is_some_and(|records| records.tick_record.is_some())
    }
}

/// The records that a release stores.
#[derive(Clone, Debug)]
pub struct RunRecords {
    /// `None` if redlock-run was killed: the script then builds the record from the lock's value.
    pub record: Option<Record>,
    /// Set if the run completed a tick of `--once-per`.
    pub tick_record: Option<FinishedTick>,
}

impl RunRecords {
    /// The tick record for the node at `index`, and its TTL in milliseconds.
    fn tick_at(&self, index: usize) -> Option<(String, u64)> {
        let FinishedTick { command, ticks, period } = self.tick_record.as_ref()?;
        // If this node returned no tick at acquisition, use another node's.
        let (tick, schedule) = ticks.get(index).into_iter().chain(ticks).flatten().next()?.clone();
        let holder = self.record.as_ref()?.holder.clone();
        Some((TickRecord { tick, command: *command, holder, schedule }.text(), millis(period.memory())))
    }

    /// The corrected records for a run whose release found the lock lost; `None` if there is nothing to correct.
    pub fn lost(self) -> Option<Self> {
        let record = self.record.filter(|record| record.end != RunEnd::Lost(true))?;
        Some(Self { record: Some(Record { end: RunEnd::Lost(true), ..record }), tick_record: None })
    }
}

/// The data for the tick record on each node.
#[derive(Clone, Debug)]
pub struct FinishedTick {
    pub command: Fingerprint,
    /// One entry per node, by that node's clock; `None` if the node did not grant the lock.
    pub ticks: Vec<Option<(Tick, LearnedSchedule)>>,
    pub period: Period,
}
