//! Whether a node is a cluster, and whether our user can wait for its replicas.

use super::cluster::Cluster;
use super::fault::{Denied, Fault, FaultKind};
use super::interrupt::Interrupt;
use super::nodes::Nodes;
use super::requests::{MEMBERS, Question, parse};
use crate::clock::BootTime;
use redis::Value;
use std::collections::HashMap;

/// Asks whether the server is in a cluster. Needs no right.
const MODE: Question<bool> = Question {
    command: &["hello"],
    words: &["2"],
    read: |reply| {
        let facts: HashMap<String, Value> = parse(reply)?;
        Ok(facts.get("mode") == Some(&Value::BulkString(b"cluster".to_vec())))
    },
};

/// Waits for no replica, and so only tests the right to wait.
pub const TRY_WAIT: Question<()> = Question { command: &["wait"], words: &["0", "1"], read: |_| Ok(()) };

/// The cluster of the node at `index`; `None` if it is a single server. A cluster that does not list its servers is a
/// fault: what one of them says must not be taken for the whole.
pub fn cluster_of(
    nodes: &mut Nodes,
    index: usize,
    limit: BootTime,
    interrupt: &mut dyn Interrupt,
) -> Result<Option<Cluster>, Fault> {
    let fault = match nodes.ask_one(index, MEMBERS, limit, interrupt)? {
        Ok(cluster) => {
            nodes.learn(index, &cluster);
            return Ok(Some(cluster));
        }
        Err(fault) if fault.text.contains("cluster support disabled") => return Ok(None),
        // Nothing was sent, or the next request would fail alike.
        Err(fault) if fault.kind == FaultKind::NoAnswer && !fault.maybe_done => return Err(fault),
        Err(fault) if matches!(fault.kind, FaultKind::Denied(Denied::Login) | FaultKind::Untrusted) => {
            return Err(fault);
        }
        Err(fault) => fault,
    };
    // A single Redis refuses the command too, and a proxy may hang up on it.
    match nodes.ask_one(index, MODE, limit, interrupt)? {
        Ok(true) => Err(fault),
        Ok(false) | Err(_) => Ok(None),
    }
}
