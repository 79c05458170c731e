//! A server that sends one fixed reply to every command. It simulates states of Redis that a test
//! cannot cause, and servers that are not Redis.

use std::io::{Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::thread;

use tempfile::TempDir;

use super::resp::length_of_command;

/// A fake server. Its listener thread runs until the test process exits.
pub(crate) struct Fake {
    dir: TempDir,
}

impl Fake {
    /// Answers `reply` (a full RESP reply, or anything else) to each command of each client.
    pub(crate) fn answering(reply: &str) -> Self {
        let dir = super::scratch::dir();
        let listener = UnixListener::bind(dir.path().join("sock")).expect("a socket");
        let reply = reply.as_bytes().to_vec();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let reply = reply.clone();
                thread::spawn(move || answer(stream, &reply));
            }
        });
        Self { dir }
    }

    /// Its URL.
    pub(crate) fn url(&self) -> String {
        format!("unix://{}", self.dir.path().join("sock").display())
    }
}

fn answer(mut stream: UnixStream, reply: &[u8]) {
    let mut pending = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(length @ 1..) = stream.read(&mut buffer) {
        pending.extend_from_slice(&buffer[..length]);
        while let Some(used) = length_of_command(&pending) {
            pending.drain(..used);
            if stream.write_all(reply).is_err() {
                return;
            }
        }
    }
}
