//! In a terminal, the calling script shares its process group with the wrapper and the job. Ending
//! the job must not affect the script or its other children.

use nix::sys::signal::Signal::{SIGCONT, SIGHUP, SIGKILL, SIGSTOP, SIGTERM};
use nix::sys::signal::killpg;
use nix::unistd::Pid;

use super::{Action, Terminal};
use crate::support::job_dir::{BYSTANDER, guard_of, untouched};
use crate::support::jobs::KEY;
use crate::support::lease::{assert_dead_before, assert_held_until_dead, end_of_lease};
use crate::support::pty::Pty;
use crate::support::wait::SOON;
use crate::support::{JobDir, Process, Run, Server, proc, wait_until};

#[test]
fn a_script_in_a_terminal_is_never_signalled_with_its_job() {
    let endings: [(&str, Action); 6] = [
        ("TERM", |_, wrapper, _| wrapper.signal(SIGTERM)),
        ("HUP", |_, wrapper, _| wrapper.signal(SIGHUP)),
        ("a lost lock", |server, _, _| server.redis.send(&["DEL", KEY])),
        ("a stopped wrapper", |_, wrapper, job| {
            wrapper.signal(SIGSTOP);
            wait_until("the job is dead", SOON, || job.is_dead());
            wrapper.signal(SIGCONT);
        }),
        ("a killed guard", |_, wrapper, _| guard_of(wrapper).signal(SIGKILL)),
        ("a killed wrapper", |_, wrapper, _| wrapper.signal(SIGKILL)),
    ];
    for (what, act) in endings {
        let mut terminal = Terminal::new();
        let script = format!(
            "{BYSTANDER} &\nredlock-run --ttl 3s --key job tail -f /dev/null\necho after\nexec cat\n"
        );
        terminal.dir.script("script", &script);
        let (wrapper, job) = terminal.start_job("sh ./script", "tail");
        let witness = terminal.dir.one("sleep");
        let (wrapper_stat, witness_stat) = (wrapper.stat(), witness.stat());
        assert_eq!(
            wrapper_stat.map(|stat| stat.pgrp),
            witness_stat.map(|stat| stat.pgrp),
            "the groups must match"
        );
        act(&terminal.server, &wrapper, &job);
        terminal.bash.pty.read_until("after");
        wait_until("the job is over", SOON, || job.is_dead() && wrapper.is_dead());
        wait_until("the guard has exited", SOON, || terminal.dir.named("redlock-guard").is_empty());
        println!("{what}");
        untouched(&witness);
        witness.signal(SIGKILL);
        terminal.bash.pty.write("\x04");
        terminal.prompt();
    }
}

/// The group is shared, so only the guard's own children may be killed.
#[test]
fn a_script_in_a_terminal_is_spared_when_leftovers_of_its_job_are_killed() {
    let mut terminal = Terminal::new();
    let job = "(trap \"\" TERM; echo >ready; exec tail -f /dev/null) & exec sleep 600";
    let script = format!(
        "{BYSTANDER} &\nredlock-run --kill-after 300ms --key job sh -c '{job}'\necho after=$?\nexec cat\n"
    );
    terminal.dir.script("script", &script);
    terminal.bash.type_line("sh ./script");
    wait_until("the job is ready", SOON, || terminal.dir.has("ready"));
    let leftover = terminal.dir.one("tail");
    let wrapper = terminal.dir.one("redlock-run");
    let leader = proc::children(guard_of(&wrapper).pid).remove(0);
    let is_other = |process: &&Process| process.pid != leader.pid;
    let witness = terminal.dir.all("sleep", 2).iter().find(is_other).expect("the witness").clone();
    wrapper.signal(SIGTERM);
    assert_held_until_dead(&terminal.server, &[leader, leftover]);
    terminal.bash.pty.read_until("after=143");
    untouched(&witness);
    terminal.bash.pty.write("\x04");
    terminal.prompt();
}

/// A job of four processes that ignore TERM, two of them in their own sessions.
const TREE: &str =
    "trap '' TERM; sleep 600 & setsid sleep 600 & (env -i setsid sleep 600 &) ; exec sleep 600";

/// The job has no group of its own to kill, so each of its processes has to be found.
#[test]
fn the_whole_tree_of_a_job_in_a_terminal_dies_and_the_script_lives() {
    let endings: [(&str, Action); 3] = [
        ("a lost lock", |server, _, _| server.redis.send(&["DEL", KEY])),
        ("a killed guard", |_, wrapper, _| guard_of(wrapper).signal(SIGKILL)),
        ("a killed wrapper", |_, wrapper, _| wrapper.signal(SIGKILL)),
    ];
    for (what, act) in endings {
        let mut terminal = Terminal::new();
        terminal.dir.script("job", TREE);
        terminal
            .dir
            .script("script", "redlock-run --ttl 3s --key job sh ./job\necho after\nexec cat\n");
        terminal.bash.type_line("sh ./script");
        let tree = terminal.dir.all("sleep", 4);
        let wrapper = terminal.dir.one("redlock-run");
        act(&terminal.server, &wrapper, &tree[0]);
        terminal.bash.pty.read_until("after");
        wait_until(&format!("the whole job is dead after {what}"), SOON, || {
            tree.iter().all(Process::is_dead)
        });
        assert!(terminal.dir.named("sleep").is_empty());
        terminal.bash.pty.write("\x04");
        terminal.prompt();
    }
}

/// `kill -9 %1` kills wrapper and leader at once. The guard has its own group, so it survives and
/// ends the rest.
#[test]
fn killing_the_whole_group_in_a_terminal_leaves_no_process() {
    let mut terminal = Terminal::new();
    terminal.dir.script("job", TREE);
    terminal.bash.type_line("redlock-run --ttl 3s --key job sh ./job &");
    let tree = terminal.dir.all("sleep", 4);
    terminal.bash.next_prompt();
    terminal.bash.run("kill -9 %1");
    assert_dead_before(end_of_lease(&terminal.server), &tree);
    assert!(terminal.dir.named("sleep").is_empty());
    wait_until("the guard is gone too", SOON, || terminal.dir.named("redlock-guard").is_empty());
}

#[test]
fn killing_the_group_of_a_wrapper_that_leads_the_session_leaves_no_process() {
    let server = Server::start();
    let dir = JobDir::new();
    let args = ["--ttl", "3s", "--key", KEY, "sh", "-c", TREE];
    let pty = Pty::spawn(Run::on(&server, args).in_dir(dir.path()).into_command());
    let tree = dir.all("sleep", 4);
    killpg(Pid::from_raw(pty.leader().pid), SIGKILL).expect("the process group to exist");
    assert_dead_before(end_of_lease(&server), &tree);
    assert!(dir.jobs().is_empty(), "{:?}", dir.jobs());
}
