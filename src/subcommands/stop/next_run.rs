//! Tells the user that a waiting run took the lock as soon as the stopped job released it.

use super::{JobToStop, StopCommand};
use crate::messages::key_as_shell_argument;
use crate::protocol::{Occupancy, StopKind};
use crate::stderr::Message;
use crate::stored::Occupant;

impl StopCommand<'_> {
    /// Names the run that now holds the `lock` of the ended `target`, if there is one.
    pub(super) fn report_next_run(&mut self, target: &JobToStop, lock: &Occupancy) {
        let (Occupant::Run(next) | Occupant::Readers(next)) = &lock.occupant else { return };
        if next.run_identity() == target.holder.run_identity() {
            return;
        }
        let fact = format!("another run has started: the lock is now held by {}", next.describe());
        // With `--all-slots`, the advice is the same for every slot.
        let is_first = !std::mem::replace(&mut self.has_advised_pause, true);
        let hint = is_first.then(|| self.hint_to_pause_first(target));
        self.print_about_target(target, &Message { fact, hint });
    }

    fn hint_to_pause_first(&self, target: &JobToStop) -> String {
        let job = key_as_shell_argument(&target.key.without_slot());
        format!(
            "to keep waiting runs from starting, first run: redlock-run pause {job}\n\
             while the pause is waiting, run this in another terminal: {}",
            self.command_to_stop(target, self.kind)
        )
    }

    /// Returns a command that stops the same lock or slots as this call.
    pub(super) fn command_to_stop(&self, target: &JobToStop, kind: StopKind) -> String {
        let force = if kind == StopKind::Force { "--force " } else { "" };
        let slots = if self.all_slots { "--all-slots " } else { "" };
        let key = if self.all_slots { target.key.without_slot() } else { target.key.clone() };
        format!("redlock-run stop {force}{slots}{}", key_as_shell_argument(&key))
    }
}
