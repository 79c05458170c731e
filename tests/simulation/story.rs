//! What has happened: as text for a reader, and as a hash that shows whether a seed replays
//! exactly.

use crate::kernel;
use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{LazyLock, Mutex};

/// `None` unless somebody wants to read it.
pub(crate) static TEXT: Mutex<Option<String>> = Mutex::new(None);

static HASH: LazyLock<Mutex<DefaultHasher>> = LazyLock::new(Mutex::default);

pub(crate) fn tell(line: impl FnOnce() -> String) {
    if let Some(text) = TEXT.lock().unwrap().as_mut() {
        let _ = writeln!(text, "{:9.4} {}", kernel::now().nanos_since_boot() as f64 / 1e9, line());
    }
}

/// Adds an event and its time to the hash.
pub(crate) fn note(event: &impl Hash) {
    (kernel::now().nanos_since_boot(), event).hash(&mut *HASH.lock().unwrap());
}

pub(crate) fn hash() -> u64 {
    HASH.lock().unwrap().finish()
}
