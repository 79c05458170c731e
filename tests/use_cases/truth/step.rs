//! One hour of a history: a job is started, and something happens to it.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal::{SIGKILL, SIGTERM, SIGUSR1};

use super::model::Truth;
use crate::support::jobs::KEY;
use crate::support::rng::Rng;
use crate::support::wait::SOON;
use crate::support::{Process, Running, wait_until};
use crate::use_cases::fleet::Fleet;

/// Arguments: the hour; `now` or `later`; how it ends, which is a status or a signal. Later is at
/// TERM or USR1.
const JOB: &str = r#"
hour=$1 how=$3
end() {
    trap '' TERM
    [ -z "$!" ] || kill -KILL $!
    echo "$hour ended $how" >>log
    case $how in SIG*) trap - TERM; kill -s "${how#SIG}" $$; sleep 9;; *) exit "$how";; esac
}
[ "$2" = later ] || { echo "$hour began" >>log; end; }
trap 'echo "$hour got TERM" >>log; end' TERM
trap end USR1
sleep 600 &
echo "$hour began" >>log
echo $$
wait
"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    /// No host starts the job.
    Missed,
    Succeeds,
    Fails,
    Crashes,
    /// It takes longer than its period, and then ends by itself.
    Hangs,
    Stopped,
    /// redlock-run gets TERM.
    Signalled,
    TimedOut,
    LosesLock,
    WrapperKilled,
    HostDies,
}

impl Fate {
    pub(super) const ALL: [Self; 11] = [
        Self::Missed,
        Self::Succeeds,
        Self::Fails,
        Self::Crashes,
        Self::Hangs,
        Self::Stopped,
        Self::Signalled,
        Self::TimedOut,
        Self::LosesLock,
        Self::WrapperKilled,
        Self::HostDies,
    ];
}

/// When one of three nodes is cut off. It is back after the step.
#[derive(Clone, Copy, Debug)]
enum Outage {
    Throughout(usize),
    /// The node has the run's start, and never hears of its end.
    AfterStart(usize),
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) hour: u32,
    pub(super) fate: Fate,
    has_tick: bool,
    /// Whether the job waits for the test.
    lasts: bool,
    ends_with: &'static str,
    outage: Option<Outage>,
}

impl Step {
    pub(super) fn draw(random: &mut Rng, hour: u32, nodes: usize, has_tick: bool) -> Self {
        let fate = random.one_of(&Fate::ALL);
        let ends_with = match fate {
            Fate::Succeeds => "0",
            Fate::Fails => random.one_of(&["1", "3"]),
            Fate::Crashes => "SIGKILL",
            Fate::Hangs => random.one_of(&["0", "3"]),
            _ => random.one_of(&["0", "0", "3", "SIGTERM"]),
        };
        let lasts =
            !matches!(fate, Fate::Succeeds | Fate::Fails | Fate::Crashes) || random.chance(50);
        let node = random.one_of(&[0, 1, 2]);
        let outage = match random.number(0..4) {
            _ if nodes == 1 || matches!(fate, Fate::Missed | Fate::Hangs) => None,
            0 => Some(Outage::Throughout(node)),
            1 if lasts && fate != Fate::TimedOut => Some(Outage::AfterStart(node)),
            _ => None,
        };
        Self { hour, fate, has_tick, lasts, ends_with, outage }
    }

    pub(super) fn take(&self, fleet: &Fleet, truth: &mut Truth) {
        truth.begin(self);
        if self.fate == Fate::Missed {
            return;
        }
        if let Some(Outage::Throughout(node)) = self.outage {
            fleet.cut_off(node);
        }
        let mut run = self.start(fleet);
        if self.lasts && self.fate != Fate::TimedOut {
            let job = run.job();
            self.await_start(fleet);
            if let Some(Outage::AfterStart(node)) = self.outage {
                fleet.cut_off(node);
            }
            self.act(fleet, truth, &run, &job);
        }
        let _ = run.finish();
        if self.fate == Fate::WrapperKilled {
            wait_until("the guard has done its work", SOON, || run.processes().is_empty());
        }
        fleet.expire_lock();
        if let Some(Outage::Throughout(node) | Outage::AfterStart(node)) = self.outage {
            fleet.connect(node);
        }
        truth.end(self, &fleet.log(self.hour));
    }

    fn start(&self, fleet: &Fleet) -> Running {
        let hour = self.hour.to_string();
        let mut args = vec!["--key", KEY, "--note", &hour];
        if self.has_tick {
            args.extend(["--once-per", "1h"]);
        }
        match self.fate {
            // With a short lease the run soon listens for changes of its lock.
            Fate::Stopped | Fate::LosesLock => args.extend(["--ttl", "4s"]),
            Fate::TimedOut => args.extend(["--time-limit", "1s"]),
            _ => {}
        }
        let when = if self.lasts { "later" } else { "now" };
        args.extend(["--", "sh", "-c", JOB, "job", &hour, when, self.ends_with]);
        fleet.run(&args).spawn()
    }

    /// Gives the run time to record its start. If it does not, that is for the comparison to find.
    fn await_start(&self, fleet: &Fleet) {
        let (note, began) = (format!(r#""note":"{}""#, self.hour), Instant::now());
        let needed =
            fleet.nodes.len() - usize::from(matches!(self.outage, Some(Outage::Throughout(_))));
        wait_until("the start is recorded", SOON, || {
            let runs = fleet.nodes.iter().filter_map(|node| node.redis.get("job:runs"));
            runs.filter(|runs| runs.contains(&note)).count() >= needed
                || began.elapsed() > Duration::from_secs(5)
        });
    }

    fn act(&self, fleet: &Fleet, truth: &Truth, run: &Running, job: &Process) {
        match self.fate {
            Fate::Succeeds | Fate::Fails | Fate::Crashes => job.signal(SIGUSR1),
            Fate::Hangs => {
                truth.compare_while_running(fleet, false);
                fleet.pass(80);
                truth.compare_while_running(fleet, true);
                fleet.pass(-80);
                job.signal(SIGUSR1);
            }
            Fate::Stopped => fleet.run(&["stop", KEY]).finish().any_output().expect_status(0),
            Fate::Signalled => run.signal(SIGTERM),
            Fate::LosesLock => fleet.expire_lock(),
            Fate::WrapperKilled => run.signal(SIGKILL),
            Fate::HostDies => {
                run.lose_host();
                truth.compare_while_running(fleet, false);
            }
            Fate::Missed | Fate::TimedOut => unreachable!("nothing is done to it"),
        }
    }
}
