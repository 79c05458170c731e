//! The step between taking a further slot and starting its job.
//!
//! A pause takes the first slot and those that it knows, and then looks for others that are held. We take our slot and
//! then look at the first. So at least one of the two sees the other.

use super::Acquisition;
use crate::client::{Denied, FaultKind, Interrupt, Request};
use crate::clock::BootTime;
use crate::lock::options::{NotAcquired, Progress};
use crate::lock::round::{decision, is_decided};
use crate::protocol::{LookForPause, leave_out_next};

impl Acquisition<'_> {
    /// Whether we may keep the slot. If not, it has been given back, and the next attempt is due.
    pub(super) fn is_free_of_pauses(
        &mut self,
        interrupt: &mut dyn Interrupt,
        report: &mut dyn FnMut(Progress<'_>) -> bool,
    ) -> Result<bool, NotAcquired> {
        let first_slot = &self.key().without_slot();
        let request = LookForPause { first_slot, outer_runs: &self.options.outer_runs };
        let mut round = self.nodes.begin(&request, self.answer_due());
        self.nodes.finish(&mut round, BootTime::NEVER, interrupt, is_decided)?;
        let mut answers = round.answers.iter().enumerate();
        let pause =
            answers.find_map(|(index, answer)| Some((answer.as_ref()?.as_ref().ok()?.reply.clone()?, index)));
        match (decision(round.answers), pause) {
            (Ok(true), _) => return Ok(true),
            (_, Some((pause, index))) => {
                self.undo_and_go_on(interrupt)?;
                self.after_last_slot(pause, index, interrupt, report)?;
            }
            (outcome, None) => {
                // Without a pause, only data that is no lock counts as a "no".
                let Err(fault) = outcome else { return Ok(true) };
                if leave_out_next(self.nodes, request.optional_keys(), &fault) {
                    return self.is_free_of_pauses(interrupt, report);
                }
                self.undo_and_go_on(interrupt)?;
                if fault.kind == FaultKind::Denied(Denied::Key) {
                    // The first slot itself is denied. `after_fault` would probe our own slot, and so name the wrong key.
                    return Err(NotAcquired::Fault(fault));
                }
                self.after_fault(fault, interrupt, report)?;
            }
        }
        Ok(false)
    }
}
