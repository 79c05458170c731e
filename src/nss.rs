//! Names of hosts and users, looked up as the system does.
//!
//! In a static binary, glibc would load the modules listed in `/etc/nsswitch.conf`, although they
//! were built for the system's glibc. Looking up a user who is not in `/etc/passwd` then crashes.
//! So glibc is restricted to its built-in sources, files and DNS. Hosts that need a module
//! (`*.local`, `*.localhost`, LDAP) are resolved by the system's getent(1), which can load modules
//! safely.

use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::process::{Command, Stdio};

/// The timeout for getent(1), in seconds. A connection attempt may time out before getent has
/// finished. The next connection attempt then uses getent's result.
const GETENT_TIMEOUT_SECONDS: &str = "5";

/// How many bytes of getent(1)'s output are read at most.
const MAX_GETENT_OUTPUT_BYTES: u64 = 16 * 1024;

/// Resolves `host`, with getent(1) if the C library finds no address.
pub(crate) fn resolve_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    restrict_to_built_in_sources();
    let found = (host, port).to_socket_addrs().map(Iterator::collect);
    if found.as_ref().is_ok_and(|addresses: &Vec<_>| !addresses.is_empty()) {
        return found;
    }
    let others = resolve_with_getent(host);
    if others.is_empty() { found } else { Ok(others.iter().map(|ip| (*ip, port).into()).collect()) }
}

/// Resolves `host` with `getent ahosts`. Returns no addresses if getent is not installed.
fn resolve_with_getent(host: &str) -> Vec<IpAddr> {
    if host.starts_with('-') {
        return Vec::new();
    }
    // Run getent under timeout(1), which kills it if it hangs. We cannot safely kill getent
    // ourselves: the code that supervises the job reaps all child processes, so getent's pid may
    // already have been reused.
    let mut command = Command::new("timeout");
    command.args(["-s", "KILL", GETENT_TIMEOUT_SECONDS, "getent", "ahosts", host]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let Ok(mut getent) = command.spawn() else { return Vec::new() };
    let mut answer = Vec::new();
    if let Some(stdout) = getent.stdout.take() {
        let _ = stdout.take(MAX_GETENT_OUTPUT_BYTES).read_to_end(&mut answer);
    }
    let _ = getent.wait();
    // getent prints lines such as `127.0.0.1  STREAM web1`. It repeats each address for the other
    // kinds of sockets, so the duplicates are removed.
    let answer = String::from_utf8_lossy(&answer);
    let mut addresses: Vec<_> =
        answer.lines().filter_map(|line| line.split(' ').next()?.parse().ok()).collect();
    addresses.dedup();
    addresses
}

/// Looks up the name of the user `uid`.
pub(crate) fn look_up_user_name(uid: nix::unistd::Uid) -> Option<String> {
    restrict_to_built_in_sources();
    nix::unistd::User::from_uid(uid).ok().flatten().map(|user| user.name)
}

#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
fn restrict_to_built_in_sources() {
    use std::ffi::{CStr, c_char, c_int};
    use std::sync::Once;
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, service_line: *const c_char) -> c_int;
    }
    const BUILT_IN_SOURCES: [(&CStr, &CStr); 2] = [(c"hosts", c"files dns"), (c"passwd", c"files")];
    // Configure the sources at the first lookup instead of at start-up, because configuring reads a
    // file and most runs look up no name.
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        for (database, services) in BUILT_IN_SOURCES {
            // SAFETY: both are static C strings, and `ONCE` blocks other threads' lookups until
            // this is done.
            unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
        }
    });
}

/// Does nothing in a dynamically linked program. Such a program uses the system's C library, which
/// can load the name service modules safely.
#[cfg(not(all(target_env = "gnu", target_feature = "crt-static")))]
const fn restrict_to_built_in_sources() {}
