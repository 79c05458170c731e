//! What one command costs: its time, and what does not drift with the machine.

use std::ffi::OsStr;
use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Of a command and all that it has started and waited for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    pub(crate) time: Duration,
    /// Pages that had to be mapped.
    pub(crate) faults: i64,
    /// How often a process of it gave up its processor, or lost it.
    pub(crate) switches: i64,
}

/// With a shell's environment, not with cargo's: its `LD_LIBRARY_PATH` makes flock(1) and true(1)
/// search for the C library in dozens of places, which a static program does not do. `LANG` stays,
/// and flock(1) is faster without it.
fn command(program: &str, args: &[String]) -> Command {
    let mut command = Command::new(program);
    let is_usual =
        |name: &OsStr| ["HOME", "LANG", "LOGNAME", "PATH"].iter().any(|usual| name == *usual);
    command.env_clear().envs(std::env::vars_os().filter(|(name, _)| is_usual(name)));
    command
        .args(args)
        .env("REDLOCK_RUN_CONFIG", "/dev/null")
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    command
}

/// Runs it once; `None` when it did not succeed.
pub(crate) fn of(words: &[String]) -> Option<Cost> {
    let began = Instant::now();
    // The kernel has its costs only for the one who waits with wait4, which std does not.
    let child = command(&words[0], &words[1..]).spawn().ok()?;
    let pid = i32::try_from(child.id()).ok()?;
    let mut status = 0;
    // SAFETY: a structure of numbers, for which zeros are fine.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both live until the call returns.
    let ended = unsafe { libc::wait4(pid, &raw mut status, 0, &raw mut usage) };
    let time = began.elapsed();
    let switches = usage.ru_nvcsw + usage.ru_nivcsw;
    (ended == pid && status == 0).then_some(Cost { time, faults: usage.ru_minflt, switches })
}

/// Its system calls, as strace(1) counts them; `None` where there is no strace.
pub(crate) fn system_calls(words: &[String]) -> Option<u64> {
    let trace = ["-f", "-c", "-o", "calls"].map(str::to_owned);
    let status =
        command("strace", &[&trace, words].concat()).stderr(Stdio::null()).status().ok()?;
    let table = fs::read_to_string("calls").ok().filter(|_| status.success())?;
    let total = table.lines().find(|line| line.ends_with(" total"))?;
    total.split_whitespace().nth(3)?.parse().ok()
}
