//! A Redis that is far away: a proxy that delays replies without slowing their flow, and counts
//! round trips.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::channel;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use socket2::{SockAddr, Socket, Type};

/// What the proxy adds to each round trip.
pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Its threads run until the process exits.
pub(crate) struct Far {
    url: String,
    trips: Arc<Trips>,
}

#[derive(Default)]
struct Trips {
    /// The longest chain of requests of which each was sent after the reply to the one before had
    /// arrived.
    answered: AtomicUsize,
    /// How many of those [`Far::round_trips`] has told of.
    told: AtomicUsize,
    /// The round trip whose reply is to be lost; 0 for none.
    to_lose: AtomicUsize,
    is_lost: AtomicBool,
}

impl Far {
    /// Listens beside the `server`'s socket.
    pub(crate) fn from(server: &Path) -> Self {
        Self::from_all(&[server])
    }

    /// Listens beside each socket. Requests that go to several of the `servers` at once are one
    /// round trip.
    pub(crate) fn from_all(servers: &[impl AsRef<Path>]) -> Self {
        Self::serve(servers, ROUND_TRIP, |server| {
            SockAddr::unix(server.with_file_name("far.sock")).expect("a short path")
        })
    }

    /// Like [`Self::from_all`], on loopback ports.
    pub(crate) fn on_ports(servers: &[impl AsRef<Path>]) -> Self {
        Self::serve(servers, ROUND_TRIP, |_| SocketAddr::from(([127, 0, 0, 1], 0)).into())
    }

    /// Listens on a loopback port, and adds `delay` to each round trip.
    pub(crate) fn with_delay(server: &Path, delay: Duration) -> Self {
        Self::serve(&[server], delay, |_| SocketAddr::from(([127, 0, 0, 1], 0)).into())
    }

    fn serve(
        servers: &[impl AsRef<Path>],
        delay: Duration,
        address_for: fn(&Path) -> SockAddr,
    ) -> Self {
        let trips = Arc::<Trips>::default();
        let listen = |server: &Path| {
            let (address, server) =
                (address_for(server), SockAddr::unix(server).expect("a short path"));
            let (listener, trips) = (socket_for(&address), Arc::clone(&trips));
            listener.bind(&address).and_then(|()| listener.listen(128)).expect("a free address");
            let port = listener.local_addr().expect("an address").as_socket();
            spawn(move || {
                for (client, _) in std::iter::repeat_with(|| listener.accept()).flatten() {
                    let onward = socket_for(&server);
                    if onward.connect(&server).is_ok() {
                        connect(client, onward, delay, Arc::clone(&trips));
                    }
                }
            });
            let path = address.as_pathname().map(|path| path.display().to_string());
            path.or(port.map(|port| format!("redis://{port}"))).expect("a path or a port")
        };
        let url =
            servers.iter().map(|server| listen(server.as_ref())).collect::<Vec<_>>().join(" ");
        Self { url, trips }
    }

    /// The addresses, with spaces between them.
    pub(crate) fn url(&self) -> String {
        self.url.clone()
    }

    /// The round trips since the last call.
    pub(crate) fn round_trips(&self) -> usize {
        let answered = self.trips.answered.load(SeqCst);
        answered - self.trips.told.swap(answered, SeqCst)
    }

    /// Withholds the reply to this round trip, counted from now, until [`Self::hang_up`].
    pub(crate) fn lose_reply(&self, trip: usize) {
        self.trips.is_lost.store(false, SeqCst);
        self.trips.to_lose.store(self.trips.answered.load(SeqCst) + trip, SeqCst);
    }

    pub(crate) fn has_lost_reply(&self) -> bool {
        self.trips.is_lost.load(SeqCst)
    }

    /// Closes the connections whose reply is withheld.
    pub(crate) fn hang_up(&self) {
        self.trips.to_lose.store(0, SeqCst);
    }
}

fn socket_for(address: &SockAddr) -> Socket {
    Socket::new(address.domain(), Type::STREAM, None).expect("a socket")
}

fn connect(mut client: Socket, mut server: Socket, delay: Duration, trips: Arc<Trips>) {
    // A unix socket has no such delay.
    let _ = client.set_tcp_nodelay(true);
    let [mut from_client, mut from_server] =
        [&client, &server].map(|it| it.try_clone().expect("a second handle"));
    let (asked, (sender, replies)) = (Arc::<AtomicUsize>::default(), channel());
    let (before, trip) = (Arc::clone(&trips), Arc::clone(&asked));
    spawn(move || {
        let mut buffer = vec![0; 1 << 20];
        let mut was_whole = true;
        while let Ok(length @ 1..) = from_client.read(&mut buffer) {
            // A long pipeline comes in pieces, between which replies may arrive.
            if was_whole && buffer[0] == b'*' {
                trip.store(before.answered.load(SeqCst) + 1, SeqCst);
            }
            was_whole = buffer[..length].ends_with(b"\r\n");
            let _ = server.write_all(&buffer[..length]);
        }
        let _ = server.shutdown(Shutdown::Write);
    });
    spawn(move || {
        let mut buffer = vec![0; 1 << 20];
        while let Ok(length @ 1..) = from_server.read(&mut buffer) {
            let _ = sender.send((
                Instant::now() + delay,
                asked.load(SeqCst),
                buffer[..length].to_vec(),
            ));
        }
    });
    spawn(move || {
        for (due, trip, bytes) in replies {
            sleep(due.saturating_duration_since(Instant::now()));
            if trips.to_lose.load(SeqCst) == trip {
                trips.is_lost.store(true, SeqCst);
                while trips.to_lose.load(SeqCst) == trip {
                    sleep(ROUND_TRIP);
                }
                break;
            }
            trips.answered.fetch_max(trip, SeqCst);
            let _ = client.write_all(&bytes);
        }
        let _ = client.shutdown(Shutdown::Both);
    });
}
