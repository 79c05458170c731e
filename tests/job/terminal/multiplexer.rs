//! Runs inside tmux.

use super::{SIGNAL_LOGGER, finish_logger, until_running, until_seen, until_stopped};
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Server, tools, wait_until};

#[test]
fn keys_and_job_control_work_in_tmux() {
    let (Some(python), Some(_)) = (tools::python(), tools::find("tmux")) else { return };
    let server = Server::start();
    let dir = JobDir::new();
    dir.script("counts.py", SIGNAL_LOGGER);
    let tmux = Tmux { server: &server, dir: &dir };
    let keys = |keys: &[&str]| tmux.command(&[&["send-keys", "-t", "t"], keys].concat());
    tmux.command(&["new-session", "-d", "-s", "t", "env PS1='ready> ' bash --norc --noprofile -i"]);
    keys(&[&format!("redlock-run --key job {python} counts.py"), "Enter"]);
    until_seen(&dir, "ready");
    let wrapper = dir.one("redlock-run");
    keys(&["C-c"]);
    until_seen(&dir, "SIGINT");
    keys(&["C-z"]);
    until_stopped(&[&wrapper]);
    keys(&["fg", "Enter"]);
    until_running(&[&wrapper]);
    assert_eq!(finish_logger(&dir, &wrapper), "SIGINT");
    wait_until("the run is over", SOON, || wrapper.is_dead());
    keys(&["redlock-run --key job sleep 600", "Enter"]);
    dir.one("sleep");
    keys(&["C-c"]);
    keys(&["echo status=$? >status", "Enter"]);
    wait_until("the status is written", SOON, || dir.has("status"));
    assert_eq!(dir.read("status"), "status=130");
}

/// A tmux server. It runs as a daemon and outlives each command, so it is killed on drop.
struct Tmux<'a> {
    server: &'a Server,
    dir: &'a JobDir,
}

impl Tmux<'_> {
    #[track_caller]
    fn command(&self, args: &[&str]) {
        let all = ["-S", "./tmux", "-f", "/dev/null"].iter().chain(args);
        let run = Run::of("tmux", all)
            .env("REDLOCK_RUN_URL", self.server.url())
            .env("SHELL", "/bin/sh")
            .env("LC_ALL", "C.UTF-8")
            .in_dir(self.dir.path());
        let output = run.into_command().output().expect("tmux to start");
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

impl Drop for Tmux<'_> {
    fn drop(&mut self) {
        let args = ["-S", "./tmux", "kill-server"];
        let _ = Run::of("tmux", args).in_dir(self.dir.path()).into_command().output();
    }
}
