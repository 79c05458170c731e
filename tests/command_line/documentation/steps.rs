//! Reads the Redis commands of a procedure from the manual.

use super::section;

pub(super) const SETUP_PAGE: &str = "docs/redis/tls-and-acl.md";
pub(super) const ROTATION_PAGE: &str = "docs/redis/rotation.md";

/// Each line of code in `text`, inline or in a block, in order.
pub(super) fn code_in(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2).flat_map(str::lines).map(str::trim)
}

/// The first command in `text` that begins with `start`.
#[track_caller]
pub(super) fn command_in<'a>(text: &'a str, start: &str) -> &'a str {
    code_in(text).find(|code| code.starts_with(start)).expect(start)
}

/// Splits a command as redis-cli does: double quotes make one word.
pub(super) fn words(command: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (index, part) in command.split('"').enumerate() {
        if index % 2 == 0 {
            words.extend(part.split_whitespace());
        } else {
            words.push(part);
        }
    }
    words
}

/// The commands that save a change on a server.
pub(super) fn save_commands(has_acl_file: bool) -> Vec<String> {
    let text = section(SETUP_PAGE, "Save a change");
    let starts = ["CONFIG REWRITE"].into_iter().chain(has_acl_file.then_some("ACL SAVE"));
    starts.map(|start| command_in(&text, start).to_owned()).collect()
}
