//! Real launchers against every way to end a job. Each test is one row of that table, and prints
//! it with `--nocapture`. `cell` runs one cell, and `rules` judges what happened.

mod cell;
mod rules;

use std::sync::Mutex;

use crate::support::{Server, in_parallel, skip, stalls, tools};
use cell::{Ending, Scene, Way};
use rules::{Excuse, Fault};

/// A way to start the worker.
struct Launcher {
    /// The arguments of redlock-run, as a shell reads them. `./worker` is the worker.
    line: &'static str,
    user: User,
    /// Why a cell of this row may break which rules.
    excuses: fn(Ending) -> Vec<(Fault, Excuse)>,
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
    OrdinaryWithSudo,
}

fn no_excuses(_: Ending) -> Vec<(Fault, Excuse)> {
    Vec::new()
}

/// For a launcher that forwards signals to a worker which has got them already.
fn repeats_signals(_: Ending) -> Vec<(Fault, Excuse)> {
    vec![(Fault::SignalRepeated, Excuse::SameWithoutUs)]
}

/// sudo forwards signals too. With `use_pty` it also reads Ctrl-C itself, and sends INT to the
/// processes on its own terminal.
fn sudo_with_pty(ending: Ending) -> Vec<(Fault, Excuse)> {
    match ending.way {
        Way::CtrlC => vec![(Fault::OutlivesLock, Excuse::CtrlCUnderUsePty)],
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

fn assert_plain_row(name: &str, line: &'static str) {
    assert_row(name, &Launcher { line, user: User::Any, excuses: no_excuses });
}

#[test]
fn no_launcher() {
    assert_plain_row("none", "./worker");
}

#[test]
fn a_shell() {
    assert_plain_row("sh -c", "-c './worker; :'");
}

#[test]
fn a_pipeline() {
    assert_plain_row("pipeline", "-c './worker | cat'");
}

#[test]
fn a_shell_behind_a_shell() {
    assert_plain_row("two shells", r#"-c 'sh -c "./worker; :"; :'"#);
}

#[test]
fn a_script_that_exits_in_its_trap() {
    assert_plain_row("trap", r#"bash -c 'trap "exit 1" HUP INT TERM; ./worker & wait'"#);
}

/// The shell runs its trap only when the worker has exited, and does not forward the signal.
#[test]
fn a_script_that_waits_in_spite_of_the_signal() {
    assert_plain_row("waiting trap", r#"-c 'sh -c "trap : HUP INT TERM; ./worker; :"; :'"#);
}

#[test]
fn a_shell_with_signal_main() {
    assert_plain_row("--signal-main", "--signal-main -c './worker; :'");
}

#[test]
fn flock() {
    assert_plain_row("flock", "flock worker ./worker");
}

#[test]
fn make() {
    assert_row("make", &Launcher { line: "make -s", user: User::Any, excuses: repeats_signals });
}

#[test]
fn timeout_behind_a_shell() {
    let line = "-c 'timeout 1h ./worker; :'";
    assert_row("timeout", &Launcher { line, user: User::Any, excuses: repeats_signals });
}

#[test]
fn su() {
    let line = "su -s /bin/sh nobody -c './worker; :'";
    assert_row("su -c", &Launcher { line, user: User::Root, excuses: no_excuses });
}

#[test]
fn su_behind_a_shell() {
    let line = r#"-c 'su -s /bin/sh nobody -c "./worker; :"; :'"#;
    assert_row("sh, su -c", &Launcher { line, user: User::Root, excuses: no_excuses });
}

#[test]
fn sudo_without_use_pty() {
    let line = "sudo -u nobody sh -c './worker; :'";
    let user = User::RootWithSudo("!use_pty");
    assert_row("sudo", &Launcher { line, user, excuses: no_excuses });
}

#[test]
fn sudo_with_use_pty() {
    let line = "sudo -u nobody sh -c './worker; :'";
    let user = User::RootWithSudo("use_pty");
    assert_row("sudo, use_pty", &Launcher { line, user, excuses: sudo_with_pty });
}

#[test]
fn sudo_by_an_ordinary_user() {
    let excuses = |ending: Ending| {
        // On a terminal nothing passes the signal from the shell to the worker. Without one, the
        // signal for the process group is refused for the worker.
        let mut excuses = vec![(Fault::NoSignal, Excuse::AnotherUser)];
        if matches!(ending.way, Way::LostLock | Way::Kill) {
            excuses.push((Fault::OutlivesLock, Excuse::AnotherUser));
        }
        excuses
    };
    let line = "sudo -u daemon ./worker";
    assert_row("sudo, not root", &Launcher { line, user: User::OrdinaryWithSudo, excuses });
}
