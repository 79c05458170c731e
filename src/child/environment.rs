//! Builds the job's environment.

use std::borrow::Cow;
use std::ffi::{CStr, c_char};
use std::io::Write;

/// Never inherited from the caller, where it would be the fencing token of another lock.
const FENCING: &[u8] = b"REDLOCK_RUN_FENCING_TOKEN";

/// The pidfd inode number of the process in `LISTEN_PID`. The job's is unknown before the fork, so the variable is
/// removed; libsystemd treats it as optional.
const LISTEN_PIDFDID: &[u8] = b"LISTEN_PIDFDID";

/// The digits of the largest pid, plus a NUL.
const ROOM_FOR_PID: usize = 11;

/// Upper limit for the number of variables that a run adds.
const MOST_ADDITIONS: usize = 16;

/// The job's environment. It is prepared before the fork and completed after it, when no memory may be allocated.
pub(super) struct Environment {
    /// NUL-terminated entries. An owned one is `NAME=` followed by space for the job's pid.
    entries: Vec<Cow<'static, [u8]>>,
    /// Preallocated `envp` for execve(2).
    pointers: Vec<*const c_char>,
}

impl Environment {
    /// Copies the caller's environment. A variable `…_PID` whose value is `our_pid` will get the job's pid instead: a
    /// service manager uses these to name the process that takes its sockets (`LISTEN_PID`) or sends keep-alives
    /// (`WATCHDOG_PID`).
    pub(super) fn new(mut caller: Vec<&'static CStr>, our_pid: Option<u32>) -> Self {
        let names_us = |entry: &CStr| {
            let number = || entry.to_str().ok()?.split_once('=')?.1.parse().ok();
            (name(entry).ends_with(b"_PID") || name(entry) == b"MAINPID")
                && our_pid.is_some()
                && number() == our_pid
        };
        let listens = caller.iter().any(|entry| name(entry) == b"LISTEN_PID" && names_us(entry));
        caller.retain(|entry| name(entry) != FENCING && !(listens && name(entry) == LISTEN_PIDFDID));
        let room = caller.len() + MOST_ADDITIONS;
        let mut entries = Vec::with_capacity(room);
        for entry in caller {
            let with_pid = names_us(entry).then(|| [name(entry), b"=", &[0; ROOM_FOR_PID]].concat());
            entries.push(with_pid.map_or(entry.to_bytes_with_nul().into(), Cow::Owned));
        }
        Self { entries, pointers: Vec::with_capacity(room + 1) }
    }

    /// Returns the list for execve(2). The `additions` replace the caller's entries of the same names.
    pub(super) fn complete(&mut self, additions: impl Iterator<Item = &'static CStr>) -> &[*const c_char] {
        for addition in additions {
            let name = name(addition);
            self.entries.retain(|entry| !matches!(entry.strip_prefix(name), Some([b'=' | 0, ..])));
            self.entries.push(addition.to_bytes_with_nul().into());
        }
        for entry in &mut self.entries {
            if let Cow::Owned(bytes) = entry {
                let start = bytes.len() - ROOM_FOR_PID;
                let _ = write!(&mut bytes[start..], "{}", std::process::id());
            }
            self.pointers.push(entry.as_ptr().cast());
        }
        self.pointers.push(std::ptr::null());
        &self.pointers
    }
}

fn name(entry: &CStr) -> &[u8] {
    entry.to_bytes().split(|byte| *byte == b'=').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::Environment;
    use std::ffi::CStr;

    /// The environment as the job would see it.
    fn seen(caller: &[&'static CStr]) -> Vec<String> {
        let mut environment = Environment::new(caller.to_vec(), Some(7));
        let entries = environment.complete([c"KEY=new"].into_iter()).iter().take_while(|it| !it.is_null());
        // SAFETY: the strings live as long as `environment`.
        entries.map(|entry| unsafe { CStr::from_ptr(*entry) }.to_str().unwrap().to_owned()).collect()
    }

    #[test]
    fn entries_are_inherited_except_our_variables_and_the_wrappers_pid() {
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
