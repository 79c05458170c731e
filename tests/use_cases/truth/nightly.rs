//! Random weeks of a job with `--schedule '0 3 * * *'`: missing commands, runs by hand, and long
//! gaps.

use nix::sys::signal::Signal::{SIGTERM, SIGUSR1};

use crate::support::rng::Rng;
use crate::use_cases::fleet::{DAY, Fleet, HOUR};

const LINE: [&str; 4] = ["--schedule", "0 3 * * *", "--splay", "1ms"];

/// The `--splay` of the hosts that lack the command, in minutes.
const SPLAY: i64 = 30;

#[derive(Clone, Copy, Debug)]
enum Night {
    NoStart,
    Succeeds,
    Fails,
    Interrupted,
    MissingOnAllHosts,
    MissingOnOneHost,
    /// A run by hand holds the lock from the evening before until 05:00.
    HeldByHand,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Past {
    OwnSuccess,
    OtherSuccess,
    Failure,
    NotStarted,
}

/// What has happened. Times are minutes since the first tick.
struct Weeks<'a> {
    fleet: &'a Fleet,
    story: String,
    now: i64,
    completed_tick: Option<i64>,
    /// When each run began.
    runs: Vec<(i64, Past)>,
    held_since: Option<i64>,
    /// When the records expire.
    known_until: i64,
}

pub(super) fn history(fleet: &Fleet, random: &mut Rng, story: String) -> Vec<String> {
    use Night::{
        Fails, HeldByHand, Interrupted, MissingOnAllHosts, MissingOnOneHost, NoStart, Succeeds,
    };
    let mut weeks = Weeks {
        fleet,
        story,
        now: 0,
        completed_tick: None,
        runs: Vec::new(),
        held_since: None,
        known_until: 0,
    };
    let (mut tick, mut events) = (0, Vec::new());
    for _ in 0..6 {
        tick += DAY * random.one_of(&[1, 1, 1, 1, 3, 60]);
        let night = random.one_of(&[
            NoStart,
            Succeeds,
            Succeeds,
            Fails,
            Interrupted,
            MissingOnAllHosts,
            MissingOnOneHost,
            HeldByHand,
        ]);
        weeks.story = format!("{}\nday {}: {night:?}", weeks.story, tick / DAY);
        weeks.night(tick, night);
        events.push(format!("night: {night:?}"));
        weeks.look_at(tick + 6 * HOUR);
        for _ in 0..random.number(0..3) {
            let run = random.one_of(&[Past::OwnSuccess, Past::OtherSuccess, Past::Failure]);
            weeks.story = format!("{}, by hand {run:?}", weeks.story);
            weeks.run(&[], run);
            weeks.look_at(weeks.now + 10);
            events.push(format!("by hand: {run:?}"));
        }
    }
    events
}

impl Weeks<'_> {
    fn night(&mut self, tick: i64, night: Night) {
        if matches!(night, Night::HeldByHand) {
            self.look_at(tick - 10 * HOUR);
            self.hold(&[], tick + 2 * HOUR, Past::OwnSuccess);
            return;
        }
        self.look_at(tick);
        if matches!(night, Night::MissingOnAllHosts | Night::MissingOnOneHost) {
            let line = [LINE[0], LINE[1], "--splay", &format!("{SPLAY}m")];
            self.fleet.job(&line, "backup", "").finish().any_output().expect_status(127);
            self.remember(&line, tick, Past::NotStarted);
        }
        match night {
            Night::Succeeds => self.run(&LINE, Past::OwnSuccess),
            Night::Fails => self.run(&LINE, Past::Failure),
            Night::Interrupted => self.hold(&LINE, tick + 10, Past::Failure),
            Night::MissingOnOneHost => self.hold(&LINE, tick + 2 * HOUR, Past::OwnSuccess),
            Night::NoStart | Night::MissingOnAllHosts | Night::HeldByHand => {}
        }
        if matches!(night, Night::Succeeds | Night::Fails | Night::MissingOnOneHost) {
            self.completed_tick = Some(tick);
        }
        self.look_at(self.now + 10);
    }

    fn run(&mut self, options: &[&str], run: Past) {
        let program = if run == Past::OtherSuccess { "./cleanup" } else { "./backup" };
        let code = i32::from(run == Past::Failure);
        self.fleet
            .job(options, program, &format!("echo ran; exit {code}"))
            .finish()
            .stdout("ran\n")
            .expect_status(code);
        self.remember(options, self.now, run);
    }

    fn hold(&mut self, options: &[&str], until: i64, end: Past) {
        let (holding, began) = (self.fleet.hold(options, "./backup"), self.now);
        self.held_since = Some(began);
        self.look_at(until);
        self.fleet.end(holding, |it| {
            if end == Past::Failure { it.run.signal(SIGTERM) } else { it.job.signal(SIGUSR1) }
        });
        self.held_since = None;
        self.remember(options, began, end);
    }

    fn remember(&mut self, options: &[&str], began: i64, run: Past) {
        let days = if options.contains(&"--schedule") { 400 } else { 35 };
        self.known_until = self.known_until.max(self.now + days * DAY);
        self.runs.push((began, run));
    }

    fn look_at(&mut self, time: i64) {
        self.fleet.pass(time - self.now);
        self.now = time;
        if time > self.known_until {
            self.runs.clear();
        }
        let is_excused = |(began, run): &&(i64, Past)| {
            *run == Past::NotStarted && (self.held_since.is_some() || time < began + SPLAY)
        };
        let last = self.runs.iter().rfind(|run| !is_excused(run));
        let failed = last.is_some_and(|(_, run)| matches!(run, Past::Failure | Past::NotStarted));
        self.fleet.must_say(
            failed,
            self.is_overdue(),
            &format!("at minute {time} of {}", self.story),
        );
    }

    /// Counts the ticks that are 90 minutes old and that nothing has made up for. One of them is
    /// forgiven if any run has ended that began at or after it.
    fn is_overdue(&self) -> bool {
        let Some(completed) = self.completed_tick else { return false };
        let has_run_since = |tick: i64, counts: fn(Past) -> bool| {
            self.runs.iter().any(|(began, run)| *began >= tick && counts(*run))
        };
        let ticks =
            (1..).map(|days| completed + days * DAY).take_while(|tick| tick + 90 < self.now);
        let open = ticks.filter(|tick| !has_run_since(*tick, |run| run == Past::OwnSuccess));
        open.enumerate().any(|(number, tick)| {
            let is_forgiven = number == 0 && has_run_since(tick, |run| run != Past::NotStarted);
            !is_forgiven && self.held_since < Some(tick)
        })
    }
}
