//! A Redis that is far away: a proxy that delays replies without slowing their flow, and counts round trips.

use std::io::{Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::channel;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// What the proxy adds to each round trip.
pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Its threads run until the process exits.
pub(crate) struct Far {
    socket: PathBuf,
    trips: Arc<Trips>,
}

#[derive(Default)]
struct Trips {
    /// The longest chain of requests of which each was sent after the reply to the one before had arrived.
    answered: AtomicUsize,
    /// The round trip whose reply is to be lost; 0 for none.
    to_lose: AtomicUsize,
    is_lost: AtomicBool,
}

impl Far {
    /// Listens beside the `server`'s socket.
    pub(crate) fn from(server: &Path) -> Self {
        let (socket, server) = (server.with_file_name("far.sock"), server.to_owned());
        let (listener, trips) = (UnixListener::bind(&socket).expect("a socket"), Arc::<Trips>::default());
        let shared = Arc::clone(&trips);
        spawn(move || {
            for client in listener.incoming().flatten() {
                if let Ok(server) = UnixStream::connect(&server) {
                    connect(client, server, Arc::clone(&shared));
                }
            }
        });
        Self { socket, trips }
    }

    pub(crate) fn url(&self) -> String {
        self.socket.display().to_string()
    }

    /// The round trips since the last call.
    pub(crate) fn round_trips(&self) -> usize {
        self.trips.answered.swap(0, SeqCst)
    }

    /// Withholds the reply to this round trip, counted from now, until [`Self::hang_up`].
    pub(crate) fn lose_reply(&self, trip: usize) {
        self.round_trips();
        self.trips.is_lost.store(false, SeqCst);
        self.trips.to_lose.store(trip, SeqCst);
    }

    pub(crate) fn has_lost_reply(&self) -> bool {
        self.trips.is_lost.load(SeqCst)
    }

    /// Closes the connection whose reply is withheld.
    pub(crate) fn hang_up(&self) {
        self.trips.to_lose.store(0, SeqCst);
    }
}

fn connect(mut client: UnixStream, mut server: UnixStream, trips: Arc<Trips>) {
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
            let _ = sender.send((Instant::now() + ROUND_TRIP, asked.load(SeqCst), buffer[..length].to_vec()));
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
