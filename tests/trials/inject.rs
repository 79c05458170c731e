//! Injects the steps of a fault, and the deliberate violations of `PLANT`.

use nix::sys::signal::Signal;

use crate::fault::Action;
use crate::fixture::{Fixture, Plant, TrialError};
use crate::moment::Moment;
use crate::progress::{FOREIGN, FOREIGN_TTL, Progress, setup_error};
use crate::support::Run;
use crate::support::jobs::KEY;

impl Progress {
    /// Commits the deliberate violation once, when it is due.
    pub(crate) fn plant(&mut self, fixture: &mut Fixture<'_>) -> Result<(), TrialError> {
        let lock_is_lost = self.taken_by.or(self.broken_by).is_some();
        let due = match fixture.context.plant {
            Plant::StraySignal => self.injected_at.is_some(),
            Plant::TouchedKey => lock_is_lost && self.redis_is_up,
            Plant::Nothing | Plant::NoGuard => false,
        };
        if !due || std::mem::replace(&mut self.planted, true) {
            return Ok(());
        }
        match fixture.context.plant {
            Plant::StraySignal => fixture.bystanders.send_stray_signal(),
            Plant::TouchedKey => {
                let touch = ["PEXPIRE", KEY, FOREIGN_TTL];
                fixture
                    .server
                    .redis
                    .try_query::<i64>(&touch)
                    .map_err(|error| setup_error(&error))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Carries out one step.
    pub(crate) fn execute(
        &mut self,
        fixture: &mut Fixture<'_>,
        action: Action,
    ) -> Result<(), TrialError> {
        if self.next <= 3 || self.next == fixture.plan.steps.len() {
            fixture.log_event(format!("{action:?}"));
        }
        let resumes = matches!(action, Action::Signal(_, Signal::SIGCONT));
        if resumes && fixture.both_are_stopped() {
            self.both_stopped_until = Some(Moment::now());
        }
        match action {
            Action::Signal(who, signal) => fixture.signal(who, signal),
            Action::Network(mode) => {
                fixture.proxy.as_ref().expect("planned with a proxy").set(mode);
            }
            Action::RedisStop => {
                fixture.server.pause();
                self.redis_is_up = false;
            }
            Action::RedisCont => {
                fixture.server.resume();
                self.redis_is_up = true;
            }
            Action::RedisKill => {
                fixture.server.kill();
                self.redis_is_up = false;
            }
            Action::Watch => {}
            Action::StopForce => {
                let (program, url) = (&fixture.context.program, fixture.server.url());
                let stop = Run::of(program, ["stop", "--force", "--wait", "0", KEY])
                    .env("REDLOCK_RUN_URL", url);
                let said = stop.finish().stderr_text();
                self.forced_by = Some(Moment::now());
                fixture.log_event(format!("stop: {said:?}"));
            }
            Action::Steal | Action::Delete => {
                let set = ["SET", KEY, FOREIGN, "PX", FOREIGN_TTL];
                let words = if matches!(action, Action::Steal) { &set[..] } else { &["DEL", KEY] };
                fixture
                    .server
                    .redis
                    .try_query::<redis::Value>(words)
                    .map_err(|error| setup_error(&error))?;
                self.broken_by = Some(Moment::now());
            }
        }
        if resumes {
            self.resumed_by = Some(Moment::now());
        }
        Ok(())
    }
}
