//! If the lock is lost in any way before the job exits with 0, the run exits with 79. Runs 10
//! trials with random timing, or `REDLOCK_TRIALS`.

use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::support::jobs::{Gate, KEY, sh};
use crate::support::rng::Rng;
use crate::support::{Server, trials};

/// Trials run in parallel because they mostly wait.
const WORKERS: usize = 5;

#[derive(Clone, Copy, Debug)]
enum Loss {
    Deleted,
    Taken,
    /// The key holds something that is not a lock.
    OtherType,
    /// Redis restarts without its data, this long after the job was allowed to exit.
    Restarted(Duration),
}

/// When the trial also closes all connections to Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cut {
    Never,
    WithTheLoss,
    /// This long after the job was allowed to exit. The release may be in flight by then, and the
    /// run cannot know whether Redis executed it, so status 0 is allowed.
    AfterTheEnd(Duration),
}

#[test]
fn the_run_exits_79_if_the_lock_was_lost_before_the_job_succeeded() {
    let trials = trials(10) as usize;
    let seed = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").subsec_nanos().into();
    println!("seed {seed}");
    let ambiguous: usize = thread::scope(|scope| {
        let count_ambiguous = |first| {
            (first..trials)
                .step_by(WORKERS)
                .filter(|number| !loss_is_reported(seed, *number as u64))
                .count()
        };
        let workers: Vec<_> =
            (0..WORKERS).map(|first| scope.spawn(move || count_ambiguous(first))).collect();
        workers.into_iter().map(|worker| worker.join().expect("79 in each trial")).sum()
    });
    println!(
        "79 in {} trials; 0 in {ambiguous} more with a cut after the job's end",
        trials - ambiguous
    );
}

/// Runs one trial. Returns false if the run exited with 0 and [`Cut::AfterTheEnd`] allows that.
fn loss_is_reported(seed: u64, number: u64) -> bool {
    let mut rng = Rng::new(seed, number);
    let millis = Duration::from_millis;
    let loss = match rng.number(0..4) {
        0 => Loss::Deleted,
        1 => Loss::Taken,
        2 => Loss::OtherType,
        _ => Loss::Restarted(rng.length(Duration::ZERO..millis(900))),
    };
    let after = rng.length(Duration::ZERO..millis(20));
    let cut = rng.one_of(&[Cut::Never, Cut::WithTheLoss, Cut::AfterTheEnd(after)]);
    let over_tcp = rng.chance(50);
    let mut server = Server::start_on_port(&[]);
    let gate = Gate::new(&server);
    let url = if over_tcp { server.tcp_url() } else { server.url() };
    let script = format!("echo $$; {}", gate.wait());
    let mut run = sh(&server, &["--ttl", "20s"], &script).env("REDLOCK_RUN_URL", url).spawn();
    run.job();
    match loss {
        Loss::Deleted => server.redis.send(&["DEL", KEY]),
        Loss::Taken => server.redis.send(&["SET", KEY, "another's"]),
        Loss::OtherType => server.redis.send(&[
            "EVAL",
            "redis.call('DEL', KEYS[1]) return redis.call('RPUSH', KEYS[1], 'x')",
            "1",
            KEY,
        ]),
        Loss::Restarted(_) => server.kill(),
    }
    let cut_all = |server: &Server| {
        drop(server.redis.try_query::<u64>(&["CLIENT", "KILL", "TYPE", "normal"]));
    };
    if cut == Cut::WithTheLoss {
        cut_all(&server);
    }
    // Sleep to randomise the timing.
    thread::sleep(rng.length(Duration::ZERO..millis(400)));
    gate.open();
    if let Loss::Restarted(downtime) = loss {
        thread::sleep(downtime);
        server.start_again();
    }
    if let Cut::AfterTheEnd(after) = cut {
        thread::sleep(after);
        cut_all(&server);
    }
    let outcome = run.finish();
    let expected =
        format!("79 under seed {seed} in trial {number}: {loss:?}, cut {cut:?}, TCP {over_tcp}");
    let ambiguous = outcome.code() == Some(0) && matches!(cut, Cut::AfterTheEnd(_));
    outcome.check(ambiguous || outcome.code() == Some(79), &expected);
    !ambiguous
}
