//! Private name resolution for a test: a slow DNS server, or a custom /etc/hosts.

use std::fs;
use std::io;
use std::net::UdpSocket;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::process::Command;
use std::thread;

use nix::libc;
use tempfile::TempDir;

use super::downloads::succeeds;
use super::stalls;

/// A name that takes three seconds to resolve to 127.0.0.1.
pub(crate) const SLOW_NAME: &str = "redis.test";

/// A name server that never answers, and the one that is asked three seconds later.
const RESOLV_CONF: &str = "nameserver 127.0.0.2\nnameserver 127.0.0.3\noptions timeout:3\n";

/// Runs `body` in a network namespace in which [`SLOW_NAME`] resolves, or reports the test as
/// skipped. Processes that `body` starts inherit the namespace, but can still reach unix sockets
/// outside it.
pub(crate) fn with_slow_name(body: impl FnOnce() + Send) {
    in_namespace(Network::enter, body);
}

/// Runs `body` with `hosts` as the contents of /etc/hosts, or reports the test as skipped.
pub(crate) fn with_hosts(hosts: &str, body: impl FnOnce() + Send) {
    let enter = || {
        // SAFETY: the call changes only this thread's mount namespace.
        if unsafe { libc::unshare(libc::CLONE_NEWNS) } != 0 {
            return Err(io::Error::last_os_error());
        }
        let files = super::scratch::dir();
        mount(&["--make-rprivate", "/"])?;
        mount_over("/etc/hosts", hosts, files.path())?;
        Ok(files)
    };
    in_namespace(enter, body);
}

/// Runs `enter` and `body` on a new thread, because that thread stays in the new namespaces.
fn in_namespace<T>(enter: impl FnOnce() -> io::Result<T> + Send, body: impl FnOnce() + Send) {
    // Start the stall detector outside the namespaces: its threads also serve other tests.
    stalls::watch();
    let in_namespace = || match enter() {
        Ok(_resources) => body(),
        Err(error) => super::skip(&format!("name resolution cannot be overridden here: {error}")),
    };
    super::lanes::on_another_thread(in_namespace);
}

/// Resources that must stay alive while names are resolved.
struct Network {
    _files: TempDir,
    _silent: UdpSocket,
}

impl Network {
    fn enter() -> io::Result<Self> {
        // SAFETY: the call changes only this thread's network and mount namespaces.
        if unsafe { libc::unshare(libc::CLONE_NEWNET | libc::CLONE_NEWNS) } != 0 {
            return Err(io::Error::last_os_error());
        }
        let files = super::scratch::dir();
        mount(&["--make-rprivate", "/"])?;
        mount_over("/etc/resolv.conf", RESOLV_CONF, files.path())?;
        mount_over("/etc/nsswitch.conf", "hosts: files dns\n", files.path())?;
        bring_loopback_up()?;
        let silent = UdpSocket::bind("127.0.0.2:53")?;
        let answering = UdpSocket::bind("127.0.0.3:53")?;
        // The thread runs until the test process exits.
        thread::spawn(move || answer(&answering));
        Ok(Self { _files: files, _silent: silent })
    }
}

/// Bind-mounts a file containing `text` over `path`, for this thread and the processes that it
/// starts.
fn mount_over(path: &str, text: &str, files: &Path) -> io::Result<()> {
    let file = files.join(Path::new(path).file_name().expect("a file's path"));
    fs::write(&file, text)?;
    mount(&["--bind", file.to_str().expect("a UTF-8 path"), path])
}

fn mount(args: &[&str]) -> io::Result<()> {
    let done = succeeds(Command::new("mount").args(args));
    if done { Ok(()) } else { Err(io::Error::other(format!("mount {}", args.join(" ")))) }
}

fn bring_loopback_up() -> io::Result<()> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    // SAFETY: an ifreq is plain data, for which all zeroes is valid; the call reads it.
    let done = unsafe {
        let mut request: libc::ifreq = std::mem::zeroed();
        request.ifr_name[..2].copy_from_slice(&[b'l'.cast_signed(), b'o'.cast_signed()]);
        request.ifr_ifru.ifru_flags = libc::IFF_UP.try_into().expect("the flag fits in 16 bits");
        libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS, &raw const request)
    };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Answers DNS queries for an IPv4 address with 127.0.0.1, and all others with no records.
fn answer(socket: &UdpSocket) {
    let mut query = [0; 512];
    while let Ok((length, client)) = socket.recv_from(&mut query) {
        // 12 bytes of header; the name, which ends in a zero; type and class, 2 bytes each.
        let Some(name) = query[12..length].iter().position(|byte| *byte == 0) else { continue };
        let question = &query[12..12 + name + 5];
        let wants_ipv4 = question[name + 1..name + 3] == [0, 1];
        let count = u8::from(wants_ipv4);
        // The query's id; a reply without error; one question, `count` answers, no other records.
        let header = [query[0], query[1], 0x81, 0x80, 0, 1, 0, count, 0, 0, 0, 0];
        // A pointer to the question's name; type and class; a TTL of 60 s; 4 bytes of address.
        let address = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1];
        let address = if wants_ipv4 { &address[..] } else { &[] };
        let _ = socket.send_to(&[&header[..], question, address].concat(), client);
    }
}
