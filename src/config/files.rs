//! A cache of the settings, password and certificate files. It can be refreshed, because credentials may expire within
//! minutes while a run lasts for hours.

use super::values::decoded;
use std::collections::BTreeMap;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{Error, Read, Result};
use std::os::fd::IntoRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf, absolute};

/// A larger file must be the wrong one: even a system's CA bundle is only about 250 KB.
const LONGEST: u64 = 16 * 1024 * 1024;

/// The paths that name a descriptor of this process.
const DESCRIPTORS: [&str; 3] = ["/dev/fd", "/dev/stdin", "/proc/self/fd"];

/// File contents, keyed by the path as it was given.
#[derive(Default)]
pub(super) struct Files(BTreeMap<PathBuf, Known>);

struct Known {
    /// Absolute, so that it does not depend on the working directory.
    file: PathBuf,
    /// `None` if it is not a regular file: a pipe cannot be read twice.
    version: Option<Version>,
    text: Vec<u8>,
}

/// Device, inode, size and ctime (seconds, nanoseconds): changes whenever the file does.
type Version = (u64, u64, u64, i64, i64);

impl Files {
    /// Returns the contents in UTF-8, without a byte order mark. They are cached until [`Self::refresh`].
    pub(super) fn read(&mut self, name: &Path) -> Result<&[u8]> {
        if !self.0.contains_key(name) {
            let mut file = absolute(name)?;
            let opened = File::open(&file)?;
            let (version, text) = read(&opened)?;
            // A run lets go of the descriptors that it has inherited, so it needs one of its own to read this again.
            if version.is_some() && DESCRIPTORS.iter().any(|place| file.starts_with(place)) {
                file = format!("/proc/self/fd/{}", opened.into_raw_fd()).into();
            }
            self.0.insert(name.to_owned(), Known { file, version, text });
        }
        Ok(&self.0[name].text)
    }

    /// Rereads modified files and returns whether any contents changed. An unreadable file keeps its cached contents.
    pub(super) fn refresh(&mut self) -> bool {
        let mut has_changed = false;
        for known in self.0.values_mut().filter(|known| known.version.is_some()) {
            // Non-blocking, in case the file was replaced by a pipe.
            let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(&known.file);
            let Ok(file) = file else { continue };
            let version = file.metadata().ok().and_then(|metadata| version(&metadata));
            if version.is_some()
                && version != known.version
                && let Ok((version, text)) = read(&file)
            {
                has_changed |= text != known.text;
                (known.version, known.text) = (version, text);
            }
        }
        has_changed
    }

    /// Whether any of the files can be reread.
    pub(super) fn may_change(&self) -> bool {
        self.0.values().any(|known| known.version.is_some())
    }
}

fn read(mut file: &File) -> Result<(Option<Version>, Vec<u8>)> {
    // Take the version first, so that the next refresh detects a change made during the read.
    let version = version(&file.metadata()?);
    let mut text = Vec::new();
    file.by_ref().take(LONGEST + 1).read_to_end(&mut text)?;
    if text.len() as u64 > LONGEST {
        return Err(Error::other("too long"));
    }
    Ok((version, decoded(text)))
}

fn version(file: &Metadata) -> Option<Version> {
    file.is_file().then(|| (file.dev(), file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
}
