//! `release`: frees locks taken by `acquire`, or with `--force` a lock whose holder is gone.

use super::names::{self, Names};
use super::signals::UntilSignal;
use crate::cli::ReleaseArgs;
use crate::clock::BootTime;
use crate::config;
use crate::exit_status::{Ending, ExitStatus, usage};
use crate::lease::{Key, Token, Votes};
use crate::lock::{Released, inspect, release as give_back};
use crate::messages;
use crate::node::{Fault, Nodes, delete_lock, pause, pause_for};
use crate::stderr::{flush, say};
use anyhow::{Context, Result};
use std::io::{BufRead, IsTerminal};
use std::os::fd::AsFd;
use std::time::Duration;

/// How long to retry while Redis is unreachable. Unlike a run's lock, this one may not expire for hours.
const RETRY_FOR: Duration = Duration::from_secs(10);

const ONE_AT_A_TIME: &str = "--force releases one lock at a time, by its exact name";

pub(super) fn release(args: &ReleaseArgs) -> Result<Ending> {
    let names = names::read(&args.keys, config::existing_key)?;
    let token = args.token.as_deref().map(config::token).transpose()?;
    let only = match args.keys.as_slice() {
        [name] => config::existing_key(name),
        _ => Err(usage(ONE_AT_A_TIME)),
    };
    let (mut nodes, default_url) = config::nodes(&args.server)?;
    let mut signals = UntilSignal::new()?;
    if nodes.unite(&mut signals).is_err() {
        return Ok(signals.ending());
    }
    match token {
        Some(token) => Ok(release_ours(&names, token, &mut nodes, default_url, &mut signals)),
        None => force(&only?, &mut nodes, default_url, &mut signals),
    }
}

/// Releases those of the named locks that are held with `token`.
fn release_ours(
    names: &Names,
    token: Token,
    nodes: &mut Nodes,
    default_url: bool,
    signals: &mut UntilSignal,
) -> Ending {
    let until = BootTime::now() + RETRY_FOR;
    let keys = loop {
        let fault = match names::find(nodes, names, signals) {
            Ok(Ok(found)) => break found.keys,
            Ok(Err(fault)) => fault,
            Err(_) => return signals.ending(),
        };
        if !fault.kind.is_temporary() || BootTime::now() >= until {
            let text = format!("{}; the locks stay until {}", fault.text, messages::end_of(token));
            return messages::gave_up(&Fault { text, ..fault }, default_url);
        }
        if pause(BootTime::now() + RETRY_FOR / 50, signals).is_err() {
            return signals.ending();
        }
    };
    let until = BootTime::now() + RETRY_FOR;
    let (mut released, mut lost) = (0, false);
    for (index, key) in keys.iter().enumerate() {
        match give_back(nodes, key, token, None, until, signals) {
            Released::Yes => released += 1,
            // A pattern may also match locks that were never held with this token.
            Released::Lost if !names.is_exact(key) => {}
            Released::Lost => {
                lost = true;
                say(&format!("lock {key} is not held with this token; nothing was changed"));
            }
            Released::Unconfirmed(fault) => return unconfirmed(&keys[index..], token, fault, default_url),
            Released::Interrupted => return signals.ending(),
        }
    }
    if default_url {
        messages::no_redis_named();
    }
    if names.has_patterns() {
        let locks = if released == 1 { "1 lock".to_owned() } else { format!("{released} locks") };
        say(&format!("released {locks}"));
    }
    if lost || released == 0 { ExitStatus::LockLost.into() } else { ExitStatus::Success.into() }
}

fn unconfirmed(left: &[Key], token: Token, fault: Fault, default_url: bool) -> Ending {
    let stays = if fault.maybe_done { "may stay" } else { "stays" };
    let others =
        if left.len() > 1 { format!("; {} more may still be held", left.len() - 1) } else { String::new() };
    let text = format!("{}; lock {} {stays} until {}{others}", fault.text, left[0], messages::end_of(token));
    let again = "run this again once Redis answers; if it then exits with 79, the lock was already released";
    let hint = fault.hint.clone().or_else(|| Some(again.to_owned()));
    messages::gave_up(&Fault { text, hint, ..fault }, default_url)
}

/// Prints the holder, asks for confirmation if on a terminal, and deletes the lock.
fn force(key: &Key, nodes: &mut Nodes, default_url: bool, signals: &mut UntilSignal) -> Result<Ending> {
    let found = match inspect(nodes, key, &[], BootTime::NEVER, signals) {
        Ok(Ok(found)) => found,
        Ok(Err(fault)) => return Ok(messages::gave_up(&fault, default_url)),
        Err(_) => return Ok(signals.ending()),
    };
    if default_url {
        messages::no_redis_named();
    }
    match found.kind.as_str() {
        "string" => say(&messages::held_by(key, &found.busy)),
        "none" if key.as_bytes().contains(&b'*') => return Err(usage(ONE_AT_A_TIME).into()),
        "none" => {
            say(&format!("lock {key} is free"));
            return Ok(ExitStatus::Free.into());
        }
        _ if found.is_a_lock() => {
            let fact = format!(
                "{}; only that tool can free it; nothing was changed",
                messages::held_by(key, &found.busy)
            );
            say(&fact);
            return Ok(ExitStatus::NotALock.into());
        }
        other => {
            say(&format!("{key} holds a {other}, not a lock; nothing was changed"));
            return Ok(ExitStatus::NotALock.into());
        }
    }
    if std::io::stdin().is_terminal()
        && let Some(ending) = ask_user(signals)?
    {
        say("nothing was changed");
        return Ok(ending);
    }
    let Ok(answers) = nodes.ask(delete_lock(key, &found.busy.value), BootTime::NEVER, signals) else {
        return Ok(signals.ending());
    };
    let replies: Vec<bool> = answers.iter().flatten().flatten().map(|answer| answer.reply).collect();
    if replies.len() < Votes::majority(nodes.count())
        && let Some(fault) = answers.into_iter().flatten().find_map(Result::err)
    {
        return Ok(messages::gave_up(&fault, default_url));
    }
    if !replies.contains(&true) {
        say(&format!("lock {key} has changed hands meanwhile; nothing was changed"));
        return Ok(ExitStatus::LockLost.into());
    }
    say(&format!("lock {key} is released"));
    Ok(ExitStatus::Success.into())
}

/// Returns how to end, unless the user types yes.
fn ask_user(signals: &mut UntilSignal) -> Result<Option<Ending>> {
    say("if the holder is still running, a second run may overlap with it. Type yes to release the lock:");
    flush();
    let terminal = std::io::stdin().as_fd().try_clone_to_owned().context("cannot read the answer")?;
    if pause_for(&[terminal], BootTime::NEVER, signals).is_err() {
        return Ok(Some(signals.ending()));
    }
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer).context("cannot read the answer")?;
    Ok((answer.trim() != "yes").then_some(ExitStatus::LockLost.into()))
}
