//! Runs one trial: executes the plan's steps on time, and tries to take the lock as another client
//! would, until the result is known.

use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::fault::{Action, Anchor, Target};
use crate::fixture::{Fixture, Plant, TrialError, check_interrupted};
use crate::grants;
use crate::moment::{Moment, WallClock};
use crate::support::client::Connection;
use crate::support::jobs::KEY;

/// The value and the TTL (ms) with which the other client takes the lock.
pub(crate) const FOREIGN: &str = "another client";
pub(crate) const FOREIGN_TTL: &str = "600000";

/// The timeout for events that should happen immediately.
const SOON: Duration = Duration::from_secs(20);

/// How long to keep watching after the end, to catch processes that start late.
const LINGER: Duration = Duration::from_millis(60);

/// The pause between two attempts to take the lock: near the end of the lease, and otherwise.
const FAST_POLL: Duration = Duration::from_micros(300);
const SLOW_POLL: Duration = Duration::from_millis(4);

/// The remaining lease (ms) below which the lock is polled fast, and below which the job is watched
/// closely.
const POLL_FAST_BELOW: i64 = 25;
const WATCH_CLOSELY_BELOW: i64 = 250;

/// What has happened in a trial. The verdict depends on this and on the process tree.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Progress {
    /// When the first step was executed.
    pub(crate) injected_at: Option<Moment>,
    /// Another client had taken the lock by this time.
    pub(crate) taken_by: Option<Moment>,
    /// Wrapper and guard were both stopped when the other client took the lock.
    pub(crate) both_were_stopped: bool,
    /// Wrapper and guard were both still stopped at this time, just before they were resumed.
    pub(crate) both_stopped_until: Option<Moment>,
    /// The lock had been stolen or deleted by this time.
    pub(crate) broken_by: Option<Moment>,
    /// `stop --force` had set its flag by this time.
    pub(crate) forced_by: Option<Moment>,
    /// The stopped processes had been resumed by this time.
    pub(crate) resumed_by: Option<Moment>,
    /// The run still held its lock after the fault, so the trial had to end it.
    pub(crate) survived: bool,
    /// The lock never became free, although the wrapper was killed.
    pub(crate) never_free: bool,
    /// The deliberate violation (`PLANT`) has been committed.
    pub(crate) planted: bool,
    clock: Option<WallClock>,
    pub(crate) redis_is_up: bool,
    /// The index of the next step.
    pub(crate) next: usize,
    killed_at: Option<Moment>,
}

impl Progress {
    /// Runs the trial to the point at which it can be judged.
    pub(crate) fn run(fixture: &mut Fixture<'_>) -> Result<Self, TrialError> {
        let mut progress =
            Self { clock: Some(WallClock::read()), redis_is_up: true, ..Self::default() };
        reach_anchor(fixture)?;
        let start = Moment::now() + fixture.plan.delay;
        let mut redis = fixture.server.redis.connect().map_err(|error| setup_error(&error))?;
        loop {
            check_interrupted()?;
            progress.do_steps(fixture, start)?;
            progress.plant(fixture)?;
            let pause = progress.try_to_take(fixture, &mut redis)?;
            if progress.is_over(fixture) {
                return Ok(progress);
            }
            progress.end_surviving_run(fixture, start);
            let next =
                fixture.plan.steps.get(progress.next).map(|(after, _)| (start + *after).left());
            // Sleep until the next step or the next check of the key.
            thread::sleep(next.map_or(pause, |left| left.min(pause)));
        }
    }

    /// The run survived the fault, and the trial ended it.
    pub(crate) fn wrapper_was_killed(&self) -> bool {
        self.killed_at.is_some()
    }

    /// Whether the wall clock was stepped during the trial, which invalidates its times.
    pub(crate) fn clock_was_set(&self) -> bool {
        let step = self.clock.map(|clock| WallClock::read().step_since(clock));
        step.is_some_and(|step| step.as_duration() > Duration::from_millis(1))
    }

    /// Executes the steps that are due.
    fn do_steps(&mut self, fixture: &mut Fixture<'_>, start: Moment) -> Result<(), TrialError> {
        while let Some((after, action)) = fixture.plan.steps.get(self.next).copied() {
            if !(start + after).left().is_zero() {
                break;
            }
            self.next += 1;
            self.execute(fixture, action)?;
            self.injected_at.get_or_insert_with(Moment::now);
        }
        Ok(())
    }

    /// Takes the lock if it is free. Returns how long to wait before the next attempt.
    fn try_to_take(
        &mut self,
        fixture: &mut Fixture<'_>,
        redis: &mut Connection,
    ) -> Result<Duration, TrialError> {
        let injected = self.injected_at.is_some();
        if !injected || self.taken_by.is_some() || self.broken_by.is_some() {
            return Ok(SLOW_POLL);
        }
        if !self.redis_is_up {
            let left = self.lease_end(fixture).map(Moment::left);
            fixture.watch.closely(
                left.is_some_and(|left| {
                    left.as_millis() < WATCH_CLOSELY_BELOW.unsigned_abs().into()
                }),
            );
            return Ok(SLOW_POLL);
        }
        let left: i64 = query(redis::cmd("PTTL").arg(KEY), redis)?;
        fixture.watch.closely(left < WATCH_CLOSELY_BELOW);
        if left > POLL_FAST_BELOW {
            return Ok(SLOW_POLL);
        }
        let mut set = redis::cmd("SET");
        set.arg(KEY).arg(FOREIGN).arg("NX").arg("PX").arg(FOREIGN_TTL);
        let taken: Option<String> = query(&set, redis)?;
        if taken.is_some() {
            self.taken_by = Some(Moment::now());
            self.both_were_stopped = fixture.both_are_stopped();
            fixture.log_event("another client has taken the lock");
        }
        Ok(FAST_POLL)
    }

    /// Ends a run that has survived its fault: kills its wrapper or, if there is no guard, Redis.
    fn end_surviving_run(&mut self, fixture: &mut Fixture<'_>, start: Moment) {
        let steps = &fixture.plan.steps;
        let last = steps.last().map_or(start, |(after, _)| start + *after);
        let settled = last + fixture.plan.ttl.mul_f64(1.3) + fixture.plan.cutoff_takes();
        let still_held = self.redis_is_up && self.taken_by.is_none() && self.broken_by.is_none();
        if !still_held || self.next < steps.len() || !settled.left().is_zero() {
            return;
        }
        match self.killed_at {
            None => {
                self.survived = true;
                self.killed_at = Some(Moment::now());
                if fixture.context.plant == Plant::NoGuard {
                    fixture.log_event("survived so far; Redis is killed");
                    fixture.server.kill();
                    self.redis_is_up = false;
                } else {
                    fixture.log_event("survived so far; the wrapper is killed");
                    fixture.signal(Target::Wrapper, Signal::SIGKILL);
                }
            }
            Some(at) => self.never_free = (at + fixture.plan.ttl * 2 + SOON).left().is_zero(),
        }
    }

    /// Everything that matters to the verdict has happened.
    fn is_over(&self, fixture: &Fixture<'_>) -> bool {
        if self.next < fixture.plan.steps.len() {
            return false;
        }
        if self.never_free {
            return true;
        }
        if let Some(by) = self.broken_by {
            let dead = fixture.tree.living().is_empty();
            return dead && (by + LINGER).left().is_zero() || (by + SOON).left().is_zero();
        }
        let end = if self.redis_is_up {
            self.taken_by
        } else {
            // Redis was killed, so the lock cannot be taken. Use the end of the last granted lease
            // instead.
            self.lease_end(fixture).or(self.injected_at)
        };
        let Some(end) = end.max(self.resumed_by.filter(|_| end.is_some())) else { return false };
        let dead = fixture.tree.living().is_empty();
        (end + LINGER).left().is_zero() && (dead || (end + LINGER * 10).left().is_zero())
    }

    /// The end of the last lease that Redis granted to the run.
    pub(crate) fn lease_end(&self, fixture: &Fixture<'_>) -> Option<Moment> {
        let unix_ms = grants::last_lease(&fixture.changes(), FOREIGN.as_bytes())?;
        self.clock.map(|clock| clock.moment(unix_ms))
    }
}

/// Waits for the event from which the fault's delay is counted.
fn reach_anchor(fixture: &mut Fixture<'_>) -> Result<(), TrialError> {
    match fixture.plan.anchor {
        Anchor::Launch => {}
        Anchor::Key => {
            fixture
                .wait_until("the lock is taken", SOON, |fixture| !fixture.changes().is_empty())?;
        }
        Anchor::Job => {
            let wanted = fixture.plan.job.processes;
            fixture.wait_until("the job has started", SOON, |fixture| {
                fixture.tree.living().len() >= wanted || fixture.wrapper_status().is_some()
            })?;
            if fixture.tree.processes().len() < wanted {
                return Err(TrialError::Setup(format!(
                    "the run exited without a job: {}",
                    fixture.stderr()
                )));
            }
            fixture.log_event(format!("the job has started: {:?}", pids(fixture)));
        }
    }
    let needs_guard =
        |action: &Action| matches!(action, Action::Signal(who, _) if *who != Target::Wrapper);
    if fixture.plan.steps.iter().any(|(_, action)| needs_guard(action)) {
        fixture
            .wait_until("the guard has started", SOON, |fixture| fixture.tree.guard().is_some())?;
    }
    Ok(())
}

fn pids(fixture: &Fixture<'_>) -> Vec<i32> {
    fixture.tree.living().iter().map(|process| process.pid).collect()
}

fn query<T: redis::FromRedisValue>(
    command: &redis::Cmd,
    redis: &mut Connection,
) -> Result<T, TrialError> {
    command.query(redis).map_err(|error| setup_error(&error))
}

/// Reports a Redis error as a failure of the test setup, not of the program under test.
pub(crate) fn setup_error(error: &redis::RedisError) -> TrialError {
    TrialError::Setup(format!("the trial's own Redis: {error}"))
}
