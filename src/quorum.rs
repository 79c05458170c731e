//! Majority arithmetic: decides whether enough Redis nodes agree.

/// The majority rule for a given number of Redis nodes. Any two majorities share a node, so two
/// runs cannot both hold the lock on a majority.
#[derive(Clone, Copy, Debug)]
pub struct Quorum {
    nodes: usize,
}

impl Quorum {
    /// Creates the majority rule for `nodes` nodes. That number includes the unreachable nodes.
    pub const fn of(nodes: usize) -> Self {
        Self { nodes }
    }

    /// How many nodes make a majority.
    pub const fn majority_size(self) -> usize {
        self.nodes / 2 + 1
    }

    /// Whether this many nodes are a majority.
    pub const fn is_reached_by(self, count: usize) -> bool {
        count >= self.majority_size()
    }

    /// Whether a majority is impossible if `count` of the nodes fail or refuse.
    pub const fn is_ruled_out_by(self, count: usize) -> bool {
        !self.is_reached_by(self.nodes.saturating_sub(count))
    }
}

/// The yes and no votes of the nodes so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Votes {
    /// All nodes that were configured, whether they can be reached or not.
    pub nodes: usize,
    pub yes: usize,
    pub no: usize,
    /// The number of nodes that have not answered yet and may still vote. A node that is not
    /// counted in `yes`, `no` or `open` has failed.
    pub open: usize,
}

impl Votes {
    /// Returns `Some(true)` if a majority voted yes, and `Some(false)` if the no votes make such a
    /// majority impossible. Otherwise the vote is undecided, and the result is `None`.
    pub const fn majority_decision(self) -> Option<bool> {
        let quorum = Quorum::of(self.nodes);
        if quorum.is_reached_by(self.yes) {
            Some(true)
        } else if quorum.is_ruled_out_by(self.no) {
            Some(false)
        } else {
            None
        }
    }

    /// Whether a majority has voted, for either side.
    pub const fn has_majority_voted(self) -> bool {
        Quorum::of(self.nodes).is_reached_by(self.yes + self.no)
    }

    /// Whether [`Self::majority_decision`] stays as it is, however the open nodes vote.
    pub fn is_final(self) -> bool {
        let all_yes = Self { yes: self.yes + self.open, ..self };
        let all_no = Self { no: self.no + self.open, ..self };
        all_yes.majority_decision() == all_no.majority_decision()
    }
}

#[cfg(test)]
mod tests {
    use super::{Quorum, Votes};

    #[test]
    fn a_majority_is_more_than_half_of_all_nodes() {
        let majorities = [1, 2, 2, 3, 3, 4, 4];
        for (nodes, majority) in (1..=7).zip(majorities) {
            let quorum = Quorum::of(nodes);
            assert_eq!(quorum.majority_size(), majority, "of {nodes}");
            assert!(quorum.is_reached_by(majority) && !quorum.is_reached_by(majority - 1));
            assert!(
                quorum.is_ruled_out_by(nodes - majority + 1)
                    && !quorum.is_ruled_out_by(nodes - majority)
            );
            assert!(2 * majority > nodes && 2 * (majority - 1) <= nodes);
        }
    }

    #[test]
    fn the_outcome_is_returned_as_soon_as_it_is_certain() {
        for nodes in 1..=7 {
            for yes in 0..=nodes {
                for no in 0..=nodes - yes {
                    let outcome = Votes { nodes, yes, no, open: 0 }.majority_decision();
                    let open = nodes - yes - no;
                    let can_win = yes + open >= Quorum::of(nodes).majority_size();
                    let has_won = yes >= Quorum::of(nodes).majority_size();
                    let expected = if has_won {
                        Some(true)
                    } else if can_win {
                        None
                    } else {
                        Some(false)
                    };
                    assert_eq!(outcome, expected, "{yes} yes and {no} no of {nodes}");
                }
            }
        }
    }
}
