//! A resource that is guarded by fencing tokens: a counter, which a job reads at its start and
//! writes at its end.
//!
//! The counter remembers the largest token that it has seen, and refuses smaller ones. So it loses
//! no update even if a job outlives its lease, provided that no two holders get the same token.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const PREFIX: &str = "counter-";

/// The counter's file gets a record of this size for each access. The last record is the counter's
/// state.
const RECORD_SIZE: usize = 32;

pub(crate) struct Counter(File);

#[derive(Clone, Copy, Default)]
pub(crate) struct State {
    largest_token: u64,
    pub(crate) value: u64,
    /// How many writes were accepted. Each of them was meant to add one.
    pub(crate) updates: u64,
    /// How many reads and writes were refused.
    pub(crate) refusals: u64,
}

impl Counter {
    /// Opens the counter of one slot of a lock, in the current directory.
    pub(crate) fn open(key: &str, slot: u64) -> Self {
        let name = format!("{PREFIX}{key}-{slot}");
        Self(File::options().create(true).read(true).append(true).open(name).expect("a file"))
    }

    /// Returns `None` if the token is refused.
    pub(crate) fn read(&self, token: u64) -> Option<u64> {
        self.access(token, |state| state).map(|state| state.value)
    }

    pub(crate) fn write(&self, token: u64, value: u64) {
        self.access(token, |state| State { value, updates: state.updates + 1, ..state });
    }

    fn access(&self, token: u64, change: impl FnOnce(State) -> State) -> Option<State> {
        self.0.lock().expect("a file lock");
        let old = self.state();
        let accepted =
            (token >= old.largest_token).then(|| change(State { largest_token: token, ..old }));
        let new = accepted.unwrap_or(State { refusals: old.refusals + 1, ..old });
        let record =
            [new.largest_token, new.value, new.updates, new.refusals].map(u64::to_le_bytes);
        (&self.0).write_all(record.as_flattened()).expect("to write a record");
        self.0.unlock().expect("a file lock");
        accepted
    }

    fn state(&self) -> State {
        let size = self.0.metadata().expect("a file").len();
        let Some(offset) = size.checked_sub(RECORD_SIZE as u64) else { return State::default() };
        let mut record = [[0; 8]; 4];
        self.0.read_exact_at(record.as_flattened_mut(), offset).expect("a record");
        let [largest_token, value, updates, refusals] = record.map(u64::from_le_bytes);
        State { largest_token, value, updates, refusals }
    }
}

/// The name and the state of each counter in `dir`.
pub(crate) fn read_all(dir: &Path) -> Vec<(String, State)> {
    let files = fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry"));
    let state = |file: fs::DirEntry| {
        let name = file.file_name().into_string().ok().filter(|name| name.starts_with(PREFIX))?;
        Some((name, Counter(File::open(file.path()).expect("a file")).state()))
    };
    files.filter_map(state).collect()
}
