//! What the answers to a renewal or a check mean. Sends nothing and reads no clock.

use crate::client::{Answers, Fault};
use crate::clock::BootTime;
use crate::lock::round::{
    count_votes, count_votes_with, successful_answers, too_few_answers_fault, vote,
};
use crate::protocol::{ExtendReply, StopKind};

/// What the answers of all nodes to one renewal or check mean together.
#[derive(Debug)]
pub(super) enum RenewalVerdict {
    /// A majority has confirmed the lock.
    Confirmed {
        /// The nodes on which to restore the lock.
        lacking: Vec<usize>,
        /// The stop request that a majority has.
        stop: Option<StopKind>,
    },
    /// A node is newly missing our token, but may still have the outer run's lock. Ask again, and
    /// this time join the lock there.
    Rejoin,
    /// So many nodes say "not yours" that we cannot have a majority.
    Lost,
    /// Too few nodes gave a definite answer.
    Unknown(Fault),
}

/// What the renewals so far have shown about the nodes.
#[derive(Clone)]
pub(super) struct RenewalTally {
    /// We have joined the lock of an outer run.
    has_joined: bool,
    /// Indexes of the nodes that last replied "not yours". Each counts as a "no" until it has the
    /// lock again.
    nodes_without_lock: Vec<usize>,
}

/// The start of the lease that `answers` grant: just before the first successful request was sent.
/// `None` unless a majority has confirmed the lock. Some answers may still be missing.
pub(super) fn lease_start(answers: &Answers<ExtendReply>) -> Option<BootTime> {
    if count_votes(answers).majority_decision() != Some(true) {
        return None;
    }
    let ours = successful_answers(answers).filter(|answer| answer.reply != ExtendReply::NotOurs);
    ours.map(|answer| answer.sent_at).min()
}

impl RenewalTally {
    pub(super) const fn new(has_joined: bool) -> Self {
        Self { has_joined, nodes_without_lock: Vec::new() }
    }

    /// Forgets the nodes' indexes, because a merge has renumbered the nodes.
    pub(super) fn forget_nodes(&mut self) {
        self.nodes_without_lock.clear();
    }

    /// The nodes on which the next request joins the outer run's lock again.
    pub(super) fn nodes_to_rejoin(&self) -> &[usize] {
        if self.has_joined { &self.nodes_without_lock } else { &[] }
    }

    /// Whether `answers`, which have not been added yet, show that another node has lost our token.
    pub(super) fn is_new_loss_among(&self, answers: &Answers<ExtendReply>) -> bool {
        nodes_saying_no(answers).any(|index| !self.nodes_without_lock.contains(&index))
    }

    /// Adds the answers to one request.
    pub(super) fn add_answers(&mut self, answers: Answers<ExtendReply>) -> RenewalVerdict {
        let must_rejoin = self.has_joined && self.is_new_loss_among(&answers);
        let votes = count_votes_with(&answers, |index, answer| {
            vote(answer?).or(self.nodes_without_lock.contains(&index).then_some(false))
        });
        self.nodes_without_lock.retain(|index| vote_of(*index, &answers).is_none());
        self.nodes_without_lock.extend(nodes_saying_no(&answers));
        match votes.majority_decision() {
            _ if must_rejoin => RenewalVerdict::Rejoin,
            Some(true) => RenewalVerdict::Confirmed {
                lacking: nodes_to_restore(&answers),
                stop: stop_request_of_majority(&answers),
            },
            Some(false) => RenewalVerdict::Lost,
            None => RenewalVerdict::Unknown(too_few_answers_fault(answers)),
        }
    }

    /// Notes the nodes that have the lock again. Returns whether there are any.
    pub(super) fn note_restored(&mut self, is_restored: impl Fn(usize) -> bool) -> bool {
        let before = self.nodes_without_lock.len();
        self.nodes_without_lock.retain(|index| !is_restored(*index));
        self.nodes_without_lock.len() < before
    }
}

fn vote_of(index: usize, answers: &Answers<ExtendReply>) -> Option<bool> {
    vote(answers.get(index)?.as_ref()?)
}

fn nodes_saying_no(answers: &Answers<ExtendReply>) -> impl Iterator<Item = usize> {
    (0..answers.len()).filter(|index| vote_of(*index, answers) == Some(false))
}

/// Leaves out the nodes that did not answer this request, where a repair would only time out.
fn nodes_to_restore(answers: &Answers<ExtendReply>) -> Vec<usize> {
    // Do not restore a lock that we have only joined. The outer run restores that lock, and our
    // next renewal then joins it again.
    if answers.replies().any(|reply| reply.has_joined()) {
        return Vec::new();
    }
    nodes_saying_no(answers).collect()
}

/// A single node may still have a stale stop request, if it missed the end of a run that was
/// stopped earlier. So this is the strongest request that a majority has reached.
fn stop_request_of_majority(answers: &Answers<ExtendReply>) -> Option<StopKind> {
    let mut requests: Vec<_> = answers.replies().filter_map(|reply| reply.stop_request()).collect();
    requests.sort_unstable();
    requests.into_iter().nth_back(answers.quorum().majority_size() - 1)
}

#[cfg(test)]
mod tests {
    use super::{
        Answers, BootTime, ExtendReply, Fault, RenewalTally, RenewalVerdict, StopKind, lease_start,
    };
    use crate::client::{Answer, FaultKind};

    /// A character for each node: `y` ours, `n` not ours, `j` joined, `s` and `f` ours with a plain
    /// or a forced stop request, `d` other data, `t` a timeout, and `.` no answer yet. The request
    /// to the node at index N was sent at 10 - N.
    fn answers(nodes: &str) -> Answers<ExtendReply> {
        let answer = |(index, node): (u64, char)| {
            let reply = match node {
                '.' => return None,
                'd' => return Some(Err(Fault::new(FaultKind::NotALock, ""))),
                't' => return Some(Err(Fault::new(FaultKind::NoAnswer, ""))),
                'y' => ExtendReply::Ours,
                'n' => ExtendReply::NotOurs,
                'j' => ExtendReply::Joined,
                's' => ExtendReply::ToStop { kind: StopKind::Plain, has_joined: false },
                'f' => ExtendReply::ToStop { kind: StopKind::Force, has_joined: false },
                _ => panic!("{node}"),
            };
            Some(Ok(Answer { reply, sent_at: BootTime::from_nanos(10 - index) }))
        };
        (0..).zip(nodes.chars()).map(answer).collect()
    }

    /// The verdicts on `rounds`. A number instead of a round restores the lock on that node.
    fn verdicts(has_joined: bool, rounds: &str) -> String {
        let mut tally = RenewalTally::new(has_joined);
        let play = |round: &str| {
            if let Ok(node) = round.parse::<usize>() {
                return tally.note_restored(|index| index == node).to_string();
            }
            match tally.add_answers(answers(round)) {
                RenewalVerdict::Confirmed { lacking, stop: None } => format!("{lacking:?}"),
                RenewalVerdict::Confirmed { lacking, stop: Some(kind) } => {
                    format!("{lacking:?}{kind:?}")
                }
                RenewalVerdict::Unknown(_) => "Unknown".to_owned(),
                other => format!("{other:?}"),
            }
        };
        rounds.split(' ').map(play).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_lease_needs_a_majority_and_starts_with_its_earliest_request() {
        for (nodes, start) in [
            ("y", Some(10)),
            ("yy.", Some(9)),
            ("yyn", Some(9)),
            ("jts", Some(8)),
            ("n", None),
            ("t", None),
            (".", None),
            ("y..", None),
            ("ynt", None),
            ("yytt", None),
        ] {
            assert_eq!(lease_start(&answers(nodes)), start.map(BootTime::from_nanos), "{nodes}");
        }
    }

    #[test]
    fn each_round_has_its_verdict() {
        // A confirmed lock is shown as the list of the nodes on which it is to be restored.
        for (has_joined, rounds, expected) in [
            (false, "y t n", "[] Unknown Lost"),
            (false, "d", "Lost"),
            (false, "nn.", "Lost"),
            (false, "yyn yyt", "[2] []"),
            // A node that has lost the lock still counts as a "no" when it fails, until it has the
            // lock again. Its earlier "yes" never counts.
            (false, "ynt", "Unknown"),
            (false, "yyn ynt", "[2] Lost"),
            (false, "ynt ytn", "Unknown Lost"),
            (false, "yyn 2 ynt", "[2] true Unknown"),
            (false, "yyn 1 ynt", "[2] false Lost"),
            (false, "yyn yyy ynt", "[2] [] Unknown"),
            (false, "yyy ytt", "[] Unknown"),
            // A stop request needs a majority, and a forced one includes a plain one.
            (false, "syy ssy sfy ffs fyt", "[] []Plain []Plain []Force []"),
            // A nested run tries once to rejoin on each node, and restores nothing while its outer
            // run is there.
            (true, "n n", "Rejoin Lost"),
            (true, "n j n", "Rejoin [] Rejoin"),
            (true, "jjn jjn jnn jnn", "Rejoin [] Rejoin Lost"),
            (true, "yyn yyn", "Rejoin [2]"),
        ] {
            assert_eq!(verdicts(has_joined, rounds), expected, "{has_joined} {rounds}");
        }
    }

    #[test]
    fn only_a_nested_run_rejoins_and_a_merge_forgets_where() {
        for (has_joined, expected) in [(false, &[][..]), (true, &[2])] {
            let mut tally = RenewalTally::new(has_joined);
            assert!(tally.is_new_loss_among(&answers("yyn")));
            tally.add_answers(answers("yyn"));
            assert!(!tally.is_new_loss_among(&answers("ytn")));
            assert_eq!(tally.nodes_to_rejoin(), expected);
            tally.forget_nodes();
            assert!(tally.nodes_to_rejoin().is_empty());
        }
    }
}
