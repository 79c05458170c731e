//! Whatever happens to Redis, a job that ignores TERM is dead before its lease ends. Each fault is
//! injected at random moments, in 5 trials or `REDLOCK_TRIALS`.

use std::sync::Mutex;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::support::jobs::{IGNORES_TERM, sh};
use crate::support::lease::{Death, KILL_MARGIN, end_of_lease, judge_death, last_seen_alive};
use crate::support::wait::SOON;
use crate::support::{
    JobDir, Mode, Proxy, Server, container, in_parallel, stalls, trials, wait_until,
};

/// With 3 s: drift 32 ms, margin 75 ms, grace 750 ms. Renewed every
/// (3000 − 32 − 75 − 750) / 3 = 714 ms; KILL 107 ms before the lease ends.
const TTL: &str = "3s";
const LEASE: Duration = Duration::from_secs(3);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(714);
/// This close to the next renewal, its request may already be in flight.
const RENEWAL_WINDOW: Duration = Duration::from_millis(50);

/// A delay within the first four fifths of the renewal interval: `trial` selects the fifth, and the
/// rest is random.
fn fault_delay(trial: u32) -> Duration {
    let noise =
        SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970").subsec_nanos()
            % 16;
    RENEWAL_INTERVAL * (trial % 4 * 16 + noise) / 80
}

/// Runs trials of one fault until enough jobs have died in time. A stall excuses a late job, but one
/// more job must then die in time, because a busy machine would otherwise excuse a real bug too.
fn run_trials(name: &str, fault: fn(&mut Server, &Proxy)) {
    let (deaths, mut started) = (Mutex::new(Vec::new()), 0);
    let count = |kind| {
        let deaths = deaths.lock().expect("an unpoisoned mutex");
        u32::try_from(deaths.iter().filter(|death| **death == kind).count()).expect("a small count")
    };
    let missing = || (trials(5) + count(Death::LateInStall)).saturating_sub(count(Death::InTime));
    while missing() > 0 && started < 4 * trials(5) {
        let round = missing();
        in_parallel(round, |number| {
            let death = trial(started + number, fault);
            deaths.lock().expect("an unpoisoned mutex").extend(death);
        });
        started += round;
    }
    let (in_time, late) = (count(Death::InTime), count(Death::LateInStall));
    println!("{name}: {started} trials, {in_time} in time, {late} late during a stall");
    assert!(late <= in_time, "{late} jobs outlived their lease, and only {in_time} did not");
    if missing() > 0 {
        crate::support::skip(stalls::TOO_SLOW);
    }
}

/// Returns `None` if the fault came too close to a renewal.
fn trial(number: u32, fault: fn(&mut Server, &Proxy)) -> Option<Death> {
    let mut server = Server::start();
    let proxy = Proxy::on_socket(&server);
    let run = sh(&server, &["--ttl", TTL], IGNORES_TERM).env("REDLOCK_RUN_URL", proxy.url());
    let mut run = run.spawn();
    let job = run.job();
    let first = end_of_lease(&server);
    wait_until("the lease is renewed", SOON, || end_of_lease(&server) > first);
    // The fault comes before the next renewal, so `end` is the end of the last lease granted.
    thread::sleep(fault_delay(number));
    let end = end_of_lease(&server);
    fault(&mut server, &proxy);
    // If the fault was delayed, the lease may have been renewed once more.
    let is_last = SystemTime::now() + RENEWAL_WINDOW < end - LEASE + RENEWAL_INTERVAL;
    let alive = last_seen_alive(&[job]);
    run.finish().any_output().within(Duration::from_secs(30)).expect_status(79);
    assert!(run.processes().is_empty(), "a process of the job survived");
    is_last.then(|| judge_death(end, KILL_MARGIN, alive))
}

#[test]
fn the_job_is_dead_before_the_lease_ends_when_redis_is_stopped() {
    run_trials("stopped", |server, _| server.pause());
}

#[test]
fn the_job_is_dead_before_the_lease_ends_when_redis_is_killed() {
    run_trials("killed", |server, _| server.kill());
}

#[test]
fn the_job_is_dead_before_the_lease_ends_when_all_traffic_is_dropped() {
    run_trials("black hole", |_, proxy| proxy.set(Mode::BlackHole));
}

/// One byte every 400 ms: each read succeeds in time, but the 4-byte reply to a renewal (`:1\r\n`)
/// is never complete within its timeout of 1 s.
#[test]
fn the_job_is_dead_before_the_lease_ends_when_replies_trickle() {
    run_trials("trickle", |_, proxy| {
        proxy.set(Mode::Trickle(Duration::from_millis(400)));
    });
}

/// Runs the job `$0`, stops its wrapper, and creates `dead` when the job has let go of the file
/// `alive`. Once the file `slow` exists, a scan of /proc takes many seconds, because the `stat` of
/// 30 processes is a pipe with a slow writer.
const SLOW_PROC: &str = r#"
mkfifo stat
(trap '' PIPE; while :; do { [ ! -e slow ] || sleep 0.5; echo; } >stat 2>/dev/null; done) &
for _ in $(seq 30); do sleep 600 & mount --bind stat /proc/$!/stat || exit; done
redlock-run --ttl 4s --key job -c "$0" &
until [ -e ready ]; do sleep 0.05; done
kill -STOP $!
flock alive touch dead
"#;

#[test]
fn a_slow_scan_of_proc_does_not_delay_the_kill() {
    if !container::possible() {
        return;
    }
    // The scan before TERM is slow; or the one after the job's first process has ended; or every
    // scan but the first, which has found a daemon.
    let later =
        "setsid sleep 600 & { sleep 0.5; touch slow ready; exec sleep 600; } & kill -KILL $$";
    for slow_down in ["touch slow", "trap 'touch slow; exit' TERM", later] {
        let (server, dir) = (Server::start(), JobDir::new());
        let job = format!(
            "trap '' TERM; exec 9>alive; flock 9; sleep 600 & {slow_down}; touch ready; wait"
        );
        let mut run =
            container::init(&server, &["sh", "-c", SLOW_PROC, &job]).in_dir(dir.path()).spawn();
        wait_until("the job runs", SOON, || dir.path().join("ready").exists());
        wait_until("the lease has ended", SOON, || !server.redis.exists("job"));
        let what = format!("the job is dead, with {slow_down}");
        wait_until(&what, Duration::from_secs(3), || dir.path().join("dead").exists());
        run.finish().any_output().expect_status(0);
    }
}
