//! Nodes that cost this machine next to nothing: one thread grants every lock on all of them. Real
//! servers would share the processors with the program that is measured; in a fleet they are other
//! machines.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::thread;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

/// Starts `count` nodes and gives their addresses.
pub(crate) fn nodes(count: usize) -> Vec<String> {
    let listeners: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0").expect("a free port")).collect();
    let address = |listener: &TcpListener| listener.local_addr().expect("its address").to_string();
    let addresses = listeners.iter().map(address).collect();
    thread::spawn(move || serve(&listeners));
    addresses
}

fn serve(listeners: &[TcpListener]) {
    // Each with whether it has been granted a lock.
    let mut clients: Vec<(TcpStream, bool)> = Vec::new();
    loop {
        let sockets = listeners
            .iter()
            .map(AsFd::as_fd)
            .chain(clients.iter().map(|(client, _)| client.as_fd()));
        let mut fds: Vec<PollFd> =
            sockets.map(|socket| PollFd::new(socket, PollFlags::POLLIN)).collect();
        if poll(&mut fds, PollTimeout::NONE).is_err() {
            continue;
        }
        let ready: Vec<bool> = fds.iter().map(|fd| fd.any().unwrap_or(false)).collect();
        let (new, known) = ready.split_at(listeners.len());
        let mut known = known.iter();
        clients.retain_mut(|(client, granted)| {
            !known.next().is_some_and(|ready| *ready) || answer(client, granted)
        });
        for (listener, _) in listeners.iter().zip(new).filter(|(_, ready)| **ready) {
            clients.extend(listener.accept().map(|(client, _)| (client, false)));
        }
    }
}

/// The first request is answered as an acquisition, the others with "ours". False: the client has
/// left.
fn answer(client: &mut TcpStream, granted: &mut bool) -> bool {
    let mut request = [0; 8192];
    let reply: &[u8] = if *granted {
        b"$4\r\nours\r\n"
    } else {
        b"*5\r\n$5\r\ntaken\r\n$1\r\n7\r\n$0\r\n\r\n$0\r\n\r\n$0\r\n\r\n"
    };
    *granted = true;
    client.read(&mut request).is_ok_and(|length| length > 0) && client.write_all(reply).is_ok()
}
