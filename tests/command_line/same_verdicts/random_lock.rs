//! A lock with a random past. The real `history.lua` stores its records, so that they are replaced
//! and trimmed as those of real runs are.

use std::time::SystemTime;

use redlock_run::calendar::format_utc_with_millis;
use redlock_run::duration::millis_since_1970;
use redlock_run::schedule::TickRecord;
use redlock_run::stored::{
    Holder, RecordedEnd, RunRecord, RunStart, TerminationCause, time_from_millis,
};
use serde::Serialize;

use crate::support::rng::Rng;
use crate::support::{Run, Server};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;

/// Carries out the writes for the lock `KEYS[1]`. Each has two arguments: its kind and its text.
const STORE: &str = concat!(
    "local server = (function() ",
    include_str!("../../../src/protocol/lua/lib/server.lua"),
    " end)() local function require() return server end local history = (function() ",
    include_str!("../../../src/protocol/lua/lib/history.lua"),
    " end)()
    local keys = {last = KEYS[1] .. ':last', runs = KEYS[1] .. ':runs'}
    redis.call('SET', KEYS[1] .. ':fence', server.digits(server.micros()), 'EX', 3600)
    for index = 1, #ARGV, 2 do
      local kind, text = ARGV[index], ARGV[index + 1]
      if kind == 'start' then history.add_start(keys.runs, text, 0)
      elseif kind == 'end' then history.add_end(keys, text, 0)
      elseif kind == 'not started' then
        local an_hour_earlier = text:match('\"ended\":(%d+)') - 3600000
        history.add_not_started(keys, text:match(',.*'), an_hour_earlier, 0)
      elseif kind == 'tick' then redis.call('SET', KEYS[1] .. ':tick', text, 'EX', 3600)
      elseif kind == 'lock' then redis.call('SET', KEYS[1], text, 'EX', 3600) end
    end"
);

/// The tick records of two real hourly jobs, one with `--schedule` and one with `--once-per`.
pub(super) struct TickModels([TickRecord; 2]);

impl TickModels {
    pub(super) fn new(server: &Server) -> Self {
        Self([["--schedule", "@hourly"], ["--once-per", "1h"]].map(|[option, value]| {
            server.redis.send(&["FLUSHALL"]);
            let run = Run::on(server, ["-qk", "model", option, value, "true"]);
            run.env("TZ", "UTC").finish().expect_status(0);
            serde_json::from_str(&server.redis.get("model:tick").expect("a tick")).expect("JSON")
        }))
    }
}

/// How likely each trait of a run is, in percent. The chances change now and then, as when a job
/// breaks, or becomes a daemon.
struct Chances {
    failure: u64,
    no_end: u64,
    not_started: u64,
    standby: u64,
    tick: u64,
    other_program: u64,
}

impl Chances {
    fn draw(rng: &mut Rng) -> Self {
        Self {
            failure: rng.one_of(&[0, 0, 20, 100]),
            no_end: rng.one_of(&[0, 0, 10, 60]),
            not_started: rng.one_of(&[0, 0, 0, 20, 90]),
            standby: rng.one_of(&[0, 0, 0, 0, 0, 0, 0, 50, 100]),
            tick: rng.one_of(&[0, 50, 100]),
            other_program: rng.one_of(&[0, 0, 30, 100]),
        }
    }
}

pub(super) struct RandomLock<'a> {
    rng: Rng,
    tick_model: &'a TickRecord,
    /// For each server, the arguments of [`STORE`].
    writes: Vec<Vec<String>>,
    /// The server that misses the writes at present.
    absent: Option<usize>,
}

impl<'a> RandomLock<'a> {
    pub(super) fn draw(mut rng: Rng, servers: usize, models: &'a TickModels) -> Self {
        let tick_model = &models.0[rng.one_of(&[0, 0, 1])];
        let mut chances = Chances::draw(&mut rng);
        let runs = draw_times(&mut rng);
        let mut lock = Self { rng, tick_model, writes: vec![Vec::new(); servers], absent: None };
        // The record of a run that has lost its lock, and ends only after the next run.
        let mut late: Option<RunRecord> = None;
        for (pid, &(began, ended)) in (1..).zip(&runs) {
            if lock.rng.chance(10) {
                chances = Chances::draw(&mut lock.rng);
            }
            let holder = lock.draw_holder(&chances, pid, began);
            let has_tick = !holder.standby && lock.rng.chance(chances.tick);
            let start = RunStart::new(began * 1000, holder, has_tick.then_some(began + HOUR));
            let earlier = late.take();
            if pid as usize == runs.len() && lock.rng.chance(35) {
                lock.hold(&start, began);
            } else if has_tick && lock.rng.chance(chances.not_started) {
                let record = RunRecord::new(0, began, RecordedEnd::Status(127), start.holder);
                // A real splay is over before the next tick, because it is at most a quarter of the
                // period. So the splays of several failed starts never overlap.
                let splay = lock.rng.one_of(&[None, Some(10 * MINUTE), Some(55 * MINUTE)]);
                lock.write("not started", &RunRecord { not_started: true, splay, ..record });
            } else {
                lock.write("start", &start);
                let record = lock.draw_end(&chances, start, ended);
                if lock.rng.chance(3) {
                    late = Some(RunRecord { end: RecordedEnd::Lost(true), ..record });
                } else if !lock.rng.chance(chances.no_end) {
                    lock.write("end", &record);
                    if has_tick && record.cause != Some(TerminationCause::Signal) {
                        lock.complete_tick(&record, began);
                    }
                }
            }
            if let Some(record) = earlier {
                lock.write("end", &RunRecord { ended, ..record });
            }
        }
        lock
    }

    pub(super) fn store(&self, name: &str, servers: &[Server]) {
        for (server, writes) in servers.iter().zip(&self.writes) {
            let words = ["EVAL", STORE, "1", name].into_iter();
            server.redis.send(&words.chain(writes.iter().map(String::as_str)).collect::<Vec<_>>());
        }
    }

    fn draw_holder(&mut self, chances: &Chances, pid: u32, began: u64) -> Holder {
        let job = if self.rng.chance(chances.other_program) { "cleanup" } else { "backup" };
        let launcher = self.rng.chance(10).then_some("nice");
        let note = self.rng.chance(5).then_some(r#""standby":true,"status":0,"since":"2020""#);
        Holder {
            launches: launcher.map(|_| job.to_owned()),
            since: format_utc_with_millis(time_from_millis(began)),
            standby: self.rng.chance(chances.standby),
            ..Holder::new("root", "web1", pid, launcher.unwrap_or(job), note)
        }
    }

    fn draw_end(&mut self, chances: &Chances, start: RunStart, ended: u64) -> RunRecord {
        let (end, cause) = match self.rng.chance(chances.failure).then(|| self.rng.number(0..7)) {
            None => (RecordedEnd::Status(0), None),
            Some(0) => (RecordedEnd::Status(0), Some(TerminationCause::Stop)),
            Some(1) => (RecordedEnd::Signal("SIGTERM".into()), Some(TerminationCause::Signal)),
            Some(2) => (RecordedEnd::Status(124), Some(TerminationCause::TimeLimit)),
            Some(3) => (RecordedEnd::Killed(true), None),
            Some(4) => (RecordedEnd::Lost(true), None),
            Some(_) => (RecordedEnd::Status(1), None),
        };
        let for_tick = start.end_by.is_some() && cause.is_some();
        RunRecord { for_tick, cause, ..RunRecord::new(start.fencing, ended, end, start.holder) }
    }

    /// Lets the run hold the lock, perhaps before its start is recorded, or else pauses the lock.
    fn hold(&mut self, start: &RunStart, began: u64) {
        let mut holder = start.holder.clone();
        if self.rng.chance(15) {
            let pause = Holder::new("root", "web1", 1, Holder::ACQUIRE_PROGRAM_NAME, None);
            holder = Holder { pause: true, ..pause };
        } else if self.rng.chance(85) {
            self.write("start", start);
        }
        let value = holder.lock_value_for_new_attempt(time_from_millis(began));
        self.write_text("lock", &String::from_utf8_lossy(value.text()));
    }

    fn complete_tick(&mut self, run: &RunRecord, began: u64) {
        let mut record = self.tick_model.clone();
        record.tick.phase = record.tick.phase.map(|phase| phase + began - record.tick.requested_at);
        record.tick.requested_at = began;
        (record.holder, record.failed) = (run.holder.clone(), !run.is_success());
        if let Some(coming) = &mut record.schedule.coming {
            coming.next = (began / HOUR + 1) * HOUR;
            coming.then = coming.next + HOUR;
        }
        self.write("tick", &record);
    }

    fn write(&mut self, kind: &str, record: &impl Serialize) {
        self.write_text(kind, &serde_json::to_string(record).expect("JSON"));
    }

    fn write_text(&mut self, kind: &str, text: &str) {
        if self.writes.len() > 1 && self.rng.chance(10) {
            self.absent = self.rng.one_of(&[None, None, Some(0), Some(1), Some(2)]);
        }
        for (server, writes) in self.writes.iter_mut().enumerate() {
            if Some(server) != self.absent {
                writes.extend([kind, text].map(str::to_owned));
            }
        }
    }
}

/// When each run began and ended, the oldest first. The lengths lie on both sides of the minute and
/// the ten minutes by which a daemon is judged. Seventy runs overflow a history.
fn draw_times(rng: &mut Rng) -> Vec<(u64, u64)> {
    let mut time = millis_since_1970(SystemTime::now()) - 1000;
    let mut runs = Vec::new();
    for _ in 0..rng.one_of(&[1, 2, 3, 5, 8, 20, 70]) {
        let ended = time - rng.one_of(&[500, 500, 5 * MINUTE, 50 * MINUTE, 3 * HOUR]);
        time = ended - rng.one_of(&[200, 200, 200, 200, MINUTE - 1, MINUTE, 11 * MINUTE]);
        runs.insert(0, (time, ended));
    }
    runs
}
