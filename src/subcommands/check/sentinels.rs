//! The part of `check` that examines the Sentinels.

use super::lease::{FailoverKind, check_lease_against_failover};
use super::{CheckReport, FindingSeverity};
use crate::client::{Endpoint, Nodes};
use crate::config::DefaultTtl;

/// Checks the Sentinels of the node at `index`, if it has any.
pub(super) fn check_sentinels(
    nodes: &Nodes,
    index: usize,
    default_ttl: &DefaultTtl,
    report: &mut CheckReport,
) {
    let Endpoint::Master(master) = &nodes.address(index).endpoint else { return };
    match nodes.sentinel_report(index) {
        Some(Ok(found)) => {
            for warning in found.warnings {
                report.warn("sentinels", warning);
            }
            let kind = FailoverKind::with_promotable_replicas(found.promotable_replicas);
            check_lease_against_failover(default_ttl, master, found.down_after, kind, report);
        }
        Some(Err(fault)) => {
            report.add_finding(FindingSeverity::CannotTell, "sentinels", fault.text, "");
        }
        None => {}
    }
}
