//! Warns of `&>` in code for dash. Bash redirects the output there, but dash reads `&` and starts the job in the
//! background, where it runs without the lock.

use super::command::{base_name, look_up};
use crate::escape::escape;
use crate::exit_status::{UserError, usage};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

/// `program` is the base name of the command's first word, or of what that launches.
pub(super) fn warn_of_background(command: &[OsString], program: &str) -> Option<UserError> {
    let mut words = command.iter().skip_while(|word| base_name(word) != program);
    let shell = words.next()?;
    let is_at_risk = redirects_as_in_bash(code_in(words.map(|word| word.as_bytes()))?)
        && look_up(shell).ok()?.canonicalize().ok()?.ends_with("dash");
    is_at_risk.then(|| {
        let shell = escape(shell.as_bytes());
        usage(format!(
            "warning: {shell} is dash, in which '&>' starts the job in the background, without the lock"
        ))
        .hint("write >FILE 2>&1 instead of &>FILE")
    })
}

/// The code among the `arguments` of a shell, if one of the options is `-c`.
fn code_in<'a>(mut arguments: impl Iterator<Item = &'a [u8]>) -> Option<&'a [u8]> {
    let mut has_c = false;
    loop {
        let word = arguments.next()?;
        let Some(letters) = word.strip_prefix(b"-") else { return has_c.then_some(word) };
        has_c |= letters.contains(&b'c');
        if letters.contains(&b'o') {
            // The name of an option follows, as in `-o errexit`.
            arguments.next();
        }
    }
}

/// Whether `code` has `&>` outside quotes and comments.
fn redirects_as_in_bash(code: &[u8]) -> bool {
    let (mut rest, mut quote, mut previous) = (code.iter().copied().peekable(), None, b' ');
    while let Some(byte) = rest.next() {
        match (quote, byte) {
            (Some(open), _) if open == byte => quote = None,
            (None | Some(b'"'), b'\\') => drop(rest.next()),
            (None, b'\'' | b'"') => quote = Some(byte),
            (None, b'#') if previous.is_ascii_whitespace() => quote = Some(b'\n'),
            (None, b'&') if previous != b'&' && rest.peek() == Some(&b'>') => return true,
            _ => {}
        }
        previous = byte;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::redirects_as_in_bash;

    #[test]
    fn only_the_bare_operator_counts() {
        for code in
            ["job &>log", "job&>>log", r"job '\' &> log", "job \"it's\" a#b &>log", "# it's\njob &>log"]
        {
            assert!(redirects_as_in_bash(code.as_bytes()), "{code}");
        }
        for code in [
            "job >log 2>&1",
            "job '&>'",
            r#"job "\"&>""#,
            r"job \&>log",
            "job &&>done",
            "job # &>log",
            "a & >b",
        ] {
            assert!(!redirects_as_in_bash(code.as_bytes()), "{code}");
        }
    }
}
