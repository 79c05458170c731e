//! `examples/standby/beat.service`: handovers, and a standby that leaves its leader alone.

use std::time::Duration;

use super::{Hosts, example_unit};
use crate::support::wait::{SOON, stays};
use crate::support::wait_until;

/// Stands in for Celery. After TERM, it works on until the file `drained` exists.
///
/// Two close signals can merge, so counting them is not enough. The worker shows a TERM that systemd
/// has sent to all processes.
const DAEMON: &str = "trap 'say term; asked=yes' TERM
(trap 'echo $HOST worker-term >>events' TERM; say up; await drained) &
until [ \"$asked\" ] && [ -s drained ]; do sleep 0.1 & wait $!; done
wait
say down
exit 143";

/// The steps that a converted unit may still have.
const STEPS: &str = "[Service]\nExecStartPre=say pre\nExecStartPost=say post\n\
                     ExecStop=say stop\nExecStopPost=say stop-post\n";

/// web1 leads, and web2 stands by. Both units have the further `settings`.
fn leader_and_standby(settings: &str) -> Option<Hosts> {
    let hosts = Hosts::new()?;
    hosts.systemd.add_program("celery", DAEMON);
    hosts.install(&(example_unit("standby/beat.service") + settings));
    hosts.systemd.systemctl(&["start", "web1"]);
    hosts.await_event("web1", "up");
    hosts.systemd.systemctl(&["start", "web2"]);
    hosts.await_waiters(1);
    Some(hosts)
}

/// Waits until the daemon on web1 has got TERM, lets it exit, and waits until web2 leads.
#[track_caller]
fn assert_handover(hosts: &Hosts) {
    hosts.await_event("web1", "term");
    stays("web2 waits while web1 shuts down", Duration::from_millis(500), || {
        !hosts.events("web2").contains(&"up".into())
    });
    hosts.systemd.dir.script("drained", "yes");
    hosts.await_event("web2", "up");
    let mut events = hosts.events("web1");
    events.retain(|it| ["up", "term", "worker-term", "down", "on-failure"].contains(&&**it));
    assert_eq!(events, ["up", "term", "down"]);
    hosts.operator(&["status", "--failed", "--overdue", "beat"]).expect_status(0);
}

#[test]
fn a_restarted_leader_hands_over_and_stands_by() {
    let Some(hosts) = leader_and_standby("") else { return };
    hosts.systemd.systemctl(&["restart", "--no-block", "web1"]);
    assert_handover(&hosts);
    hosts.await_waiters(1);
}

#[test]
fn after_redlock_run_stop_the_leader_hands_over_and_returns_to_standby() {
    let Some(hosts) = leader_and_standby("") else { return };
    hosts.operator(&["stop", "--wait", "0", "beat"]).expect_status(75);
    assert_handover(&hosts);
    hosts.await_waiters(1);
    assert_eq!(hosts.systemd.property("web1", "NRestarts"), "1");
}

#[test]
fn a_stopped_leader_hands_over_and_its_unit_does_not_fail() {
    let Some(hosts) = leader_and_standby("") else { return };
    hosts.systemd.systemctl(&["stop", "--no-block", "web1"]);
    assert_handover(&hosts);
    wait_until("the unit is inactive", SOON, || {
        hosts.systemd.property("web1", "ActiveState") == "inactive"
    });
}

#[test]
fn a_standby_restarts_with_all_its_steps_and_the_leader_works_on() {
    let Some(hosts) = leader_and_standby(STEPS) else { return };
    let (lock, leader) = (hosts.server.redis.get("beat"), hosts.events("web1"));
    let steps = || {
        let mut events = hosts.events("web2");
        events.retain(|it| it != "on-success");
        events
    };
    hosts.systemd.systemctl(&["restart", "web2"]);
    hosts.await_waiters(1);
    let restarted = ["pre", "post", "stop", "stop-post", "pre", "post"];
    assert_eq!(steps(), restarted);
    assert_eq!((hosts.server.redis.get("beat"), hosts.events("web1")), (lock, leader));

    // The standby runs no step when it takes over.
    hosts.systemd.systemctl(&["stop", "--no-block", "web1"]);
    assert_handover(&hosts);
    assert_eq!(steps(), [&restarted[..], &["up"]].concat());
}
