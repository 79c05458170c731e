//! Redis loses its data again during a lock delay.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::SIGSTOP;

use super::{DELAYED, blocked_waiter};
use crate::lock::waiters::Waiters;
use crate::support::jobs::KEY;
use crate::support::wait::SOON;
use crate::support::{Mode, Proxy, Server, stalls, wait_until};

#[test]
fn a_delay_that_is_lost_before_the_waiter_has_seen_it_is_stored_again() {
    let server = Server::start();
    let waiters = Waiters::on(&server);
    let proxy = Proxy::on_socket(&server);
    let holder = waiters.holding(&["--ttl", "10m"]);
    let mut waiter =
        blocked_waiter(&server, &waiters, &["--url", proxy.url(), "--command-timeout", "20s"]);
    holder.signal(SIGSTOP);
    // The second loss comes while the reply to the first delay is on its way.
    proxy.set(Mode::Delay(Duration::from_secs(1)));
    for _ in 0..2 {
        server.redis.send(&["FLUSHALL"]);
        wait_until("a lock delay is stored", SOON, || {
            assert_eq!(waiters.served(), "", "the waiter has started beside the old holder");
            server.redis.get(KEY).is_some_and(|value| value.contains("delay_for"))
        });
    }
    waiter.wait_for_stderr(DELAYED);
}

#[test]
#[ignore = "make test-slow"]
fn slow_the_lock_opens_within_75_seconds_although_redis_is_flushed_every_15() {
    let server = Server::start();
    let waiters = Waiters::on(&server);
    let _reader = waiters.holding(&["--shared"]);
    let _waiters = [1, 2].map(|name| waiters.wait(name, &[], "exec sleep 600"));
    let first_flush = Instant::now();
    let mut flushes = 0;
    wait_until("a job starts", Duration::from_secs(150), || {
        if first_flush.elapsed() >= Duration::from_secs(15) * flushes {
            server.redis.send(&["FLUSHALL"]);
            flushes += 1;
        }
        !waiters.served().is_empty()
    });
    println!("a job has started after {:.1?} and {flushes} flushes", first_flush.elapsed());
    assert!(flushes > 1, "there was no lock delay");
    stalls::assert_within("the start", first_flush, Duration::from_secs(75));
}
