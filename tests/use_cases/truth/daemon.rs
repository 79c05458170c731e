//! Random lives of a daemon with `--standby`.

use nix::sys::signal::Signal::{SIGKILL, SIGTERM, SIGUSR1};

use crate::support::jobs::KEY;
use crate::support::rng::Rng;
use crate::use_cases::fleet::{DAY, Fleet, Holding};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Terminated,
    Stopped,
    ExitsWith0,
    WrapperKilled,
    HostDies,
}

/// The daemon's last run that is over. Times are in minutes.
#[derive(Clone, Copy)]
struct Past {
    began: i64,
    ended: i64,
    end: End,
}

pub(super) fn history(fleet: &Fleet, random: &mut Rng, mut story: String) -> Vec<String> {
    let (mut now, mut events) = (0, Vec::new());
    let (mut leader, mut last): (Option<(Holding, i64)>, Option<Past>) = (None, None);
    for _ in 0..10 {
        let event = match leader.take() {
            Some(running) if random.chance(30) => {
                leader = Some(running);
                "goes on".to_owned()
            }
            Some((holding, began)) => {
                let end = random.one_of(&[
                    End::Terminated,
                    End::Stopped,
                    End::ExitsWith0,
                    End::WrapperKilled,
                    End::HostDies,
                ]);
                fleet.end(holding, |holding| bring_about(end, fleet, holding));
                last = Some(Past { began, ended: now, end });
                format!("{end:?}")
            }
            None if last.is_some() && random.chance(30) => {
                fleet.job(&[], "./cleanup", "true").finish().expect_status(0);
                "another program runs".to_owned()
            }
            None => {
                leader = Some((fleet.hold(&["--standby"], "./backup"), now));
                "starts".to_owned()
            }
        };
        let minutes = random.one_of(&[0, 0, 2, 5, 15, 36 * DAY]);
        fleet.pass(minutes);
        now += minutes;
        story = format!("{story}\n{event}, and {minutes} minutes pass");
        let (failed, is_down) = verdict(now, leader.as_ref().map(|(_, began)| *began), last);
        fleet.must_say(failed, is_down, &story);
        events.push(format!("daemon: {event}"));
    }
    events
}

fn bring_about(end: End, fleet: &Fleet, holding: &Holding) {
    match end {
        End::Terminated => holding.run.signal(SIGTERM),
        End::Stopped => fleet.run(&["stop", KEY]).finish().any_output().expect_status(0),
        End::ExitsWith0 => holding.job.signal(SIGUSR1),
        End::WrapperKilled => holding.run.signal(SIGKILL),
        End::HostDies => {
            holding.run.lose_host();
            fleet.expire_lock();
        }
    }
}

/// Whether the daemon has failed, and whether it is down. `leads_since` is when the present run
/// began.
fn verdict(now: i64, leads_since: Option<i64>, last: Option<Past>) -> (bool, bool) {
    let Some(Past { began, ended, end }) = last else { return (false, false) };
    let has_crashed = !matches!(end, End::Terminated | End::Stopped);
    let Some(since) = leads_since else {
        let is_down = now > ended || end == End::HostDies;
        return (is_down || has_crashed, is_down);
    };
    // Nobody knows when a host died, so its run counts until the next one began.
    let lasted = if end == End::HostDies { since } else { ended } - began;
    (has_crashed && now - since < if lasted < 10 { 10 } else { 1 }, false)
}
