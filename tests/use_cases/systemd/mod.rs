//! The example units under a real `systemd --user`. Two copies of a unit play two hosts.

mod daemon;
mod manager;
mod timer;

use std::fs;

use super::examples::example;
use crate::support::wait::SOON;
use crate::support::{Outcome, Run, Server, wait_until};
use manager::Manager;

/// The names of the two units.
const HOSTS: [&str; 2] = ["web1", "web2"];

/// Two hosts with one Redis. Their programs log what they do with `say EVENT`, and wait for the
/// test with `await FILE`.
struct Hosts {
    systemd: Manager,
    server: Server,
}

impl Hosts {
    /// If systemd cannot run here, reports the test as skipped.
    fn new() -> Option<Self> {
        let server = Server::start();
        let systemd = Manager::start(&[("REDLOCK_RUN_URL", &server.url())])?;
        systemd.dir.script("events", "");
        systemd.add_program("say", r#"echo "$HOST $1" >>events"#);
        systemd.add_program("await", r#"until [ -s "$1" ]; do sleep 0.1; done"#);
        for event in ["on-failure", "on-success"] {
            let service = "[Service]\nType=oneshot\nWorkingDirectory=%h\nEnvironment=HOST=%i";
            systemd
                .add_service(&format!("{event}@"), &format!("{service}\nExecStart=say {event}\n"));
        }
        Some(Self { systemd, server })
    }

    /// Gives each host the unit `text`, with handlers for its failure and its success.
    fn install(&self, text: &str) {
        let log = self.systemd.dir.path().join("units.log");
        let unit = format!(
            "{text}\n[Unit]\nOnFailure=on-failure@%N.service\nOnSuccess=on-success@%N.service\n\
             [Service]\nWorkingDirectory=%h\nEnvironment=HOST=%N\nStandardOutput=append:{}\n",
            log.display()
        );
        for host in HOSTS {
            self.systemd.add_service(host, &unit);
        }
        self.systemd.systemctl(&["daemon-reload"]);
    }

    /// What `host` has logged so far.
    fn events(&self, host: &str) -> Vec<String> {
        let log = self.systemd.dir.read("events");
        log.lines().filter_map(|it| it.strip_prefix(host)).map(|it| it.trim().into()).collect()
    }

    #[track_caller]
    fn await_event(&self, host: &str, event: &str) {
        wait_until(&format!("{host} logs {event}"), SOON, || {
            self.events(host).iter().any(|it| it == event)
        });
    }

    #[track_caller]
    fn await_waiters(&self, count: u64) {
        wait_until(&format!("{count} hosts wait"), SOON, || self.server.waiters() == count);
    }

    /// Runs redlock-run as an operator on a third host would.
    fn operator(&self, args: &[&str]) -> Outcome {
        Run::on(&self.server, args).finish().any_output()
    }
}

fn example_unit(name: &str) -> String {
    fs::read_to_string(example(name)).expect("the example")
}
