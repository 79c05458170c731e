//! How far a search has got on one server.

use crate::client::{ConnectionId, Fault, FaultKind, Nodes, TargetServer};

/// How often the scan of one server may restart. A failover or a proxy's reload needs one restart.
const MAX_RESTARTS: u32 = 3;

pub(super) struct ServerScan {
    pub(super) server: TargetServer,
    /// The SCAN cursor of the next page.
    pub(super) cursor: u64,
    /// The connection on which `cursor` arrived, or `None` before the first page.
    issued_on: Option<ConnectionId>,
    restarts: u32,
}

impl ServerScan {
    pub(super) const fn new(server: TargetServer) -> Self {
        Self { server, cursor: 0, issued_on: None, restarts: 0 }
    }

    /// Returns the rest of the scan after a page with the cursor `next`, or `None` if it is complete.
    ///
    /// A cursor is valid only in the server process that issued it, and any other silently skips
    /// keys. A new connection may lead to another process, so the scan then restarts.
    pub(super) fn after_page(self, next: u64, nodes: &Nodes) -> Result<Option<Self>, Fault> {
        if let Some(connection) = nodes.connection_to(&self.server)
            && self.issued_on.is_none_or(|issuer| issuer == connection)
        {
            let rest = Self { cursor: next, issued_on: Some(connection), ..self };
            return Ok((next != 0).then_some(rest));
        }
        if self.restarts < MAX_RESTARTS {
            log::debug!("the connection was replaced during a search; restarting the scan");
            return Ok(Some(Self { restarts: self.restarts + 1, ..Self::new(self.server) }));
        }
        let text =
            "the connection kept closing during the search, so the list of locks may be incomplete";
        let fault = Fault::new(FaultKind::CannotServe, text)
            .with_hint("try again, or name the locks in full");
        Err(Fault { node: nodes.address(self.server.node).to_string(), ..fault })
    }
}
