//! Taking a lock, keeping it, giving it back.

use super::inspect::{Busy, is_a_lock};
use super::script::{
    ACQUIRE, EXTEND, KeyNames, RELEASE, SETTLE, eval, json, letters, millis, of_these, tokens,
};
use super::{Request, TO_HOLD, left, text};
use crate::lease::{
    Key, LockValue, Newest, OuterRuns, Period, Record, RunEnd, Schedule, SideKey, Tick, TickRecord, Token,
};
use crate::node::connection::Effect;
use crate::node::fault::Fault;
use redis::{Cmd, Value};
use std::time::Duration;

/// Takes the lock if it is free, or joins a run that this one was started by.
pub struct Acquire<'a> {
    pub key: &'a Key,
    /// New for each attempt.
    pub token: Token,
    /// What is to stand there; `None`: only join, and leave a free lock free.
    pub value: Option<LockValue>,
    /// How long Redis is to keep it.
    pub ttl: Duration,
    /// The runs that this one is inside of.
    pub outer_runs: &'a OuterRuns,
    /// With `--once-per`: the period, and for how long this run has been asked for.
    pub once_per: Option<(Period, Duration)>,
    /// With `--newest`: the run's number.
    pub newest: Option<u64>,
}

impl Request for Acquire<'_> {
    type Reply = Grant;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        let mut wanted = vec![SideKey::Wake, SideKey::Fence];
        wanted.extend(self.once_per.map(|_| SideKey::Tick));
        wanted.extend(self.newest.map(|_| SideKey::Newest));
        let side_keys = of_these(wanted, names);
        let mut cmd = eval(ACQUIRE, self.key, &side_keys, names);
        cmd.arg(tokens(self.token, self.outer_runs)).arg(letters(&side_keys)).arg(millis(self.ttl));
        cmd.arg(self.value.as_ref().map_or(&b""[..], LockValue::text));
        if let Some((period, age)) = self.once_per {
            cmd.arg(millis(age)).arg(millis(period.length())).arg(millis(period.apart()));
        }
        if let Some(number) = self.newest {
            cmd.arg(number);
        }
        cmd
    }

    fn read(&self, reply: Value) -> Result<Grant, Fault> {
        let Value::Array(parts) = reply else { return Err(Fault::unexpected()) };
        match parts.as_slice() {
            [Value::Int(1), fencing, asked, mark] => {
                let before = serde_json::from_str::<TickRecord>(&text(mark)?).ok();
                let tick = |(period, _): (Period, _)| {
                    let (asked, before) = (text(asked).ok()?.parse().ok()?, before.as_ref());
                    let tick = period.tick(asked, before.map(|mark| &mark.tick));
                    Some((tick, Schedule::after(before, period, asked)))
                };
                Ok(Grant::Taken { fencing: text(fencing)?.parse().ok(), tick: self.once_per.and_then(tick) })
            }
            [Value::Int(2), token] => {
                Token::parse(&text(token)?).map(Grant::Joined).ok_or_else(Fault::unexpected)
            }
            [Value::Int(0), Value::Int(pttl), Value::BulkString(value), kind, Value::Int(wakes)] => {
                let (kind, expires_in) = (text(kind)?, left(*pttl));
                if !is_a_lock(&kind, expires_in) {
                    return Err(Fault::not_a_lock(self.key, &kind));
                }
                Ok(Grant::Busy(Busy { value: value.clone(), expires_in, wakes: *wakes == 1 }))
            }
            [Value::Int(3), Value::Int(0)] => Err(Fault::foreign_side_key(self.key, SideKey::Fence)),
            [Value::Int(3), Value::Int(1)] => Err(Fault::foreign_side_key(self.key, SideKey::Tick)),
            [Value::Int(3), _] => Err(Fault::foreign_side_key(self.key, SideKey::Newest)),
            [Value::Int(5), Value::BulkString(mark), Value::Int(asked)] => match serde_json::from_slice(mark)
            {
                Ok(mark) => Ok(Grant::Done(Box::new(mark), asked.unsigned_abs())),
                Err(_) => Err(Fault::foreign_side_key(self.key, SideKey::Tick)),
            },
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

/// What an attempt to take the lock came to.
#[derive(Debug)]
pub enum Grant {
    /// It was free and is ours.
    Taken {
        /// Unless that was turned off.
        fencing: Option<u64>,
        /// With `--once-per`: what this run leaves on this node if it is completed.
        tick: Option<(Tick, Schedule)>,
    },
    /// The run with this token has it, and shares it with us.
    Joined(Token),
    Busy(Busy),
    /// It is free, and was to stay so.
    Free,
    /// The run of this tick has been completed. Also holds when this one was asked for, by the node's clock.
    Done(Box<TickRecord>, u64),
    /// This newer run has been started.
    Outdated(Box<Newest>),
}

impl Grant {
    /// Whether the lock is ours now.
    pub const fn is_ours(&self) -> bool {
        matches!(self, Self::Taken { .. } | Self::Joined(_))
    }
}

/// Lengthens the lease.
pub struct Extend<'a> {
    pub key: &'a Key,
    /// Ours at that lock.
    pub token: Token,
    /// How long Redis is to keep it from now on, at least.
    pub ttl: Duration,
    /// The runs that this one is inside of. Where one of them has restored the lock alone, we join it again.
    pub outer_runs: &'a OuterRuns,
}

impl Request for Extend<'_> {
    type Reply = Ownership;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        let mut cmd = eval(EXTEND, self.key, &[], names);
        cmd.arg(tokens(self.token, self.outer_runs)).arg("").arg(millis(self.ttl));
        cmd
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

/// Whose a lock is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ownership {
    /// Another run has it, or it is free.
    NotOurs,
    /// Ours.
    Ours,
    /// Ours and that of an outer run.
    Shared,
    /// Ours, and `redlock-run stop` has asked for the end of our job.
    ToStop,
}

/// For a lock that a majority of the nodes has granted: sets it on those that have forgotten it, and tells them
/// the fencing token.
pub struct Repair<'a> {
    pub key: &'a Key,
    pub value: &'a LockValue,
    /// How long Redis is to keep it.
    pub ttl: Duration,
    /// The largest that any of them has given.
    pub fencing: Option<u64>,
    /// With `--newest`: this run.
    pub newest: Option<&'a Newest>,
}

impl Request for Repair<'_> {
    type Reply = Repaired;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        let fence = self.fencing.map(|_| SideKey::Fence);
        let newest = self.newest.map(|_| SideKey::Newest);
        let side_keys = of_these(fence.into_iter().chain(newest).collect(), names);
        let mut cmd = eval(SETTLE, self.key, &side_keys, names);
        cmd.arg(self.value.token().to_string()).arg(letters(&side_keys)).arg(millis(self.ttl));
        cmd.arg(self.value.text()).arg(self.fencing.unwrap_or_default());
        if let Some(newest) = self.newest {
            cmd.arg(json(newest));
        }
        cmd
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

    /// Else an older run could follow a failover.
    fn must_be_replicated(&self, settled: &Repaired) -> bool {
        self.newest.is_some() && *settled != Repaired::NotOurs
    }
}

/// What became of a lock on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repaired {
    /// It was there.
    Held,
    /// It is there now.
    Restored,
    /// Another has it.
    NotOurs,
}

/// Gives the lock back. Answered with whether it was ours.
pub struct Release<'a> {
    pub key: &'a Key,
    /// Ours at that lock.
    pub token: Token,
    /// It takes back an attempt that may or may not have succeeded, and wakes nobody.
    pub undoes: bool,
    /// What the run leaves.
    pub records: Option<&'a RunRecords>,
}

impl Request for Release<'_> {
    type Reply = bool;

    fn pack(&self, place: usize, names: &KeyNames) -> Cmd {
        let mut wanted = if self.undoes { Vec::new() } else { vec![SideKey::Wake] };
        if self.records.is_some() {
            wanted.extend([SideKey::Last, SideKey::Tick, SideKey::Fence, SideKey::Runs]);
        }
        let side_keys = of_these(wanted, names);
        let mut cmd = eval(RELEASE, self.key, &side_keys, names);
        cmd.arg(self.token.to_string()).arg(letters(&side_keys));
        if let Some(RunRecords { record, mark }) = self.records {
            cmd.arg(record.as_ref().map_or_else(|| "killed".to_owned(), json));
            let tick = mark.as_ref().and_then(|mark| {
                // A node that has not said when gets the time of another.
                mark.ticks.get(place).and_then(Option::as_ref).or_else(|| mark.ticks.iter().flatten().next())
            });
            match (mark, tick) {
                (Some(FinishedTick { mark, period, .. }), Some((tick, schedule))) => {
                    let mark = TickRecord { tick: *tick, schedule: schedule.clone(), ..mark.clone() };
                    cmd.arg(mark.text()).arg(millis(period.memory()))
                }
                _ => cmd.arg("").arg(0),
            };
        }
        cmd
    }

    fn read(&self, reply: Value) -> Result<bool, Fault> {
        match reply {
            Value::Int(1) => Ok(true),
            Value::Int(0) => Ok(false),
            _ => Err(Fault::unexpected()),
        }
    }

    fn needs(&self) -> (&Key, &'static [&'static str]) {
        (self.key, TO_HOLD)
    }

    fn effect(&self) -> Effect {
        Effect::Frees
    }

    /// Else the next master may still show it until the lease ends, or not know that this tick's run was completed.
    fn must_be_replicated(&self, released: &bool) -> bool {
        *released || self.records.is_some_and(|records| records.mark.is_some())
    }
}

/// What a run leaves in Redis besides a free lock.
#[derive(Clone, Debug)]
pub struct RunRecords {
    /// How it ended; `None`: redlock-run was killed, and nobody else knows more of the run than what stands at the lock.
    pub record: Option<Record>,
    /// That it was this tick's run.
    pub mark: Option<FinishedTick>,
}

impl RunRecords {
    /// The same run, once its release has shown that the lock was lost; `None`: that is recorded already.
    pub fn lost(self) -> Option<Self> {
        let record = self.record.filter(|record| record.end != RunEnd::Lost(true))?;
        Some(Self { record: Some(Record { end: RunEnd::Lost(true), ..record }), mark: None })
    }
}

/// The mark of a tick's run, for each node with when that node was asked for it.
#[derive(Clone, Debug)]
pub struct FinishedTick {
    /// As it is stored, but for the time.
    pub mark: TickRecord,
    /// By the nodes' own clocks; `None`: that node has not said.
    pub ticks: Vec<Option<(Tick, Schedule)>>,
    pub period: Period,
}
