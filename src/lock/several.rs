//! Acquires several locks under one token, for `redlock-run acquire`.
//!
//! The locks are taken in the order of their names, so that two callers cannot deadlock. At first each gets its own
//! token and a TTL that only covers the wait for the others, so a caller killed midway does not block them for hours.
//! Once we hold them all, a common token joins each lock, which extends it and proves that it is still ours. The first
//! tokens are then released.

use super::acquire::Acquisition;
use super::options::{LockOptions, NotAcquired, Progress, WaitLimit};
use super::release::{Released, release};
use super::round::{too_few_answers, votes};
use crate::clock::BootTime;
use crate::lease::{Backoff, Key, OuterRuns, Timing, Token};
use crate::node::{Answers, Busy, Extend, Fault, Interrupt, Never, Nodes, Ownership, pause};
use std::time::{Duration, SystemTime};

/// Time allowed, after the wait, for moving all locks to the common token.
const LAST_STEPS: Duration = Duration::from_secs(30);

/// How long to retry moving one lock while Redis is unavailable.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// Takes all of `keys`, which must be sorted, or none. Returns the token that releases them, or the key that failed and
/// why. Calls `report` with each holder that we wait for.
pub fn acquire_all(
    nodes: &mut Nodes,
    keys: &[Key],
    options: &LockOptions,
    interrupt: &mut dyn Interrupt,
    report: &mut dyn FnMut(&Key, &Busy),
) -> Result<Token, (Key, NotAcquired)> {
    let ttl = options.timing.ttl();
    let wait = if let WaitLimit::Limit(wait) = options.wait_limit { wait } else { Duration::ZERO };
    let began = BootTime::now();
    let limit = began + wait;
    let first_ttl = if keys.len() > 1 { ttl.min(wait + LAST_STEPS) } else { ttl };
    let mut options = LockOptions { timing: Timing::new(first_ttl, None), ..options.clone() };
    options.holder.lasts = Some(first_ttl);
    let (mut taken, mut outcome) = (Vec::new(), Ok(()));
    for key in keys {
        options.slots = vec![key.clone()];
        if let WaitLimit::Limit(_) = options.wait_limit {
            options.wait_limit = WaitLimit::Limit(limit.after(BootTime::now()));
        }
        let held = Acquisition::begin(nodes, &options, &|_| ()).finish(interrupt, &mut |progress| {
            if let Progress::Busy(busy) = progress {
                report(key, busy);
            }
            true
        });
        match held {
            Ok(held) => taken.push((key, held.value.token())),
            Err(reason) => {
                outcome = Err((key.clone(), reason));
                break;
            }
        }
    }
    if let (Ok(()), [(_, only)]) = (&outcome, taken.as_slice()) {
        return Ok(*only);
    }
    let may_have_expired = outcome.is_ok() && BootTime::now() >= began + first_ttl;
    let common = Token::running_out(SystemTime::now() + ttl);
    for &(key, own) in &taken {
        let pass =
            |()| replace_token(nodes, key, own, common, ttl, interrupt).map_err(|why| (key.clone(), why));
        outcome = outcome.and_then(pass);
    }
    if outcome.is_err() {
        let tokens = taken.iter().flat_map(|(key, own)| [(*key, *own), (*key, common)]);
        give_back(nodes, tokens);
    }
    if may_have_expired && matches!(outcome, Err((_, NotAcquired::Fault(_)))) && BootTime::now() < limit {
        // The wait for a later lock took longer than `--ttl`. Start again with the time that is left.
        options.timing = Timing::new(ttl, None);
        options.wait_limit = WaitLimit::Limit(limit.after(BootTime::now()));
        return acquire_all(nodes, keys, &options, interrupt, report);
    }
    outcome.map(|()| common)
}

/// Releases locks that will not be used. If Redis does not confirm a release, the rest are left to expire.
pub fn give_back<'a>(nodes: &mut Nodes, locks: impl IntoIterator<Item = (&'a Key, Token)>) {
    for (key, token) in locks {
        if let Released::Unconfirmed(_) = release(nodes, key, token, None, BootTime::now(), &mut Never) {
            return;
        }
    }
}

/// Replaces the token `own` with `common` in a lock.
fn replace_token(
    nodes: &mut Nodes,
    key: &Key,
    own: Token,
    common: Token,
    ttl: Duration,
    interrupt: &mut dyn Interrupt,
) -> Result<(), NotAcquired> {
    let outer_runs = OuterRuns::default().and(own, None);
    let until = BootTime::now() + RETRY_FOR;
    let mut between = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
    let joined = |answers: &Answers<Ownership>| {
        votes(answers, |_, answer| Some(answer.as_ref().ok()?.reply != Ownership::NotOurs)).outcome()
    };
    loop {
        let answers =
            nodes.ask(Extend { key, token: common, ttl, outer_runs: &outer_runs }, until, interrupt)?;
        let fault = match joined(&answers) {
            Some(true) => break,
            Some(false) => return Err(NotAcquired::Fault(Fault::taken_away(&nodes.describe(), key))),
            None => too_few_answers(answers),
        };
        if !fault.kind.is_temporary() || BootTime::now() >= until {
            return Err(NotAcquired::Fault(fault));
        }
        pause(BootTime::now() + between.pause(), interrupt)?;
    }
    match release(nodes, key, own, None, until, interrupt) {
        Released::Yes | Released::Lost => Ok(()),
        Released::Unconfirmed(fault) => Err(NotAcquired::Fault(fault)),
        Released::Interrupted => Err(NotAcquired::Interrupted),
    }
}
