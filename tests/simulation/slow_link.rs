//! The scenario `slow`: one job with the default lease, whose link becomes slow after its start.

use crate::calls::call;
use crate::job::Job;
use crate::kernel::{self, sleep};
use crate::network::congestion;
use crate::random::{below, millis, one_of};
use crate::rules::{self, Event, survival};
use std::time::Duration;

/// A job with the default lease must survive round trips of this length.
const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(5);

/// The default lease.
const LEASE: Duration = Duration::from_secs(30);

pub(crate) fn play() {
    // A short job ends before any renewal has found the link slow.
    let lasts = one_of(&[millis(50.0, 30_000.0), LEASE + up_to(4 * LEASE)]);
    let starts = Box::new(move |_| {
        kernel::spawn(false, move || change_round_trips(lasts));
    });
    let job = Job {
        lasts,
        starts: Some(starts),
        checks_lease: Some(survival::check_lease),
        ..Job::default()
    };
    let options = one_of(&["", "", "-s", "--slots 2", "--schedule '* * * * *'"]);
    let (run, status) = call(&format!("-k k {options} /bin/true"), "", job);
    // The release may still be on its way.
    sleep(LONGEST_ROUND_TRIP / 2);
    survival::check_run(run, status, lasts);
}

/// Changes the round trips up to four times within the time that is `left` of the job.
fn change_round_trips(mut left: Duration) {
    let mut round_trip = Duration::ZERO;
    for _ in 0..=below(4) {
        let pause = one_of(&[up_to(left), millis(1.0, 10_000.0).min(left)]);
        sleep(pause);
        left -= pause;
        round_trip = one_of(&[LONGEST_ROUND_TRIP, up_to(LONGEST_ROUND_TRIP), millis(1.0, 2000.0)]);
        congestion::set(round_trip);
    }
    if round_trip > LONGEST_ROUND_TRIP / 2 {
        rules::reached(if left > LEASE { Event::SlowForALease } else { Event::SlowNearTheEnd });
    }
}

fn up_to(limit: Duration) -> Duration {
    Duration::from_micros(below(limit.as_micros() as usize + 1) as u64)
}
