//! The wait queue: how an attempt enters it, how a waiter leaves it, and how a waiter is woken.

use super::script::{LEAVE_QUEUE, WAKE_WAITERS};
use super::{COMMANDS_TO_HOLD, YesNoRequest, reply_text, split_first_word};
use crate::client::{Fault, Request};
use crate::duration::millis;
use crate::key::{Key, KeyNames};
use crate::stored::Ticket;
use redis::{Cmd, Value};
use std::time::Duration;

/// How an attempt relates to the wait queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The attempt has no ticket, and stays behind all waiters.
    New,
    /// No further attempt follows, so this attempt takes a free lock out of turn.
    Last,
    Queued {
        ticket: Ticket,
        /// The next attempt follows within this time, or the entry expires.
        poll_interval: Duration,
        /// The index of the slot whose release has woken us.
        freed: Option<usize>,
        on_grant: OnGrant,
        /// See [`crate::stored::Waiter::details`].
        details: String,
    },
}

/// What becomes of our entry if the node grants the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnGrant {
    /// The entry stays until a [`Leave`] follows, because other nodes may refuse, replicas may not
    /// confirm, or the next waiter has to be woken.
    Stay,
    Leave,
}

impl Turn {
    /// `ARGV[5]` to `ARGV[9]` of the scripts that acquire.
    pub(super) fn arguments(&self) -> [String; 5] {
        match self {
            Self::New => ["new", "", "", "", ""].map(String::from),
            Self::Last => ["last", "", "", "", ""].map(String::from),
            Self::Queued { ticket, poll_interval, freed, on_grant, details } => [
                ticket.to_string(),
                millis(*poll_interval).to_string(),
                freed.map_or(0, |slot| slot + 1).to_string(),
                if *on_grant == OnGrant::Leave { "leave" } else { "stay" }.to_owned(),
                details.clone(),
            ],
        }
    }
}

/// Where a refused attempt is in the wait queue of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    pub rank: Rank,
    /// How many of the first slots somebody ahead of us would take.
    pub reserved: usize,
    /// The time until an offer of the lock to another waiter ends. We ask again then.
    pub offer_ends_in: Option<Duration>,
    /// The waiters to whom this attempt has offered the lock. We must wake them.
    pub to_wake: Vec<Ticket>,
    /// The node's time in µs, unless this user may not ask for it.
    pub now: Option<u64>,
}

/// An attempt's position in the wait queue. The variants are ordered from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// For an attempt without a ticket, nobody waits. For an attempt with a ticket, the wait queue
    /// cannot be used.
    NoQueue,
    /// The position in the wait queue, counted from 1.
    At(usize),
    /// Others wait, and the attempt had no ticket.
    Outside,
}

impl Place {
    pub const NO_QUEUE: Self = Self {
        rank: Rank::NoQueue,
        reserved: 0,
        offer_ends_in: None,
        to_wake: Vec::new(),
        now: None,
    };

    pub(super) fn read(reply: &Value, micros: i64) -> Result<Self, Fault> {
        let place =
            Self { now: u64::try_from(micros).ok().filter(|now| *now > 0), ..Self::NO_QUEUE };
        let count = |number: &i64| usize::try_from(*number).map_err(|_| Fault::unexpected());
        match split_first_word(reply)? {
            (b"no queue", []) => Ok(place),
            (b"outside", []) => Ok(Self { rank: Rank::Outside, ..place }),
            (
                b"at",
                [Value::Int(rank), Value::Int(reserved), Value::Int(offer), Value::Array(tickets)],
            ) => Ok(Self {
                rank: Rank::At(count(rank)?),
                reserved: count(reserved)?,
                offer_ends_in: (*offer > 0).then(|| Duration::from_millis(offer.unsigned_abs())),
                to_wake: tickets.iter().filter_map(parse_ticket).collect(),
                ..place
            }),
            _ => Err(Fault::unexpected()),
        }
    }

    /// Whether it is another waiter's turn.
    pub fn is_behind(&self) -> bool {
        self.rank > Rank::At(1)
    }
}

pub(super) fn parse_ticket(value: &Value) -> Option<Ticket> {
    Ticket::parse(&reply_text(value).ok()?)
}

/// Leaves the wait queue, and passes on a wake-up that we may have consumed. The reply is the
/// waiter to wake, if any.
pub struct Leave<'a> {
    pub key: &'a Key,
    pub ticket: Option<Ticket>,
}

impl Request for Leave<'_> {
    type Reply = Option<Ticket>;

    fn pack(&self, _: usize, names: &KeyNames) -> Cmd {
        let ticket = self.ticket.map(|ticket| ticket.to_string()).unwrap_or_default();
        LEAVE_QUEUE.eval(self.key, names).arg(ticket).take()
    }

    fn read(&self, reply: Value) -> Result<Self::Reply, Fault> {
        Ok(parse_ticket(&reply))
    }

    fn required_permissions(&self) -> (&Key, &'static [&'static str]) {
        (self.key, COMMANDS_TO_HOLD)
    }
}

/// Who checks that a woken waiter comes to take the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeupChecker {
    /// We check it ourselves, because we are waiting too.
    Ourselves,
    /// We are leaving, so one more waiter is woken to check it.
    Another,
}

/// Wakes the waiters with these tickets.
pub fn wake_waiters<'a>(
    key: &'a Key,
    tickets: &'a [Ticket],
    checker: WakeupChecker,
) -> YesNoRequest<'a> {
    YesNoRequest::new(key, move |names| {
        WAKE_WAITERS.eval_with_keys(
            key,
            |wake| checker == WakeupChecker::Another && names.has(wake),
            tickets,
            names,
        )
    })
}
