//! The examples for Ansible and whenever. Each is deployed from two release directories, and the two
//! crontabs stand for two hosts during a rollout.

use std::fs;

use super::real;
use crate::support::jobs::write_executable;
use crate::support::{JobDir, Server};
use crate::use_cases::examples::example;

const RELEASES: [&str; 2] = ["releases/1", "releases/2"];

const PLAYBOOK: &str =
    "- hosts: localhost\n  gather_facts: false\n  tasks:\n    - import_tasks: task.yml\n";

struct Rollout {
    dir: JobDir,
    server: Server,
}

impl Rollout {
    fn new() -> Self {
        Self { dir: JobDir::new(), server: Server::start() }
    }

    /// Returns the output of `code`, which must succeed.
    fn shell(&self, code: &str) -> String {
        let run = real(&self.dir, ["sh", "-c", code]).env("LC_ALL", "C.UTF-8");
        let outcome = run.env("REDLOCK_RUN_URL", self.server.url()).finish();
        let output = outcome.stdout_text();
        outcome.any_output().expect_status(0);
        output
    }

    fn program(&self, name: &str, code: &str) {
        write_executable(&self.dir.path().join(name), &format!("#!/bin/sh\n{code}\n"), 0o755);
    }

    /// Runs the first line of `crontab` on the host that has `release`. The command follows this many
    /// `columns`.
    fn run_as_cron(&self, release: &str, crontab: &str, columns: usize) {
        let line = crontab.lines().next().expect("a job");
        let command = line.splitn(columns + 1, ' ').last().expect("a command").replace(r"\%", "%");
        self.dir.script("job", &format!("hostname {}\n{command}", release.replace('/', "-")));
        self.shell("unshare --uts sh -e job");
    }

    /// The example's task, which writes the file `shop` in this directory.
    fn ansible_example(&self) -> String {
        let task = fs::read_to_string(example("cron/ansible.yml")).expect("the example");
        task.replace("/etc/cron.d/", &format!("{}/", self.dir.path().display()))
    }

    fn keys(&self) -> String {
        self.shell("redlock-run status | cut -f 1")
    }
}

#[test]
#[ignore = "make test-real"]
fn the_job_of_ansible_keeps_its_key_and_runs_once_during_a_rollout() {
    let rollout = Rollout::new();
    let task = rollout.ansible_example();
    rollout.dir.script("play.yml", PLAYBOOK);
    for release in RELEASES {
        rollout.shell(&format!("mkdir -p {release}"));
        rollout.program(&format!("{release}/backup"), &format!("echo {release}"));
        rollout.dir.script("task.yml", &task.replace("/srv/shop", release));
        rollout.shell("ansible-playbook play.yml");
        rollout.run_as_cron(release, &rollout.dir.read("shop"), 6);
    }
    assert!(rollout.dir.read("shop").contains(RELEASES[1]));
    assert_eq!(rollout.shell("cat releases/*/backup-2*.log"), "releases/1\n");
    assert_eq!(rollout.keys(), "shop-backup\n");

    // The check keeps Ansible from installing a job that would escape its lock.
    rollout.dir.script("task.yml", &task.replace(".log", ".log &"));
    assert!(rollout.shell("! ansible-playbook play.yml").contains("remove the &"));
    assert!(rollout.dir.read("shop").contains(RELEASES[1]));
}

/// Installs the backup with a `cron` task that has the argument `place`. Then replaces that task with
/// the example, followed by the old task with the argument `state`, if there is one. Returns the
/// backup's lines from all crontabs.
fn lines_after_switching(place: &str, state: Option<&str>) -> Vec<String> {
    let rollout = Rollout::new();
    // The machine's own crontabs must stay as they are.
    let keep_here = r#"for last; do :; done
        if [ "$last" = -l ]; then cat "$HOME/user"; else cp "$last" "$HOME/user"; fi"#;
    rollout.program("crontab", keep_here);
    rollout.dir.script("user", "");
    rollout.dir.script("play.yml", PLAYBOOK);
    let play = |tasks: &str| {
        rollout.dir.script("task.yml", tasks);
        rollout.shell("PATH=$HOME:$PATH ansible-playbook play.yml");
        let lines = rollout.shell("grep -hs '[.]/backup' user backups shop || :");
        lines.lines().map(String::from).collect::<Vec<_>>()
    };
    let place = place.replace("/etc/cron.d", &rollout.dir.path().to_string_lossy());
    let old_task = format!(
        "- ansible.builtin.cron:\n    name: backup\n    minute: '30'\n    hour: '2'\n    \
         job: cd /srv/shop && ./backup\n    user: shop\n    {place}\n"
    );
    assert_eq!(play(&old_task).len(), 1, "{place}");
    let removal = state.map(|state| format!("{old_task}    {state}\n")).unwrap_or_default();
    play(&(rollout.ansible_example() + &removal))
}

/// The user's crontab, another file in /etc/cron.d, and the file that the example overwrites.
const PLACES: [&str; 3] = ["", "cron_file: /etc/cron.d/backups", "cron_file: /etc/cron.d/shop"];

#[test]
#[ignore = "make test-real"]
fn with_state_absent_on_the_old_task_only_the_locked_line_is_left() {
    let text = fs::read_to_string(example("cron/ansible.yml")).expect("the example");
    let state = text.split('`').find(|code| code.starts_with("state:"));
    for place in PLACES {
        let lines = lines_after_switching(place, state);
        assert!(matches!(&lines[..], [line] if line.contains("redlock-run")), "{place}: {lines:?}");
    }
}

#[test]
#[ignore = "make test-real"]
fn deleting_the_old_task_leaves_its_line_beside_the_locked_one() {
    for place in &PLACES[..2] {
        assert_eq!(lines_after_switching(place, None).len(), 2, "{place}");
    }
}

#[test]
#[ignore = "make test-real"]
fn the_job_of_whenever_keeps_its_key_and_runs_once_during_a_rollout() {
    let rollout = Rollout::new();
    let schedule = fs::read_to_string(example("cron/schedule.rb")).expect("the example");
    // whenever starts a login shell, which sets its own PATH.
    rollout.shell(r#"echo "PATH=$HOME:$PATH" >.profile"#);
    rollout.program("rake", r#"echo "${PWD##*/} $RAILS_ENV $*" >>"$HOME/runs""#);
    for release in RELEASES {
        rollout.shell(&format!("mkdir -p {release}/config"));
        rollout.dir.script(&format!("{release}/config/schedule.rb"), &schedule);
        rollout.shell(&format!(
            "(cd {release} && whenever) >crontab && redlock-run check-crontab crontab"
        ));
        assert!(rollout.dir.read("crontab").contains(release));
        rollout.run_as_cron(release, &rollout.dir.read("crontab"), 5);
    }
    assert_eq!(rollout.dir.read("runs"), "1 production db:backup --silent");
    assert_eq!(rollout.keys(), "shop-production-backup\n");
}
