//! Lets time pass for a lock, by moving the times that Redis has of it into the past.

use std::time::Duration;

use redlock_run::calendar::{format_utc_with_millis, parse_rfc3339};

use super::server::Server;

/// Negative `minutes` undo that, which a run in progress needs before it ends.
pub(crate) fn pass(server: &Server, key: &str, minutes: i64) {
    for suffix in ["", ":last", ":runs", ":tick"] {
        pass_at(server, &format!("{key}{suffix}"), minutes);
    }
}

/// Like [`pass`], for one key in Redis.
pub(crate) fn pass_at(server: &Server, name: &str, minutes: i64) {
    let by = Duration::from_secs(minutes.unsigned_abs() * 60);
    let Some(mut text) = server.redis.get(name) else { return };
    for member in ["ended", "succeeded", "end_by", "tick", "phase", "next", "then", "changed"] {
        text = changed(&text, &format!("\"{member}\":"), |ms| {
            (ms.parse::<i64>().expect("a time") - minutes * 60_000).to_string()
        });
    }
    text = changed(&text, "\"since\":\"", |since| {
        let since = parse_rfc3339(since).expect("a time");
        format_utc_with_millis(if minutes > 0 { since - by } else { since + by })
    });
    server.redis.send(&["SET", name, &text, "KEEPTTL", "XX"]);
}

/// Changes the value after each `head` in place: scripts depend on the order of the members.
fn changed(text: &str, head: &str, change: impl Fn(&str) -> String) -> String {
    let part = |(number, part): (usize, &str)| {
        let (value, rest) = part.split_at(part.find([',', '}', '"']).unwrap_or_default());
        if number == 0 { part.to_owned() } else { change(value) + rest }
    };
    text.split(head).enumerate().map(part).collect::<Vec<_>>().join(head)
}
