//! The last stage of acquiring several locks: each lock is moved from its own token to a common one.

use super::faults;
use super::options::HeldLock;
use super::retry::retry_on_temporary_fault;
use super::round::{is_decided, majority_decision, vote};
use crate::client::{Fault, Interrupt, Interrupted, Nodes};
use crate::clock::BootTime;
use crate::key::Key;
use crate::lease::max_wait_for_lagging_nodes;
use crate::protocol::{LockMode, RepairLockRequest, SwapToken};
use crate::stored::Token;
use std::time::Duration;

/// How long to retry moving one lock while Redis is unavailable.
const SWAP_RETRY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct TokenChange {
    pub(super) common: Token,
    /// The TTL that the locks get with the common token.
    pub(super) ttl: Duration,
    /// The TTL that the locks have with their own tokens.
    pub(super) first_ttl: Duration,
}

impl TokenChange {
    /// Moves all `locks`. A fault comes with the index of the last lock that may have been moved.
    ///
    /// Each move waits for all responsive nodes, until half of the oldest lock's remaining lease has
    /// passed. After that a majority is enough, because a distant node would let the locks expire.
    /// The nodes that missed a move catch up at the end.
    pub(super) fn apply(
        &self,
        nodes: &mut Nodes,
        locks: &[(&Key, HeldLock)],
        interrupt: &mut dyn Interrupt,
    ) -> Result<(), (usize, Fault)> {
        let now = BootTime::now();
        let expires_at = now + self.ttl;
        let (oldest_key, oldest) = &locks[0];
        let wait_for_all_until = now + oldest.lease.valid_until.saturating_duration_since(now) / 2;
        let last = locks.len() - 1;
        let mut lagging = Vec::new();
        for (at, (key, held)) in locks.iter().enumerate() {
            let moved = self.move_on_majority(nodes, key, held, wait_for_all_until, interrupt);
            lagging.push(moved.map_err(|fault| (at, fault))?);
        }
        let until = BootTime::now() + max_wait_for_lagging_nodes(self.ttl);
        for index in 0..nodes.count() {
            let missed = locks.iter().zip(&lagging).filter(|(_, nodes)| nodes.contains(&index));
            self.catch_up(nodes, index, missed.map(|(lock, _)| lock), until, interrupt)
                .map_err(|interrupted| (last, interrupted.into()))?;
        }
        if BootTime::now() >= expires_at {
            return Err((
                last,
                faults::lock_vanished_fault(&nodes.describe_addresses(), oldest_key),
            ));
        }
        Ok(())
    }

    const fn swap<'a>(&self, key: &'a Key, held: &HeldLock) -> SwapToken<'a> {
        SwapToken { key, token: held.value.token(), successor: self.common, ttl: self.ttl }
    }

    /// Returns the indexes of the nodes that have not confirmed the move.
    fn move_on_majority(
        &self,
        nodes: &mut Nodes,
        key: &Key,
        held: &HeldLock,
        wait_for_all_until: BootTime,
        interrupt: &mut dyn Interrupt,
    ) -> Result<Vec<usize>, Fault> {
        let until = BootTime::now() + SWAP_RETRY_TIMEOUT;
        let swap = self.swap(key, held);
        let lagging = retry_on_temporary_fault(until, interrupt, |interrupt| {
            nodes.without_silent_minority(|nodes| {
                let answers = nodes.ask_all_nodes_until(
                    &swap,
                    BootTime::NEVER,
                    wait_for_all_until,
                    interrupt,
                    is_decided,
                )?;
                let lags = |index: &usize| answers[*index].as_ref().and_then(vote) != Some(true);
                let lagging = (0..answers.len()).filter(lags).collect();
                Ok(majority_decision(answers)?.then_some(lagging))
            })
        })?;
        lagging.ok_or_else(|| faults::lock_vanished_fault(&nodes.describe_addresses(), key))
    }

    /// Moves `locks` on the node at `index`, until a request fails or `until` has passed.
    /// A distant node may still have been connecting when the majority granted a lock. No renewal
    /// would restore the lock there, so that is done here.
    fn catch_up<'a>(
        &self,
        nodes: &mut Nodes,
        index: usize,
        locks: impl Iterator<Item = &'a (&'a Key, HeldLock)>,
        until: BootTime,
        interrupt: &mut dyn Interrupt,
    ) -> Result<(), Interrupted> {
        for (key, held) in locks.take_while(|_| BootTime::now() < until) {
            let swap = self.swap(key, held);
            let mut moved = swap_on_node(nodes, index, &swap, until, interrupt)?;
            if moved == Some(false) {
                let repair = RepairLockRequest {
                    key,
                    mode: &LockMode::Exclusive,
                    token: swap.token,
                    value: Some(&held.value),
                    ttl: self.first_ttl,
                    fencing: held.fencing,
                    newest: None,
                };
                // The node has just answered, so the swap follows on the same connection.
                let _ = nodes.start_round_on_nodes(repair, until, |other| other == index);
                moved = swap_on_node(nodes, index, &swap, until, interrupt)?;
            }
            if moved.is_none() {
                break;
            }
        }
        Ok(())
    }
}

/// Returns whether the node at `index` had the lock, or `None` if it fails or has not answered by
/// `until`. The request's own deadline would not end a connection attempt that began earlier.
fn swap_on_node(
    nodes: &mut Nodes,
    index: usize,
    swap: &SwapToken<'_>,
    until: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<Option<bool>, Interrupted> {
    let mut round = nodes.start_round_on_nodes(swap, until, |other| other == index);
    nodes.wait_for_answers(&mut round, until, interrupt, |_| false)?;
    Ok(round.answers.replies().next().copied())
}
