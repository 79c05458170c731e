//! A run can wait for months, so nothing may pile up while a server is unwell.

use std::io::{Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use nix::sys::signal::Signal::SIGTERM;

use crate::support::jobs::{KEY, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Mode, Proxy, Run, Running, Server, proc, resp, wait_until};

fn sockets_of(run: &Running) -> usize {
    let files = proc::open_files(run.pid());
    files.iter().filter(|(_, target)| target.to_string_lossy().starts_with("socket:")).count()
}

/// The names of the scripts that have passed `proxy`, in order.
fn scripts(proxy: &Proxy) -> Vec<String> {
    let sent = String::from_utf8_lossy(&proxy.seen().requests).into_owned();
    sent.lines().filter_map(|line| line.strip_prefix("--")).map(str::to_owned).collect()
}

fn count_of(script: &str, proxy: &Proxy) -> usize {
    scripts(proxy).iter().filter(|name| name.starts_with(script)).count()
}

fn waiting_pause(server: &Server, url: &str) -> Running {
    let pause = Run::on(server, ["pause", "--url", url, "--command-timeout", "200ms", KEY]).spawn();
    wait_until("the pause waits", SOON, || server.redis.exists("job:intent"));
    pause
}

#[test]
fn a_waiting_pause_keeps_few_connections_to_a_stalled_server_and_closes_them_afterwards() {
    let server = Server::start();
    let (proxy, _holder) = (Proxy::on_port(&server), holding(&server, &["--ttl", "10m"]));
    let pause = waiting_pause(&server, proxy.url());
    let before = sockets_of(&pause);
    proxy.set(Mode::BlackHole);
    wait_until("many requests have timed out", SOON, || proxy.seen().connections > 12);
    // One more is allowed, because the list of descriptors is not read atomically.
    assert!(sockets_of(&pause) <= before + 4 + 1, "{}", sockets_of(&pause));
    proxy.set(Mode::Pass);
    wait_until("they are closed", SOON, || sockets_of(&pause) <= before);
}

#[test]
fn a_pause_that_gives_up_during_a_long_stall_leaves_nothing_behind() {
    let server = Server::start_on_port(&[]);
    server.redis.send(&["SET", KEY, "another tool"]);
    let mut pause = waiting_pause(&server, &server.tcp_url());
    // The lock becomes free during the stall, so each of the queued requests pauses it.
    server.redis.send(&["PEXPIRE", KEY, "3000"]);
    server.pause();
    pause.keeps_running(Duration::from_secs(4));
    pause.signal(SIGTERM);
    pause.finish().stderr_contains("pause cancelled").expect_status(75);
    server.resume();
    wait_until("the server has read all connections", SOON, || {
        server.redis.query::<String>(&["CLIENT", "LIST"]).lines().all(|it| it.contains(".sock"))
    });
    assert!(
        !server.redis.exists(KEY) && !server.redis.exists("job:intent"),
        "{}",
        server.redis.keys()
    );
}

#[test]
fn a_holder_does_not_try_to_restore_its_lock_on_a_server_that_has_stopped_answering() {
    let servers = [(); 3].map(|()| Server::start());
    let proxy = Proxy::on_port(&servers[2]);
    servers[2].redis.send(&["SET", KEY, "another tool"]);
    let urls = format!("{} {} {}", servers[0].url(), servers[1].url(), proxy.url());
    let _holder = holding(&servers[0], &["--url", &urls, "--ttl", "3s", "--on-lost", "warn"]);
    wait_until("the holder has tried to restore its lock", SOON, || {
        scripts(&proxy).windows(2).any(|pair| pair == ["extend", "repair"])
    });
    proxy.set(Mode::Forget(usize::MAX));
    let [renewals, repairs] = ["extend", "repair"].map(|script| count_of(script, &proxy));
    wait_until("more renewals were sent", SOON, || count_of("extend", &proxy) > renewals + 4);
    assert!(count_of("repair", &proxy) <= repairs + 1, "{:?}", scripts(&proxy));
}

#[test]
fn a_waiter_keeps_no_undo_for_a_server_that_never_got_the_attempt() {
    let servers = [(); 3].map(|()| Server::start());
    servers[..2].iter().for_each(|server| server.redis.send(&["SET", KEY, "another tool"]));
    // No attempt is written before the reply to SELECT.
    let (healthy, silent) = (Proxy::on_port(&servers[1]), Proxy::on_port(&servers[2]));
    silent.set(Mode::BlackHole);
    let urls = format!("{} {} {}/1", servers[0].url(), healthy.url(), silent.url());
    let _waiter = sh(&servers[0], &["--url", &urls], "true").spawn();
    wait_until("several attempts were made", SOON, || count_of("acquire", &healthy) > 6);
    silent.set(Mode::Pass);
    wait_until("an attempt has arrived", SOON, || count_of("acquire", &silent) > 0);
    let sent = scripts(&silent);
    let mut kept = sent.iter().take_while(|name| !name.starts_with("acquire"));
    assert!(!kept.any(|name| name == "undo"), "{sent:?}");
}

fn first_command(mut client: UnixStream) -> Vec<u8> {
    let (mut bytes, mut buffer) = (Vec::new(), [0; 4096]);
    while let Ok(length @ 1..) = client.read(&mut buffer) {
        bytes.extend(&buffer[..length]);
        if let Some(length) = resp::length_of_command(&bytes) {
            return bytes[..length].to_vec();
        }
    }
    panic!("no command in {bytes:?}");
}

#[test]
fn a_waiter_undoes_its_oldest_attempt_if_that_gets_the_key_after_a_stall() {
    let server = Server::start();
    let path = server.dir().join("stalled.sock");
    let stalled = UnixListener::bind(&path).expect("a socket");
    let options = ["-q", "-w", "1m", "--ttl", "1h", "--url", path.to_str().expect("a path")];
    let mut waiter = sh(&server, &options, "echo ran").spawn();
    // All requests are lost, except that the oldest arrives at the end.
    let mut clients = stalled.incoming().flatten();
    let oldest = first_command(clients.next().expect("a connection"));
    assert_eq!(clients.take(8).count(), 8);
    let mut late = UnixStream::connect(server.socket()).expect("a connection");
    late.write_all(&oldest).expect("a write");
    wait_until("the oldest attempt has the key", SOON, || server.redis.exists(KEY));
    std::fs::remove_file(&path).expect("the socket's file");
    std::os::unix::fs::symlink(server.socket(), &path).expect("a link");
    drop(stalled);
    waiter.finish().stdout("ran\n").expect_status(0);
}
