//! The fixture of one trial: a private Redis, bystanders, a run, and a thread that watches the job.
//! Dropping it cleans up everything, whether the trial passed, failed or was interrupted.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::bystanders::Bystanders;
use crate::fault::{Fault, Target};
use crate::grants::{self, Change};
use crate::moment::Moment;
use crate::plan::Plan;
use crate::roles;
use crate::scanner::{Scanner, Stat};
use crate::support::jobs::KEY;
use crate::support::program::{current_exe, shutdown_requested};
use crate::support::{Proxy, Server, pty};
use crate::tree::Tree;
use crate::watch::{Stalls, Watch};

/// Starts a child and then execs the wrapper, which thereby has a child that it did not start.
const WITH_A_CHILD: &str = r#"self=$1 role=$2 owner=$3 notes=$4; shift 4
"$self" "$role" "$owner" "$notes" & exec "$@""#;

/// A deliberate violation, to show that the trials detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plant {
    Nothing,
    /// Runs get `--no-guard`.
    NoGuard,
    /// A bystander gets a signal.
    StraySignal,
    /// The new holder's lease is changed.
    TouchedKey,
}

/// What all trials share.
pub(crate) struct Context {
    /// The program under test.
    pub(crate) program: String,
    pub(crate) plant: Plant,
    /// Count delays that the machine caused as uncertain, not as violations.
    pub(crate) excuse_machine: bool,
    /// Identifies this process to helper processes, which must not outlive it.
    pub(crate) owner: String,
    pub(crate) scanner: Arc<Scanner>,
    pub(crate) stalls: Arc<Stalls>,
}

/// Why a trial has no verdict.
#[derive(Debug)]
pub(crate) enum TrialError {
    /// A signal requested a shutdown.
    Interrupted,
    /// The test setup failed.
    Setup(String),
}

/// Fails if a signal has requested a shutdown.
pub(crate) fn check_interrupted() -> Result<(), TrialError> {
    if shutdown_requested() { Err(TrialError::Interrupted) } else { Ok(()) }
}

/// The fixture of one trial. Fields are dropped in this order.
pub(crate) struct Fixture<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) context: &'a Context,
    pub(crate) tree: Arc<Tree>,
    pub(crate) watch: Watch,
    pub(crate) bystanders: Bystanders,
    pub(crate) proxy: Option<Proxy>,
    pub(crate) server: Server,
    marker: String,
    wrapper: Child,
    started: u64,
    /// Timestamped events, for the timeline.
    pub(crate) events: Vec<(Moment, String)>,
}

impl<'a> Fixture<'a> {
    /// Sets everything up and starts the wrapper.
    pub(crate) fn start(plan: &'a Plan, context: &'a Context) -> Self {
        let server = Server::start_with(&grants::SERVER_ARGS);
        let proxy = plan.proxy.map(|mode| {
            let proxy = Proxy::on_socket(&server);
            proxy.set(mode);
            proxy
        });
        let mut bystanders = Bystanders::start(server.dir(), &context.owner);
        let marker = format!("trial-{}-{}", context.owner, plan.number);
        let tree = context.scanner.register(&marker);
        let url = proxy.as_ref().map_or_else(|| server.url(), |proxy| proxy.url().to_owned());
        let log = plan.had_child.then(|| bystanders.child_log().to_string_lossy().into_owned());
        let mut command = wrapper_command(plan, context, log.as_deref(), &marker);
        let stderr = File::create(server.dir().join("stderr")).expect("a file for stderr");
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("REDLOCK_RUN_URL", url).env("REDLOCK_RUN_CONFIG", "/dev/null");
        command.process_group(bystanders.caller_group());
        if plan.fault == Fault::BothKill {
            pty::leave_terminal(&mut command);
        }
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(stderr);
        let launched = Moment::now();
        let wrapper = command.spawn().expect("the program under test to start");
        let watch = Watch::start(&tree, wrapper.id().cast_signed());
        let started = Stat::read(wrapper.id().cast_signed()).map_or(0, |stat| stat.started);
        if plan.had_child {
            bystanders.wait_for_child();
        }
        let events = vec![(launched, format!("wrapper {} starts", wrapper.id()))];
        Self {
            plan,
            context,
            tree,
            watch,
            bystanders,
            proxy,
            server,
            marker,
            wrapper,
            started,
            events,
        }
    }

    /// When the wrapper was started.
    pub(crate) fn launched(&self) -> Moment {
        self.events[0].0
    }

    /// Adds an event to the timeline.
    pub(crate) fn log_event(&mut self, what: impl Into<String>) {
        self.events.push((Moment::now(), what.into()));
    }

    /// Waits until `condition` holds.
    pub(crate) fn wait_until(
        &mut self,
        what: &str,
        limit: Duration,
        mut condition: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), TrialError> {
        let end = Moment::now() + limit;
        while !condition(self) {
            check_interrupted()?;
            if end.left().is_zero() {
                return Err(TrialError::Setup(format!(
                    "timed out after {limit:?} waiting for: {what}"
                )));
            }
            // Poll, because an arbitrary condition has no event to wait for.
            thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Sends a signal to the wrapper, the guard, or one right after the other.
    pub(crate) fn signal(&self, who: Target, signal: Signal) {
        let wrapper = Some((self.wrapper.id().cast_signed(), self.started));
        let guard = self.tree.guard();
        let targets = match who {
            Target::Wrapper => [wrapper, None],
            Target::Guard => [guard, None],
            Target::WrapperThenGuard => [wrapper, guard],
            Target::GuardThenWrapper => [guard, wrapper],
        };
        for (pid, started) in targets.into_iter().flatten() {
            send(pid, started, signal);
        }
    }

    /// Whether wrapper and guard are both stopped, so that neither can end the job.
    pub(crate) fn both_are_stopped(&self) -> bool {
        let stopped = |(pid, started): (i32, u64)| {
            Stat::read(pid).is_some_and(|stat| stat.started == started && stat.state == 'T')
        };
        stopped((self.wrapper.id().cast_signed(), self.started))
            && self.tree.guard().is_some_and(stopped)
    }

    /// The wrapper's status, once it has ended.
    pub(crate) fn wrapper_status(&mut self) -> Option<ExitStatus> {
        self.wrapper.try_wait().expect("our child")
    }

    /// Whether the guard is dead or was never seen.
    pub(crate) fn guard_is_gone(&self) -> bool {
        self.tree.guard().is_none_or(|(pid, started)| Stat::sample(pid, started).dead)
    }

    /// The changes of the key so far.
    pub(crate) fn changes(&self) -> Vec<Change> {
        grants::changes(self.server.dir(), KEY)
    }

    /// The wrapper's stderr so far.
    pub(crate) fn stderr(&self) -> String {
        fs::read_to_string(self.server.dir().join("stderr")).unwrap_or_default()
    }
}

impl Drop for Fixture<'_> {
    fn drop(&mut self) {
        // KILL also ends stopped processes. Kill the wrapper first, so that it starts nothing more.
        self.signal(Target::WrapperThenGuard, Signal::SIGKILL);
        let _ = self.wrapper.wait();
        for _ in 0..3 {
            self.context.scanner.wait_for_scan_after(Moment::now());
            for process in self.tree.living() {
                send(process.pid, process.started, Signal::SIGKILL);
            }
        }
        self.context.scanner.unregister(&self.marker);
    }
}

/// Builds `redlock-run … -- JOB`. With a `log`, a shell first starts a bystander that writes to it.
fn wrapper_command(plan: &Plan, context: &Context, log: Option<&str>, marker: &str) -> Command {
    let program = current_exe();
    let mut words = vec![context.program.clone()];
    words.extend(["--key", KEY, "--ttl"].map(str::to_owned));
    words.push(format!("{}ms", plan.ttl.as_millis()));
    if let Some(length) = plan.kill_after {
        words.extend(["--kill-after".to_owned(), format!("{}ms", length.as_millis())]);
    }
    if let Some(length) = plan.time_limit {
        words.extend(["--time-limit".to_owned(), format!("{}ms", length.as_millis())]);
    }
    if plan.is_reader {
        words.push("--shared".to_owned());
    }
    if plan.signals_main {
        words.push("--signal-main".to_owned());
    }
    if context.plant == Plant::NoGuard {
        words.push("--no-guard".to_owned());
    }
    words.push("--".to_owned());
    if plan.job.empty_env {
        words.extend(["env", "-i"].map(str::to_owned));
    }
    let on_term = &format!("{:?}", plan.job.on_term);
    words.extend(
        [&program, roles::JOB, marker, &context.owner, plan.job.shape, on_term].map(str::to_owned),
    );
    if let Some(log) = log {
        let mut command = Command::new("sh");
        command.args(["-c", WITH_A_CHILD, "sh", &program, roles::BYSTANDER, &context.owner, log]);
        command.args(words);
        return command;
    }
    let mut command = Command::new(&context.program);
    command.args(&words[1..]);
    command
}

/// Signals one process, unless it is gone.
fn send(pid: i32, started: u64, signal: Signal) {
    if pid > 1 && Stat::read(pid).is_some_and(|stat| stat.started == started) {
        let _ = kill(Pid::from_raw(pid), signal);
    }
}
