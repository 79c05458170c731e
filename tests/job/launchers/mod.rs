//! Real launchers against every way to end a job. Each test is one row of that table, and prints
//! it with `--nocapture`. `cell` runs one cell, and `rules` judges what happened.

mod cell;
mod monitors;
mod rules;
mod services;

use std::sync::Mutex;

use crate::support::job_dir::chmod;
use crate::support::{JobDir, Server, in_parallel, skip, stalls, tools};
use cell::{Ending, Scene, Terminal, Way};
use rules::{Excuse, Fault};

/// A way to start the worker.
struct Launcher {
    /// The arguments of redlock-run, as a shell reads them. `./worker` is the worker.
    line: &'static str,
    user: User,
    /// Why a cell of this row may break which rules.
    excuses: fn(Ending) -> Vec<(Fault, Excuse)>,
    /// A way that does not end this launcher's job even without redlock-run. The lock must then
    /// stay until TERM ends the job.
    survives: Option<Way>,
}

impl Launcher {
    const fn new(line: &'static str) -> Self {
        Self { line, user: User::Any, excuses: |_| Vec::new(), survives: None }
    }
}

/// Who starts redlock-run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum User {
    /// The user who runs the tests.
    Any,
    Root,
    /// Root, with these `Defaults` in a private sudoers file.
    RootWithSudo(&'static str),
    /// A user who may use sudo, but may not signal the processes that sudo starts.
    OrdinaryWithSudo(&'static str),
}

impl User {
    /// The words that run a command in `dir` as this user.
    fn prefix(self, dir: &JobDir) -> String {
        let (defaults, user) = match self {
            Self::Any | Self::Root => return String::new(),
            Self::RootWithSudo(defaults) => (defaults, ""),
            Self::OrdinaryWithSudo(defaults) => (defaults, "setpriv --reuid=nobody --clear-groups"),
        };
        let rules = format!("Defaults {defaults}, !fqdn, !syslog\nALL ALL=(ALL) NOPASSWD: ALL\n");
        dir.script("sudoers", &rules);
        chmod(&dir.path().join("sudoers"), 0o440);
        format!(r#"unshare -m sh -c 'mount --bind sudoers /etc/sudoers && exec "$@"' sh {user}"#)
    }
}

/// For a launcher that forwards signals to a worker which has got them already.
fn repeats_signals(_: Ending) -> Vec<(Fault, Excuse)> {
    [Fault::SignalRepeated, Fault::SignalRepeatedLater]
        .map(|fault| (fault, Excuse::SameWithoutUs))
        .into()
}

/// With `use_pty` and a terminal, sudo forwards signals to the command's whole process group.
fn sudo_with_pty(ending: Ending) -> Vec<(Fault, Excuse)> {
    match ending.way {
        _ if ending.terminal == Terminal::Without => Vec::new(),
        Way::Term | Way::Stop => vec![(Fault::SignalRepeatedLater, Excuse::HalfwaySignal)],
        Way::CtrlC => Vec::new(),
        _ => repeats_signals(ending),
    }
}

fn assert_row(name: &str, launcher: &Launcher) {
    let Some(python) = tools::python() else { return };
    if launcher.user != User::Any && !tools::root() {
        return;
    }
    let server = Server::start();
    if let Err(why) = Scene::new(&server, launcher, &python).try_launcher() {
        return skip(&format!("{name} does not work here: {why}"));
    }
    let endings = Ending::all();
    for terminal in [Terminal::Without, Terminal::With] {
        let column = endings.iter().copied().filter(|ending| ending.terminal == terminal);
        if column.flat_map(launcher.excuses).any(|(_, excuse)| excuse == Excuse::SameWithoutUs) {
            Scene::new(&server, launcher, &python).assert_repeats_signal_without_us(terminal);
        }
    }
    let cells = Mutex::new(Vec::new());
    in_parallel(endings.len().try_into().expect("a few"), |number| {
        let ending = endings[number as usize];
        let cell = stalls::until_conclusive(|| {
            let history = Scene::new(&server, launcher, &python).play(ending)?;
            rules::judge(&history, &(launcher.excuses)(ending))
        });
        cells.lock().expect("not poisoned").extend(cell.map(|cell| (number, ending, cell)));
    });
    let mut cells = cells.into_inner().expect("not poisoned");
    cells.sort_by_key(|(number, ..)| *number);
    for (_, Ending { way, terminal }, cell) in &cells {
        println!("| {name} | {way:?} | {terminal:?} | {cell} |");
    }
    let failed: Vec<_> = cells.iter().filter(|(.., cell)| cell.has_failed()).collect();
    assert!(failed.is_empty(), "{name}: {failed:#?}");
}

#[test]
fn no_launcher() {
    assert_row("none", &Launcher::new("./worker"));
}

#[test]
fn a_shell() {
    assert_row("sh -c", &Launcher::new("-c './worker; :'"));
}

#[test]
fn a_pipeline() {
    assert_row("pipeline", &Launcher::new("-c './worker | cat'"));
}

#[test]
fn a_shell_behind_a_shell() {
    assert_row("two shells", &Launcher::new(r#"-c 'sh -c "./worker; :"; :'"#));
}

#[test]
fn a_script_that_exits_in_its_trap() {
    assert_row("trap", &Launcher::new(r#"bash -c 'trap "exit 1" HUP INT TERM; ./worker & wait'"#));
}

/// The shell runs its trap only when the worker has exited, and does not forward the signal.
#[test]
fn a_script_that_waits_in_spite_of_the_signal() {
    assert_row(
        "waiting trap",
        &Launcher::new(r#"-c 'sh -c "trap : HUP INT TERM; ./worker; :"; :'"#),
    );
}

#[test]
fn a_shell_with_signal_main() {
    assert_row("--signal-main", &Launcher::new("--signal-main -c './worker; :'"));
}

#[test]
fn flock() {
    assert_row("flock", &Launcher::new("flock worker ./worker"));
}

#[test]
fn make() {
    // After HUP, make waits for its children without forwarding the signal.
    let survives = Some(Way::ClosedTerminal);
    assert_row("make", &Launcher { survives, ..Launcher::new("make -s") });
}

#[test]
fn timeout_behind_a_shell() {
    let line = "-c 'timeout 1h ./worker; :'";
    // timeout leaves the terminal's foreground group, and the shell waits for it.
    let survives = Some(Way::CtrlC);
    assert_row("timeout", &Launcher { excuses: repeats_signals, survives, ..Launcher::new(line) });
}

#[test]
fn su() {
    let line = "su -s /bin/sh nobody -c './worker; :'";
    // su blocks HUP.
    let survives = Some(Way::ClosedTerminal);
    assert_row("su -c", &Launcher { user: User::Root, survives, ..Launcher::new(line) });
}

#[test]
fn su_behind_a_shell() {
    let line = r#"-c 'su -s /bin/sh nobody -c "./worker; :"; :'"#;
    assert_row("sh, su -c", &Launcher { user: User::Root, ..Launcher::new(line) });
}

#[test]
fn sudo_without_use_pty() {
    let line = "sudo -u nobody sh -c './worker; :'";
    let user = User::RootWithSudo("!use_pty");
    assert_row("sudo", &Launcher { user, ..Launcher::new(line) });
}

#[test]
fn sudo_with_use_pty() {
    let line = "sudo -u nobody sh -c './worker; :'";
    let user = User::RootWithSudo("use_pty");
    assert_row("sudo, use_pty", &Launcher { user, excuses: sudo_with_pty, ..Launcher::new(line) });
}

#[test]
fn sudo_by_an_ordinary_user() {
    let excuses = |ending: Ending| {
        // sudo forwards the signal to the worker, but nobody can signal the worker's child.
        let mut excuses = vec![(Fault::NoSignal, Excuse::AnotherUser)];
        if matches!(ending.way, Way::LostLock | Way::Kill) {
            excuses.push((Fault::OutlivesLock, Excuse::AnotherUser));
        }
        excuses
    };
    let line = "sudo -u daemon ./worker";
    assert_row(
        "sudo, not root",
        &Launcher { user: User::OrdinaryWithSudo("!use_pty"), excuses, ..Launcher::new(line) },
    );
}
