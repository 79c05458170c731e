//! A Redis URL in the place of a lock's name, because `--url` was forgotten.
//!
//! A URL is a valid name, so a subcommand must keep working for a lock that has such a name.

use crate::cli::{Subcommand, URL_NEEDS_OPTION};
use crate::client::{Fault, NoInterrupt, Nodes};
use crate::clock::BootTime;
use crate::escape::quote;
use crate::exit_status::{UserError, usage};
use crate::key::{Key, SideKey};
use crate::lock::inspect;
use crate::messages::hint;
use crate::secrets::{is_redis_url, without_password};
use crate::stderr::say;
use crate::stored::Occupant;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::ffi::OsStrExt;

/// The names that a subcommand was given, unless it looks for URLs among them itself.
pub(super) fn names_not_checked_for_urls(subcommand: &Subcommand) -> &[OsString] {
    match subcommand {
        Subcommand::Release(args) => &args.keys,
        Subcommand::Stop(args) => std::slice::from_ref(&args.key),
        Subcommand::Resume(args) => &args.keys,
        Subcommand::Forget(args) => &args.keys,
        Subcommand::Status(_)
        | Subcommand::Check(_)
        | Subcommand::Acquire(_)
        | Subcommand::Pause(_)
        | Subcommand::Completions(_)
        | Subcommand::Man => &[],
    }
}

/// Says that the first URL among `names` is not the address in use.
pub(super) fn warn_of_url(names: &[OsString]) {
    if let Some(url) = urls_among(names).next() {
        warn_that_url_is_a_name(url);
    }
}

/// Checks the names of a subcommand that only reports. With a URL among them, its answer would seem
/// to be about the Redis in the URL, and its output would repeat its password.
///
/// - If a lock with that name exists, nothing happens.¶/// - If none exists and the URL has a
///   password, that is an error.¶/// - If none exists and the URL has no password, a warning is
///   printed, because a free lock of `--no-trace` leaves nothing by which it is known.¶/// - If
///   Redis does not tell, a warning is printed; the subcommand then meets the same fault.
pub(super) fn refuse_unknown_urls(names: &[OsString], nodes: &mut Nodes) -> Result<(), UserError> {
    for url in urls_among(names) {
        match lock_exists(url, nodes) {
            Ok(true) => {}
            Ok(false) if has_password(url) => {
                return Err(url_as_name_error(url, "there is no such lock"));
            }
            Ok(false) | Err(_) => warn_that_url_is_a_name(url),
        }
    }
    Ok(())
}

/// Checks the names of a subcommand that takes locks. With a URL among them, it would report
/// success on the wrong Redis, and store the password there.
///
/// - A URL with a password is an error, unless Redis confirms that a lock with that name
///   exists.¶/// - A URL without a password gets a warning on a terminal. A script that works stays
///   silent, because cron would mail the warning.
pub(super) fn refuse_to_take_urls(names: &[OsString], nodes: &mut Nodes) -> Result<(), UserError> {
    for url in urls_among(names).filter(|url| has_password(url)) {
        match lock_exists(url, nodes) {
            Ok(true) => {}
            Ok(false) => return Err(url_as_name_error(url, "there is no such lock")),
            Err(fault) => {
                return Err(url_as_name_error(
                    url,
                    &format!("no such lock could be found ({fault})"),
                ));
            }
        }
    }
    if let Some(url) =
        urls_among(names).find(|url| !has_password(url) && std::io::stderr().is_terminal())
    {
        warn_that_url_is_a_name(url);
    }
    Ok(())
}

fn lock_exists(name: &[u8], nodes: &mut Nodes) -> Result<bool, Fault> {
    let side_keys = [SideKey::Fence, SideKey::Last, SideKey::Runs, SideKey::Tick];
    let found = inspect(
        nodes,
        &Key::scratch(name.to_vec()),
        &side_keys,
        BootTime::NEVER,
        &mut NoInterrupt,
    )?;
    Ok(found.occupancy.occupant != Occupant::Nobody
        || found.fencing.is_some()
        || found.last.is_some()
        || found.tick.is_some())
}

fn url_as_name_error(url: &[u8], why: &str) -> UserError {
    usage(format!("{}, and {why}", url_as_name_message(url))).hint(URL_NEEDS_OPTION)
}

/// The names that are Redis URLs, and not patterns. `redis://*` is a pattern for locks that are
/// named after servers, but a password may contain a `*` too.
fn urls_among(names: &[OsString]) -> impl Iterator<Item = &[u8]> {
    let is_pattern = |name: &[u8]| without_password(name).contains(&b'*');
    names
        .iter()
        .map(|name| name.as_bytes())
        .filter(move |name| is_redis_url(name) && !is_pattern(name))
}

fn has_password(url: &[u8]) -> bool {
    without_password(url) != url
}

fn warn_that_url_is_a_name(url: &[u8]) {
    say(&format!("{}\n{}", url_as_name_message(url), hint(URL_NEEDS_OPTION)));
}

fn url_as_name_message(url: &[u8]) -> String {
    format!("{} is read as the name of a lock, not as the address of Redis", quote(url))
}
