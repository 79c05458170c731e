//! Several simulated hosts on a network that can be partitioned.
//!
//! Each host is a network namespace. It lives as long as the test holds it open, so a test that is
//! killed leaves none.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::process::{Command, id};
use std::thread;

use nix::libc;

use super::host;

/// Hosts that reach each other.
pub(crate) struct Network {
    switch: File,
    hosts: Vec<File>,
}

/// Whether tests can create such a network. If not, reports the test as skipped.
pub(crate) fn possible() -> bool {
    let has_ip = Command::new("ip").arg("-V").output().is_ok();
    if !has_ip {
        super::skip("there is no ip(8): install iproute2");
    }
    has_ip && host::possible()
}

impl Network {
    /// Creates a network of `count` hosts.
    pub(crate) fn new(count: usize) -> Self {
        let network =
            Self { switch: namespace(), hosts: (0..count).map(|_| namespace()).collect() };
        // All hosts start on the bridge `near`. Hosts that are moved to `far` reach only each
        // other.
        let mut lines =
            vec!["link add near type bridge".to_owned(), "link add far type bridge".to_owned()];
        lines.extend(["link set near up", "link set far up"].map(ToOwned::to_owned));
        for (host, index) in network.hosts.iter().zip(0..) {
            let netns = format!("/proc/{}/fd/{}", id(), host.as_raw_fd());
            lines.push(format!("link add port{index} type veth peer name eth0 netns {netns}"));
            lines.push(format!("link set port{index} master near up"));
        }
        inside(&network.switch, || ip(&lines));
        for index in 0..count {
            let address = format!("address add {}/24 dev eth0", network.address(index));
            network
                .on(index, || ip(&[address, "link set lo up".into(), "link set eth0 up".into()]));
        }
        network
    }

    /// The address of a host.
    #[allow(clippy::unused_self, reason = "an address belongs to a network")]
    pub(crate) fn address(&self, host: usize) -> String {
        format!("10.77.0.{}", host + 1)
    }

    /// Does `work` on a host. Processes that it starts stay there.
    pub(crate) fn on<T>(&self, host: usize, work: impl FnOnce() -> T) -> T {
        inside(&self.hosts[host], work)
    }

    /// Cuts these hosts off from the others. Among themselves they still reach each other.
    pub(crate) fn cut_off(&self, hosts: &[usize]) {
        let lines: Vec<_> =
            hosts.iter().map(|host| format!("link set port{host} master far")).collect();
        inside(&self.switch, || ip(&lines));
    }

    /// Drops all packets between `these` hosts and `those`. Any other host still reaches both sides.
    pub(crate) fn separate(&self, these: &[usize], those: &[usize]) {
        self.change_black_holes("add", these, those);
    }

    /// Undoes [`Self::separate`].
    pub(crate) fn reunite(&self, these: &[usize], those: &[usize]) {
        self.change_black_holes("delete", these, those);
    }

    fn change_black_holes(&self, verb: &str, these: &[usize], those: &[usize]) {
        for (hosts, others) in [(these, those), (those, these)] {
            let line = |other: &usize| format!("route {verb} blackhole {}", self.address(*other));
            let lines: Vec<_> = others.iter().map(line).collect();
            for host in hosts {
                self.on(*host, || ip(&lines));
            }
        }
    }
}

/// A network namespace with nothing in it.
fn namespace() -> File {
    let make = || {
        // SAFETY: the call takes no pointers and affects only this thread.
        let made = unsafe { libc::unshare(libc::CLONE_NEWNET) };
        if made == 0 {
            File::open("/proc/thread-self/ns/net")
        } else {
            Err(io::Error::last_os_error())
        }
    };
    thread::spawn(make).join().expect("no panic").expect("a network namespace")
}

/// Runs `work` in `namespace`, then returns to the thread's previous namespace.
fn inside<T>(namespace: &File, work: impl FnOnce() -> T) -> T {
    let own = File::open("/proc/thread-self/ns/net").expect("a network");
    enter(namespace);
    let result = work();
    enter(&own);
    result
}

fn enter(namespace: &File) {
    // SAFETY: the descriptor is open, and the call affects only this thread.
    let done = unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) };
    assert_eq!(done, 0, "{}", io::Error::last_os_error());
}

/// Runs these commands of ip(8) in the network namespace of this thread.
pub(super) fn ip(lines: &[String]) {
    use std::io::Write as _;
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    writeln!(file, "{}", lines.join("\n")).expect("the commands to be written");
    let output = Command::new("ip").arg("-batch").arg(file.path()).output().expect("ip(8) starts");
    assert!(output.status.success(), "{lines:?}: {}", String::from_utf8_lossy(&output.stderr));
}
