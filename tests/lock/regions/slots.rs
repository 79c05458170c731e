//! Locks with several slots, beside a hung or distant server.

use std::time::Instant;

use super::servers::Access::{Plain, TlsAndPassword};
use super::servers::{Regions, SPARE_TIME, call_directly, token_of};
use super::waits::PROMPTLY;
use super::{ACQUIRE, ALL_NEAR, PATIENT};
use crate::support::wait::{SOON, watch_until};
use crate::support::{JobDir, Outcome, Run, Running, Server, in_parallel, stalls, wait_until};

/// The keys of the slots of `job`.
const SLOTS: [&str; 4] = ["job", "job:slot:2", "job:slot:3", "job:slot:4"];

fn slots_with(server: &Server, is_wanted: impl Fn(&str) -> bool) -> Vec<&'static str> {
    let has = |key: &&str| server.redis.get(key).is_some_and(|value| is_wanted(&value));
    SLOTS.into_iter().filter(has).collect()
}

/// Each waiter waits 2 s for the hung server, but must first let the next one take a slot.
#[test]
fn the_waiters_of_a_pool_wait_for_a_hung_server_at_the_same_time() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        regions.servers[2].pause();
        stalls::until_conclusive(|| assert_waiters_take_slots_promptly(&regions))
    });
}

/// Returns `None` after a split vote, as when an attempt arrives between the releases on the two
/// healthy servers. Only the hung server could decide that vote, so the attempt must time out.
fn assert_waiters_take_slots_promptly(regions: &Regions) -> Option<()> {
    let (healthy, all) = (&regions.servers[..2], "job:slot:1 job:slot:2 job:slot:3 job:slot:4");
    for server in healthy {
        server.redis.send(&["FLUSHALL"]);
    }
    let old = token_of(call_directly(healthy, &format!("acquire -n -t 1h {all}")));
    let (line, dir) = (format!("acquire {PATIENT} -w 60s -t 1h --slots 4 job"), JobDir::new());
    let waiters: [Running; 4] = std::array::from_fn(|_| {
        let run = Run::without_url(line.split_whitespace());
        regions.start_run(run.env("REDLOCK_RUN_DEBUG_LOG", dir.path().join("log")))
    });
    wait_until("all are waiting", SOON, || {
        healthy.iter().map(Server::waiters).sum::<u64>() == waiters.len() as u64
    });
    call_directly(healthy, &format!("release --token {old} {all}")).expect_status(0);
    let released = Instant::now();
    watch_until("all slots are taken", || {
        slots_with(&healthy[0], |value| !value.contains(&old)) == SLOTS
    });
    let (took, stalled) = (released.elapsed(), stalls::since(released));
    for mut waiter in waiters {
        let token = token_of(waiter.finish());
        assert_eq!(slots_with(&healthy[0], |value| value.contains(&token)).len(), 1);
    }
    let grants = dir.read("log").matches("reply 'taken'").count();
    if grants > SLOTS.len() * healthy.len() {
        return None;
    }
    assert_eq!(grants, SLOTS.len() * healthy.len());
    let late = took.saturating_sub(3 * PROMPTLY);
    stalls::assert_in_time(&format!("taking the slots took {took:?}"), late, stalled);
    Some(())
}

#[test]
fn acquire_keeps_its_slot_if_the_wait_for_a_hung_server_outlasts_its_wait_limit() {
    Regions::run(Plain, &[1, 150, 1], |regions| {
        token_of(call_directly(&regions.servers, "acquire -n -t 1h job:slot:1"));
        regions.servers[2].pause();
        let acquired = regions.call(&format!("acquire {PATIENT} -w 2s -t 1h --slots 2 job"));
        let has_slot = |outcome: &Outcome| outcome.code() == Some(0);
        let acquired = regions.expect_goal(acquired, "a slot", 2 * SPARE_TIME, has_slot)?;
        let token = token_of(acquired.stderr_contains("acquired slot 2"));
        for server in &regions.servers[..2] {
            assert_eq!(slots_with(server, |value| value.contains(&token)), ["job:slot:2"]);
        }
        Some(())
    });
}

/// A server that resumes reads 16 KiB of each connection in turn. The requests for two slots nearly
/// fill that, so another repair would run after the release.
#[test]
fn a_released_slot_does_not_come_back_on_a_server_that_was_hung() {
    Regions::run(Plain, &ALL_NEAR, |regions| {
        regions.acquire_everywhere()?;
        let hung = &regions.servers[2];
        let clients = || hung.redis.query::<String>(&["CLIENT", "LIST"]).lines().count();
        let deletions = hung.redis.calls("del");
        hung.pause();
        let token = token_of(regions.call(&format!("{ACQUIRE} {PATIENT} --slots 2")));
        regions.call(&format!("release {PATIENT} --token {token} job")).expect_status(0);
        hung.resume();
        wait_until("the server has run all requests", SOON, || {
            hung.redis.calls("del") > deletions && clients() == 1
        });
        assert_eq!(slots_with(hung, |_| true), ["job"]);
        Some(())
    });
}

pub(super) fn record_three_slots(regions: &Regions) {
    call_directly(&regions.servers, "--slots 3 -k job true").expect_status(0);
}

#[track_caller]
pub(super) fn expect_warning_of_slots(regions: &Regions, outcome: Outcome) -> Option<Outcome> {
    let warns = |outcome: &Outcome| outcome.stderr_text().contains("lock 'job' has 3 slots, but");
    regions.expect_goal(outcome, "a warning about the other slots", SPARE_TIME, warns)
}

/// The distant server can miss the deadline of the lookup, but the majority's answers are enough.
#[test]
fn acquire_and_stop_warn_of_the_other_slots_beside_a_distant_server() {
    in_parallel(2, |index| {
        Regions::run([Plain, TlsAndPassword][index as usize], &[1, 30, 300], |regions| {
            record_three_slots(&regions);
            let stopped = expect_warning_of_slots(&regions, regions.call("stop job"))?;
            stopped.any_output().expect_status(1);
            // The wait of so short a lease ends while the distant server is still connecting.
            for line in ["acquire -n -t 3s job", ACQUIRE] {
                let token = token_of(expect_warning_of_slots(&regions, regions.call(line))?);
                let release = format!("release --token {token} job");
                let _ = call_directly(&regions.servers, &release).any_output();
            }
            Some(())
        });
    });
}
