//! Reads the state of locks for all subcommands. Each lock gets its own result, so one unreadable
//! lock does not hide the others. Each subcommand decides how to treat an unreadable lock.

use crate::client::{BATCH, Fault, FaultKind, Interrupt, Nodes};
use crate::clock::BootTime;
use crate::key::Key;
use crate::lock::inspect_locks;
use crate::protocol::{KeyState, RecordsToRead, RunsToRead};

/// Selects only a lock's own key for reading, without its side keys. This is enough to learn who
/// holds the lock.
pub(crate) const READ_HOLDER_ONLY: RecordsToRead<'static> =
    RecordsToRead { side_keys: &[], runs: RunsToRead::ForMonitoring };

/// A key, with its state or with the reason why that is unknown.
pub(crate) struct LockReadResult {
    pub(crate) key: Key,
    pub(crate) state: Result<KeyState, Fault>,
}

/// Reads the state of each of `keys` once, and returns the results in the same order. No request
/// lasts beyond the deadline `limit`.
pub(crate) fn read_locks(
    nodes: &mut Nodes,
    keys: &[Key],
    reading: RecordsToRead<'_>,
    limit: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<Vec<LockReadResult>, Fault> {
    let mut locks = Vec::with_capacity(keys.len());
    for batch in keys.chunks(BATCH) {
        let states = inspect_locks(nodes, batch, reading, limit, interrupt)?;
        locks.extend(
            batch.iter().cloned().zip(states).map(|(key, state)| LockReadResult { key, state }),
        );
    }
    Ok(locks)
}

impl LockReadResult {
    /// Returns the lock's state, or the error that prevented reading it. If the error is that the
    /// servers disagree, the lock's name is added to the error's text, which would otherwise lack
    /// it.
    pub(crate) fn into_state(self) -> Result<KeyState, Fault> {
        self.state.map_err(|fault| match fault.kind {
            FaultKind::Tie => Fault { text: format!("lock {}: {}", self.key, fault.text), ..fault },
            _ => fault,
        })
    }
}
