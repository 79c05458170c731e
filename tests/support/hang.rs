//! A process that hangs: unlike a stopped one, SIGCONT does not wake it.

use std::marker::PhantomData;
use std::ptr;

use nix::libc;

use super::proc::Process;
use super::wait::{SOON, wait_until};

/// A process that runs no code until this is dropped. No signal affects it except SIGKILL.
///
/// It is held with ptrace(2). Only the attaching thread can control it, so this type is not `Send`.
pub(crate) struct Hung {
    pid: i32,
    not_send: PhantomData<*const ()>,
}

impl Hung {
    /// Makes `process`, a descendant of the test, hang.
    pub(crate) fn new(process: &Process) -> Self {
        let pid = process.pid;
        trace(libc::PTRACE_SEIZE, pid);
        trace(libc::PTRACE_INTERRUPT, pid);
        let hung = Self { pid, not_send: PhantomData };
        wait_until("the process hangs", SOON, || hung.changed() || process.state() == 't');
        hung
    }

    /// Whether the process was killed. The kernel notifies the tracer before the parent, so the parent sees
    /// the death only after this has returned true.
    pub(crate) fn was_killed(&self) -> bool {
        self.changed() && Process::find(self.pid).is_none_or(|process| process.state() != 't')
    }

    fn changed(&self) -> bool {
        let mut status = 0;
        // SAFETY: `status` outlives the call. Only this thread's tracee is waited for.
        let found = unsafe { libc::waitpid(self.pid, &raw mut status, libc::WNOHANG | libc::__WALL) };
        found == self.pid
    }
}

impl Drop for Hung {
    fn drop(&mut self) {
        // SAFETY: no memory is touched. If the process is gone, the call fails harmlessly.
        unsafe { libc::ptrace(libc::PTRACE_DETACH, self.pid, ptr::null_mut::<u8>(), ptr::null_mut::<u8>()) };
    }
}

fn trace(request: libc::c_uint, pid: i32) {
    // SAFETY: neither request touches memory of this process.
    let done = unsafe { libc::ptrace(request, pid, ptr::null_mut::<u8>(), ptr::null_mut::<u8>()) };
    assert_eq!(done, 0, "ptrace of {pid}: {}", std::io::Error::last_os_error());
}
