//! The time zone of `--schedule`: the one that it names, else `TZ`, else `/etc/localtime`, else UTC.
//!
//! The variable `CRON_TZ` is ignored: Debian's cron passes it on, but does not obey it.

use super::values::Result;
use crate::escape::quote;
use crate::exit_status::contradiction;
use crate::stderr::reason;
use jiff::tz::TimeZone;
use std::io::ErrorKind;
use std::path::PathBuf;

const HOST: &str = "/etc/localtime";
const HINT: &str =
    "check the name and install tzdata, or write the rule, as in CRON_TZ=CET-1CEST,M3.5.0,M10.5.0/3";

pub(super) fn zone(named: Option<&str>) -> Result<TimeZone> {
    let (place, name) = match (named, std::env::var_os("TZ")) {
        (Some(name), _) => ("--schedule", name.to_owned()),
        (None, Some(name)) if name.is_empty() => return Ok(TimeZone::UTC),
        (None, Some(name)) => ("TZ", name.to_string_lossy().into_owned()),
        (None, None) => return of_host(),
    };
    let unknown =
        || contradiction(format!("{place}: unknown time zone {}", quote(name.as_bytes()))).hint(HINT);
    by_name(&name).ok_or_else(unknown)
}

/// Also takes a POSIX rule, or a file's path.
fn by_name(name: &str) -> Option<TimeZone> {
    // An image without zone data may still name UTC.
    if ["UTC", "Etc/UTC"].contains(&name.trim_start_matches(':')) {
        return Some(TimeZone::UTC);
    }
    // Try the file first: jiff's own search lists all zones, which takes longer than a whole run.
    let folder = std::env::var_os("TZDIR").map_or_else(|| "/usr/share/zoneinfo".into(), PathBuf::from);
    let file =
        Some(folder.join(name)).filter(|file| file.is_file()).and_then(|file| std::fs::read(file).ok());
    let searched =
        || (!name.is_empty()).then(|| TimeZone::try_system_with_tz_env(Some(name.as_bytes())).ok())?;
    file.and_then(|data| TimeZone::tzif(name, &data).ok()).or_else(searched)
}

fn of_host() -> Result<TimeZone> {
    let wrong =
        |why: &str| contradiction(format!("{HOST}: {why}")).hint("name the zone in --schedule with CRON_TZ=");
    match std::fs::read(HOST) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(TimeZone::UTC),
        Err(error) => Err(wrong(&reason(&error))),
        Ok(data) => {
            TimeZone::tzif(&format!("the zone of {HOST}"), &data).map_err(|_| wrong("not a time zone"))
        }
    }
}
