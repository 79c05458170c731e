//! Recognises the error replies with which a proxy reports that its server is unavailable.

/// What twemproxy replies when it cannot connect to its server: the socket's error.
///
/// Envoy's "no upstream host" does not belong here: without a catch-all route, that is its
/// permanent reply to a command that has no key.
const UNREACHABLE_SERVER_TEXTS: [&str; 3] =
    ["ERR Connection refused", "ERR Network is unreachable", "ERR No route to host"];

/// What proxies reply when their server has hung up or timed out, perhaps after it got the request.
/// The first text is Envoy's. twemproxy sends "unknown" if the server closed the connection.
const LOST_SERVER_TEXTS: [&str; 6] = [
    "upstream failure",
    "ERR Broken pipe",
    "ERR Connection reset by peer",
    "ERR Connection timed out",
    "ERR Operation timed out",
    "ERR unknown",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProxyError {
    /// The request has not reached the server.
    UnreachableServer,
    /// The server may have executed the request.
    LostServer,
}

impl ProxyError {
    pub(super) fn parse(text: &str) -> Option<Self> {
        if UNREACHABLE_SERVER_TEXTS.contains(&text) {
            Some(Self::UnreachableServer)
        } else {
            LOST_SERVER_TEXTS.contains(&text).then_some(Self::LostServer)
        }
    }
}
