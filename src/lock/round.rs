//! What a majority of the nodes says.

use crate::lease::Votes;
use crate::node::{Answer, Answers, Fault};

/// Counts the votes of a round. `vote` returns `None` for an answer that is neither yes nor no.
pub(super) fn votes<T>(
    answers: &Answers<T>,
    vote: impl Fn(usize, &Result<Answer<T>, Fault>) -> Option<bool>,
) -> Votes {
    let mut votes = Votes { nodes: answers.len(), ..Votes::default() };
    for (index, answer) in answers.iter().enumerate() {
        match answer.as_ref().and_then(|answer| vote(index, answer)) {
            Some(true) => votes.yes += 1,
            Some(false) => votes.no += 1,
            None => {}
        }
    }
    votes
}

/// The fault of a round without a majority: the only node's fault, or `fact` followed by the fault of each node.
pub(super) fn fault_of(fact: &str, nodes: usize, mut faults: Vec<Fault>) -> Fault {
    // If permanent faults alone prevent a majority, waiting for the other nodes would not help.
    let is_permanent = |fault: &Fault| !fault.kind.is_temporary();
    if faults.iter().filter(|fault| is_permanent(fault)).count() > nodes - Votes::majority(nodes) {
        faults.retain(is_permanent);
    }
    if nodes == 1 && faults.len() == 1 { faults.remove(0) } else { Fault::joined(fact, &faults) }
}

pub(super) fn too_few_answers<T>(answers: Answers<T>) -> Fault {
    let nodes = answers.len();
    fault_of("too few nodes answer", nodes, answers.into_iter().flatten().filter_map(Result::err).collect())
}
