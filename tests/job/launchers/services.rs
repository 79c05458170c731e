//! A service that a deployment has started through sudo survives when a later step is interrupted.

use super::User;
use crate::support::job_dir::chmod;
use crate::support::jobs::KEY;
use crate::support::pty::Pty;
use crate::support::{JobDir, Run, Server, skip, tools};

/// With `use_pty`, the service stays in the session and the process group of sudo's dead shell.
const DEPLOY: &str = "sudo -u daemon sh -c 'nohup sleep 600 >/dev/null 2>&1 &
        until grep -q sleep /proc/$!/comm; do :; done'
    exec tail -f /dev/null";

fn assert_service_survives(user: User) {
    if !tools::root() {
        return;
    }
    let (server, dir) = (Server::start(), JobDir::new());
    dir.script("deploy", DEPLOY);
    for path in [dir.path(), &dir.path().join("deploy"), server.dir(), &server.socket()] {
        chmod(path, 0o777);
    }
    let run = |line: &str| {
        Run::of("sh", ["-c", &format!("exec {} {line}", user.prefix(&dir))])
            .env("REDLOCK_RUN_URL", server.url())
            .in_dir(dir.path())
    };
    if run("sudo -u daemon true").finish().code() != Some(0) {
        return skip("sudo does not work here");
    }
    let line = format!("redlock-run --key {KEY} --kill-after 1s sh deploy");
    let mut pty = Pty::spawn(run(&line).into_command());
    let (service, _) = (dir.one("sleep"), dir.one("tail"));
    pty.write("\x03");
    pty.wait();
    assert!(!service.is_dead(), "the service was terminated");
    assert!(!server.redis.exists(KEY));
}

#[test]
fn a_service_behind_sudo_and_nohup_survives_a_run_of_root() {
    assert_service_survives(User::RootWithSudo("use_pty"));
}

#[test]
fn a_service_behind_sudo_and_nohup_does_not_keep_the_lock_of_an_ordinary_user() {
    assert_service_survives(User::OrdinaryWithSudo("use_pty"));
}
