//! The plan of one trial, derived entirely from the seed before the trial begins.

use std::fmt;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::fault::{Action, Anchor, Fault, Target};
use crate::support::Mode;
use crate::support::rng::Rng;

/// The job of a trial. `shape` names its process tree (see `roles.rs`); `processes` counts its
/// long-lived processes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Job {
    pub(crate) shape: &'static str,
    pub(crate) processes: usize,
    pub(crate) on_term: OnTerm,
    pub(crate) empty_env: bool,
}

/// Which processes of a job survive TERM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnTerm {
    AllEnd,
    AllStay,
    /// Only the leader ends, so that its end must not be taken for the job's.
    OthersStay,
}

/// A trial.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// Starts at 1.
    pub(crate) number: u64,
    pub(crate) fault: Fault,
    pub(crate) job: Job,
    pub(crate) ttl: Duration,
    pub(crate) kill_after: Option<Duration>,
    pub(crate) time_limit: Option<Duration>,
    /// The run has `--shared`. The other client is a writer.
    pub(crate) is_reader: bool,
    /// The run has `--signal-main`.
    pub(crate) signals_main: bool,
    /// The wrapper has a child from before its `exec`.
    pub(crate) had_child: bool,
    /// The proxy's initial mode. With `None`, the wrapper connects directly to Redis.
    pub(crate) proxy: Option<Mode>,
    pub(crate) anchor: Anchor,
    /// From the anchor to the first step.
    pub(crate) delay: Duration,
    /// The steps in order, each with its offset from the first.
    pub(crate) steps: Vec<(Duration, Action)>,
}

impl Plan {
    /// Draws trial `number` of `seed`. Faults are dealt from `deck`, which is reshuffled when it is
    /// used up, so that all occur equally often.
    pub(crate) fn draw(seed: u64, number: u64, deck: &[Fault]) -> Self {
        let (round, card) = ((number - 1) / deck.len() as u64, (number - 1) % deck.len() as u64);
        let mut deck = deck.to_vec();
        Rng::new(seed, u64::MAX - round).shuffle(&mut deck);
        let fault = deck[usize::try_from(card).expect("an index")];
        let mut rng = Rng::new(seed, number);
        let job = draw_job(&mut rng, fault);
        let ttl = Duration::from_millis(rng.number(500..2000));
        let kill_after = match rng.number(0..5) {
            0 => Some(Duration::ZERO),
            1 => Some(Duration::from_millis(rng.number(50..600))),
            _ => None,
        };
        let mut plan = Self {
            number,
            fault,
            job,
            ttl,
            kill_after,
            time_limit: None,
            is_reader: rng.chance(30),
            signals_main: rng.chance(30),
            had_child: rng.chance(50),
            proxy: None,
            anchor: Anchor::Job,
            delay: rng.length(Duration::ZERO..ttl.mul_f64(1.2)),
            steps: Vec::new(),
        };
        if fault.may_come_early() && rng.chance(20) {
            plan.anchor = Anchor::Launch;
            plan.delay = rng.length(Duration::ZERO..Duration::from_millis(25));
        }
        plan.draw_steps(&mut rng);
        plan.had_child &= !plan.hides_from_the_wrapper();
        plan
    }

    /// A documented limitation: if the guard is killed, a wrapper with earlier children cannot
    /// distinguish their orphans from a process of the job that has left its group and cleared its
    /// environment.
    fn hides_from_the_wrapper(&self) -> bool {
        self.fault == Fault::GuardKill && self.job.empty_env && has_daemons(self.job.shape)
    }

    fn draw_steps(&mut self, rng: &mut Rng) {
        let ttl = self.ttl;
        let both = rng.one_of(&[Target::WrapperThenGuard, Target::GuardThenWrapper]);
        let one = rng.one_of(&[Target::Wrapper, Target::Guard, both]);
        let resume_order = rng.one_of(&[Target::WrapperThenGuard, Target::GuardThenWrapper]);
        let mut part = |from: f64, to: f64| rng.length(ttl.mul_f64(from)..ttl.mul_f64(to));
        let (any, longer, longest) = (part(0.1, 1.7), part(1.1, 1.6), part(0.1, 2.0));
        let (stop, resume) = (Signal::SIGSTOP, Signal::SIGCONT);
        let at_once = Duration::ZERO;
        self.steps = match self.fault {
            Fault::WrapperKill => vec![(at_once, Action::Signal(Target::Wrapper, Signal::SIGKILL))],
            Fault::WrapperStop => {
                vec![
                    (at_once, Action::Signal(Target::Wrapper, stop)),
                    (any, Action::Signal(Target::Wrapper, resume)),
                ]
            }
            Fault::GuardKill => vec![(at_once, Action::Signal(Target::Guard, Signal::SIGKILL))],
            // Stop both first, so that neither can react to the other's death.
            Fault::BothKill => vec![
                (at_once, Action::Signal(both, stop)),
                (at_once, Action::Signal(both, Signal::SIGKILL)),
            ],
            Fault::GuardStop => [at_once, any / 4, any / 2]
                .map(|at| (at, Action::Signal(Target::Guard, stop)))
                .into(),
            Fault::GuardHeld => self.hold_the_guard(),
            Fault::PauseShort => {
                let length = rng.length(self.renewal() / 10..self.renewal());
                vec![
                    (at_once, Action::Signal(both, stop)),
                    (length, Action::Signal(resume_order, resume)),
                ]
            }
            Fault::PauseLong => {
                vec![
                    (at_once, Action::Signal(both, stop)),
                    (longer, Action::Signal(resume_order, resume)),
                ]
            }
            Fault::RedisKill => vec![(at_once, Action::RedisKill)],
            Fault::RedisStop => vec![(at_once, Action::RedisStop), (any, Action::RedisCont)],
            Fault::BlackHole => {
                vec![
                    (at_once, Action::Network(Mode::BlackHole)),
                    (longest, Action::Network(Mode::Pass)),
                ]
            }
            Fault::Trickle => {
                let apart = rng.length(Duration::from_millis(5)..Duration::from_millis(300));
                vec![
                    (at_once, Action::Network(Mode::Trickle(apart))),
                    (longest, Action::Network(Mode::Pass)),
                ]
            }
            Fault::Stolen => vec![(at_once, Action::Steal)],
            Fault::Deleted => vec![(at_once, Action::Delete)],
            Fault::TimeLimit | Fault::LimitStopped | Fault::StopForce | Fault::ForceStopped => {
                self.draw_cutoff(rng, any)
            }
            Fault::FrozenStart => {
                // The reply is delayed by `late`, so the stop comes either before the wrapper
                // receives it or while the wrapper starts the job.
                let late = rng.length(Duration::from_millis(10)..Duration::from_millis(60));
                self.proxy = Some(Mode::Delay(late));
                self.anchor = Anchor::Key;
                self.delay = rng.length(Duration::ZERO..late + Duration::from_millis(15));
                let to_resume = if one == both { resume_order } else { one };
                vec![
                    (at_once, Action::Signal(one, stop)),
                    (at_once, Action::Network(Mode::Pass)),
                    (any, Action::Signal(to_resume, resume)),
                ]
            }
        };
        if matches!(self.fault, Fault::BlackHole | Fault::Trickle | Fault::GuardHeld) {
            self.proxy = Some(Mode::Pass);
        }
    }

    /// Ends the job under its lock, with a `--kill-after` that may be longer than the lease. A
    /// wrapper that is to be stopped stays so for `pause`.
    fn draw_cutoff(&mut self, rng: &mut Rng, pause: Duration) -> Vec<(Duration, Action)> {
        self.kill_after =
            Some(Duration::from_millis(if rng.chance(20) { 0 } else { rng.number(50..1500) }));
        let mut steps = vec![(Duration::ZERO, Action::StopForce)];
        if matches!(self.fault, Fault::TimeLimit | Fault::LimitStopped) {
            // The limit may come while the job is still starting its processes.
            self.time_limit = Some(Duration::from_millis(rng.number(20..1200)));
            (self.anchor, self.delay) = (Anchor::Key, Duration::ZERO);
            steps = vec![(Duration::ZERO, Action::Watch)];
        }
        if matches!(self.fault, Fault::LimitStopped | Fault::ForceStopped) {
            let at = rng.length(Duration::ZERO..self.cutoff_takes() + Duration::from_millis(20));
            steps.push((at, Action::Signal(Target::Wrapper, Signal::SIGSTOP)));
            steps.push((at + pause, Action::Signal(Target::Wrapper, Signal::SIGCONT)));
        }
        steps
    }

    /// How long after the first step a job that is cut off gets KILL; zero for other faults.
    pub(crate) fn cutoff_takes(&self) -> Duration {
        let is_cut_off = self.time_limit.is_some()
            || matches!(self.fault, Fault::StopForce | Fault::ForceStopped);
        self.time_limit.unwrap_or_default()
            + self.kill_after.filter(|_| is_cut_off).unwrap_or_default()
    }

    /// Cuts off Redis, and stops the guard every 2 ms until well after the lease ends.
    fn hold_the_guard(&self) -> Vec<(Duration, Action)> {
        let mut steps = vec![(Duration::ZERO, Action::Network(Mode::BlackHole))];
        let end = self.ttl.mul_f64(1.2);
        let mut at = Duration::ZERO;
        while at < end {
            steps.push((at, Action::Signal(Target::Guard, Signal::SIGSTOP)));
            at += Duration::from_millis(2);
        }
        steps.push((end, Action::Network(Mode::Pass)));
        steps
    }

    /// The time between TERM and KILL when the lease ends: min(--kill-after, TTL/2), else min(5 s,
    /// TTL/4).
    pub(crate) fn grace(&self) -> Duration {
        match self.kill_after {
            Some(given) => given.min(self.ttl / 2),
            None => (self.ttl / 4).min(Duration::from_secs(5)),
        }
    }

    /// The time between KILL and the end of the lease. It follows the documentation, independently
    /// of the program's code.
    pub(crate) fn margin(&self) -> Duration {
        let drift = self.ttl / 100 + Duration::from_millis(2);
        drift + (self.ttl / 40).clamp(Duration::from_millis(25), Duration::from_millis(500))
    }

    /// The time between two renewals, as documented.
    pub(crate) fn renewal(&self) -> Duration {
        self.ttl.saturating_sub(self.margin() + self.grace()) / 3
    }
}

/// Whether a job of this shape has processes outside its process group.
fn has_daemons(shape: &str) -> bool {
    matches!(shape, "daemon" | "nested-daemons")
}

fn draw_job(rng: &mut Rng, fault: Fault) -> Job {
    let mut shapes = vec![
        ("single", 1),
        ("tree", 4),
        ("daemon", 2),
        ("nested-daemons", 4),
        ("memory", 2),
        ("forking", 2),
    ];
    if fault == Fault::BothKill {
        // A documented limitation: the kernel kills only the command's process group.
        shapes.retain(|(shape, _)| !has_daemons(shape));
    }
    let (shape, processes) = rng.one_of(&shapes);
    let on_term = rng.one_of(&[OnTerm::AllEnd, OnTerm::AllStay, OnTerm::OthersStay]);
    Job { shape, processes, on_term, empty_env: rng.chance(30) }
}

impl Job {
    /// Whether one TERM to the job's group and to the guard's children ends the whole job. That
    /// TERM does not reach a grandchild that has started its own session.
    pub(crate) fn ends_at_term(self) -> bool {
        self.on_term == OnTerm::AllEnd && self.shape != "nested-daemons"
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?} after the {:?}", self.fault.name(), self.delay, self.anchor)?;
        write!(f, "; lease {:?}, kill-after {:?}", self.ttl, self.kill_after)?;
        if let Some(limit) = self.time_limit {
            write!(f, ", time limit {limit:?}")?;
        }
        write!(f, "; job {}, at TERM {:?}", self.job.shape, self.job.on_term)?;
        if self.job.empty_env {
            write!(f, ", env -i")?;
        }
        if self.is_reader {
            write!(f, "; a reader")?;
        }
        if self.signals_main {
            write!(f, "; --signal-main")?;
        }
        if self.had_child {
            write!(f, "; the wrapper had a child before")?;
        }
        Ok(())
    }
}
