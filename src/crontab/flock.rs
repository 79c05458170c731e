//! Finds the calls of flock(1) in a command.

use super::command::{CronCommand, base_name};
use super::launchers::{FLOCK_OPTIONS, MAX_NESTING, ShellScript};
use super::simple_command::{Argument, SimpleCommand, is_number};
use std::collections::BTreeSet;

/// The path of a file that flock locks, as far as the line tells it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FlockFile(Vec<u8>);

/// Returns the files that `command` locks with flock.
pub(super) fn flock_files(command: &CronCommand<'_>) -> BTreeSet<FlockFile> {
    let mut files = BTreeSet::new();
    visit_calls(command, b"~".to_vec(), 0, &mut |directory, arguments| {
        let operand = FLOCK_OPTIONS.skip(arguments).and_then(<[_]>::first);
        // A number is a file descriptor.
        let file = operand.filter(|operand| !is_number(operand));
        files.extend(file.map(|file| FlockFile(path_from(directory, file))));
    });
    files
}

/// Whether `command` has a flock that gives up at once if its file is locked.
pub(super) fn has_nonblocking_flock(command: &CronCommand<'_>) -> bool {
    let mut found = false;
    visit_calls(command, b"~".to_vec(), 0, &mut |_, arguments| found |= is_nonblocking(arguments));
    found
}

/// Calls `visit` with the working directory and the arguments of each flock in `command`, including
/// those within the code of a `-c`.
fn visit_calls(
    command: &CronCommand<'_>,
    mut directory: Vec<u8>,
    depth: usize,
    visit: &mut dyn FnMut(&[u8], &[Argument]),
) {
    for words in command.simple_commands.iter().map(SimpleCommand::arguments) {
        if let [program, target] = &words[..]
            && program == b"cd"
        {
            directory = path_from(&directory, target);
        }
        for arguments in words.split(|word| base_name(word) == b"flock").skip(1) {
            visit(&directory, arguments);
        }
        if depth < MAX_NESTING
            && let Some(code) = code_among(&words)
        {
            visit_calls(&CronCommand::parse(&code), directory.clone(), depth + 1, visit);
        }
    }
}

/// The code that a shell, a run or flock is given with `-c`.
fn code_among(words: &[Argument]) -> Option<Argument> {
    ShellScript::among(words).map(|script| script.code).or_else(|| {
        let option = words.iter().rposition(|word| word == b"-c" || word == b"--command")?;
        words.get(option + 1).cloned()
    })
}

fn path_from(directory: &[u8], path: &[u8]) -> Vec<u8> {
    /// Linux's `PATH_MAX`. The limit keeps the time linear for a line with many `cd`s.
    const MAX_PATH_BYTES: usize = 4096;
    let path = path.strip_suffix(b"/").unwrap_or(path);
    let mut whole = match path {
        [] | [b'/' | b'~' | b'$', ..] => path.to_vec(),
        _ => [directory, b"/", path.strip_prefix(b"./").unwrap_or(path)].concat(),
    };
    whole.truncate(MAX_PATH_BYTES);
    whole
}

/// What one word among flock's options says about waiting.
enum FlockOption<'a> {
    Nonblock,
    /// `None` means that the value is the next word.
    Timeout(Option<&'a [u8]>),
    /// Another option, whose value is the next word.
    TakesNextWord,
    Other,
}

impl<'a> FlockOption<'a> {
    /// Reads `word` as getopt does: a long name may be abbreviated, and letters may be combined.
    /// Returns `None` at the end of the options.
    fn parse(word: &'a [u8]) -> Option<Self> {
        match word {
            b"-" | b"--" => None,
            [b'-', b'-', long @ ..] => Some(Self::of_long_name(long)),
            [b'-', letters @ ..] => Some(Self::of_letters(letters)),
            _ => None,
        }
    }

    fn of_long_name(text: &'a [u8]) -> Self {
        let mut parts = text.splitn(2, |byte| *byte == b'=');
        let (name, value) = (parts.next().unwrap_or_default(), parts.next());
        if name == b"nb" || name.starts_with(b"non") {
            Self::Nonblock
        } else if b"wait".starts_with(name) || b"timeout".starts_with(name) {
            Self::Timeout(value)
        } else if name.starts_with(b"co") && value.is_none() {
            Self::TakesNextWord
        } else {
            Self::Other
        }
    }

    fn of_letters(letters: &'a [u8]) -> Self {
        let first = letters.iter().position(|letter| b"nwE".contains(letter));
        match &letters[first.unwrap_or(letters.len())..] {
            [b'n', ..] => Self::Nonblock,
            [b'w'] => Self::Timeout(None),
            [b'w', value @ ..] => Self::Timeout(Some(value)),
            [b'E'] => Self::TakesNextWord,
            _ => Self::Other,
        }
    }
}

/// Whether flock's `arguments` have `-n` or a timeout of zero.
fn is_nonblocking(arguments: &[Argument]) -> bool {
    let mut words = arguments.iter().map(Vec::as_slice);
    let mut timeout = None;
    while let Some(option) = words.next().and_then(FlockOption::parse) {
        match option {
            FlockOption::Nonblock => return true,
            FlockOption::Timeout(value) => timeout = value.or_else(|| words.next()),
            FlockOption::TakesNextWord => _ = words.next(),
            FlockOption::Other => {}
        }
    }
    timeout.is_some_and(|time| time.contains(&b'0') && time.iter().all(|byte| b"0.".contains(byte)))
}
