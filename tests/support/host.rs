//! Simulated hosts: threads in a new network namespace, each with its own 127.0.0.1.

use std::io;
use std::net::UdpSocket;
use std::os::fd::AsRawFd as _;
use std::sync::OnceLock;
use std::thread;

use nix::libc;

nix::ioctl_write_ptr_bad!(set_interface_flags, libc::SIOCSIFFLAGS, libc::ifreq);

/// Whether tests can create network namespaces. If not, reports the test as skipped.
pub(crate) fn possible() -> bool {
    static POSSIBLE: OnceLock<bool> = OnceLock::new();
    let possible = *POSSIBLE.get_or_init(|| {
        thread::spawn(enter_new_network).join().is_ok_and(|entered| entered.is_ok())
    });
    if !possible {
        super::skip("only root (also `unshare --map-root-user`) can make a network here");
    }
    possible
}

/// Does `work` on another host. Servers and runs that it starts are there as well.
pub(crate) fn on_another_host<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let in_namespace = || {
        enter_new_network().expect("a network namespace");
        work()
    };
    super::lanes::on_another_thread(in_namespace)
}

/// Moves this thread, and processes that it starts later, into a new network namespace with only a
/// loopback interface.
fn enter_new_network() -> io::Result<()> {
    // SAFETY: the call takes no pointers and affects only this thread.
    if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let loopback = interface_request("lo", libc::IFF_UP);
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    // SAFETY: the descriptor is open and `loopback` outlives the call.
    unsafe { set_interface_flags(socket.as_raw_fd(), &raw const loopback) }?;
    Ok(())
}

/// The argument of an ioctl(2) that gives the interface `name` these `flags`.
pub(super) fn interface_request(name: &str, flags: libc::c_int) -> libc::ifreq {
    // SAFETY: all zero is a valid value of this plain structure.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = from.try_into().expect("ASCII");
    }
    request.ifr_ifru.ifru_flags = flags.try_into().expect("a small number");
    request
}
