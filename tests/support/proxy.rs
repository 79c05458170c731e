//! A proxy that injects network faults between a run and its server. The fault can be changed at
//! any time.

use std::path::Path;
use std::sync::Arc;
use std::thread;

use socket2::{Domain, SockAddr, Socket, Type};

use super::pump::{self, Mode, ProxyState, Seen};
use super::server::Server;

/// A proxy on a unix socket beside the server's, or on a loopback port.
pub(crate) struct Proxy {
    url: String,
    state: Arc<ProxyState>,
}

impl Proxy {
    /// A proxy on a unix socket.
    pub(crate) fn on_socket(server: &Server) -> Self {
        let path = server.dir().join("proxy.sock");
        let listener = Socket::new(Domain::UNIX, Type::STREAM, None).expect("a socket");
        let address = SockAddr::unix(&path).expect("a short path");
        listener.bind(&address).expect("a socket file");
        Self::serve(server, &listener, format!("unix://{}", path.display()))
    }

    /// A proxy on a free loopback port: the only kind that can reset a connection.
    pub(crate) fn on_port(server: &Server) -> Self {
        let any = std::net::SocketAddr::from(([127, 0, 0, 1], 0));
        let listener = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        listener.bind(&any.into()).expect("a loopback port");
        let bound = listener.local_addr().expect("its address");
        let port = bound.as_socket().expect("an IP address").port();
        Self::serve(server, &listener, format!("redis://127.0.0.1:{port}"))
    }

    fn serve(server: &Server, listener: &Socket, url: String) -> Self {
        listener.listen(128).expect("to listen");
        let state = Arc::new(ProxyState::default());
        let shared = Arc::clone(&state);
        let listener = listener.try_clone().expect("a second handle");
        let target = server.socket();
        thread::spawn(move || accept_all(&listener, &target, &shared));
        Self { url, state }
    }

    /// The proxy's URL.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Switches the fault, for open connections too.
    pub(crate) fn set(&self, mode: Mode) {
        self.state.set(mode);
    }

    /// Replaces each command `name` with `by` from now on. This simulates a proxy that answers some
    /// commands itself, and keeps the replies in order. `name` may list several commands, as in
    /// `CLUSTER NODES|HELLO`.
    pub(crate) fn replace(&self, name: &str, by: &[&str]) {
        self.state.replace(name, redis::Cmd::new().arg(by).get_packed_command());
    }

    /// Like [`Self::replace`], but keeps the earlier replacements.
    pub(crate) fn also_replace(&self, name: &str, by: &[&str]) {
        self.state.also_replace(name, redis::Cmd::new().arg(by).get_packed_command());
    }

    /// Answers the command `name` with the error `message` from now on.
    pub(crate) fn refuse(&self, name: &str, message: &str) {
        self.replace(name, &["EVAL", "return redis.error_reply(ARGV[1])", "0", message]);
    }

    /// Forwards all commands unchanged again.
    pub(crate) fn restore(&self) {
        self.replace("", &[]);
    }

    /// The traffic so far.
    pub(crate) fn seen(&self) -> Seen {
        self.state.seen()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.state.close();
    }
}

/// Accepts clients until the proxy is dropped, and opens a server connection for each.
fn accept_all(listener: &Socket, target: &Path, state: &Arc<ProxyState>) {
    listener.set_nonblocking(true).expect("a listener");
    loop {
        let phase = state.phase();
        if phase.is_closed() {
            return;
        }
        if !phase.wait_readable(listener) {
            continue;
        }
        // The client may have disconnected already.
        let Ok((client, _)) = listener.accept() else { continue };
        state.count_connection();
        let address = SockAddr::unix(target).expect("the server's socket");
        let server = Socket::new(Domain::UNIX, Type::STREAM, None).expect("a socket");
        // If the server is down, the client's connection is closed.
        if server.connect(&address).is_ok() {
            pump::connect(&client, &server, state);
        }
    }
}
