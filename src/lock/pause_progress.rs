//! Tracks how far a pause has come with one lock, from the nodes' answers.

use super::round::{successful_answers, too_few_answers_fault};
use crate::client::{Answer, Answers, Fault};
use crate::clock::BootTime;
use crate::key::Key;
use crate::protocol::{Occupancy, PauseReply};
use crate::stored::{Holder, Token};
use std::time::Duration;

/// The progress of pausing one lock, according to a majority of the nodes.
#[derive(Clone)]
pub(super) enum PauseProgress {
    /// The lock's state is unknown. Either we have not asked for the lock yet, or too few nodes
    /// have answered and the lock was not busy before.
    Unknown,
    /// The lock was busy when we last knew its state, and too few nodes have answered since.
    MaybeBusy,
    /// A job holds the lock. `is_next` says that no other run will get the lock before us.
    Busy {
        occupancy: Box<Occupancy>,
        is_next: bool,
    },
    /// The lock's job has just finished, and we do not hold the lock yet.
    Free,
    Paused {
        since: BootTime,
        left: Duration,
    },
    /// An outer run, in which this pause is nested, holds the lock.
    HeldByOuterRun,
}

impl PauseProgress {
    pub(super) const fn is_busy(&self) -> bool {
        matches!(self, Self::Busy { .. } | Self::MaybeBusy)
    }
}

/// One of the locks that a pause covers, and how far pausing that lock has come.
pub(super) struct LockToPause {
    pub(super) key: Key,
    pub(super) step: PauseProgress,
    /// The tokens of the runs that held the lock when we last asked for it.
    pub(super) holders: Vec<Token>,
    /// The holder of another pause that has this lock too.
    pub(super) other_pause: Option<Box<Holder>>,
}

impl LockToPause {
    /// Notes whose pause we have joined, and forgets a pause that has ended. Once a last pass has
    /// replaced the lock's holder with `ours`, the replies no longer name the other holder.
    pub(super) fn remember_other_pause(&mut self, answers: &Answers<PauseReply>, ours: &Holder) {
        let shown: Vec<_> = successful_answers(answers)
            .filter_map(|answer| match &answer.reply {
                PauseReply::Yes { joined, .. } => Some(joined.as_ref()),
                _ => None,
            })
            .collect();
        let mut holders = shown.iter().copied().flatten();
        if let Some(other) = holders.find(|holder| holder.run_identity() != ours.run_identity()) {
            self.other_pause = Some(other.clone());
        } else if !shown.is_empty() && shown.iter().all(Option::is_none) {
            self.other_pause = None;
        }
    }

    /// Updates the lock's progress from what a majority of the nodes says. Fails if too few nodes
    /// have answered.
    pub(super) fn update_from_answers(
        &mut self,
        answers: Answers<PauseReply>,
    ) -> Result<(), Fault> {
        let quorum = answers.quorum();
        let mut paused = Vec::new();
        let mut free = 0;
        let mut outer = 0;
        let mut next = 0;
        let mut holder = None;
        let mut tokens = Vec::new();
        for Answer { reply, sent_at } in successful_answers(&answers) {
            match reply {
                PauseReply::Yes { left, .. } => paused.push((*left, *sent_at)),
                PauseReply::Free => free += 1,
                PauseReply::Outer => outer += 1,
                PauseReply::Busy { occupancy, is_next, holders } => {
                    next += usize::from(*is_next);
                    holder = Some(occupancy);
                    tokens.extend(holders);
                }
            }
        }
        let replies = answers.replies().count();
        let nodes_without_job = paused.len() + free;
        let (step, holders) = match (paused.iter().min(), holder) {
            (Some(&(left, since)), _) if quorum.is_reached_by(paused.len()) => {
                (PauseProgress::Paused { since, left }, Vec::new())
            }
            _ if outer > 0 && quorum.is_reached_by(outer + nodes_without_job) => {
                (PauseProgress::HeldByOuterRun, Vec::new())
            }
            _ if quorum.is_reached_by(nodes_without_job) => (PauseProgress::Free, Vec::new()),
            (_, Some(occupancy)) if quorum.is_reached_by(replies) => (
                PauseProgress::Busy {
                    occupancy: occupancy.clone(),
                    is_next: quorum.is_reached_by(nodes_without_job + next),
                },
                tokens,
            ),
            _ => {
                self.step = if self.step.is_busy() {
                    PauseProgress::MaybeBusy
                } else {
                    PauseProgress::Unknown
                };
                return Err(too_few_answers_fault(answers));
            }
        };
        self.step = step;
        self.holders = holders;
        Ok(())
    }
}
