//! A client that plays the cron daemons of three hosts. Each tick has a lock of its own, because
//! the shortest crontab period is longer than a round.

use std::sync::atomic::Ordering;
use std::thread;

use jiff::Timestamp;

use super::call::Kind;
use super::runs::{Run, execute, with_nested};
use super::{Context, millis, operators};
use crate::support::rng::Rng;

const HOSTS: u64 = 3;

/// Starts the same crontab line on all hosts at about the same time, and sometimes stops its job.
pub(super) fn start_hosts(context: &Context, rng: &mut Rng) {
    let key = format!("tick-{}", context.next_number.load(Ordering::Relaxed));
    // The latest tick was about twelve hours ago, so no other one comes during the round.
    let hour = (Timestamp::now().as_second() / 3600 + 12) % 24;
    let condition =
        if rng.chance(70) { format!("--schedule=0 {hour} * * *") } else { "--once-per=1d".into() };
    let (is_stopped, seed) = (rng.chance(15), rng.number(0..u64::MAX));
    let host = |number| {
        let rng = &mut Rng::new(seed, number);
        thread::sleep(millis(rng.number(0..150)));
        let mut run = Run::plan(context, Kind::Tick, &key, rng);
        run.call.options.push(condition.clone());
        run.work += millis(if is_stopped { 600 } else { rng.number(0..100) });
        execute(context, with_nested(context, run, 15, rng), None, rng);
    };
    thread::scope(|scope| {
        for number in 0..HOSTS {
            scope.spawn(move || host(number));
        }
        if is_stopped {
            thread::sleep(millis(rng.number(50..400)));
            operators::stop_job(context, &key, rng);
        }
    });
    context.rest(0..300, rng);
}
