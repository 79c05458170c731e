//! Links that delay every IP packet. Unlike with a proxy, the TCP and TLS handshakes are slow too.
//!
//! A packet for a link's address enters a TUN device. After half a round trip, it comes back with
//! its source and destination swapped, and so reaches a server that listens on [`SERVER_ADDRESS`].

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::{host, network};

nix::ioctl_readwrite_bad!(attach_to_interface, libc::TUNSETIFF, libc::ifreq);

const DEVICE: &str = "links";

/// Where the servers behind all links listen.
pub(crate) const SERVER_ADDRESS: &str = "10.78.0.254";

/// Where the source and the destination address are in an IPv4 header.
const ADDRESSES: std::ops::Range<usize> = 12..20;

/// How soon an idle relay notices that its test has ended.
const IDLE_WAIT: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Link {
    RoundTrip(Duration),
    DropsPackets,
}

/// Numbered links, which drop all packets until they are [set](Self::set).
pub(crate) struct Links(Arc<Mutex<Vec<Link>>>);

impl Links {
    /// Runs `test` in a private network namespace, or reports it as skipped.
    pub(crate) fn run(test: impl FnOnce(Self) + Send) {
        if network::possible() {
            host::on_another_host(|| match open_device() {
                Ok(device) => test(Self::start(device)),
                Err(error) => super::skip(&format!("no TUN device can be created: {error}")),
            });
        }
    }

    fn start(device: File) -> Self {
        network::ip(&[
            format!("address add {SERVER_ADDRESS}/24 dev {DEVICE}"),
            format!("link set {DEVICE} up"),
            // Every kernel has Reno. BBR would pace the packets, and so add a delay of its own.
            format!("route replace 10.78.0.0/24 dev {DEVICE} congctl reno"),
        ]);
        let links = Arc::default();
        let shared = Arc::downgrade(&links);
        thread::spawn(move || relay(&device, &shared));
        Self(links)
    }

    /// The address at which a client reaches a server over the link `index`.
    pub(crate) fn address(index: usize) -> String {
        format!("10.78.0.{}", index + 1)
    }

    /// Also applies to open connections.
    pub(crate) fn set(&self, links: &[Link]) {
        *self.0.lock().expect("not poisoned") = links.into();
    }
}

fn open_device() -> io::Result<File> {
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    let mut request = host::interface_request(DEVICE, libc::IFF_TUN | libc::IFF_NO_PI);
    // SAFETY: the descriptor is open and `request` outlives the call.
    unsafe { attach_to_interface(device.as_raw_fd(), &raw mut request) }?;
    Ok(device)
}

fn relay(mut device: &File, links: &Weak<Mutex<Vec<Link>>>) {
    let mut in_flight: Vec<(Instant, Vec<u8>)> = Vec::new();
    while let Some(links) = links.upgrade() {
        let next = in_flight.iter().map(|(due, _)| *due).min();
        if let Some(mut packet) = receive(device, next.unwrap_or(Instant::now() + IDLE_WAIT)) {
            let index = usize::from(packet[ADDRESSES.end - 1]).wrapping_sub(1);
            if let Some(Link::RoundTrip(time)) = links.lock().expect("not poisoned").get(index) {
                // The checksums stay valid, because they are sums.
                packet[ADDRESSES].rotate_left(ADDRESSES.len() / 2);
                in_flight.push((Instant::now() + *time / 2, packet));
            }
        }
        let now = Instant::now();
        for (_, packet) in in_flight.extract_if(.., |(due, _)| *due <= now) {
            device.write_all(&packet).expect("the device takes a packet");
        }
    }
}

/// Returns the next packet, if it arrives by `until` and is IPv4.
fn receive(mut device: &File, until: Instant) -> Option<Vec<u8>> {
    let wait = until.saturating_duration_since(Instant::now()) + Duration::from_micros(999);
    let timeout = PollTimeout::try_from(wait).expect("a short time");
    if poll(&mut [PollFd::new(device.as_fd(), PollFlags::POLLIN)], timeout) != Ok(1) {
        return None;
    }
    let mut buffer = [0; 2048];
    let length = device.read(&mut buffer).expect("a packet");
    (buffer[0] >> 4 == 4).then(|| buffer[..length].into())
}
