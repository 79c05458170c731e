//! Names, stored values and time arithmetic of a lock.
//!
//! This module uses no Redis, process or clock. Every rule that needs none of them is implemented and tested here.

mod backoff;
mod condition;
mod cron;
mod fingerprint;
mod history;
mod holder;
mod key;
mod line;
mod occupant;
mod pattern;
mod quorum;
mod reader;
mod record;
mod schedule;
mod tick;
mod token;
mod validity;

pub use backoff::{Backoff, jitter, random_below, up_to};
pub use condition::Condition;
pub use cron::{ComingTicks, Expression, ExpressionError, Schedule, ScheduledTick};
pub use fingerprint::{Fingerprint, hash};
pub use history::{History, Start};
pub use holder::{Batch, Holder, LONGEST_NOTE, LONGEST_VALUE, LockValue, holders_token};
pub use key::{Key, KeyError, SideKey};
pub use line::{InLine, Ticket};
pub use occupant::Occupant;
pub use pattern::Pattern;
pub use quorum::Votes;
pub use reader::Reader;
pub use record::{Cause, Newest, Record, RunEnd, moment};
pub use schedule::{LearnedSchedule, TickRecord};
pub use tick::{Period, Tick};
pub use token::{OuterRuns, Token};
pub use validity::{LONGEST_TTL, Lease, SHORTEST_TTL, Timing};
