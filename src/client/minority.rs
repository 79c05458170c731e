//! Lets requests for which a majority is enough go on without a minority that seems to hang.

use super::exchange::Node;
use super::fault::{Fault, FaultKind};
use super::nodes::Nodes;

impl Nodes {
    /// Calls `ask`, whose requests do not wait for the nodes that failed to answer their last
    /// request, once a majority has replied.
    ///
    /// Such a node may only be too distant for the short timeout of a subcommand's first request.
    /// So if the other nodes are not enough, `ask` is called again, and waits for all.
    pub(crate) fn without_silent_minority<T>(
        &mut self,
        mut ask: impl FnMut(&mut Self) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let silence =
            |node: &Node| node.last_fault.clone().filter(|fault| fault.kind == FaultKind::NoAnswer);
        let silent = self.nodes.iter().filter_map(silence).count();
        if silent == 0 || self.quorum().is_ruled_out_by(silent) {
            return ask(self);
        }
        self.nodes.iter_mut().for_each(|node| node.skipped_for = silence(node));
        let found = ask(self);
        self.nodes.iter_mut().for_each(|node| node.skipped_for = None);
        match found {
            Err(fault) if fault.kind.is_temporary() => ask(self),
            found => found,
        }
    }

    /// Returns why [`Self::without_silent_minority`] is skipping the node at `index`, if it is.
    pub(crate) fn fault_if_skipped(&self, index: usize) -> Option<Fault> {
        self.nodes[index].skipped_for.clone()
    }
}
