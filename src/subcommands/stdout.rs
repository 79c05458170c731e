//! Writes the results of subcommands to standard output.

use crate::child::inherited::was_closed_at_startup;
use anyhow::{Context, Result};
use std::io::{ErrorKind, Write};

/// Writes `text` to standard output. A broken pipe is not an error, because it only means that the
/// reader, such as head(1), wants no more output.
pub(super) fn print(text: &[u8]) -> Result<()> {
    match write(text) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        done => done.context("cannot write to standard output"),
    }
}

pub(super) fn write(text: &[u8]) -> std::io::Result<()> {
    // If standard output was closed at startup, descriptor 1 now refers to another file.
    if was_closed_at_startup(1) && !text.is_empty() {
        return Err(std::io::Error::other("it is closed"));
    }
    let mut stdout = std::io::stdout();
    stdout.write_all(text).and_then(|()| stdout.flush())
}
