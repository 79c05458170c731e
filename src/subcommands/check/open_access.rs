//! Warns of a server that lets clients change locks without a password, although the settings have
//! one for it. Redis treats such clients as the user `default`, which starts with full access.

use super::cycle::{TRIAL_LOCK_TTL, trial_lock_key};
use super::masters::Servers;
use super::{CheckReport, FindingSeverity};
use crate::client::{AnonymousClient, Nodes, SECURE_SETUP};
use crate::clock::BootTime;
use crate::key::Key;

/// Checks the `servers` of the node at `index`. Each master of a cluster has its own users.
pub(super) fn check_login_is_required(
    nodes: &Nodes,
    index: usize,
    servers: &Servers,
    key: &Key,
    report: &mut CheckReport,
) {
    let Some(mut anonymous) = AnonymousClient::new(nodes, index) else { return };
    let client = if anonymous.has_certificate() {
        "a client with this certificate but no password"
    } else {
        "a client without a password"
    };
    let masters = match servers {
        Servers::Configured => vec![None],
        Servers::Masters(masters) => masters.iter().map(Some).collect(),
    };
    let trial_key = trial_lock_key(key);
    for master in masters {
        report.server =
            Some(master.map_or_else(|| nodes.address(index).to_string(), ToString::to_string));
        match anonymous.may_write(master, &trial_key, BootTime::now() + TRIAL_LOCK_TTL) {
            // This gets no `ok` line, because the client may still reach other locks, or run FLUSHALL.
            Ok(false) => {}
            Ok(true) => {
                let text = format!("{client} can change locks");
                // No command, because a password for `default` locks out every client that lacks it.
                let hint = format!(
                    "end all runs first, and follow {SECURE_SETUP}; replicas, Sentinels and other \
                     applications will need the password too"
                );
                report.add_finding(FindingSeverity::Warn, "access", text, &hint);
            }
            Err(fault) => {
                let text = format!("cannot check whether {client} can change locks: {fault}");
                report.add_finding(FindingSeverity::CannotTell, "access", text, "");
            }
        }
    }
}
