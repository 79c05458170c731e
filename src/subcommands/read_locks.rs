//! The one way in which subcommands read locks. A lock that cannot be read does not hide the
//! others, so each subcommand decides for itself what such a lock means.

use crate::client::{BATCH, Fault, FaultKind, Interrupt, Nodes};
use crate::clock::BootTime;
use crate::key::Key;
use crate::lock::inspect_many;
use crate::protocol::{KeyState, Reading, RunsToRead};

/// What to read if only the holder matters.
pub(super) const HOLDER_ONLY: Reading<'static> =
    Reading { side_keys: &[], runs: RunsToRead::Newest };

/// A key, with its state or with the reason why that is unknown.
pub(super) struct LockReadResult {
    pub(super) key: Key,
    pub(super) state: Result<KeyState, Fault>,
}

/// Reads each of `keys` once, in their order. No request lasts beyond `limit`.
pub(super) fn read_locks(
    nodes: &mut Nodes,
    keys: &[Key],
    reading: Reading<'_>,
    limit: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<Vec<LockReadResult>, Fault> {
    let mut locks = Vec::with_capacity(keys.len());
    for batch in keys.chunks(BATCH) {
        let states = inspect_many(nodes, batch, reading, limit, interrupt)?;
        locks.extend(
            batch.iter().cloned().zip(states).map(|(key, state)| LockReadResult { key, state }),
        );
    }
    Ok(locks)
}

impl LockReadResult {
    /// The state, or a fault for a message that would not name the lock otherwise.
    pub(super) fn into_state(self) -> Result<KeyState, Fault> {
        self.state.map_err(|fault| match fault.kind {
            FaultKind::Tie => Fault { text: format!("lock {}: {}", self.key, fault.text), ..fault },
            _ => fault,
        })
    }
}
