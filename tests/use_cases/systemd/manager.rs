//! A private `systemd --user`, which leaves no process and no cgroup behind.

use std::fs;
use std::os::unix::fs::symlink;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::support::jobs::write_executable;
use crate::support::wait::{SOON, wait_for};
use crate::support::{JobDir, Process, Run, proc, scratch, skip, tools, wait_until};

const SANDBOX: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/use_cases/systemd/sandbox");

/// This path exists only in the sandbox.
const RUNTIME_DIR: &str = "/run/manager";

pub(super) struct Manager {
    sandbox: Child,
    cgroup: PathBuf,
    /// The working directory of the units.
    pub(super) dir: JobDir,
}

impl Manager {
    /// Starts systemd, whose units inherit `variables`. If this machine cannot, reports the test as
    /// skipped.
    pub(super) fn start(variables: &[(&str, &str)]) -> Option<Self> {
        let systemd = find_systemd()?;
        let dir = JobDir::new();
        let cgroup = writable_cgroup()?.join(format!("redlock-{}", uuid::Uuid::new_v4()));
        for folder in ["bin", "units"] {
            fs::create_dir(dir.path().join(folder)).expect("a directory");
        }
        symlink(scratch::program(), dir.path().join("bin/redlock-run")).expect("a link");
        for target in ["default", "basic"] {
            dir.script(&format!("units/{target}.target"), "[Unit]\n");
        }
        let create = |name| fs::File::create(dir.path().join(name)).expect("a file");
        // In its own process group, the sandbox outlives a Ctrl-C of the tests and can clean up.
        let mut command = Run::of(SANDBOX, [&cgroup]).in_own_process_group().into_command();
        command.current_dir(dir.path()).envs(variables.iter().copied());
        command.env("HOME", dir.path()).env("XDG_RUNTIME_DIR", RUNTIME_DIR).env("SYSTEMD", systemd);
        command.stdin(Stdio::piped()).stdout(create("sandbox.out")).stderr(create("systemd.log"));
        let manager = Self { sandbox: command.spawn().expect("a shell"), cgroup, dir };
        wait_until("the sandbox is ready", SOON, || manager.dir.has("sandbox.out"));
        wait_until("systemd answers", SOON, || {
            manager.in_sandbox(&["is-system-running"]).finish().stdout_text() == "running\n"
        });
        Some(manager)
    }

    /// Installs a shell script in /usr/local/bin.
    pub(super) fn add_program(&self, name: &str, script: &str) {
        let path = self.dir.path().join("bin").join(name);
        write_executable(&path, &format!("#!/bin/sh\n{script}\n"), 0o755);
    }

    pub(super) fn add_service(&self, name: &str, text: &str) {
        self.dir.script(&format!("units/{name}.service"), text);
    }

    /// Returns the output of a call that must succeed.
    #[track_caller]
    pub(super) fn systemctl(&self, args: &[&str]) -> String {
        let outcome = self.in_sandbox(args).finish();
        let output = outcome.stdout_text();
        outcome.any_output().expect_status(0);
        output.trim_end().to_owned()
    }

    #[track_caller]
    pub(super) fn property(&self, unit: &str, name: &str) -> String {
        self.systemctl(&["show", "--value", "--property", name, unit])
    }

    /// systemd accepts only clients from its own pid namespace.
    fn in_sandbox(&self, args: &[&str]) -> Run {
        let unshare = proc::children(self.pid()).pop().expect("unshare");
        let init = proc::children(unshare.pid).pop().expect("process 1").pid.to_string();
        let enter = ["--target", &init, "--mount", "--pid", "systemctl", "--user"];
        Run::of("nsenter", enter.iter().chain(args)).env("XDG_RUNTIME_DIR", RUNTIME_DIR)
    }

    fn pid(&self) -> i32 {
        self.sandbox.id().try_into().expect("a pid")
    }
}

impl Drop for Manager {
    fn drop(&mut self) {
        // This closes the sandbox's input first.
        let _ = self.sandbox.wait();
        let read = |name| fs::read_to_string(self.dir.path().join(name)).unwrap_or_default();
        if std::thread::panicking() {
            eprintln!("systemd:\n{}units:\n{}", read("systemd.log"), read("units.log"));
        } else {
            assert!(!self.cgroup.exists(), "a cgroup is left: {}", read("systemd.log"));
        }
    }
}

fn find_systemd() -> Option<&'static Path> {
    for tool in ["systemctl", "unshare", "nsenter", "findmnt"] {
        tools::find(tool)?;
    }
    let places = ["/usr/lib/systemd/systemd", "/lib/systemd/systemd"].map(Path::new);
    let found = places.into_iter().find(|path| path.is_file());
    if found.is_none() {
        skip("systemd is not installed");
    }
    found
}

/// The root of the cgroup v2 hierarchy, if this test may create a cgroup there and mount it anew.
fn writable_cgroup() -> Option<PathBuf> {
    if !tools::root() {
        return None;
    }
    let mounts = Run::of("findmnt", ["-nr", "-t", "cgroup2", "-O", "rw", "-o", "TARGET"]).finish();
    let Some(root) = mounts.stdout_text().lines().next().map(PathBuf::from) else {
        skip("cgroup v2 is not mounted, or is read-only");
        return None;
    };
    if let Err(error) = tempfile::tempdir_in(&root).and_then(|it| fs::remove_dir(it.keep())) {
        skip(&format!("cannot create a cgroup in {}: {error}", root.display()));
        return None;
    }
    let mut probe = Command::new("unshare");
    probe.args(["--mount", "--net", "--cgroup", "--pid", "--fork", "--mount-proc", "true"]);
    if !probe.output().is_ok_and(|ended| ended.status.success()) {
        skip("unshare(1) cannot create the namespaces for systemd here");
        return None;
    }
    Some(root)
}

#[test]
fn a_test_that_fails_leaves_no_process_and_no_cgroup() {
    let Some(manager) = Manager::start(&[]) else { return };
    manager.add_program("stubborn", "trap '' TERM; cd /; setsid sleep 600 & exec sleep 600");
    manager.add_service("stubborn", "[Service]\nExecStart=/usr/local/bin/stubborn\n");
    manager.systemctl(&["start", "stubborn"]);
    let is_sleep = |it: &&Process| proc::name(it.pid).as_deref() == Some("sleep");
    let processes = wait_for("the unit has two processes", SOON, || {
        Some(proc::descendants(manager.pid()))
            .filter(|all| all.iter().filter(is_sleep).count() == 2)
    });
    let cgroup = manager.cgroup.clone();
    assert!(cgroup.exists());
    let failure = catch_unwind(AssertUnwindSafe(move || {
        let _dropped_while_unwinding = manager;
        resume_unwind(Box::new(()))
    }));
    assert!(failure.is_err() && !cgroup.exists());
    assert!(processes.iter().all(Process::is_dead), "{processes:?}");
}
