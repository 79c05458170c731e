//! `convert-crontab`: reads a crontab, and prints it with each job wrapped. The rules of the
//! conversion are in [`crate::crontab`].

mod report;

use super::stdout::print;
use crate::cli::ConvertCrontabArgs;
use crate::config::decode_to_utf8;
use crate::crontab::{self, CrontabFormat, JobConversion, KeyPrefix, UnexpectedUserColumn};
use crate::escape::quote;
use crate::exit_status::{ExitStatus, ProgramExit, UserError, config_error, usage_error};
use crate::stderr::{self, describe_io_error};
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

/// Far above any real crontab: 10,000 jobs need about a quarter of this size.
const MAX_CRONTAB_BYTES: usize = 4 << 20;

const HOW_TO_CALL: &str = "name a crontab file, or run: crontab -l | redlock-run convert-crontab --prefix shop- >crontab.new";

pub(super) fn convert_crontab(args: &ConvertCrontabArgs) -> anyhow::Result<ProgramExit> {
    let prefix = parse_prefix(args.prefix.as_deref())?;
    let file = args.file.as_deref().filter(|file| *file != Path::new("-"));
    let is_system = args.system || file.is_some_and(is_system_crontab);
    let format = if is_system { CrontabFormat::System } else { CrontabFormat::User };
    let text = read_crontab(file)?;
    let converted =
        crontab::convert(&text, format, &prefix).map_err(|UnexpectedUserColumn { line }| {
            usage_error(format!(
                "nothing is converted, because the command of line {line} begins with 'root'"
            ))
            .hint("add --system for a crontab with a user column")
        })?;
    print(&converted.text)?;
    stderr::say(&report::describe_conversion(&converted.jobs, format));
    let needs_person = converted.jobs.iter().any(|(_, job)| matches!(job, JobConversion::Left(_)));
    Ok(if needs_person { ExitStatus::Negative } else { ExitStatus::Success }.into())
}

fn parse_prefix(given: Option<&str>) -> Result<KeyPrefix, UserError> {
    let hint = "name this crontab among all that use the same Redis, as in --prefix shop-";
    let text = given.ok_or_else(|| usage_error("--prefix is required").hint(hint))?;
    KeyPrefix::new(text).map_err(|error| {
        usage_error(format!("--prefix {}: {error}", quote(text.as_bytes()))).hint(hint)
    })
}

/// Only the directory is resolved, because a file in /etc/cron.d may be a link to another place.
fn is_system_crontab(file: &Path) -> bool {
    let directory = Path::new(".").join(file).with_file_name("").canonicalize().ok();
    let is_in = |place| Path::new(place).canonicalize().is_ok_and(|place| Some(place) == directory);
    is_in("/etc/cron.d") || is_in("/etc") && file.ends_with("crontab")
}

fn read_crontab(file: Option<&Path>) -> Result<Vec<u8>, UserError> {
    let (name, bytes) = match file {
        Some(file) => {
            (quote(file.as_os_str().as_encoded_bytes()), File::open(file).and_then(read_past_limit))
        }
        None if io::stdin().is_terminal() => {
            return Err(usage_error("no crontab is given").hint(HOW_TO_CALL));
        }
        None => ("standard input".to_owned(), read_past_limit(io::stdin())),
    };
    let refuse = |why: &str| config_error(format!("cannot read {name}: {why}")).hint(HOW_TO_CALL);
    let bytes = bytes.map_err(|error| refuse(&describe_io_error(&error)))?;
    if bytes.len() > MAX_CRONTAB_BYTES {
        return Err(refuse(&format!("a crontab may have {} MiB at most", MAX_CRONTAB_BYTES >> 20)));
    }
    let text = decode_to_utf8(bytes);
    if text.contains(&0) {
        return Err(refuse("it contains NUL bytes, so it is not a text in UTF-8"));
    }
    Ok(text)
}

/// Reads one byte more than a crontab may have, at most.
fn read_past_limit(input: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(MAX_CRONTAB_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
