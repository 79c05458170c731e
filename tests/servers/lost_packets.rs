//! Which timeout applies while the kernel retransmits a SYN or a request.

use std::io::{ErrorKind, Read as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use nix::libc;
use redlock_run::client::{Address, ConnectionSettings, INFO_QUERY, NoInterrupt, Nodes, Timeouts};
use redlock_run::clock::BootTime;
use socket2::{Domain, SockFilter, Socket, Type};

use crate::support::jobs::KEY;
use crate::support::sentinels::{MASTER, Sentinel, at};
use crate::support::server::free_port;
use crate::support::wait::{SOON, stays};
use crate::support::{Run, Server, stalls, wait_until};

fn server_with_short_backlog() -> Server {
    Server::start_on_port(&["--tcp-backlog", "4"])
}

/// Stops `server` and fills its backlog, so that the kernel drops SYNs until the server resumes.
fn drop_syns(server: &Server) -> Vec<TcpStream> {
    server.pause();
    let address = SocketAddr::from(([127, 0, 0, 1], server.port()));
    std::iter::from_fn(|| TcpStream::connect_timeout(&address, Duration::from_millis(300)).ok())
        .collect()
}

#[test]
fn the_first_connection_gets_the_whole_connect_timeout() {
    let server = server_with_short_backlog();
    let _backlog = drop_syns(&server);
    let args = ["status", "--url", &server.tcp_url(), "--connect-timeout", "30s"];
    let mut status = Run::without_url(args).spawn();
    stays("it connects", Duration::from_millis(3500), || status.status().is_none());
    server.resume();
    status.finish().any_output().expect_status(0);
}

/// Starts a Sentinel that takes `master` for healthy throughout the test.
fn sentinel_of(master: &Server) -> Sentinel {
    let settings = format!(
        "bind 127.0.0.1\nsentinel monitor {MASTER} 127.0.0.1 {} 1\n\
         sentinel down-after-milliseconds {MASTER} 600000\n",
        master.port()
    );
    let sentinel = Sentinel::start(master.dir(), ("127.0.0.1", free_port()), &settings, None);
    wait_until("the Sentinel knows the master", SOON, || sentinel.knows(0, 1));
    sentinel
}

#[test]
fn a_long_connect_timeout_does_not_hide_a_failover_from_a_call_that_retries() {
    let (old, new) = (server_with_short_backlog(), Server::start_on_port(&[]));
    let sentinel = sentinel_of(&old);
    let _backlog = drop_syns(&old);
    let call = |line: &str| at(&sentinel.address(), &line.split(' ').collect::<Vec<_>>()).spawn();
    let mut pause = call("pause -w 50s --connect-timeout 10m other");
    let mut run = call("-v -w 50s --connect-timeout 10m -k job true");
    run.wait_for_stderr("trying again");
    let mut switch = redis::pipe();
    switch.cmd("SENTINEL").arg(&["REMOVE", MASTER]);
    switch.cmd("SENTINEL").arg(&["MONITOR", MASTER, "127.0.0.1", &new.port().to_string(), "1"]);
    switch.exec(&mut sentinel.redis.connect().expect("a connection")).expect("a new master");
    run.finish().any_output().expect_status(0);
    pause.finish().any_output().expect_status(0);
}

#[test]
fn with_sentinel_a_call_that_does_not_retry_gets_the_whole_connect_timeout() {
    let master = server_with_short_backlog();
    let sentinel = sentinel_of(&master);
    let _backlog = drop_syns(&master);
    let args = ["-n", "--connect-timeout", "30s", "-k", KEY, "true"];
    let mut run = at(&sentinel.address(), &args).spawn();
    run.keeps_running(Duration::from_millis(3500));
    master.resume();
    run.finish().expect_status(0);
}

#[test]
fn a_minority_does_not_get_the_whole_connect_timeout() {
    let servers = [Server::start(), Server::start(), server_with_short_backlog()];
    let _backlog = drop_syns(&servers[2]);
    let urls = [servers[0].url(), servers[1].url(), servers[2].tcp_url()].join(" ");
    let stop = Run::without_url(["stop", "--url", &urls, "--connect-timeout", "30s", KEY]);
    stop.finish().any_output().within(Duration::from_secs(20)).expect_status(1);
}

/// The kernel backs off its SYNs, so a long handshake would reach a rebooted server late.
#[test]
fn a_reconnection_gives_up_early() {
    let server = server_with_short_backlog();
    let address = Address::parse(&server.tcp_url()).expect("a valid URL");
    let timeouts = Timeouts { connect: Duration::from_secs(30), command: Duration::from_secs(1) };
    let mut nodes = Nodes::new(vec![ConnectionSettings::without_tls(address)], timeouts);
    let is_answered = |nodes: &mut Nodes| {
        matches!(nodes.ask_one_node(0, INFO_QUERY, BootTime::NEVER, &mut NoInterrupt), Ok(Ok(_)))
    };
    wait_until("it answers", timeouts.connect, || is_answered(&mut nodes));
    let _backlog = drop_syns(&server);
    let began = Instant::now();
    assert!(!is_answered(&mut nodes), "the open connection");
    assert!(!is_answered(&mut nodes), "the new connection");
    stalls::assert_within("two requests", began, Duration::from_secs(15));
}

/// Otherwise a `resume` that has failed could lift a later pause.
#[test]
fn the_kernel_does_not_deliver_an_abandoned_request_on_the_first_connection() {
    let listener = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("a loopback port");
    // Drop each segment that is longer than the longest TCP header. Connections inherit the filter.
    let step = |code: u32, if_true, value| {
        SockFilter::new(code.try_into().expect("an opcode"), if_true, 0, value)
    };
    let filter = [
        step(libc::BPF_LD | libc::BPF_LEN, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JGT, 1, 60),
        step(libc::BPF_RET, 0, u32::MAX),
        step(libc::BPF_RET, 0, 0),
    ];
    listener.attach_filter(&filter).and_then(|()| listener.listen(128)).expect("a listener");
    let address = listener.local_addr().expect("an address").as_socket().expect("a port");
    let timeouts = ["--connect-timeout", "30s", "--command-timeout", "100ms"];
    let url = format!("redis://{address}");
    let resume = Run::without_url([&["resume", "--url", &url, KEY][..], &timeouts].concat());
    resume.finish().any_output().expect_status(69);
    let (mut first, _) = listener.accept().expect("a connection");
    let is_silent_for = |connection: &mut Socket, seconds| {
        connection.set_read_timeout(Some(Duration::from_secs(seconds))).expect("a timeout");
        let mut reads =
            std::iter::repeat_with(|| connection.read(&mut [0]).map_err(|it| it.kind()));
        reads.find(|read| *read != Err(ErrorKind::Interrupted)) != Some(Ok(1))
    };
    assert!(is_silent_for(&mut first, 1));
    first.detach_filter().expect("a filter");
    // The kernel would retransmit about 1.5 s, 3 s and 6.5 s after the request.
    assert!(is_silent_for(&mut first, 4), "the request was delivered");
}
