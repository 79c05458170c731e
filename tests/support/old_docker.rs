//! A seccomp filter that rejects clone3(2), as Docker does before 20.10.10.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::libc::{self, c_ulong, sock_filter, sock_fprog};

/// The system call number of clone3, the same on all architectures.
const CLONE3: u32 = 435;

/// Load the system call number; skip one instruction unless it is clone3; return EPERM; allow.
const FILTER: [sock_filter; 4] = [
    sock_filter { code: 0x20, jt: 0, jf: 0, k: 0 },
    sock_filter { code: 0x15, jt: 0, jf: 1, k: CLONE3 },
    sock_filter { code: 0x06, jt: 0, jf: 0, k: libc::SECCOMP_RET_ERRNO | libc::EPERM as u32 },
    sock_filter { code: 0x06, jt: 0, jf: 0, k: libc::SECCOMP_RET_ALLOW },
];

/// Makes clone3(2) fail with EPERM in `command` and its descendants.
pub(crate) fn forbid_clone3(command: &mut Command) {
    let forbid = || {
        let mut filter = FILTER;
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
