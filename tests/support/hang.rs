//! A process that hangs: unlike a stopped one, SIGCONT does not wake it.

use std::marker::PhantomData;
use std::sync::LazyLock;
use std::{io, ptr};

use nix::libc;

use super::proc::Process;
use super::wait::{SOON, wait_until};

/// Whether tests can make a process hang. If not, reports the test as skipped.
pub(crate) fn possible() -> bool {
    static POSSIBLE: LazyLock<bool> = LazyLock::new(|| {
        let probe = super::Run::of("sleep", ["60"]).spawn();
        let is_traced = trace(libc::PTRACE_SEIZE, probe.pid()).is_ok();
        drop(probe);
        is_traced
    });
    // The probe must not wait for its turn while other tests wait for the probe.
    super::lanes::enter();
    if !*POSSIBLE {
        super::skip("ptrace(2) is forbidden here");
    }
    *POSSIBLE
}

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
        for request in [libc::PTRACE_SEIZE, libc::PTRACE_INTERRUPT] {
            trace(request, pid).expect("a test that has asked hang::possible");
        }
        let hung = Self { pid, not_send: PhantomData };
        wait_until("the process hangs", SOON, || hung.changed() || process.state() == 't');
        hung
    }

    /// Whether the process was killed. The kernel notifies the tracer before the parent, so the
    /// parent sees the death only after this has returned true.
    pub(crate) fn was_killed(&self) -> bool {
        self.changed() && Process::find(self.pid).is_none_or(|process| process.state() != 't')
    }

    fn changed(&self) -> bool {
        let mut status = 0;
        // SAFETY: `status` outlives the call. Only this thread's tracee is waited for.
        let found =
            unsafe { libc::waitpid(self.pid, &raw mut status, libc::WNOHANG | libc::__WALL) };
        found == self.pid
    }
}

impl Drop for Hung {
    fn drop(&mut self) {
        // SAFETY: no memory is touched. If the process is gone, the call fails harmlessly.
        unsafe {
            libc::ptrace(
                libc::PTRACE_DETACH,
                self.pid,
                ptr::null_mut::<u8>(),
                ptr::null_mut::<u8>(),
            )
        };
    }
}

fn trace(request: libc::c_uint, pid: i32) -> io::Result<()> {
    // SAFETY: neither request touches memory of this process.
    let done = unsafe { libc::ptrace(request, pid, ptr::null_mut::<u8>(), ptr::null_mut::<u8>()) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
