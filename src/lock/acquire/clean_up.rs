//! Undoes the attempts of an acquisition: after each failed one, and again when the run gives up.

use super::Acquisition;
use super::attempt::UndoScope;
use super::leftovers::Leftover;
use crate::client::{Answers, Fault, FaultKind, Interrupt, Interrupted, NoInterrupt, Nodes};
use crate::clock::BootTime;
use crate::key::Key;
use crate::lock::release::MIN_RELEASE_RETRY_WINDOW;
use crate::lock::retry::retry_on_temporary_fault;
use crate::lock::round::too_few_answers_fault;
use crate::protocol::{InspectRequest, LockMode, RecordsToRead, ReleaseRequest, RunsToRead};
use crate::stored::{Token, parse_holder_token};
use std::time::Duration;

/// How long to wait for Redis to confirm a clean-up, such as undoing an attempt or leaving the wait
/// queue. Requests that were sent by then reach Redis even if we stop waiting for the reply.
pub(super) const CLEANUP_TIMEOUT: Duration = Duration::from_millis(250);

impl Acquisition<'_> {
    /// Undoes the latest attempt. With a plain server, this does not wait for the reply. With a
    /// cluster it does, because the key may have moved to another master, and we must read the
    /// reply to follow the redirection.
    pub(super) fn undo_attempt(
        &mut self,
        interrupt: &mut dyn Interrupt,
    ) -> Result<(), Interrupted> {
        let in_cluster =
            self.answer_deadline(BootTime::now()).max(BootTime::now() + CLEANUP_TIMEOUT);
        let until = if self.nodes.any_is_cluster() { in_cluster } else { self.attempt.sent_at };
        self.undo_attempt_until(until, interrupt)
    }

    /// Undoes the latest attempt, and waits for the replies until `until`.
    pub(super) fn undo_attempt_until(
        &mut self,
        until: BootTime,
        interrupt: &mut dyn Interrupt,
    ) -> Result<(), Interrupted> {
        let (scope, leftovers) = (UndoScope::ReachedNodes, &mut self.leftovers);
        if let Some(token) = self.attempt.undo(self.nodes, scope, until, leftovers, interrupt)? {
            self.unconfirmed_attempts.add(token);
        }
        Ok(())
    }

    /// Undoes the earlier attempt that has kept the latest one from its slot. Does not wait.
    pub(super) fn undo_earlier_attempt(&mut self, token: Token) {
        let undo = ReleaseRequest::undo(self.attempt.key(), &self.options.mode, token);
        let _ = self.nodes.start_round(undo, BootTime::NEVER);
        self.leftovers.add(Leftover { slot: self.attempt.slot, token });
    }

    /// Notes that a majority has shown `holders` at `slot`. A holder that is one of our attempts
    /// becomes a leftover again, even if there was no room for it before.
    pub(super) fn note_holders(&mut self, slot: usize, holders: &[Token]) {
        self.leftovers.note_holders(slot, holders);
        for token in holders.iter().filter(|token| self.unconfirmed_attempts.contains(**token)) {
            self.leftovers.add(Leftover { slot, token: *token });
        }
    }

    /// Cleans up when the run gives up on the lock: undoes each attempt that may hold it, and leaves
    /// the wait queue.
    pub fn abandon_and_clean_up(&mut self) {
        self.clean_up(&mut NoInterrupt);
    }

    /// `interrupt` ends only the undo of the leftovers, because the other steps are short.
    pub(super) fn clean_up(&mut self, interrupt: &mut dyn Interrupt) {
        let limit = BootTime::now() + self.nodes.delay_by_hung_sentinel() + CLEANUP_TIMEOUT;
        let (scope, leftovers) = (UndoScope::AllNodes, &mut self.leftovers);
        let _ = self.attempt.undo(self.nodes, scope, limit, leftovers, &mut NoInterrupt);
        self.undo_leftovers(limit, interrupt);
        self.nodes.wait_for_slow_nodes_before_exit(&mut NoInterrupt);
        let was_woken = self.sleeper.may_have_consumed_wakeup && !self.sleeper.must_poll;
        self.queue.leave(self.nodes, self.options.key(), was_woken, limit);
    }

    /// Repeats the undo of each leftover, until a majority has executed it or `limit` has passed.
    ///
    /// In two cases, this takes as long as a release instead. The lock of `acquire` may stay for
    /// hours. And with replicas, an undo needs a new lookup or redirection, or is queued behind
    /// `WAIT`, where Redis discards it if we exit.
    fn undo_leftovers(&mut self, limit: BootTime, interrupt: &mut dyn Interrupt) {
        let is_patient = self.options.holder.outlives_process() || self.nodes.can_fail_over();
        let until = if is_patient { BootTime::now() + MIN_RELEASE_RETRY_WINDOW } else { limit };
        if is_patient && self.look_for_dropped_leftover(until, interrupt).is_err() {
            return;
        }
        for leftover @ Leftover { slot, token } in self.leftovers.iter().collect::<Vec<_>>() {
            let undo = ReleaseRequest::undo(&self.options.slots[slot], &self.options.mode, token);
            let undone = retry_on_temporary_fault(until, interrupt, |interrupt| {
                execute_on_majority(self.nodes, &undo, until, interrupt)
            });
            match undone {
                Ok(()) => self.leftovers.note_undone(leftover),
                Err(fault) if fault.kind == FaultKind::Interrupted => return,
                Err(_) => {}
            }
        }
    }

    /// If there were too many leftovers to remember, asks Redis which of them holds the slot.
    fn look_for_dropped_leftover(
        &mut self,
        until: BootTime,
        interrupt: &mut dyn Interrupt,
    ) -> Result<(), Interrupted> {
        let (Some(slot), LockMode::Exclusive) =
            (self.leftovers.slot_of_dropped, &self.options.mode)
        else {
            return Ok(());
        };
        let key = &self.options.slots[slot];
        match retry_on_temporary_fault(until, interrupt, |interrupt| {
            read_holders(self.nodes, key, until, interrupt)
        }) {
            Ok(holders) => self.note_holders(slot, &holders),
            Err(fault) if fault.kind == FaultKind::Interrupted => return Err(Interrupted),
            Err(_) => {}
        }
        Ok(())
    }
}

/// Returns the token that each node has at `key`, if a majority replies. The majority's holder would
/// not do: two of our attempts can block the lock together, each with a minority of the nodes.
fn read_holders(
    nodes: &mut Nodes,
    key: &Key,
    until: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<Vec<Token>, Fault> {
    let reading = RecordsToRead { side_keys: &[], runs: RunsToRead::ForMonitoring };
    let mut round = nodes.start_round(InspectRequest { key, reading }, BootTime::NEVER);
    nodes.wait_for_answers(&mut round, until, interrupt, Answers::majority_has_replied)?;
    // A hung node must not use up the time for the undo.
    let grace = until.min(BootTime::now() + CLEANUP_TIMEOUT);
    nodes.wait_for_answers(&mut round, grace, interrupt, |_| false)?;
    if !nodes.quorum().is_reached_by(round.answers.replies().count()) {
        return Err(too_few_answers_fault(round.answers));
    }
    let values = round.answers.replies().map(|state| &state.occupancy.value);
    Ok(values.filter_map(|value| parse_holder_token(value)).collect())
}

/// Sends `undo` once. The replicas need not confirm it, because a dead replica is the usual reason
/// for the undo.
fn execute_on_majority(
    nodes: &mut Nodes,
    undo: &ReleaseRequest<'_>,
    until: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<(), Fault> {
    let mut round = nodes.start_round(undo, BootTime::NEVER);
    nodes.wait_for_answers(&mut round, until, interrupt, Answers::majority_has_replied)?;
    if nodes.has_majority_executed(&round) {
        return Ok(());
    }
    Err(too_few_answers_fault(round.answers))
}
