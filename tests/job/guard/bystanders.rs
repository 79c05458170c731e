//! Only the job's processes are signalled: never the wrapper's siblings, the children it inherited
//! through exec, their orphans, or a process that reuses one of the job's pids.
//!
//! A *witness* is an unrelated process that blocks all signals, so that a signal sent to it shows
//! as pending.

use std::fs;

use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP, SIGTERM, SIGUSR1};

use super::{TREE, start_tree, stop};
use crate::support::container;
use crate::support::job_dir::{BYSTANDER, guard_of, untouched};
use crate::support::jobs::KEY;
use crate::support::lease::assert_held_until_dead;
use crate::support::wait::SOON;
use crate::support::{JobDir, Process, Run, Server, wait_until};

/// An event that makes a run end its job.
#[derive(Clone, Copy, Debug)]
enum Trigger {
    WrapperKilled,
    WrapperStopped,
    GuardKilled,
    LockLost,
    TermSent,
}

const TRIGGERS: [Trigger; 5] = [
    Trigger::WrapperKilled,
    Trigger::WrapperStopped,
    Trigger::GuardKilled,
    Trigger::LockLost,
    Trigger::TermSent,
];

impl Trigger {
    /// The guard lives as long as its wrapper, even a stopped one.
    fn leaves_guard(self) -> bool {
        matches!(self, Self::WrapperStopped)
    }

    fn fire(self, server: &Server, wrapper: &Process) {
        match self {
            Self::WrapperKilled => wrapper.signal(SIGKILL),
            Self::WrapperStopped => wrapper.signal(SIGSTOP),
            Self::GuardKilled => guard_of(wrapper).signal(SIGKILL),
            Self::LockLost => server.redis.send(&["DEL", KEY]),
            Self::TermSent => wrapper.signal(SIGTERM),
        }
    }
}

/// Runs `script`, which starts the witnesses and a `redlock-run` whose job is `tail`. Asserts that
/// `trigger` ends the job and that no witness gets a signal.
fn assert_spares_witnesses(trigger: Trigger, script: &str, witnesses: usize) {
    let server = Server::start();
    let dir = JobDir::new();
    let script = script.replace("BYSTANDER", BYSTANDER);
    let run =
        Run::of("sh", ["-c", &script]).env("REDLOCK_RUN_URL", server.url()).in_dir(dir.path());
    let _run = run.spawn();
    let job = dir.one("tail");
    let witnesses = dir.all("sleep", witnesses);
    end_job_and_check_witnesses(trigger, &server, &dir, &job, &witnesses);
}

fn end_job_and_check_witnesses(
    trigger: Trigger,
    server: &Server,
    dir: &JobDir,
    job: &Process,
    witnesses: &[Process],
) {
    trigger.fire(server, &dir.one("redlock-run"));
    wait_until(&format!("{trigger:?} ends the job"), SOON, || job.is_dead());
    // Wrapper and guard could still send a stray signal after the job's death, so wait for them
    // too.
    wait_until("the run is over", SOON, || {
        let stopped = dir.named("redlock-run").iter().all(|process| process.state() == 'T');
        stopped && dir.named("redlock-guard").iter().all(|_| stopped && trigger.leaves_guard())
    });
    witnesses.iter().for_each(untouched);
}

#[test]
fn siblings_of_the_wrapper_are_never_signalled() {
    for trigger in TRIGGERS {
        let script =
            "BYSTANDER & redlock-run --ttl 3s --key job tail -f /dev/null & BYSTANDER & wait";
        assert_spares_witnesses(trigger, script, 2);
    }
}

#[test]
fn inherited_children_are_never_signalled() {
    for trigger in TRIGGERS {
        let script =
            "BYSTANDER & (BYSTANDER &) ; exec redlock-run --ttl 3s --key job tail -f /dev/null";
        assert_spares_witnesses(trigger, script, 2);
    }
}

#[test]
fn without_a_guard_inherited_children_are_never_signalled() {
    for trigger in [Trigger::LockLost, Trigger::TermSent] {
        let script = "BYSTANDER & exec redlock-run --no-guard --ttl 3s --key job tail -f /dev/null";
        assert_spares_witnesses(trigger, script, 1);
    }
}

/// The wrapper is a subreaper, so while the job runs it also adopts the orphans of inherited
/// children. They are not part of the job.
#[test]
fn orphans_of_inherited_children_are_never_signalled() {
    for trigger in TRIGGERS {
        let server = Server::start();
        let dir = JobDir::new();
        let script = format!(
            "sh -c 'while [ ! -e gone ]; do sleep 0.02; done; {BYSTANDER} &' & \
             exec redlock-run --ttl 3s --key job tail -f /dev/null"
        );
        let run = Run::of("sh", ["-c", &script]).env("REDLOCK_RUN_URL", server.url());
        let _run = run.in_dir(dir.path()).spawn();
        let job = dir.one("tail");
        fs::write(dir.path().join("gone"), "").expect("a file");
        wait_until("the parent of the witness is gone", SOON, || dir.named("sh").is_empty());
        let witness = dir.one("sleep");
        end_job_and_check_witnesses(trigger, &server, &dir, &job, &[witness]);
    }
}

/// A child of the job exits, a witness reuses its pid, and then the lock is lost. The test runs in
/// its own PID namespace, where it can choose the next pid.
#[test]
fn a_process_that_reuses_a_pid_of_the_job_is_never_signalled() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    dir.script("job", "(sh -c 'echo $$ >short' &)\nexec tail -f /dev/null\n");
    dir.script(
        "init",
        &format!(
            "redlock-run --ttl 3s --key job sh ./job &\n\
             until [ -s short ] && [ ! -e /proc/$(cat short) ]; do sleep 0.02; done\n\
             number=$(cat short)\n\
             until [ \"$got\" = $number ]; do\n\
                echo $((number - 1)) >/proc/sys/kernel/ns_last_pid\n\
                {BYSTANDER} & got=$!\n\
                [ $got = $number ] || kill -9 $got\n\
             done\n\
             echo >taken\n\
             wait\n"
        ),
    );
    let _run = container::init(&server, &["sh", "./init"]).in_dir(dir.path()).spawn();
    let job = dir.one("tail");
    wait_until("the witness has reused the pid", SOON, || dir.has("taken"));
    let witness = dir.one("sleep");
    end_job_and_check_witnesses(Trigger::LockLost, &server, &dir, &job, &[witness]);
}

/// After TERM the leader is dead, but another process of its group still runs. The leader's pid is
/// the group id, so it must not be reused while the group may still be signalled.
#[test]
fn a_dead_leaders_pid_is_not_reused_until_its_group_has_ended() {
    if !container::possible() {
        return;
    }
    let server = Server::start();
    let dir = JobDir::new();
    dir.script(
        "job",
        "(trap '' TERM; echo >ready; exec tail -f /dev/null) &\n\
         echo $$ >leader; wait\n",
    );
    dir.script(
        "init",
        &format!(
            "redlock-run --kill-after 1s --key job sh ./job & run=$!\n\
             until [ -s ready ] && [ -s leader ] && [ -s seen ]; do sleep 0.02; done\n\
             kill -TERM $run; number=$(cat leader)\n\
             until grep -q zombie /proc/$number/status; do sleep 0.02; done\n\
             echo $((number - 1)) >/proc/sys/kernel/ns_last_pid\n\
             {BYSTANDER} & echo $! >stranger\n\
             wait $run; echo $? >status; wait\n"
        ),
    );
    let _run = container::init(&server, &["sh", "./init"]).in_dir(dir.path()).spawn();
    let survivor = dir.one("tail");
    dir.script("seen", "yes");
    wait_until("the run is over", SOON, || dir.has("status"));
    assert_eq!(dir.read("status"), "143", "the leader died of TERM");
    assert!(survivor.is_dead(), "killed after --kill-after");
    assert_ne!(dir.read("leader"), dir.read("stranger"));
    untouched(&dir.one("sleep"));
}

/// The leader dies with the guard, so there is no process to forward later signals to.
#[test]
fn signals_after_the_guards_death_do_not_disturb_the_clean_up() {
    let server = Server::start();
    let dir = JobDir::new();
    let (mut run, tree) = start_tree(&server, &dir, &["--ttl", "60s"], TREE);
    let wrapper = run.wrapper();
    stop(&wrapper);
    guard_of(&wrapper).signal(SIGKILL);
    wrapper.signal(SIGTERM);
    wrapper.signal(SIGUSR1);
    wrapper.signal(SIGCONT);
    assert_held_until_dead(&server, &tree);
    let outcome = run.finish();
    outcome.check(outcome.code() != Some(0), "a failure");
    assert!(!server.redis.exists(KEY), "the lock must be released");
}
