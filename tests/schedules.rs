//! Which tick a run of `--once-per` belongs to. Fleets in a simulated time, with clocks that differ, hosts that boot late,
//! runs that are started by hand, summer time, and lines whose gaps differ (`REDLOCK_TRIALS` is their number); and real
//! runs, whose marks are moved in time.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use redlock_run::clock::BootTime;
use redlock_run::lease::{Holder, Key, OuterRuns, Period, Schedule, Tick, TickRecord};
use redlock_run::node::{Access, Acquire, Address, Grant, Never, Nodes, Release, Timeouts};

use crate::support::jobs::{KEY, sh};
use crate::support::rng::Rng;
use crate::support::{Server, trials};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// A line of a crontab. All times are in milliseconds.
struct Line {
    shown: &'static str,
    /// What `--once-per` says.
    period: u64,
    /// For how many days it is looked at.
    days: u64,
    /// When it runs on the day with this number, after midnight.
    times: fn(u64) -> Vec<u64>,
}

/// All gaps are whole periods.
const STEADY: [Line; 5] = [
    Line { shown: "*/5 * * * *", period: 5 * MINUTE, days: 1, times: |_| every(5 * MINUTE, 0) },
    Line { shown: "17 * * * *", period: HOUR, days: 6, times: |_| every(HOUR, 17 * MINUTE) },
    Line { shown: "0 9,17 * * *", period: 8 * HOUR, days: 60, times: |_| vec![9 * HOUR, 17 * HOUR] },
    Line { shown: "0 3 * * *", period: DAY, days: 90, times: |_| vec![3 * HOUR] },
    Line { shown: "0 3 * * 1-5", period: DAY, days: 90, times: |day| three_o_clock(day % 7 < 5) },
];

/// Their gaps are not.
const UNSTEADY: [Line; 4] = [
    Line { shown: "0 9,18 * * *", period: 9 * HOUR, days: 60, times: |_| vec![9 * HOUR, 18 * HOUR] },
    Line {
        shown: "0 8,12,18 * * *",
        period: 4 * HOUR,
        days: 60,
        times: |_| [8, 12, 18].map(|h| h * HOUR).into(),
    },
    Line { shown: "*/25 * * * *", period: 10 * MINUTE, days: 6, times: |_| in_each_hour(&[0, 25, 50]) },
    Line {
        shown: "0 3 1,15 * *",
        period: 14 * DAY,
        days: 730,
        times: |day| three_o_clock([0, 14].contains(&(day % 31))),
    },
];

fn every(length: u64, first: u64) -> Vec<u64> {
    (first..DAY).step_by(usize::try_from(length).expect("a day at most")).collect()
}

fn in_each_hour(minutes: &[u64]) -> Vec<u64> {
    every(HOUR, 0)
        .into_iter()
        .flat_map(|hour| minutes.iter().map(move |minute| hour + minute * MINUTE))
        .collect()
}

fn three_o_clock(runs: bool) -> Vec<u64> {
    if runs { vec![3 * HOUR] } else { Vec::new() }
}

impl Line {
    /// All its ticks. Between two days it is summer, when all happens an hour earlier.
    fn ticks(&self, summer: std::ops::Range<u64>) -> Vec<u64> {
        let is_summer = |at: u64| self.period > HOUR && summer.contains(&(at / DAY));
        let days = (100..100 + self.days)
            .flat_map(|day| (self.times)(day).into_iter().map(move |at| day * DAY + at));
        days.map(|at| if is_summer(at) { at - HOUR } else { at }).collect()
    }

    /// When the runs of a fleet are asked for. In the first ticks all is as it should be, but for one run by hand.
    fn fleet(&self, ticks: &[u64], random: &mut Rng) -> Vec<u64> {
        let apart = millis(self.period().apart());
        // Some fleets have clocks that are far off.
        let off = if random.chance(80) { 2000 } else { (apart / 3).min(5 * MINUTE) };
        let hosts: Vec<u64> = (0..random.number(2..6)).map(|_| random.number(0..off)).collect();
        let mut runs = vec![ticks[0] - random.number(2 * apart..self.period)];
        for (number, (tick, next)) in ticks.iter().zip(&ticks[1..]).enumerate() {
            // A run that is later belongs to the next tick, or to one that there may have been in a long gap.
            let latest = (tick + self.period).min(*next) - apart * 3 / 2;
            let settled = number > 4;
            let all_were_off = settled && random.chance(2);
            for host in &hosts {
                let is_late = all_were_off || settled && random.chance(3);
                runs.push(if is_late { random.number(*tick..latest) } else { tick + host });
            }
            if settled && random.chance(2) {
                runs.push(random.number(*tick..latest));
            }
        }
        runs
    }

    /// Plays a fleet with random troubles.
    fn play(&self, random: &mut Rng, rule: impl Rule) -> Count {
        let ticks = self.ticks(random.number(110..120)..random.number(130..160));
        self.count(&ticks, self.fleet(&ticks, random), rule)
    }

    /// Lets `rule` decide about each request, and counts the ticks that got no run or several.
    fn count(&self, ticks: &[u64], mut requests: Vec<u64>, mut rule: impl Rule) -> Count {
        let mut last = None;
        let mut runs = vec![0; ticks.len() + 1];
        requests.sort_unstable();
        for asked in requests {
            if let Some(left) = rule(self.period(), last.as_ref(), asked) {
                last = Some(left);
                runs[ticks.partition_point(|tick| *tick <= asked)] += 1;
            }
        }
        let count = |wrong: fn(u32) -> bool| runs[1..ticks.len()].iter().filter(|runs| wrong(**runs)).count();
        Count { ticks: ticks.len() - 1, missed: count(|runs| runs == 0), twice: count(|runs| runs > 1) }
    }

    fn period(&self) -> Period {
        Period::new(Duration::from_millis(self.period))
    }

    /// Plays many fleets.
    fn judge(&self, rule: impl Rule + Copy) -> Count {
        let mut sum = Count::default();
        for fleet in 0..trials(30) {
            let count = self.play(&mut Rng::new(11, fleet.into()), rule);
            sum = Count {
                ticks: sum.ticks + count.ticks,
                missed: sum.missed + count.missed,
                twice: sum.twice + count.twice,
            };
        }
        println!("{}: {sum:?}", self.shown);
        sum
    }
}

#[derive(Debug, Default)]
struct Count {
    ticks: usize,
    missed: usize,
    twice: usize,
}

fn millis(length: Duration) -> u64 {
    u64::try_from(length.as_millis()).expect("a short time")
}

/// Gets the last tick's record and the time of a request. Returns the new record; `None`: the tick is done.
trait Rule: FnMut(Period, Option<&TickRecord>, u64) -> Option<TickRecord> {}
impl<F: FnMut(Period, Option<&TickRecord>, u64) -> Option<TickRecord>> Rule for F {}

fn record((tick, schedule): (Tick, Schedule)) -> TickRecord {
    static HOLDER: LazyLock<Holder> = LazyLock::new(|| Holder::new("u", "h", 1, "p", None));
    TickRecord { tick, command: 1, holder: HOLDER.clone(), schedule }
}

/// What `acquire.lua` decides.
fn today(period: Period, last: Option<&TickRecord>, asked: u64) -> Option<TickRecord> {
    let next = |last: Tick| last.phase.expect("new").min(last.requested_at + millis(period.length()));
    last.is_none_or(|last| asked >= next(last.tick)).then(|| record(Schedule::after(last, period, asked)))
}

/// What the first releases decide: a run takes three quarters of a period.
fn once(period: Period, last: Option<&TickRecord>, asked: u64) -> Option<TickRecord> {
    let is_done = last.is_some_and(|last| asked < last.tick.requested_at + millis(period.length()) * 3 / 4);
    (!is_done).then(|| record((Tick { requested_at: asked, ..Tick::default() }, Schedule::default())))
}

/// One trouble at a time, at any time up to shortly before the next tick, and within a day.
#[test]
fn no_tick_is_missed_or_run_twice_for_a_late_host_a_run_by_hand_a_late_fleet_or_summer_time() {
    for line in STEADY.iter().chain(&UNSTEADY) {
        let check = |trouble: &str, ticks: &[u64], requests: Vec<u64>| {
            let count = line.count(ticks, requests, today);
            assert!(count.missed + count.twice == 0, "{}, {trouble}: {count:?}", line.shown);
        };
        let two_hosts =
            |ticks: &[u64]| ticks.iter().flat_map(|tick| [*tick, tick + 2000]).collect::<Vec<_>>();
        let ticks = &line.ticks(0..0)[..30];
        for trial in 0..trials(100) {
            let mut random = Rng::new(13, trial.into());
            let tick = random.one_of(&ticks[12..24]);
            let latest = line.period.min(DAY) - millis(line.period().apart()) * 3 / 2;
            let late = [(); 2].map(|()| tick + random.number(0..latest));
            let mut requests = [two_hosts(ticks), late.into()].concat();
            check("a late host and a run by hand", ticks, requests.clone());
            requests.retain(|asked| ![tick, tick + 2000].contains(asked));
            check(&format!("the whole fleet late by {:?} ms", late.map(|late| late - tick)), ticks, requests);
            if line.period > HOUR && trial % 10 == 0 {
                let ticks = line.ticks(random.number(101..130)..random.number(130..160));
                check("summer time", &ticks, two_hosts(&ticks));
            }
        }
    }
}

/// All troubles at random, also one right after another: two outages at the same time of two days look like a schedule. The first releases are wrong in one of 20 ticks.
#[test]
fn of_each_tick_one_run_is_done_where_the_gaps_are_whole_periods() {
    for line in &STEADY {
        let Count { ticks, missed, twice } = line.judge(today);
        assert!(
            (missed + twice) * 4000 <= ticks,
            "{}: {missed} missed, {twice} twice of {ticks}",
            line.shown
        );
    }
}

#[test]
fn where_the_gaps_differ_less_goes_wrong_than_with_the_first_releases() {
    for line in &UNSTEADY {
        let wrong = |count: Count| count.missed + count.twice;
        assert!(4 * wrong(line.judge(today)) <= 3 * wrong(line.judge(once)), "{}", line.shown);
    }
}

/// The last run's mark is put at the key as if it had been stored at that time.
#[test]
fn the_script_decides_as_the_model_does() {
    let server = Server::start();
    let mut redis = server.redis.connect().expect("a connection");
    let address = Address::parse(&server.url()).expect("the server's own");
    let timeouts = Timeouts { connect: Duration::from_secs(10), command: Duration::from_secs(10) };
    let mut nodes = Nodes::new(vec![Access::plain(address)], timeouts);
    let (key, outer_runs) = (Key::new(KEY.into()).expect("a key"), OuterRuns::default());
    let holder = Holder::new("u", "h", 1, "p", None);
    let mut script = |period: Period, last: Option<Tick>, asked: u64| {
        let now = millis(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970"));
        let moved = |time: u64| time + now - asked;
        let mark = last.map(|last| TickRecord {
            tick: Tick { requested_at: moved(last.requested_at), phase: last.phase.map(moved), ..last },
            command: 1,
            holder: holder.clone(),
            schedule: Schedule::default(),
        });
        let mark = mark.map(|mark| serde_json::to_string(&mark).expect("JSON"));
        match mark {
            Some(mark) => redis::cmd("SET").arg("job:tick").arg(mark).exec(&mut redis),
            None => redis::cmd("DEL").arg("job:tick").exec(&mut redis),
        }
        .expect("an answer");
        let value = holder.new_attempt(SystemTime::now());
        let (token, ttl) = (value.token(), Duration::from_secs(600));
        let once_per = Some((period, Duration::ZERO));
        let acquire = Acquire {
            key: &key,
            token,
            value: Some(value),
            ttl,
            outer_runs: &outer_runs,
            once_per,
            newest: None,
        };
        let mut ask = |request| nodes.ask_one(0, request, BootTime::NEVER, &mut Never).expect("no interrupt");
        let tick = match ask(acquire).expect("an answer") {
            Grant::Done(..) => return None,
            Grant::Taken { tick, .. } => tick.expect("its time").0,
            other => panic!("{other:?}"),
        };
        let release = Release { key: &key, token, undoes: false, records: None };
        assert!(
            nodes.ask_one(0, release, BootTime::NEVER, &mut Never).expect("no interrupt").expect("an answer")
        );
        // Some milliseconds have passed.
        Some(Tick {
            requested_at: asked,
            phase: tick.phase.map(|phase| phase + asked - tick.requested_at),
            ..tick
        })
    };
    for line in STEADY.iter().chain(&UNSTEADY) {
        let mut asks = 0;
        line.play(&mut Rng::new(12, 0), |period, last: Option<&TickRecord>, asked| {
            let left = today(period, last, asked);
            asks += 1;
            if asks > 200 {
                return left;
            }
            // The script does not read the pauses, so they are not moved in time.
            let last = last.map(|last| last.tick);
            let without_pauses = last.map(|tick| record((tick, Schedule::default())));
            let expected = today(period, without_pauses.as_ref(), asked).map(|left| left.tick);
            let close = |found: Option<Tick>| match (found, expected) {
                (Some(found), Some(expected)) => {
                    found.phase.expect("new").abs_diff(expected.phase.expect("new")) < 1000
                        && found.steady == expected.steady
                }
                (found, expected) => found == expected,
            };
            // A moment between the two clocks may make the difference, but not each time.
            assert!((0..5).any(|_| close(script(period, last, asked))), "{}: {last:?} {asked}", line.shown);
            left
        });
    }
}

/// Lets the marks believe that this much time has passed, in minutes; below zero: that the server's clock was set back.
pub(crate) fn pass(server: &Server, minutes: i64) {
    let mark = server.redis.get("job:tick").expect("a mark");
    let mut mark: TickRecord = serde_json::from_str(&mark).expect("JSON");
    let earlier = |time: u64| time.checked_add_signed(-60_000 * minutes).expect("a time");
    mark.tick = Tick {
        requested_at: earlier(mark.tick.requested_at),
        phase: mark.tick.phase.map(earlier),
        ..mark.tick
    };
    server.redis.tell(&["SET", "job:tick", &serde_json::to_string(&mark).expect("JSON")]);
}

/// Whether a run of now is carried out.
#[track_caller]
fn runs(server: &Server, period: &str) -> bool {
    let outcome = sh(server, &["--once-per", period, "-q"], "echo ran").finish();
    let ran = outcome.stdout_text() == "ran\n";
    outcome.any_output().expect_status(0);
    ran
}

#[test]
fn a_run_that_is_made_up_in_the_evening_leaves_the_night_its_own() {
    let server = Server::start();
    assert!(runs(&server, "1d"), "at three o'clock");
    pass(&server, 24 * 60);
    assert!(runs(&server, "1d"), "at three o'clock");
    // In the next night all hosts are off.
    pass(&server, 43 * 60);
    assert!(runs(&server, "1d"), "made up at ten in the evening");
    pass(&server, 2 * 60);
    assert!(!runs(&server, "1d"), "the other host boots at midnight");
    pass(&server, 3 * 60);
    assert!(runs(&server, "1d"), "at three o'clock");
    pass(&server, 19 * 60);
    assert!(!runs(&server, "1d"), "started by hand at ten in the evening");
    pass(&server, 5 * 60);
    assert!(runs(&server, "1d"), "at three o'clock");
}

/// Somebody tries the new line with `systemctl start`.
#[test]
fn the_first_run_of_all_does_not_cost_the_first_night() {
    let server = Server::start();
    assert!(runs(&server, "1d"), "at two in the afternoon");
    pass(&server, 13 * 60);
    assert!(runs(&server, "1d"), "at three o'clock");
}

/// A replica takes over whose clock is behind.
#[test]
fn a_tick_stays_done_when_the_servers_clock_is_set_back_a_little() {
    let server = Server::start();
    assert!(runs(&server, "1h"));
    pass(&server, -1);
    assert!(!runs(&server, "1h"));
    // The next tick is not left out.
    pass(&server, 60);
    assert!(runs(&server, "1h"));
}

/// Else no host would run for two days.
#[test]
fn a_mark_from_far_ahead_counts_for_nothing_and_is_replaced() {
    let server = Server::start();
    assert!(runs(&server, "1h"));
    pass(&server, -48 * 60);
    assert!(runs(&server, "1h"));
    assert!(!runs(&server, "1h"));
}

#[test]
fn marks_of_the_first_releases_count_and_they_can_read_ours() {
    let server = Server::start();
    assert!(runs(&server, "1h"));
    let ours = server.redis.get("job:tick").expect("a mark");
    // They read the first member and `command`.
    let members: Vec<&str> =
        ours.split(',').map(|member| member.split(':').next().expect("a name")).collect();
    assert_eq!(members[..5], ["{\"tick\"", "\"phase\"", "\"steady\"", "\"command\"", "\"holder\""], "{ours}");
    let (from, to) = (ours.find(",\"phase\"").expect("new"), ours.find(",\"command\"").expect("old"));
    let theirs = [&ours[..from], &ours[to..]].concat();
    for (minutes, is_done) in [(0, true), (44, true), (46, false)] {
        let tick = ours[8..from].parse::<i64>().expect("a number");
        let earlier = theirs.replace(&tick.to_string(), &(tick - 60_000 * minutes).to_string());
        server.redis.tell(&["SET", "job:tick", &earlier]);
        assert_eq!(runs(&server, "1h"), !is_done, "after {minutes} minutes");
    }
}

/// By its start the run belongs to this tick, but it comes so late that somebody may wonder.
#[test]
fn a_run_long_after_the_tick_says_that_there_is_nothing_to_do() {
    let server = Server::start();
    let again =
        |options: &[&str]| sh(&server, &[&["--once-per", "1h"], options].concat(), "echo ran").finish();
    assert!(runs(&server, "1h"));
    pass(&server, 60);
    assert!(runs(&server, "1h"));
    again(&[]).expect_status(0);
    again(&["-v"]).stderr_contains("nothing to do").expect_status(0);
    pass(&server, 20);
    again(&[]).stderr_contains("counts for this tick; nothing to do").expect_status(0);
}
