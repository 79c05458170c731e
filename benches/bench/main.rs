//! `make bench`: what a run costs beside flock(1), a C program and the redis-cli idiom; how fast a
//! lock passes from one waiter to the next, also over a slow link; what idle holders cost. Last
//! come what the verbs cost in a large fleet, and what the alert costs Redis. `ONLY=fleet` or
//! `ONLY=alert` leaves out the rest, and fewer `ROUNDS` shrink those two. `OLD` lists other
//! programs to compare with, with colons between their absolute paths. The alert's table shows all
//! of them, and the other tables the last.
//!
//! No limits are enforced: the machine it runs on decides the absolute figures, so read the ratios,
//! which come from one and the same run. `ROUNDS` (default 1000) sets the length of the first
//! table.

mod alert;
mod contention;
mod cost;
mod cycle;
mod etcd;
#[allow(dead_code)] // Only the tests lose replies.
#[path = "../../tests/support/far.rs"]
mod far;
mod fleet;
mod handoff;
mod holders;
mod light;
mod programs;
mod server;
mod slow_link;
mod table;

use std::{env, process::ExitCode};

use server::Server;

fn main() -> ExitCode {
    // `cargo test --benches` asks for a test run; there is nothing to test here.
    if env::args().any(|argument| argument == "--test") {
        return ExitCode::SUCCESS;
    }
    let rounds = match env::var("ROUNDS").map(|text| text.parse::<usize>()) {
        Err(_) => 1000,
        Ok(Ok(rounds)) if rounds > 0 => rounds,
        Ok(_) => {
            eprintln!("bench: ROUNDS must be a whole number above 0, as in ROUNDS=200");
            return ExitCode::from(64);
        }
    };
    let only = env::var("ONLY").unwrap_or_default();
    if !["", "fleet", "alert"].contains(&only.as_str()) {
        eprintln!("bench: ONLY must be fleet or alert");
        return ExitCode::from(64);
    }
    let server = Server::start();
    if let Err(error) = programs::copy_all() {
        eprintln!("bench: {error}; OLD needs absolute paths, with colons between them");
        return ExitCode::from(64);
    }
    if only.is_empty() {
        let etcd = etcd::Etcd::start();
        if etcd.is_none() {
            eprintln!("bench: etcdctl lock is left out: etcd and etcdctl are not on the PATH");
        }
        cycle::compare(&server, etcd.as_ref(), rounds);
        contention::show(&server, etcd.as_ref());
        slow_link::show(&server, etcd.as_ref());
        drop(etcd);
        cycle::compare_nodes(rounds);
        handoff::show(&server);
        holders::show(&server);
    }
    if only != "alert" {
        fleet::show(&server, rounds);
    }
    if only != "fleet" {
        alert::show(&server, rounds);
    }
    ExitCode::SUCCESS
}
