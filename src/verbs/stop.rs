//! `stop`: ends the job that holds a lock, on whichever host it runs.
//!
//! It sets a stop flag in the lock's value. The holder sees the flag and signals its job. Each poll sets the flag
//! again, since a failover or a restored node may have lost it.

use super::client::Client;
use super::slots::first_of_slots;
use crate::cli::StopArgs;
use crate::clock::BootTime;
use crate::config;
use crate::duration::show;
use crate::escape::escape;
use crate::exit_status::{Ending, ExitStatus};
use crate::lease::{Backoff, Holder, Key, Occupant, SideKey, Token, holders_token};
use crate::lock::{Asked, ask_to_stop, inspect, retrying};
use crate::messages::{self, argument};
use crate::node::{Fault, FaultKind, KeyState, pause};
use crate::stderr::say;
use anyhow::Result;
use std::time::Duration;

/// After this time, print a hint: the holder may be an older release that ignores the stop flag.
const SLOW: Duration = Duration::from_secs(10);

/// `stop` fails if Redis is unavailable for this long.
const OUTAGE: Duration = Duration::from_secs(10);

pub(super) fn stop(args: &StopArgs) -> Result<Ending> {
    let key = config::existing_key(&args.key)?;
    let limit = config::optional_duration("--wait", args.wait.as_deref())?;
    Client::run(&args.server, |mut client| {
        let status = stop_job(&mut client, &key, limit)?;
        let is_free = matches!(status, ExitStatus::Success | ExitStatus::Negative);
        if is_free && let Some(count) = first_of_slots(&mut client, &key) {
            let fact = format!("lock {key} has {count} slots, and stop applies to the first only");
            say(&format!("{fact}; for the next one, run redlock-run stop {}", argument(&key.slot(2))));
        }
        Ok(status)
    })
}

fn stop_job(client: &mut Client, key: &Key, limit: Option<Duration>) -> Result<ExitStatus, Fault> {
    let began = BootTime::now();
    let limit = limit.map_or(BootTime::NEVER, |limit| began + limit);
    let found = inspect_lock(client, key, limit)?;
    client.warn_of_default_url();
    let (token, holder) = match job(key, &found) {
        Ok(job) => job,
        Err(status) => return Ok(status),
    };
    if !wait_for_end(client, key, token, &holder, limit)? {
        say(&format!("it still runs after {}", show(BootTime::now().after(began))));
        return Ok(ExitStatus::Busy);
    }
    let last = match inspect_lock(client, key, limit) {
        Err(fault) if fault.kind == FaultKind::Interrupted => return Err(fault),
        found => found.ok().and_then(|found| found.last),
    };
    let last = last.filter(|last| last.holder.since == holder.since);
    let how = last.map(|last| format!(": {}", messages::how_it_ended(&last.end)));
    say(&format!("it ended after {}{}", show(BootTime::now().after(began)), how.unwrap_or_default()));
    Ok(ExitStatus::Success)
}

fn inspect_lock(
    Client { nodes, signals, .. }: &mut Client,
    key: &Key,
    limit: BootTime,
) -> Result<KeyState, Fault> {
    nodes.merge_clusters(signals)?;
    retrying(limit.min(BootTime::now() + OUTAGE), signals, |signals| {
        inspect(nodes, key, &[SideKey::Last], BootTime::NEVER, signals)
    })
}

/// Returns the token and holder of the lock. If no job holds it, prints why and returns the exit status.
fn job(key: &Key, found: &KeyState) -> Result<(Token, Holder), ExitStatus> {
    let (fact, status) = match &found.busy.occupant {
        Occupant::Nobody if key.as_bytes().contains(&b'*') => {
            let hint = messages::hint(&format!("redlock-run status {} lists the names", argument(key)));
            (format!("stop takes the exact name of one lock, not a pattern\n{hint}"), ExitStatus::Usage)
        }
        Occupant::Nobody if found.last.is_none() => {
            (format!("lock {key} is free, and no run of it is known"), ExitStatus::Negative)
        }
        Occupant::Nobody => (format!("lock {key} is free: no job holds it"), ExitStatus::Negative),
        Occupant::Acquire(_) => {
            let release =
                messages::hint(&format!("to free the lock: redlock-run release --force {}", argument(key)));
            (
                format!("{}: there is no job to end\n{release}", messages::held_by(key, &found.busy)),
                ExitStatus::Negative,
            )
        }
        Occupant::Run(holder) => match holders_token(&found.busy.value) {
            Some(token) => return Ok((token, holder.clone())),
            None => (messages::held_by(key, &found.busy), ExitStatus::NotALock),
        },
        _ => (messages::not_ours(key, &found.busy, "end"), ExitStatus::NotALock),
    };
    say(&fact);
    Err(status)
}

/// Repeats the stop request until the run has released or lost its lock. Returns `false` if `limit` passes first.
fn wait_for_end(
    Client { nodes, signals, .. }: &mut Client,
    key: &Key,
    token: Token,
    holder: &Holder,
    limit: BootTime,
) -> Result<bool, Fault> {
    let (began, mut between) =
        (BootTime::now(), Backoff::new(Duration::from_millis(50), Duration::from_secs(1)));
    let (mut asked, mut hinted, mut answered) = (false, false, began);
    loop {
        let (outcome, now) = (ask_to_stop(nodes, key, token, signals), BootTime::now());
        match outcome {
            Ok(Asked::Ended) => return Ok(true),
            Ok(Asked::Runs) => {
                answered = now;
                if !std::mem::replace(&mut asked, true) {
                    say(&format!("asked {} to end", holder.describe()));
                }
            }
            Err(fault) if !fault.kind.is_temporary() || now >= limit.min(answered + OUTAGE) => {
                return Err(fault);
            }
            Err(_) => {}
        }
        if now >= limit {
            return Ok(false);
        }
        if now.after(began) >= SLOW && !std::mem::replace(&mut hinted, true) {
            let host = escape(holder.host().as_bytes());
            say(&format!(
                "it has not ended yet: the job is slow to exit, or runs under an older redlock-run that ignores stop\n{}",
                messages::hint(&format!("on {host}: kill {}", holder.pid))
            ));
        }
        pause(limit.min(now + between.pause()), signals)?;
    }
}
