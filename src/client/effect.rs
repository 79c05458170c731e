//! What a request can do to the lock, which decides how it is sent and confirmed.

/// What a request can do to the lock. A request with any effect other than `None` must be confirmed
/// by the replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockEffect {
    /// The request changes nothing that we report or rely on.
    None,
    /// The request changes nothing, but its reply decides whether a job starts. The reply must
    /// therefore come from the current master.
    ConfirmsOwnership,
    /// The request may take the lock by setting its key. If no answer arrives, a release must
    /// follow.
    Sets,
    /// The request may lengthen the lease.
    ExtendsLease,
    /// The request may release the lock by removing our token.
    Frees,
    /// The request changes another run's lock or the records, as `stop`, `release --force` and
    /// `forget` do.
    ChangesOthersData,
}
