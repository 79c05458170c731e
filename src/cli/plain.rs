//! Reads the usual line of a run without clap, which builds all options with their help first: a sixth of a whole run's time.

use super::args::RunArgs;
use std::ffi::OsString;

/// Reads `OPTION VALUE … -- COMMAND …` with a key and the most common options. `None` for any other line: clap reads that,
/// and reports all errors.
pub fn plain_run(words: &[OsString]) -> Option<RunArgs> {
    let (mut run, mut words) = (RunArgs::default(), words.iter());
    loop {
        let option = words.next()?.to_str()?;
        let mut value = || words.next().filter(|value| !value.as_encoded_bytes().starts_with(b"-")).cloned();
        match option {
            "-k" | "--key" if run.key.is_none() => run.key = Some(value()?),
            "-t" | "--ttl" if run.ttl.is_none() => run.ttl = Some(value()?),
            "-w" | "--wait" if run.wait.is_none() => run.wait = Some(value()?),
            "-E" if run.conflict_exit_code.is_none() => run.conflict_exit_code = Some(value()?),
            "--slots" if run.slots.is_none() => run.slots = Some(value()?),
            "-u" | "--url" => run.server.url.push(value()?),
            "-n" | "--nonblock" if !run.nonblock => run.nonblock = true,
            "-q" | "--quiet" if !run.output.quiet => run.output.quiet = true,
            "--no-guard" if !run.no_guard => run.no_guard = true,
            "--" if run.key.is_some() => return Some(RunArgs { command: words.cloned().collect(), ..run }),
            _ => return None,
        }
    }
}
