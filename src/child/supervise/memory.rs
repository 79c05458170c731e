//! Protects the wrapper and the guard from a job that exhausts its memory.

use super::Job;
use crate::child::parent::JobParent;
use crate::child::process;
use crate::child::resident::{MEMORY_LOCK_DELAY, lock_program_in_background};
use crate::clock::BootTime;

impl Job {
    /// Call this only once the job's process exists, because it must not inherit our OOM score.
    pub(super) fn schedule_memory_protection(&mut self) {
        self.protect_memory_at = BootTime::now() + MEMORY_LOCK_DELAY;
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
