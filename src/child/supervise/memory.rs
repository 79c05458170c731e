//! Protects the wrapper and the guard from a job that exhausts its memory.

use super::Job;
use crate::child::parent::JobParent;
use crate::child::{process, resident};
use crate::clock::BootTime;
use crate::stderr::describe_io_error;
use crate::threads::spawn_with_signals_blocked;
use log::debug;
use std::time::Duration;

/// How long a job runs before we protect ourselves from it. The delay lets short runs skip that
/// work.
const PROTECTION_DELAY: Duration = Duration::from_millis(100);

impl Job {
    /// Call this only once the job's process exists, because it must not inherit our OOM score.
    pub(super) fn schedule_memory_protection(&mut self) {
        self.protect_memory_at = BootTime::now() + PROTECTION_DELAY;
    }

    /// Lowers our OOM scores and locks the program in memory, once the delay has passed. Returns
    /// when to call it again. The job runs even if the host refuses both.
    pub(super) fn protect_memory_if_due(&mut self) -> BootTime {
        if BootTime::now() >= self.protect_memory_at {
            self.protect_memory_at = BootTime::NEVER;
            process::lower_own_oom_score();
            if let JobParent::Guard(guard) = &self.parent {
                process::lower_oom_score(guard.pid);
            }
            lock_program_in_background();
        }
        self.protect_memory_at
    }
}

/// Locking blocks while storage is slow or hung, so it gets a thread. That thread is never joined,
/// and the wrapper's exit ends it.
fn lock_program_in_background() {
    let lock = || {
        let residency = resident::lock_program_in_memory();
        debug!("{residency}");
    };
    if let Err(error) = spawn_with_signals_blocked("memory lock", lock) {
        debug!("cannot start a thread to lock memory: {}", describe_io_error(&error));
    }
}
