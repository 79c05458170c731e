//! What the job finds in its environment.

use std::borrow::Cow;
use std::ffi::{CStr, CString, c_char};
use std::io::Write;

/// Never passed on from the caller: it would be another lock's number.
const FENCING: &[u8] = b"REDLOCK_RUN_FENCING_TOKEN";

/// A second number of the process that `LISTEN_PID` names, which cannot be known before the fork. systemd's library does
/// without it.
const LISTEN_PIDFDID: &[u8] = b"LISTEN_PIDFDID";

/// Digits of the largest pid, and the end of the string.
const ROOM_FOR_PID: usize = 11;

/// An entry of the job's environment.
pub(super) enum Entry {
    Text(Cow<'static, CStr>),
    /// `NAME=`, and room for the job's pid, which is not known before the fork.
    WithPid(Vec<u8>),
}

impl Entry {
    /// The text, with the pid of this process where one belongs. Nothing is allocated: this is called between fork and exec.
    pub(super) fn complete(&mut self) -> *const c_char {
        match self {
            Self::Text(text) => text.as_ptr(),
            Self::WithPid(bytes) => {
                let start = bytes.len() - ROOM_FOR_PID;
                let _ = write!(&mut bytes[start..], "{}\0", std::process::id());
                bytes.as_ptr().cast()
            }
        }
    }
}

/// The caller's environment, and the additions in place of entries with the same names.
///
/// A service manager sends sockets (`LISTEN_PID`) or expects signs of life (`WATCHDOG_PID`) from the process that it has
/// started: `our_pid`. The job does that work, so these entries get the job's pid.
pub(super) fn environment(
    caller: &[&'static CStr],
    additions: Vec<CString>,
    our_pid: Option<u32>,
) -> Vec<Entry> {
    let names_us = |entry: &CStr| {
        let number = || entry.to_str().ok()?.split_once('=')?.1.parse().ok();
        name(entry).ends_with(b"PID") && our_pid.is_some() && number() == our_pid
    };
    let listens = caller.iter().any(|entry| names_us(entry) && name(entry) == b"LISTEN_PID");
    let mut dropped = vec![FENCING];
    dropped.extend(additions.iter().map(|addition| name(addition)).chain(listens.then_some(LISTEN_PIDFDID)));
    let mut entries = Vec::with_capacity(caller.len() + additions.len());
    for entry in caller.iter().filter(|entry| !dropped.contains(&name(entry))) {
        entries.push(if names_us(entry) {
            Entry::WithPid([name(entry), b"=", &[0; ROOM_FOR_PID]].concat())
        } else {
            Entry::Text(Cow::Borrowed(entry))
        });
    }
    entries.extend(additions.into_iter().map(|addition| Entry::Text(Cow::Owned(addition))));
    entries
}

fn name(entry: &CStr) -> &[u8] {
    entry.to_bytes().split(|byte| *byte == b'=').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{Entry, environment};
    use std::ffi::CStr;

    /// The environment as the job would see it.
    fn seen(caller: &[&'static CStr]) -> Vec<String> {
        let text = |mut entry: Entry| {
            // SAFETY: what `complete` gives is a string that lives as long as `entry`.
            unsafe { CStr::from_ptr(entry.complete()) }.to_str().unwrap().to_owned()
        };
        environment(caller, vec![c"KEY=new".into()], Some(7)).into_iter().map(text).collect()
    }

    #[test]
    fn the_callers_entries_are_kept_but_for_ours_and_its_pid() {
        let me = std::process::id();
        for (caller, job) in [
            (&[c"A=1", c"KEY=old", c"malformed", c"A=1"][..], vec!["A=1", "malformed", "A=1"]),
            (&[c"REDLOCK_RUN_FENCING_TOKEN=3", c"KEYS=2"], vec!["KEYS=2"]),
            (&[c"LISTEN_PID=7", c"LISTEN_PIDFDID=9"], vec![&*format!("LISTEN_PID={me}")]),
            (&[c"LISTEN_PID=8", c"LISTEN_PIDFDID=9"], vec!["LISTEN_PID=8", "LISTEN_PIDFDID=9"]),
            (&[c"WATCHDOG_PID=7", c"N=7"], vec![&*format!("WATCHDOG_PID={me}"), "N=7"]),
        ] {
            assert_eq!(seen(caller), [job, vec!["KEY=new"]].concat(), "{caller:?}");
        }
    }
}
