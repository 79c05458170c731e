//! Forwards the bytes of the fault proxy's connections, and applies the current fault to them.

use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::eventfd::{EfdFlags, EventFd};
use socket2::Socket;

use super::resp;

/// What the proxy does to traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Traffic is forwarded unchanged.
    Pass,
    /// Replies are delayed by this much.
    Delay(Duration),
    /// Requests are delayed by this much.
    DelayRequests(Duration),
    /// Connections stay up and nothing moves in either direction; what was sent meanwhile
    /// arrives when the mode is switched back, as after a network that was cut.
    BlackHole,
    /// Requests are executed, but replies are dropped. Connections that lost a reply are closed at
    /// the next mode change.
    DropReplies,
    /// Requests are executed, but each batch of replies is replaced by this one line.
    ReplaceReplies(&'static str),
    /// Requests are executed, but replies are held back until the next mode change.
    HoldReplies,
    /// Replies come one byte at a time, this far apart.
    Trickle(Duration),
    /// Every second connection is delayed by this much in both directions, so a later request on a
    /// new connection can arrive first.
    Overtake(Duration),
    /// The requests on this many first connections are lost, as if NAT had forgotten those.
    Forget(usize),
    /// Connections, open and new ones, are reset.
    Reset,
}

/// The traffic that a proxy has seen.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seen {
    /// Connections accepted.
    pub(crate) connections: usize,
    /// How often a client began to send after it had been answered (or had just connected).
    pub(crate) round_trips: usize,
    /// Everything clients sent.
    pub(crate) requests: Vec<u8>,
}

/// State that all connections of one proxy share.
pub(super) struct ProxyState {
    phase: Mutex<Arc<Phase>>,
    /// A command's name, and what the server gets in its place.
    replaced: Mutex<Vec<(String, Vec<u8>)>>,
    seen: Mutex<Seen>,
}

/// The period between two mode changes. Every wait in the proxy also ends when the phase ends.
pub(super) struct Phase {
    /// `None`: the proxy was dropped.
    mode: Option<Mode>,
    /// How many connections had been accepted when the last [`Mode::Reset`] ended.
    reset_connections: usize,
    /// Becomes readable, and stays so, when this phase ends.
    over: EventFd,
}

impl Default for ProxyState {
    fn default() -> Self {
        Self {
            phase: Mutex::new(Phase::new(Some(Mode::Pass), 0)),
            replaced: Mutex::default(),
            seen: Mutex::default(),
        }
    }
}

impl ProxyState {
    pub(super) fn set(&self, mode: Mode) {
        self.begin(Some(mode));
    }

    pub(super) fn close(&self) {
        self.begin(None);
    }

    fn begin(&self, mode: Option<Mode>) {
        let mut phase = self.phase.lock().expect("not poisoned");
        let reset_connections = match phase.mode {
            Some(Mode::Reset) => self.seen.lock().expect("not poisoned").connections,
            _ => phase.reset_connections,
        };
        let before = std::mem::replace(&mut *phase, Phase::new(mode, reset_connections));
        drop(phase);
        before.over.write(1).expect("an eventfd");
    }

    pub(super) fn phase(&self) -> Arc<Phase> {
        Arc::clone(&self.phase.lock().expect("not poisoned"))
    }

    pub(super) fn replace(&self, name: &str, by: Vec<u8>) {
        *self.replaced.lock().expect("not poisoned") = vec![(name.into(), by)];
    }

    pub(super) fn also_replace(&self, name: &str, by: Vec<u8>) {
        self.replaced.lock().expect("not poisoned").push((name.into(), by));
    }

    pub(super) fn seen(&self) -> Seen {
        self.seen.lock().expect("not poisoned").clone()
    }

    pub(super) fn count_connection(&self) {
        self.seen.lock().expect("not poisoned").connections += 1;
    }
}

impl Phase {
    fn new(mode: Option<Mode>, reset_connections: usize) -> Arc<Self> {
        let over = EventFd::from_flags(EfdFlags::EFD_CLOEXEC).expect("an eventfd");
        Arc::new(Self { mode, reset_connections, over })
    }

    /// Whether `connection` must be reset. That outlasts the fault, because a connection would hang
    /// if only one of its two threads had noticed.
    fn resets(&self, connection: &Connection) -> bool {
        self.mode == Some(Mode::Reset) || connection.number <= self.reset_connections
    }

    /// The proxy was dropped.
    pub(super) fn is_closed(&self) -> bool {
        self.mode.is_none()
    }

    /// Waits until `socket` is readable. Returns false if the phase ends first.
    pub(super) fn wait_readable(&self, socket: &Socket) -> bool {
        let mut ready = [self.end(), PollFd::new(socket.as_fd(), PollFlags::POLLIN)];
        while poll(&mut ready, PollTimeout::NONE).is_err() {}
        !ready[0].any().unwrap_or(true)
    }

    /// Waits until this phase is over, and at most for `length`.
    fn wait_for_end(&self, length: Option<Duration>) {
        // Round up, so that a delay below one millisecond does not become zero.
        let length = length.map(|length| length + Duration::from_micros(999));
        let limit =
            length.map_or(PollTimeout::NONE, |length| length.try_into().expect("a short time"));
        while poll(&mut [self.end()], limit).is_err() {}
    }

    fn end(&self) -> PollFd<'_> {
        PollFd::new(self.over.as_fd(), PollFlags::POLLIN)
    }
}

/// State that the two directions of a connection share.
struct Connection {
    state: Arc<ProxyState>,
    /// Counted from 1.
    number: usize,
    /// The last bytes came from the client, so further bytes from it belong to the same round trip.
    client_is_sending: AtomicBool,
    /// The part of a command received so far. Used only when commands are replaced.
    partial: Mutex<Vec<u8>>,
}

/// Starts moving bytes between `client` and `server` in both directions.
pub(super) fn connect(client: &Socket, server: &Socket, state: &Arc<ProxyState>) {
    let connection = Arc::new(Connection {
        state: Arc::clone(state),
        number: state.seen.lock().expect("not poisoned").connections,
        client_is_sending: AtomicBool::new(false),
        partial: Mutex::default(),
    });
    let clone = |socket: &Socket| socket.try_clone().expect("a second handle");
    let (from, to) = (clone(client), clone(server));
    let shared = Arc::clone(&connection);
    thread::spawn(move || shared.pump(&from, &to, Connection::requests));
    let (from, to) = (clone(server), clone(client));
    thread::spawn(move || connection.pump(&from, &to, Connection::replies));
}

impl Connection {
    /// Moves bytes one way until either end closes, the proxy is dropped, or a reset is due.
    fn pump(
        &self,
        from: &Socket,
        to: &Socket,
        forward: fn(&Self, &Socket, &[u8]) -> io::Result<()>,
    ) {
        let mut buffer = [0; 16 * 1024];
        loop {
            let phase = self.state.phase();
            if phase.is_closed() || phase.resets(self) {
                break;
            }
            if !phase.wait_readable(from) {
                continue;
            }
            if let (Some(Mode::Overtake(length)), 1) = (phase.mode, self.number % 2) {
                phase.wait_for_end(Some(length));
            }
            match (&*from).read(&mut buffer) {
                Ok(length @ 1..) if forward(self, to, &buffer[..length]).is_ok() => {}
                _ => break,
            }
        }
        self.end(from, to);
    }

    fn end(&self, from: &Socket, to: &Socket) {
        if self.state.phase().resets(self) {
            // Closing with a linger of zero sends RST; the other direction's thread closes too.
            let _ = from.set_linger(Some(Duration::ZERO));
            let _ = to.set_linger(Some(Duration::ZERO));
        } else {
            let _ = to.shutdown(Shutdown::Write);
        }
    }

    fn requests(&self, server: &Socket, bytes: &[u8]) -> io::Result<()> {
        self.count(bytes);
        let phase = self.wait_while(&[Mode::BlackHole])?;
        match phase.mode {
            Some(Mode::DelayRequests(length)) => phase.wait_for_end(Some(length)),
            Some(Mode::Forget(count)) if self.number <= count => return Ok(()),
            _ => {}
        }
        let mut server = server;
        match self.state.replaced.lock().expect("not poisoned").as_slice() {
            [] => server.write_all(bytes),
            rules => server.write_all(&self.with_replaced(bytes, rules)),
        }
    }

    /// Buffers `bytes` and returns the complete commands, with the replacements that `rules` name.
    fn with_replaced(&self, bytes: &[u8], rules: &[(String, Vec<u8>)]) -> Vec<u8> {
        let mut partial = self.partial.lock().expect("not poisoned");
        partial.extend_from_slice(bytes);
        let mut whole = Vec::new();
        while let Some(length) = resp::length_of_command(&partial) {
            let command: Vec<u8> = partial.drain(..length).collect();
            let applies =
                |names: &str| names.split('|').any(|name| resp::is_called(&command, name));
            let rule = rules.iter().find(|(names, _)| applies(names));
            whole.extend_from_slice(rule.map_or(&command, |(_, by)| by));
        }
        whole
    }

    fn replies(&self, client: &Socket, bytes: &[u8]) -> io::Result<()> {
        let phase = self.wait_while(&[Mode::BlackHole, Mode::HoldReplies])?;
        self.client_is_sending.store(false, Ordering::Relaxed);
        let mut client = client;
        match phase.mode {
            // The mode changed during the read. A reset discards data in transit.
            _ if phase.resets(self) => Err(io::ErrorKind::ConnectionReset.into()),
            // A real stream cannot skip bytes, so the connection must end after a dropped reply.
            Some(Mode::DropReplies) => {
                phase.wait_for_end(None);
                Err(io::ErrorKind::ConnectionReset.into())
            }
            Some(Mode::ReplaceReplies(line)) => client.write_all(format!("{line}\r\n").as_bytes()),
            Some(Mode::Trickle(interval)) => trickle(client, bytes, &phase, interval),
            Some(Mode::Delay(length)) => {
                phase.wait_for_end(Some(length));
                client.write_all(bytes)
            }
            _ => client.write_all(bytes),
        }
    }

    /// Waits until the proxy is in none of these modes.
    fn wait_while(&self, modes: &[Mode]) -> io::Result<Arc<Phase>> {
        loop {
            let phase = self.state.phase();
            match phase.mode {
                Some(mode) if modes.contains(&mode) => phase.wait_for_end(None),
                Some(_) => return Ok(phase),
                None => return Err(io::ErrorKind::BrokenPipe.into()),
            }
        }
    }

    fn count(&self, bytes: &[u8]) {
        let mut seen = self.state.seen.lock().expect("not poisoned");
        if !self.client_is_sending.swap(true, Ordering::Relaxed) {
            seen.round_trips += 1;
        }
        seen.requests.extend_from_slice(bytes);
    }
}

/// Sends one byte at a time. Once `phase` has ended, sends the rest without delay.
fn trickle(mut client: &Socket, bytes: &[u8], phase: &Phase, interval: Duration) -> io::Result<()> {
    for byte in bytes {
        client.write_all(&[*byte])?;
        phase.wait_for_end(Some(interval));
    }
    Ok(())
}
