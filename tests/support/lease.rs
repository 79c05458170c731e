//! Checks from outside that a job dies before its lease ends.

use std::time::{Duration, SystemTime};

use super::jobs::KEY;
use super::proc::Process;
use super::server::Server;
use super::skipped::append_to_list;
use super::stalls;
use super::wait::{SOON, wait_until, watch_until};

/// When the lease ends, by the wall clock that server and test share. If it has ended already,
/// returns the current time.
#[track_caller]
pub(crate) fn end_of_lease(server: &Server) -> SystemTime {
    // The oldest supported servers do not have PEXPIRETIME.
    let script = "local now, left = redis.call('TIME'), redis.call('PTTL', KEYS[1])
                  return left < 0 and left or now[1] * 1000 + math.floor(now[2] / 1000) + left";
    let millis: i64 = server.redis.query(&["EVAL", script, "1", KEY]);
    let millis = u64::try_from(millis).ok();
    millis.map_or_else(SystemTime::now, |millis| {
        SystemTime::UNIX_EPOCH + Duration::from_millis(millis)
    })
}

/// Waits until all `processes` are dead, and returns the last time at which one was certainly
/// alive. If the test is delayed, the result can be too early but never too late.
#[track_caller]
pub(crate) fn last_seen_alive(processes: &[Process]) -> SystemTime {
    let mut last = SystemTime::UNIX_EPOCH;
    watch_until("the job's processes are dead", || {
        let before = SystemTime::now();
        let dead = processes.iter().all(Process::is_dead);
        if !dead {
            last = before;
        }
        dead
    });
    last
}

/// How long before the end of a lease of 3 s the KILL comes: a drift of 1 % and 2 ms, a margin of
/// a fortieth.
pub(crate) const KILL_MARGIN: Duration = Duration::from_millis(107);

/// Whether a job was dead before its lease ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Death {
    InTime,
    /// It was late, but the machine stalled from when KILL was due.
    LateInStall,
}

/// Judges a job that was last seen `alive` then, whose lease ended at `end`, and whose KILL was due
/// `margin` before that. If the job has outlived the lease, stalls must explain the whole time since
/// KILL was due, except for what the detector cannot see.
///
/// Each verdict goes to the file that `REDLOCK_DEATHS` names, so that `scripts/test` can count the
/// late jobs, and fail if they are the majority.
#[track_caller]
pub(crate) fn judge_death(end: SystemTime, margin: Duration, alive: SystemTime) -> Death {
    let Ok(past_end) = alive.duration_since(end) else {
        append_to_list("REDLOCK_DEATHS", "in time");
        return Death::InTime;
    };
    stalls::await_probes();
    let (late, stalled) = (margin + past_end, stalls::between(end - margin, alive));
    let facts = format!("alive {late:?} after KILL was due; the machine stalled for {stalled:?}");
    assert!(late <= stalled + stalls::INTERVAL, "{facts}");
    println!("{facts}");
    append_to_list("REDLOCK_DEATHS", "late");
    Death::LateInStall
}

/// Asserts that all `processes` die before `end`. Their signal must be due at least
/// [`KILL_MARGIN`] earlier. See [`judge_death`].
#[track_caller]
pub(crate) fn assert_dead_before(end: SystemTime, processes: &[Process]) {
    assert_dead_with_margin(end, KILL_MARGIN, processes);
}

/// Like [`assert_dead_before`], for a shorter lease, whose KILL is due `margin` before its `end`.
#[track_caller]
pub(crate) fn assert_dead_with_margin(end: SystemTime, margin: Duration, processes: &[Process]) {
    stalls::watch();
    if judge_death(end, margin, last_seen_alive(processes)) == Death::LateInStall {
        super::skip(stalls::TOO_SLOW);
    }
}

/// Waits until all of `processes` are dead, and asserts that the lock was held until then.
#[track_caller]
pub(crate) fn assert_held_until_dead(server: &Server, processes: &[Process]) {
    watch_until("the job's processes are dead", || {
        let held = server.redis.exists(KEY);
        // Check the processes after the key: a process that is alive now was also alive when the
        // key was read.
        let dead = processes.iter().all(Process::is_dead);
        assert!(held || dead, "the lock was free while a process of the job was alive");
        dead
    });
}

/// Cuts all connections to `server`, and waits until the lock has been renewed after that.
#[allow(dead_code)] // Not used by the other test programs.
#[track_caller]
pub(crate) fn assert_renews_on_a_new_connection(server: &Server) {
    server.redis.send(&["CLIENT", "KILL", "TYPE", "normal"]);
    await_renewal(server);
}

/// Waits until the lock's lease has become longer.
#[allow(dead_code)] // Not used by the other test programs.
#[track_caller]
pub(crate) fn await_renewal(server: &Server) {
    let mut left = server.redis.pttl(KEY);
    wait_until("the lock is renewed", SOON, || {
        let before = std::mem::replace(&mut left, server.redis.pttl(KEY));
        assert!(left > 0, "the lock is gone");
        left > before
    });
}
