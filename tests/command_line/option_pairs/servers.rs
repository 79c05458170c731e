//! One Redis that every connection option can be used with.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::support::certificates::Certificates;
use crate::support::sentinels::{MASTER, Sentinel};
use crate::support::server::free_port;
use crate::support::wait::SOON;
use crate::support::{Client, Server, wait_until};

pub(super) const PASSWORD: &str = "secret";

pub(super) struct Servers {
    pub(super) redis: Client,
    /// Has the certificates, and the files `password` and `wrong-password`.
    pub(super) files: Certificates,
    server: Server,
    tls_url: String,
    /// The ports of two Sentinels. One names the server's plain port, the other its TLS port.
    sentinel_ports: [u16; 2],
    _sentinels: [Sentinel; 2],
}

impl Servers {
    pub(super) fn start() -> Option<Self> {
        let files = Certificates::make()?;
        for (name, password) in [("password", PASSWORD), ("wrong-password", "wrong")] {
            fs::write(files.file(name), password).expect("a file");
        }
        let port = free_port().to_string();
        let (server, tls_url) = files.server(
            "ecdsa",
            &["--port", &port, "--requirepass", PASSWORD, "--tls-auth-clients", "yes"],
        );
        let [cert, key, ca] = ["ecdsa.crt", "ecdsa.key", "ca.crt"].map(|name| files.file(name));
        let tls = format!(
            "tls-replication yes\ntls-cert-file {cert}\ntls-key-file {key}\ntls-ca-cert-file {ca}\n"
        );
        let watching = |own: u16, master: &str, tls: &str| {
            let settings = format!(
                "bind 127.0.0.1\n{tls}sentinel monitor {MASTER} 127.0.0.1 {master} 1\nsentinel auth-pass {MASTER} {PASSWORD}\n"
            );
            Sentinel::start(server.dir(), ("127.0.0.1", own), &settings, None)
        };
        let (_, tls_port) = tls_url.rsplit_once(':').expect("a port");
        let sentinel_ports = [free_port(), free_port()];
        let sentinels =
            [watching(sentinel_ports[0], &port, ""), watching(sentinel_ports[1], tls_port, &tls)];
        wait_until("the Sentinels answer", SOON, || {
            sentinels.iter().all(|one| one.redis.try_query::<String>(&["PING"]).is_ok())
        });
        let redis = Client::new(server.url(), Some(PASSWORD.into()));
        Some(Self { redis, files, server, tls_url, sentinel_ports, _sentinels: sentinels })
    }

    pub(super) fn url(&self, by_sentinel: bool, with_tls: bool) -> String {
        match (by_sentinel, with_tls) {
            (true, _) => {
                format!("redis://127.0.0.1:{}", self.sentinel_ports[usize::from(with_tls)])
            }
            (false, true) => self.tls_url.clone(),
            (false, false) => self.server.url(),
        }
    }
}

/// A port that takes no connection and refuses none, as behind a firewall: its queue is full.
pub(super) struct FullPort {
    pub(super) address: SocketAddr,
    _sockets: (Socket, Vec<TcpStream>),
}

impl FullPort {
    pub(super) fn new() -> Self {
        let listener = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("a port");
        listener.listen(0).expect("a queue");
        let address =
            listener.local_addr().ok().and_then(|own| own.as_socket()).expect("an address");
        let connect = || TcpStream::connect_timeout(&address, Duration::from_millis(50)).ok();
        Self { address, _sockets: (listener, std::iter::from_fn(connect).collect()) }
    }
}
