//! Warns of connections to other hosts that do not use TLS.

use super::{CheckReport, FindingSeverity};
use crate::client::{Endpoint, Nodes};
use crate::config::MissingTls;
use std::net::IpAddr;

const ABOUT: &str = "encryption";
const UNENCRYPTED_SERVER: &str = "passwords and locks are sent unencrypted";

/// Checks the node at `index`, which has granted the trial lock.
pub(super) fn check_node(nodes: &Nodes, index: usize, report: &mut CheckReport) {
    let address = nodes.address(index);
    let is_local = match &address.endpoint {
        Endpoint::Tcp(host, _) => is_loopback(host),
        _ => nodes.clients_per_ip_address(index).iter().all(|(ip, _)| ip.is_loopback()),
    };
    if !address.tls && !is_local {
        let hint = "use rediss:// if the server supports TLS";
        report.add_finding(FindingSeverity::Warn, ABOUT, UNENCRYPTED_SERVER, hint);
    }
}

/// Warns of the addresses that [`check_node`] does not see: Sentinels, the other addresses of a
/// cluster, and servers that failed. The password is sent even to a port that requires TLS.
pub(super) fn check_other_addresses(addresses: &[MissingTls], report: &mut CheckReport) {
    for address in addresses {
        let (endpoint, text) = match address {
            MissingTls::Server(endpoint) => (endpoint, UNENCRYPTED_SERVER),
            MissingTls::Sentinel(endpoint) => {
                (endpoint, "the Sentinel's password is sent unencrypted")
            }
        };
        let is_remote = matches!(endpoint, Endpoint::Tcp(host, _) if !is_loopback(host));
        let server = endpoint.to_string();
        if is_remote && !report.has_finding(ABOUT, &server) {
            report.server = Some(server);
            let hint = "write each address with rediss:// and its TLS port";
            report.add_finding(FindingSeverity::Warn, ABOUT, text, hint);
        }
    }
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
