//! A seccomp filter that rejects a system call, as some sandboxes do.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::libc::{self, c_ulong, sock_filter, sock_fprog};

/// Makes the system call `number` fail with EPERM in `command` and its descendants.
pub(crate) fn forbid_call(command: &mut Command, number: libc::c_long) {
    filter_call(command, number, libc::SECCOMP_RET_ERRNO | libc::EPERM as u32);
}

/// Kills a process that makes the system call `number`, as systemd's `SystemCallFilter=` does.
pub(crate) fn kill_on_call(command: &mut Command, number: libc::c_long) {
    filter_call(command, number, libc::SECCOMP_RET_KILL_PROCESS);
}

fn filter_call(command: &mut Command, number: libc::c_long, action: u32) {
    let number = number.try_into().expect("a small number");
    let forbid = move || {
        // Load the call's number; skip one instruction unless it is ours; return `action`; allow.
        let mut filter = [
            sock_filter { code: 0x20, jt: 0, jf: 0, k: 0 },
            sock_filter { code: 0x15, jt: 0, jf: 1, k: number },
            sock_filter { code: 0x06, jt: 0, jf: 0, k: action },
            sock_filter { code: 0x06, jt: 0, jf: 0, k: libc::SECCOMP_RET_ALLOW },
        ];
        let program = sock_fprog { len: 4, filter: filter.as_mut_ptr() };
        // SAFETY: the calls only read `program`, which outlives them.
        let done = unsafe {
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
                && libc::prctl(
                    libc::PR_SET_SECCOMP,
                    c_ulong::from(libc::SECCOMP_MODE_FILTER),
                    &raw const program,
                ) == 0
        };
        if done { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    // SAFETY: `forbid` neither allocates nor takes a lock.
    unsafe { command.pre_exec(forbid) };
}
