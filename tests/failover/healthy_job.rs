//! A fix for lost locks can easily terminate healthy jobs, and the other way round. So these tests
//! check both sides, with a job that runs throughout.

use crate::support::jobs::{Gate, KEY};
use crate::support::lease::await_renewal;
use crate::support::{Run, Running, Server};

/// Builds `redlock-run ARGS` for the servers under test.
type Call<'a> = &'a dyn Fn(&[&str]) -> Run;

pub(super) struct HealthyJob<'a> {
    call: Call<'a>,
    gate: Gate,
    pub(super) run: Running,
}

impl<'a> HealthyJob<'a> {
    /// Starts a job that holds [`KEY`]. `server` only lends its directory.
    pub(super) fn start(call: Call<'a>, server: &Server, options: &[&str]) -> Self {
        let gate = Gate::new(server);
        let script = format!("echo $$; {}", gate.wait());
        let mut run = call(&[options, &["-k", KEY, "-c", &script]].concat()).spawn();
        run.job();
        Self { call, gate, run }
    }

    /// Asserts that the job renews its lock on `master`, keeps others out, and ends with 0.
    #[track_caller]
    pub(super) fn assert_survives(mut self, master: &Server) {
        await_renewal(master);
        (self.call)(&["-n", "-k", KEY, "echo", "ran"])
            .finish()
            .stderr_contains("held by")
            .expect_status(75);
        self.gate.open();
        let outcome = self.run.finish();
        outcome.check(!outcome.stderr_text().contains("could not confirm"), "a confirmed release");
        outcome.any_output().expect_status(0);
    }
}

/// Asserts that a run of another lock succeeds within 15 s.
#[track_caller]
pub(super) fn assert_grants_locks(call: Call) {
    call(&["-q", "-w", "15s", "-k", OTHER_KEY, "echo", "ran"])
        .finish()
        .stdout("ran\n")
        .expect_status(0);
}

/// A lock in the same hash slot as [`KEY`].
pub(super) const OTHER_KEY: &str = "{job}-other";
