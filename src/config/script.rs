//! Finds the script that an interpreter runs, so that `sh a.sh` and `sh b.sh` count as two
//! different programs, and not as one program with different arguments.

use super::command::base_name;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

const SHELLS: [&str; 7] = ["ash", "bash", "dash", "fish", "ksh", "sh", "zsh"];
const OTHER_INTERPRETERS: [&str; 9] =
    ["Rscript", "java", "lua", "node", "perl", "php", "pwsh", "python", "ruby"];

/// The interpreter options that take the next word as their value. That word is skipped in the
/// search for the script's name.
const INTERPRETER_OPTIONS_WITH_VALUE: [&str; 9] =
    ["-o", "-O", "-W", "-X", "-d", "-I", "-r", "-cp", "-classpath"];

/// Returns the script, module or archive that an interpreter runs, or the first word of a shell's
/// `-c`. `program` is the command's first word, or the program that this word launches. Returns
/// `None` if `program` is no interpreter, or if it is given code that has no name.
pub(super) fn interpreted_script<'a>(command: &'a [OsString], program: &str) -> Option<&'a OsStr> {
    let name = program.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    let is_shell = SHELLS.contains(&name);
    if !is_shell && !OTHER_INTERPRETERS.contains(&name) {
        return None;
    }
    let mut words = command.iter().skip_while(|word| base_name(word) != program).skip(1);
    loop {
        let word = words.next()?;
        match word.as_bytes() {
            [b'-', letters @ .., b'c'] if is_shell && !letters.contains(&b'-') => {
                return first_command_word(words.next()?);
            }
            b"-c" | b"-e" if !is_shell => return None,
            _ if INTERPRETER_OPTIONS_WITH_VALUE.iter().any(|option| word == option) => {
                words.next();
            }
            [b'-', ..] => {}
            _ => return Some(word),
        }
    }
}

/// Returns the first word of shell code. Skips assignments, whose values may differ between hosts.
fn first_command_word(code: &OsStr) -> Option<&OsStr> {
    let mut words = code.as_bytes().split(|byte| b" \t\n<>|;&".contains(byte));
    words.find(|word| !word.is_empty() && !word.contains(&b'=')).map(OsStr::from_bytes)
}

#[cfg(test)]
mod tests {
    use super::interpreted_script;
    use std::ffi::{OsStr, OsString};

    #[test]
    fn the_script_is_the_first_word_behind_the_interpreters_options() {
        for (line, program, expected) in [
            ("/usr/bin/python3.12,-u,-W,ignore,a.py,x", "python3.12", Some("a.py")),
            ("nice,python3,-m,report", "python3", Some("report")),
            ("java,-Xmx1g,-jar,a.jar", "java", Some("a.jar")),
            ("bash,--norc,-lc, HOST=web1 report>log", "bash", Some("report")),
            ("perl,-e,print 1", "perl", None),
            ("sh", "sh", None),
            ("backup,--shell,sh,web1", "backup", None),
        ] {
            let words: Vec<OsString> = line.split(',').map(Into::into).collect();
            assert_eq!(interpreted_script(&words, program), expected.map(OsStr::new), "{line}");
        }
    }
}
