//! Locks a part of a file in memory.

use nix::sys::mman::{MapFlags, ProtFlags, mmap};
use std::fs::File;
use std::num::NonZeroUsize;

/// Reads a part of `file` into the page cache, and keeps it there until this process exits.
///
/// This maps the part with `MAP_LOCKED`. It must not call mlock(2), because a seccomp filter such as
/// systemd's `~@memlock` kills the process for that.
pub(in crate::child) fn lock_in_page_cache(
    file: &File,
    offset: i64,
    length: NonZeroUsize,
) -> nix::Result<()> {
    let flags = MapFlags::MAP_PRIVATE | MapFlags::MAP_LOCKED;
    // SAFETY: the mapping is new and read-only, and is never used or unmapped.
    unsafe { mmap(None, length, ProtFlags::PROT_READ, flags, file, offset) }.map(drop)
}
