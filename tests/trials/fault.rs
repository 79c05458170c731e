//! The faults, and the steps that a trial's plan consists of.

use nix::sys::signal::Signal;

use crate::support::Mode;

/// A fault that is injected into a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// `kill -9` of the wrapper.
    WrapperKill,
    /// `kill -STOP` of the wrapper, and CONT before or after the lease's end.
    WrapperStop,
    /// `kill -9` of the guard.
    GuardKill,
    /// `kill -9` of wrapper and guard at once.
    BothKill,
    /// `kill -STOP` of the guard, three times.
    GuardStop,
    /// The guard is stopped every 2 ms, while Redis is unreachable.
    GuardHeld,
    /// Wrapper and guard stopped together for less than the lease.
    PauseShort,
    /// Wrapper and guard stopped together for more than the lease.
    PauseLong,
    /// `kill -9` of Redis.
    RedisKill,
    /// `kill -STOP` of Redis, and CONT before or after the lease's end.
    RedisStop,
    /// Connections stay up and nothing goes through.
    BlackHole,
    /// Replies come byte by byte.
    Trickle,
    /// The key is overwritten with another value.
    Stolen,
    /// The key is deleted.
    Deleted,
    /// Wrapper, guard or both stopped between the lock's acquisition and the job's start.
    FrozenStart,
    /// The job reaches its `--time-limit`.
    TimeLimit,
    /// The same, and the wrapper is stopped for a while, before or after that.
    LimitStopped,
    /// `redlock-run stop --force`.
    StopForce,
    /// The same, and the wrapper is stopped for a while after it.
    ForceStopped,
}

/// All faults, with their names in `FAULT=` and in the report.
pub(crate) const FAULTS: [(Fault, &str); 19] = [
    (Fault::WrapperKill, "wrapper-kill"),
    (Fault::WrapperStop, "wrapper-stop"),
    (Fault::GuardKill, "guard-kill"),
    (Fault::BothKill, "both-kill"),
    (Fault::GuardStop, "guard-stop"),
    (Fault::GuardHeld, "guard-held"),
    (Fault::PauseShort, "pause-short"),
    (Fault::PauseLong, "pause-long"),
    (Fault::RedisKill, "redis-kill"),
    (Fault::RedisStop, "redis-stop"),
    (Fault::BlackHole, "black-hole"),
    (Fault::Trickle, "trickle"),
    (Fault::Stolen, "stolen"),
    (Fault::Deleted, "deleted"),
    (Fault::FrozenStart, "frozen-start"),
    (Fault::TimeLimit, "time-limit"),
    (Fault::LimitStopped, "limit-stopped"),
    (Fault::StopForce, "stop-force"),
    (Fault::ForceStopped, "force-stopped"),
];

/// One step of a plan.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    /// Signal the wrapper, the guard, or both.
    Signal(Target, Signal),
    /// Change the proxy's mode.
    Network(Mode),
    /// Stop, resume or kill Redis.
    RedisStop,
    RedisCont,
    RedisKill,
    /// Overwrite or delete the key.
    Steal,
    Delete,
    /// Run `redlock-run stop --force`, without waiting for the job's end.
    StopForce,
    /// Only begin to try for the lock.
    Watch,
}

/// Which processes get a signal, and in which order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Wrapper,
    Guard,
    WrapperThenGuard,
    GuardThenWrapper,
}

/// The event from which the fault's delay is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Anchor {
    /// The start of the wrapper.
    Launch,
    /// The lock is in Redis.
    Key,
    /// All processes of the job have started.
    Job,
}

impl Fault {
    /// The fault's name in `FAULT=` and in the report.
    pub(crate) fn name(self) -> &'static str {
        FAULTS.iter().find(|(fault, _)| *fault == self).map_or("?", |(_, name)| name)
    }

    /// Whether the fault can be injected into a run without a guard.
    pub(crate) fn needs_no_guard(self) -> bool {
        use Fault::{FrozenStart, GuardHeld, GuardKill, GuardStop, PauseLong, PauseShort};
        !matches!(self, FrozenStart | GuardHeld | GuardKill | GuardStop | PauseLong | PauseShort)
            && !matches!(self, Self::BothKill | Self::LimitStopped | Self::ForceStopped)
    }

    /// Whether the wrapper survives this fault and must report a lost lock. `was_free` says whether
    /// the lock was taken by another client, stolen or deleted.
    pub(crate) fn loses_the_lock(self, was_free: bool) -> bool {
        use Fault::{
            BlackHole, Deleted, GuardHeld, PauseLong, RedisKill, RedisStop, Stolen, Trickle,
            WrapperStop,
        };
        let can_lose_it = matches!(
            self,
            BlackHole
                | Deleted
                | GuardHeld
                | PauseLong
                | RedisStop
                | Stolen
                | Trickle
                | WrapperStop
        );
        self == RedisKill || can_lose_it && was_free
    }

    /// Whether the fault can be injected as soon as the wrapper has started, before there is a job.
    pub(crate) fn may_come_early(self) -> bool {
        use Fault::{
            BlackHole, GuardKill, GuardStop, RedisKill, RedisStop, Trickle, WrapperKill,
            WrapperStop,
        };
        matches!(
            self,
            BlackHole
                | GuardKill
                | GuardStop
                | RedisKill
                | RedisStop
                | Trickle
                | WrapperKill
                | WrapperStop
        )
    }
}
