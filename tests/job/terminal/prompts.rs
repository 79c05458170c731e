//! Prompts, pagers and editors.

use nix::sys::termios::LocalFlags;

use super::Terminal;
use crate::support::wait::SOON;
use crate::support::{tools, wait_until};

#[test]
fn a_job_reads_a_secret_with_the_echo_off() {
    let mut terminal = Terminal::new();
    terminal
        .bash
        .type_line("redlock-run --key job bash -c 'read -s -p \"secret: \" x; echo; echo got=$x'");
    terminal.enter_password("secret: ");
}

/// A Python command that reads a password from `/dev/tty` and prints it.
fn password_prompt(python: &str) -> String {
    format!("{python} -c \"import getpass; print('got=' + getpass.getpass('password: '))\"")
}

impl Terminal {
    fn echoes(&self) -> bool {
        self.bash.pty.modes().local_flags.contains(LocalFlags::ECHO)
    }

    /// Answers `prompt`, and asserts that the job gets the password without an echo and exits 0.
    #[track_caller]
    fn enter_password(&mut self, prompt: &str) {
        self.bash.pty.read_until(prompt);
        wait_until("the echo is off", SOON, || !self.echoes());
        self.bash.pty.write("opensesame\n");
        let shown = self.bash.pty.read_until("got=");
        assert!(!shown.contains("opensesame"), "{shown}");
        self.bash.pty.read_until("opensesame");
        self.prompt();
        assert_eq!(self.status(), "0");
    }
}

/// anomalyco/sst#6497, tofuutils/tenv#277: sudo, ssh and psql stopped at their password prompts.
#[test]
fn a_password_prompt_on_the_terminal_works() {
    let Some(python) = tools::python() else { return };
    let mut terminal = Terminal::new();
    terminal.bash.type_line(&format!("redlock-run --key job {}", password_prompt(&python)));
    terminal.enter_password("password: ");
}

/// The job must be in the group that `fg` brings to the foreground.
#[test]
fn a_background_job_reads_a_password_after_fg() {
    let Some(python) = tools::python() else { return };
    let mut terminal = Terminal::new();
    terminal.bash.run(&format!("redlock-run --key job {} </dev/null &", password_prompt(&python)));
    wait_until("the job stops at the prompt", SOON, || {
        terminal.bash.run("jobs").contains("Stopped")
    });
    terminal.bash.type_line("fg");
    terminal.enter_password("password: ");
}

#[test]
fn a_password_prompt_works_when_stdin_is_a_pipe() {
    let Some(python) = tools::python() else {
        return;
    };
    let mut terminal = Terminal::new();
    terminal
        .bash
        .type_line(&format!("echo dump | redlock-run --key job {}", password_prompt(&python)));
    terminal.enter_password("password: ");
}

#[test]
fn a_job_reads_from_both_the_terminal_and_a_pipe() {
    let mut terminal = Terminal::new();
    let job = "sh -c 'read p </dev/tty; read q; echo p=$p q=$q'";
    terminal.bash.type_line(&format!("echo piped | redlock-run --key job {job}"));
    terminal.dir.one("redlock-run");
    terminal.bash.type_line("typed");
    terminal.bash.pty.read_until("p=typed q=piped");
    terminal.prompt();
}

#[test]
fn the_jobs_stty_changes_the_terminal() {
    let mut terminal = Terminal::new();
    let shown = terminal
        .bash
        .run("redlock-run --key job stty -echo rows 33 columns 99; stty -a; stty echo");
    assert!(shown.contains(" -echo ") && shown.contains("rows 33; columns 99"), "{shown}");
}

/// Starts a pager with `line`, jumps to the end of its 500 lines, and quits.
fn check_pager(line: &str) {
    if tools::find("less").is_none() {
        return;
    }
    let mut terminal = Terminal::new();
    let lines: Vec<String> = (1..=500).map(|number| format!("line {number}.")).collect();
    terminal.dir.script("text", &lines.join("\n"));
    terminal.bash.type_line(line);
    terminal.bash.pty.read_until("line 10.");
    terminal.bash.pty.write("G");
    terminal.bash.pty.read_until("line 500.");
    terminal.bash.pty.write("q");
    terminal.prompt();
    assert_eq!(terminal.status(), "0");
}

#[test]
fn a_pager_starts_takes_keys_and_ends() {
    check_pager("TERM=xterm redlock-run --key job less text");
}

/// As `git log` and `man` are used: the pager reads keys from the terminal, its text from a pipe.
#[test]
fn a_pager_at_the_end_of_a_pipe_takes_keys() {
    check_pager("cat text | TERM=xterm redlock-run --key job less");
}

#[test]
fn an_editor_starts_takes_keys_is_suspended_and_ends() {
    if tools::find("vi").is_none() {
        return;
    }
    let mut terminal = Terminal::new();
    terminal.bash.type_line("TERM=xterm redlock-run --key job vi -u NONE text");
    // Its status line names the file.
    terminal.bash.pty.read_until("text");
    terminal.bash.pty.write("ifirst\x1b");
    terminal.bash.pty.read_until("first");
    terminal.bash.pty.write("\x1a");
    let shown = terminal.prompt();
    assert!(shown.contains("Stopped"), "{shown}");
    terminal.bash.type_line("fg");
    terminal.bash.wait_for_foreground("redlock-run");
    terminal.bash.pty.write("osecond\x1b:wq\r");
    terminal.prompt();
    assert_eq!(terminal.status(), "0");
    assert_eq!(terminal.dir.read("text"), "first\nsecond");
}
