//! A command line under test, with a lock of its own, and the means to observe it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use super::entries::{ENTRIES, Entry, Needs};
use super::servers::{PASSWORD, Servers};
use crate::support::sentinels::MASTER;
use crate::support::{Client, Outcome, Run, Running};

/// How long to wait for what must happen. Less than the ten seconds of the longest default.
const PATIENCE: Duration = Duration::from_secs(8);

/// How long to watch for what must not happen.
const GLANCE: Duration = Duration::from_millis(600);

/// Who holds the lock that the run shares.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outer {
    Run,
    Acquire,
}

pub(super) struct Scene<'a> {
    servers: &'a Servers,
    pub(super) key: String,
    /// The option whose effect is observed.
    tested: &'static str,
    /// Options and their values; a flag's is empty.
    line: BTreeMap<&'static str, String>,
    with_tls: bool,
    /// Replaces the address of the server or Sentinel.
    address: Option<String>,
    /// The tested option is left out, so its effect must not be seen.
    is_control: bool,
    /// The value of `REDLOCK_RUN_HELD`.
    held: String,
    outer_run: Option<Running>,
}

impl<'a> Scene<'a> {
    pub(super) fn new(servers: &'a Servers, tested: &Entry, beside: Option<&Entry>) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let mut scene = Self {
            servers,
            key: format!("job{}", NEXT.fetch_add(1, Ordering::Relaxed)),
            tested: tested.option,
            line: BTreeMap::from([("--key", String::new())]),
            with_tls: false,
            address: None,
            is_control: false,
            held: String::new(),
            outer_run: None,
        };
        let entries = || beside.into_iter().chain([tested]);
        scene.line.extend(entries().map(|entry| (entry.option, entry.value.to_owned())));
        for entry in entries() {
            match entry.needs {
                Needs::Tls => scene.with_tls = true,
                Needs::OneOf(options) if !options.iter().any(|option| scene.has(option)) => {
                    let first =
                        ENTRIES.iter().find(|entry| entry.option == options[0]).expect("an entry");
                    scene = scene.with(first.option, first.value);
                }
                _ => {}
            }
        }
        scene
    }

    pub(super) fn into_control(self) -> Self {
        Self { is_control: true, ..self }
    }

    pub(super) fn inside(mut self, outer: Outer) -> Self {
        self.held = match outer {
            Outer::Run => {
                let script = "echo $REDLOCK_RUN_HELD; exec sleep 600";
                let run = self.other(&["-k", &self.key, "-c", script]).spawn();
                let run = self.outer_run.insert(run);
                run.wait_for_stdout("\n");
                run.stdout_so_far().trim().to_owned()
            }
            Outer::Acquire => {
                format!(
                    "{}:",
                    self.other(&["acquire", "--ttl", "50s", &self.key])
                        .finish()
                        .stdout_text()
                        .trim()
                )
            }
        };
        self
    }

    pub(super) fn has(&self, option: &str) -> bool {
        self.line.contains_key(option)
    }

    /// Adds an option, or changes its value.
    pub(super) fn with(mut self, option: &'static str, value: &str) -> Self {
        self.line.insert(option, value.to_owned());
        self
    }

    /// Sends the run to a port of the test's own, once.
    pub(super) fn at(self, address: std::net::SocketAddr) -> Self {
        let scheme = if self.with_tls && !self.has("--sentinel") { "rediss" } else { "redis" };
        let scene = Self { address: Some(format!("{scheme}://{address}")), ..self };
        // `--standby` takes no `--wait`, and so tries for ten seconds.
        if scene.has("--standby") { scene } else { scene.with("--wait", "0") }
    }

    pub(super) fn redis(&self) -> &Client {
        &self.servers.redis
    }

    /// Another tool holds the lock's first `slots` slots.
    pub(super) fn busy(self, slots: u32) -> Self {
        for slot in 1..=slots {
            let name =
                if slot == 1 { self.key.clone() } else { format!("{}:slot:{slot}", self.key) };
            self.redis().send(&["SET", &name, "another tool", "EX", "600"]);
        }
        self
    }

    /// Any other command, on the same Redis.
    pub(super) fn other(&self, args: &[&str]) -> Run {
        let run = Run::without_url(args).env("REDLOCK_RUN_PASSWORD", PASSWORD);
        run.env("REDLOCK_RUN_URL", self.servers.url(false, false))
    }

    /// Starts the line with `script` as its command.
    pub(super) fn spawn(&self, script: &str) -> Running {
        let url = self.servers.url(self.has("--sentinel"), self.with_tls);
        let url = self.address.as_ref().unwrap_or(&url);
        let master = if self.with_tls { format!("rediss://{MASTER}") } else { MASTER.to_owned() };
        let mut args: Vec<&str> = Vec::new();
        for (option, value) in
            self.line.iter().filter(|(option, _)| !self.is_control || **option != self.tested)
        {
            let value = match *option {
                "--key" => &self.key,
                "--url" => url,
                "--sentinel" => &master,
                "--command" => script,
                _ => value,
            };
            args.extend([*option, value].iter().filter(|word| !word.is_empty()));
        }
        if !args.contains(&"--command") {
            args.extend(["--", "sh", "-c", script]);
        }
        self.other(&args)
            .env("REDLOCK_RUN_URL", if self.has("--url") { "/no/such/socket" } else { url })
            .env("REDLOCK_RUN_CACERT", "ca.crt")
            .env("REDLOCK_RUN_CERT", "ecdsa.crt")
            .env("REDLOCK_RUN_CERT_KEY", "ecdsa.key")
            .env("REDLOCK_RUN_HELD", &self.held)
            // With `--slots`, begin at the slot that has the key's own name.
            .env("REDLOCK_RUN_SLOT", "1")
            .in_dir(self.servers.files.file("").as_ref())
            .spawn()
    }

    pub(super) fn finish(&self, script: &str) -> Outcome {
        self.spawn(script).finish()
    }

    /// Starts the line with a job that runs `prelude` and then waits. `None` if the job does not
    /// start.
    pub(super) fn holding(&self, prelude: &str) -> Option<Running> {
        // Right after the fork, the shell's child loses any signal that `prelude` traps. So the
        // child prints "started" itself, when that moment has passed.
        let mut run = self.spawn(&format!("{prelude}\n(echo started; exec sleep 600) & wait"));
        let has_started = |run: &Running| run.stdout_so_far().ends_with("started\n");
        let limit = if self.is_control { 5 * GLANCE } else { PATIENCE };
        happens_within(limit, || has_started(&run) || run.status().is_some());
        has_started(&run).then_some(run)
    }

    /// How the line ends, if it does so soon.
    pub(super) fn ending(&self) -> Option<Outcome> {
        let mut run = self.spawn("echo ran");
        let tries_long = self.address.is_some() && self.has("--standby");
        (tries_long || self.soon(|| run.status().is_some())).then(|| run.finish())
    }

    /// Whether the line ends as when the lock is busy.
    pub(super) fn gives_up(&self) -> bool {
        let status = self
            .line
            .get("--conflict-exit-code")
            .map_or(75, |code| code.parse().expect("a status"));
        self.ending().is_some_and(|end| end.code() == Some(status))
    }

    /// Whether the line fails with `status` and mentions `text`, and runs nothing.
    pub(super) fn fails(&self, status: i32, text: &str) -> bool {
        let is_so = |end: Outcome| {
            end.code() == Some(status) && end.stderr_text().contains(text) && end.stdout.is_empty()
        };
        self.ending().is_some_and(is_so)
    }

    pub(super) fn is_refused(&self, text: &str) -> bool {
        self.fails(78, text)
    }

    /// Whether the option makes something happen.
    pub(super) fn soon(&self, happens: impl FnMut() -> bool) -> bool {
        happens_within(if self.is_control { 5 * GLANCE } else { PATIENCE }, happens)
    }

    /// Whether the option keeps something from happening.
    pub(super) fn never(&self, happens: impl FnMut() -> bool) -> bool {
        !happens_within(if self.is_control { PATIENCE } else { GLANCE }, happens)
    }
}

fn happens_within(limit: Duration, mut happens: impl FnMut() -> bool) -> bool {
    let end = Instant::now() + limit;
    while !happens() {
        if Instant::now() >= end {
            return false;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    true
}
