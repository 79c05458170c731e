//! ^Z, `jobs`, `fg`, `bg` and `&`.

use std::os::unix::process::ExitStatusExt as _;

use nix::libc;
use nix::sys::signal::Signal::{SIGCONT, SIGKILL, SIGSTOP};

use super::{Terminal, until_running, until_stopped};
use crate::support::job_dir::guard_of;
use crate::support::jobs::KEY;
use crate::support::lease::{assert_dead_before, end_of_lease};
use crate::support::pty::Pty;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Server, proc, wait_until};

#[test]
fn a_background_process_of_the_job_survives_and_is_not_waited_for() {
    let mut terminal = Terminal::new();
    terminal.bash.type_line("redlock-run --key job sh -c 'sleep 600 & exit 0'");
    terminal.prompt();
    assert_eq!(terminal.status(), "0");
    assert!(!terminal.server.redis.exists(KEY));
    assert!(!terminal.dir.one("sleep").is_dead());
}

/// The wrapper has stopped along with the job, and must go on to release the lock.
#[test]
fn the_time_limit_ends_a_suspended_job_and_frees_its_lock() {
    let mut terminal = Terminal::new();
    let (wrapper, job) =
        terminal.start_job("redlock-run --time-limit 2s --ttl 1m --key job sleep 600", "sleep");
    terminal.bash.pty.write("\x1a");
    until_stopped(&[&wrapper, &job]);
    wait_until("the run is over", SOON, || job.is_dead() && wrapper.is_dead());
    assert!(!terminal.server.redis.exists(KEY));
}

/// ^Z and `fg`, three times, then ^C.
fn suspend_and_resume(options: &str) {
    let mut terminal = Terminal::new();
    let (wrapper, job) =
        terminal.start_job(&format!("redlock-run {options} --key job sleep 600"), "sleep");
    for _ in 0..3 {
        terminal.bash.pty.write("\x1a");
        let shown = terminal.prompt();
        assert!(shown.contains("Stopped"), "{shown}");
        until_stopped(&[&wrapper, &job]);
        let jobs = terminal.bash.run("jobs");
        assert!(jobs.contains("Stopped") && jobs.contains("redlock-run"), "{jobs}");
        terminal.bash.type_line("fg");
        terminal.bash.wait_for_foreground("redlock-run");
        until_running(&[&wrapper, &job]);
    }
    terminal.bash.pty.write("\x03");
    terminal.prompt();
    assert_eq!(terminal.status(), "130");
}

#[test]
fn ctrl_z_stops_wrapper_and_job_and_fg_resumes_both() {
    suspend_and_resume("");
}

#[test]
fn ctrl_z_and_fg_work_without_a_guard() {
    suspend_and_resume("--no-guard");
}

#[test]
fn a_nested_run_is_suspended_and_resumed_with_the_outer_run() {
    let mut terminal = Terminal::new();
    terminal.bash.type_line("redlock-run --key job redlock-run --key inner sleep 600");
    let job = terminal.dir.one("sleep");
    let wrappers = terminal.dir.all("redlock-run", 2);
    let all = [&wrappers[0], &wrappers[1], &job];
    for _ in 0..2 {
        terminal.bash.pty.write("\x1a");
        terminal.prompt();
        until_stopped(&all);
        terminal.bash.type_line("fg");
        terminal.bash.wait_for_foreground("redlock-run");
        until_running(&all);
    }
    terminal.bash.pty.write("\x03");
    terminal.prompt();
    assert_eq!(terminal.status(), "130");
    assert!(all.iter().all(|process| process.is_dead()));
    assert!(!terminal.server.redis.exists("inner") && !terminal.server.redis.exists(KEY));
}

/// Unlike `fg`, which signals the whole group, `kill -CONT PID` reaches only the wrapper.
#[test]
fn continuing_only_the_wrapper_also_resumes_the_job() {
    let mut terminal = Terminal::new();
    let (wrapper, job) = terminal.start_job("redlock-run --key job sleep 600", "sleep");
    terminal.bash.pty.write("\x1a");
    terminal.prompt();
    until_stopped(&[&wrapper, &job]);
    wrapper.signal(SIGCONT);
    until_running(&[&wrapper, &job]);
    terminal.bash.run("kill %1; wait %1");
    assert_eq!(terminal.status(), "143");
}

/// cpulimit does this to the job's pid all the time.
#[test]
fn the_wrapper_follows_when_only_the_job_is_stopped_and_continued() {
    let mut terminal = Terminal::new();
    let (wrapper, job) = terminal.start_job("redlock-run --key job sleep 600", "sleep");
    for _ in 0..10 {
        job.signal(SIGSTOP);
        until_stopped(&[&wrapper, &job]);
        job.signal(SIGCONT);
        until_running(&[&wrapper, &job]);
    }
    // The shell saw the run stop and took the terminal back.
    terminal.prompt();
    terminal.bash.type_line("fg");
    terminal.bash.wait_for_foreground("redlock-run");
    terminal.bash.pty.write("\x1a");
    until_stopped(&[&wrapper, &job]);
    terminal.prompt();
    terminal.bash.type_line("fg");
    until_running(&[&wrapper, &job]);
    terminal.bash.pty.write("\x03");
    terminal.prompt();
    assert_eq!(terminal.status(), "130");
}

/// A script has no `fg`, and would wait for the run for ever.
#[test]
fn the_run_ends_when_its_stopped_job_is_killed() {
    let mut terminal = Terminal::new();
    let (wrapper, job) =
        terminal.start_job("sh -c 'redlock-run --key job sleep 600; echo ended with $?'", "sleep");
    job.signal(SIGSTOP);
    until_stopped(&[&wrapper, &job]);
    job.signal(SIGKILL);
    terminal.bash.pty.read_until("ended with 137");
    terminal.prompt();
    assert!(!terminal.server.redis.exists(KEY));
}

#[test]
fn bg_resumes_a_suspended_job_and_its_renewals() {
    let mut terminal = Terminal::new();
    let (wrapper, job) = terminal.start_job("redlock-run --ttl 5s --key job sleep 600", "sleep");
    terminal.bash.pty.write("\x1a");
    terminal.prompt();
    until_stopped(&[&wrapper, &job]);
    terminal.bash.run("bg");
    until_running(&[&wrapper, &job]);
    let before = terminal.server.redis.calls("pexpire");
    wait_until("the lease is renewed", SOON, || terminal.server.redis.calls("pexpire") > before);
    assert!(terminal.bash.owns_the_terminal());
    terminal.bash.run("kill %1");
    wait_until("job and wrapper are dead", SOON, || job.is_dead() && wrapper.is_dead());
}

#[test]
fn a_job_that_suspends_itself_suspends_the_run() {
    let mut terminal = Terminal::new();
    let line = "redlock-run --key job sh -c 'kill -STOP $$; echo went on; exit 5'";
    terminal.bash.type_line(line);
    let shown = terminal.prompt();
    assert!(shown.contains("Stopped"), "{shown}");
    terminal.bash.type_line("fg");
    terminal.bash.pty.read_until("went on");
    terminal.prompt();
    assert_eq!(terminal.status(), "5");
}

#[test]
fn a_job_that_handles_ctrl_z_is_not_stopped() {
    let mut terminal = Terminal::new();
    // The job neither reads nor writes the terminal, because ^Z flushes its queues. Nor does it have
    // a child, which ^Z would stop.
    let script = "mkfifo idle; trap 'echo >handled' TSTP; echo >ready; \
        while :; do read -t 1 <>idle; done";
    terminal.bash.type_line(&format!("redlock-run --key job bash -c \"{script}\""));
    wait_until("the job is ready", SOON, || terminal.dir.has("ready"));
    terminal.bash.pty.write("\x1a");
    wait_until("the job has handled ^Z", SOON, || terminal.dir.has("handled"));
    terminal.bash.wait_for_foreground("redlock-run");
    terminal.bash.pty.write("\x03");
    terminal.prompt();
    assert_eq!(terminal.status(), "130");
}

#[test]
fn the_wait_for_the_lock_can_be_suspended_and_resumed() {
    let mut terminal = Terminal::new();
    terminal.server.redis.send(&["SET", KEY, "foreign"]);
    terminal.bash.type_line("redlock-run --key job echo ran");
    terminal.bash.pty.read_until("held by");
    terminal.bash.pty.write("\x1a");
    let shown = terminal.prompt();
    assert!(shown.contains("Stopped"), "{shown}");
    terminal.bash.type_line("fg");
    terminal.bash.wait_for_foreground("redlock-run");
    terminal.server.redis.send(&["DEL", KEY]);
    terminal.bash.pty.read_until("ran\r\n");
    terminal.prompt();
    assert_eq!(terminal.status(), "0");
}

/// containers/bubblewrap#369: a job in a group of its own is stopped at its first read.
#[test]
fn a_background_job_that_reads_waits_for_fg_and_then_reads() {
    let mut terminal = Terminal::new();
    let (wrapper, job) = terminal.start_job("redlock-run --key job cat &", "cat");
    until_stopped(&[&wrapper, &job]);
    terminal.bash.next_prompt();
    assert!(terminal.bash.owns_the_terminal());
    terminal.bash.type_line("fg");
    terminal.bash.wait_for_foreground("redlock-run");
    until_running(&[&wrapper, &job]);
    terminal.bash.type_line("hello");
    terminal.bash.pty.read_until("hello\r\n");
    terminal.bash.pty.write("\x04");
    terminal.prompt();
    assert_eq!(terminal.status(), "0");
}

/// After `bg`, the same signal stops the job again, before its parent can see that it resumed.
#[test]
fn a_job_that_reads_in_the_background_stops_the_run_each_time() {
    let mut terminal = Terminal::new();
    let (wrapper, job) = terminal.start_job("redlock-run --key job cat &", "cat");
    until_stopped(&[&wrapper, &job]);
    terminal.bash.next_prompt();
    for _ in 0..20 {
        terminal.bash.run("bg");
        until_stopped(&[&wrapper, &job]);
    }
    job.signal(SIGKILL);
    wrapper.signal(SIGCONT);
    wait_until("the run is over", SOON, || wrapper.is_dead());
}

#[test]
fn a_background_job_leaves_the_terminal_to_the_shell() {
    let mut terminal = Terminal::new();
    let (_, job) = terminal
        .start_job("redlock-run --key job sh -c 'echo from behind; exec sleep 600' &", "sleep");
    // Before the prompt or after it.
    if !terminal.bash.next_prompt().contains("from behind") {
        terminal.bash.pty.read_until("from behind\r\n");
    }
    assert!(terminal.bash.owns_the_terminal());
    assert_eq!(terminal.bash.run("echo one$((1))").lines().last(), Some("one1"));
    assert!(!job.is_dead());
    terminal.bash.run("kill %1; wait %1");
    assert_eq!(terminal.status(), "143");
}

/// With `stty tostop`, a background process that writes to the terminal is stopped. The wrapper's
/// own messages must not stop the run.
#[test]
fn a_message_from_a_background_run_is_printed_despite_tostop() {
    let mut terminal = Terminal::new();
    terminal.server.redis.send(&["SET", KEY, "foreign"]);
    terminal
        .bash
        .type_line("stty tostop; redlock-run -n --key job true & wait $!; echo \"status $?\"");
    terminal.bash.pty.read_until("held by");
    terminal.bash.pty.read_until("status 75");
}

/// A message would garble what the user types after `redlock-run … &`.
#[test]
fn a_background_waiter_prints_nothing_until_fg() {
    let mut terminal = Terminal::new();
    terminal.server.redis.send(&["SET", KEY, "foreign"]);
    terminal.bash.run("redlock-run --key job sleep 600 &");
    wait_until("the wrapper has started", SOON, || terminal.dir.named("redlock-run").len() == 1);
    // In the foreground, the waiter would print a message within 1.5 s.
    let shown = terminal.bash.run("sleep 1.5; echo done");
    assert_eq!(shown.trim_end(), "done");
    terminal.bash.type_line("fg");
    terminal.bash.pty.read_until("held by");
}

#[test]
fn a_job_whose_lease_ends_while_it_is_suspended_is_killed_and_fg_gives_79() {
    let mut terminal = Terminal::new();
    let (wrapper, job) = terminal.start_job("redlock-run --ttl 3s --key job sleep 600", "sleep");
    terminal.bash.pty.write("\x1a");
    terminal.prompt();
    until_stopped(&[&wrapper]);
    assert_dead_before(end_of_lease(&terminal.server), &[job]);
    terminal.bash.type_line("fg");
    terminal.prompt();
    assert_eq!(terminal.status(), "79");
}

#[test]
fn a_shell_with_job_control_may_be_the_job() {
    let mut terminal = Terminal::new();
    terminal.bash.type_line("PS1='inner> ' redlock-run --key job bash --norc --noprofile -i");
    terminal.bash.pty.read_until("inner> ");
    terminal.bash.pty.write("sleep 600\n");
    terminal.dir.one("sleep");
    terminal.bash.pty.write("\x1a");
    terminal.bash.pty.read_until("Stopped");
    terminal.bash.pty.read_until("inner> ");
    terminal.bash.pty.write("fg\n");
    wait_until("sleep has resumed", SOON, || terminal.dir.one("sleep").state() == 'S');
    terminal.bash.pty.write("\x03");
    terminal.bash.pty.read_until("inner> ");
    terminal.bash.pty.write("exit 6\n");
    terminal.prompt();
    assert_eq!(terminal.status(), "6");
}

/// The inner shell makes another group the foreground group, and is killed before it can undo that.
#[test]
fn the_shell_regains_the_terminal_when_an_inner_shell_is_killed() {
    let mut terminal = Terminal::new();
    terminal.bash.type_line("PS1='inner> ' redlock-run --key job bash --norc --noprofile -i");
    terminal.bash.pty.read_until("inner> ");
    terminal.bash.pty.write("sleep 600\n");
    let sleep = terminal.dir.one("sleep");
    let wrapper = terminal.dir.one("redlock-run");
    let inner = proc::children(guard_of(&wrapper).pid).remove(0);
    inner.signal(SIGKILL);
    terminal.prompt();
    assert_eq!(terminal.status(), "137");
    sleep.signal(SIGKILL);
}

/// In a session without job control (`ssh -t host …`, a container's terminal), the kernel discards
/// ^Z, because no shell could resume the stopped processes.
#[test]
fn ctrl_z_stops_nothing_in_a_session_without_job_control() {
    for command in ["sleep 600", "redlock-run --key job sleep 600"] {
        // The command is the session leader, or a child of it.
        for line in [format!("exec {command}"), format!("{command}; exit $?")] {
            let server = Server::start();
            let dir = JobDir::new();
            let run = Run::of("sh", ["-c", &line]).env("REDLOCK_RUN_URL", server.url());
            let mut pty = Pty::spawn(run.in_dir(dir.path()).into_command());
            let job = dir.one("sleep");
            pty.write("\x1a");
            // The terminal handles keys in order, so ^Z takes effect before ^C ends the job.
            pty.read_until("^Z");
            pty.write("\x03");
            assert_eq!(pty.wait().signal(), Some(libc::SIGINT), "{line}");
            // A shell that leads the session dies of ^C too, without waiting for its job.
            if !line.starts_with("exec") {
                wait_until("the job is dead", SOON, || job.is_dead());
            }
            assert!(job.is_dead(), "{line}");
        }
    }
}

/// Without the shell, no `fg` can resume the job.
#[test]
fn a_suspended_run_and_its_job_end_after_the_shell_is_killed() {
    let mut terminal = Terminal::new();
    let (wrapper, job) = terminal.start_job("redlock-run --ttl 3s --key job sleep 600", "sleep");
    terminal.bash.pty.write("\x1a");
    terminal.prompt();
    until_stopped(&[&wrapper, &job]);
    terminal.bash.pty.leader().signal(SIGKILL);
    wait_until("job and wrapper are dead", SOON, || job.is_dead() && wrapper.is_dead());
}
