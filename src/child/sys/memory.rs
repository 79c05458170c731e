//! Brings a part of a file into memory.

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

/// Reads the file behind an existing mapping into the page cache, without opening or locking it. Does
/// nothing before Linux 5.14.
pub(in crate::child) fn populate_mapping(address: usize, length: NonZeroUsize) {
    let start = std::ptr::without_provenance_mut(address);
    // SAFETY: this advice changes no contents, and a read error makes it fail instead of raising SIGBUS.
    unsafe { libc::madvise(start, length.get(), libc::MADV_POPULATE_READ) };
}
