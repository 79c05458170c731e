//! The command and its process group end even if `/proc` does not show them.

use std::fs;

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use crate::support::job_dir::chmod;
use crate::support::jobs::{KEY, write_executable};
use crate::support::lease::assert_held_until_dead;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Running, Server, skip, tools, wait_until};

/// Runs a command as an ordinary user, who sees only the processes that it may trace.
const HIDEPID: &str = "unshare -m sh -c 'mount -t proc -o hidepid=2 proc /proc && exec \"$@\"' sh \
                       setpriv --reuid=nobody --regid=65534 --clear-groups";

/// Runs a command in a new pid namespace, with the `/proc` of the old one. The namespace outlives
/// the command, so that the kernel does not end the job in our place.
const FOREIGN: &str = "unshare -pf sh -c '\"$@\"; sleep 0$LINGER' sh";

/// Needs some time after TERM, and then exits unless it has an argument.
const WORK: &str = "trap 'sleep 0.3; echo TERM >>log; [ $1 ] || exit 3' TERM
    exec 2>/dev/null; echo >ready; while :; do read -r _ <>fifo; done";

struct Scene {
    server: Server,
    dir: JobDir,
    host: &'static str,
}

impl Scene {
    /// `./hidden` is a shell that its user may not read. That hides it as file capabilities do.
    fn new(host: &'static str) -> Option<Self> {
        let shell = tools::find("sh").filter(|_| tools::root())?;
        let (server, dir) = (Server::start(), JobDir::new());
        let prepares = format!("install -m 711 {} hidden && mkfifo -m 666 fifo", shell.display());
        Run::of("sh", ["-c", &prepares]).in_dir(dir.path()).finish().expect_status(0);
        write_executable(&dir.path().join("work"), WORK, 0o755);
        for path in [dir.path(), server.dir(), &server.socket()] {
            chmod(path, 0o777);
        }
        let scene = Self { server, dir, host };
        if scene.run("true").finish().code() != Some(0) {
            skip("unshare(1) cannot change /proc here");
            return None;
        }
        Some(scene)
    }

    fn run(&self, line: &str) -> Run {
        Run::of("sh", ["-c", &format!("exec {} {line}", self.host)])
            .env("REDLOCK_RUN_URL", self.server.url())
            .in_dir(self.dir.path())
    }

    fn start(&self, arguments: &str) -> Running {
        let line = format!("setsid redlock-run --key {KEY} --ttl 6s {arguments}");
        let run = self.run(&line).env("LINGER", "600").spawn();
        wait_until("the job is ready", SOON, || self.dir.has("ready"));
        run
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug)]
enum Way {
    StopForce,
    Term,
    Kill,
}

fn assert_term_comes_first(host: &'static str) {
    for (arguments, way) in [
        ("./hidden work", Way::StopForce),
        ("--no-guard ./hidden work", Way::Term),
        ("-c './hidden work; :'", Way::StopForce),
        ("-c './hidden work; :'", Way::Term),
        ("-c './hidden work; :'", Way::Kill),
        ("--signal-main -c './hidden work; :'", Way::Term),
        ("-c './hidden work on; :'", Way::Term),
    ] {
        let Some(scene) = Scene::new(host) else { return };
        let mut run = scene.start(&format!("--kill-after 3s {arguments}"));
        let (work, wrapper) = (scene.dir.one("hidden"), scene.dir.one("redlock-run"));
        let mut stop = None;
        match way {
            Way::StopForce => stop = Some(Run::on(&scene.server, ["stop", "--force", KEY]).spawn()),
            Way::Term => wrapper.signal(SIGTERM),
            Way::Kill => wrapper.signal(SIGKILL),
        }
        assert_held_until_dead(&scene.server, &[work]);
        wait_until("the lock is free", SOON, || !scene.server.redis.exists(KEY));
        assert_eq!(scene.log(), "TERM\n", "{arguments}, {way:?}");
        if arguments.contains("work on") {
            run.wait_for_stderr("sent SIGKILL to a process that /proc does not show, which");
        }
        drop(stop);
    }
}

#[test]
fn a_program_that_hidepid_hides_gets_term_and_ends_under_the_lock() {
    assert_term_comes_first(HIDEPID);
}

#[test]
fn with_the_proc_of_another_namespace_the_job_gets_term_and_ends_under_the_lock() {
    assert_term_comes_first(FOREIGN);
}

/// The guard then has the pid 2, which is the parent of all kernel threads in the host's `/proc`.
#[test]
fn the_processes_of_another_namespace_do_not_count_as_the_job() {
    let Some(scene) = Scene::new("unshare -pf") else { return };
    let run = scene.run("redlock-run --key job --time-limit 100ms --kill-after 1h sleep 600");
    run.finish().stderr_contains("reached its time limit").expect_status(124);
}

#[test]
fn check_warns_of_a_proc_that_hides_processes() {
    for (host, warning) in [
        (HIDEPID, "/proc is mounted with hidepid"),
        ("unshare -pf", "/proc belongs to another pid namespace"),
    ] {
        let Some(scene) = Scene::new(host) else { return };
        scene.run("redlock-run check").finish().stdout_contains(warning).expect_status(1);
    }
}
