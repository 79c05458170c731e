//! Answers a line in the form of flock(1), `[OPTIONS] FILE COMMAND`, with the same line in ours. It is not run: a file's
//! name need not mean the same lock on every host, and a forgotten `--key` looks much the same.

use crate::escape::shell_word;
use crate::exit_status::{UserError, usage};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// A word with one of these in it, or the value of such an option or variable, is not repeated.
const SECRET: [&str; 5] = ["pass", "pwd", "secret", "token", "auth"];

/// `options` and `rest` are the words of a line without `--key`, before and from the first that is no option.
pub(super) fn corrected(options: &[OsString], rest: &[OsString]) -> Option<UserError> {
    let (file, command) = rest.split_first()?;
    let Some(first) = command.first() else {
        let is_descriptor = file.to_str()?.parse::<u16>().is_ok();
        let hint = "a descriptor cannot hold a lock in Redis: wrap the script, or use redlock-run acquire and release";
        return is_descriptor.then(|| usage("no lock is named").hint(hint));
    };
    let is_string = first == "-c" || first == "--command";
    let is_command =
        !first.as_bytes().starts_with(b"-") && (file.as_bytes().contains(&b'/') || is_program(first));
    if is_program(file) || !(is_string || is_command) {
        return None;
    }
    let mut line = vec!["redlock-run".to_owned()];
    line.extend(shown(options.strip_suffix(&["--".into()]).unwrap_or(options)));
    line.extend(["--key".to_owned(), shell_word(file.as_bytes())]);
    line.extend((!is_string).then(|| "--".to_owned()));
    line.extend(shown(command));
    // Not through `hint`, which would cut the line.
    Some(UserError {
        hint: Some(line.join(" ")),
        ..usage("no lock is named: where flock takes a file, write --key KEY")
    })
}

fn shown(words: &[OsString]) -> impl Iterator<Item = String> {
    let mentions_secret = |text: &str| SECRET.iter().any(|part| text.to_lowercase().contains(part));
    let mut is_secrets_value = false;
    words.iter().map(move |word| {
        let text = word.to_string_lossy();
        let is_option = text.starts_with('-') && !text.contains([' ', '=']);
        let has_login = text.contains("://") && text.contains('@');
        let is_secret = is_secrets_value
            || has_login
            || !is_option && text.contains([' ', '=']) && mentions_secret(&text);
        is_secrets_value = is_option && mentions_secret(&text) && !text.ends_with("-file");
        if is_secret { "…".to_owned() } else { shell_word(word.as_bytes()) }
    })
}

fn is_program(word: &OsStr) -> bool {
    let can_run = |path: &Path| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    if word.as_bytes().contains(&b'/') {
        return can_run(Path::new(word));
    }
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
        .any(|folder| can_run(&folder.join(word)))
}
