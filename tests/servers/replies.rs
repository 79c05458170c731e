//! Replies from a fake server: errors that are hard to provoke in a real Redis, and replies in
//! other protocols.

use std::time::Duration;

use super::faults::{refused, tried};
use crate::support::Run;
use crate::support::fake::Fake;
use crate::support::jobs::KEY;

#[test]
fn error_replies_are_classified_by_their_code() {
    let table = [
        ("-OOM command not allowed when used memory > 'maxmemory'.", 69, "OOM"),
        ("-MASTERDOWN Link with MASTER is down", 69, "MASTERDOWN"),
        ("-BUSY Redis is busy running a script.", 69, "BUSY"),
        ("-TRYAGAIN Multiple keys request during rehashing of slot", 69, "TRYAGAIN"),
        ("-ERR max number of clients reached", 69, "max number of clients"),
        ("-LOADING Redis is loading the dataset in memory", 69, "LOADING"),
        // Redis 6.2 adds a prefix before the code of an error inside a script.
        (
            "-ERR Error running script (call to f_1): @user_script:4: -NOREPLICAS Not enough good replicas to write.",
            69,
            "NOREPLICAS",
        ),
        ("-NOAUTH Authentication required.", 77, "authentication"),
        ("-NOPERM this user has no permissions to run the 'eval' command", 77, "eval"),
        (
            "-ERR Error running script (call to f_1): @user_script:4: @user_script: 4: The user executing the script can't run this command or subcommand",
            77,
            "refused",
        ),
        (
            "-ERR Error running script (call to f_1): @user_script:4: @user_script: 4: The user executing the script can't access at least one of the keys mentioned in the command arguments",
            77,
            "refused",
        ),
        (
            "-ERR The user executing the script can't run this command or subcommand script: f_1",
            77,
            "redlock-run: ",
        ),
        (
            "-@user_script: 6: The user executing the script can't run this command or subcommand",
            77,
            "refused",
        ),
        // Redis after 7.0, and Valkey.
        (
            "-ERR ACL failure in script: User jobs has no permissions to run the 'zrem' command",
            77,
            "zrem",
        ),
        (
            "-ERR Unknown Redis command called from script script: f_1, on @user_script:4.",
            77,
            "redlock-run: ",
        ),
        (
            "-DENIED Redis is running in protected mode because protected mode is enabled",
            77,
            "protected mode",
        ),
        ("-DENIED Redis is running in protected mode", 77, "follow \"A complete setup\""),
        ("-WRONGTYPE Operation against a key holding the wrong kind of value", 76, "redlock-run: "),
    ];
    for (reply, status, part) in table {
        let fake = Fake::answering(&format!("{reply}\r\n"));
        // A permanent error is reported at once, even if the run is allowed to wait.
        let wait: &[&str] = if status == 69 { &["-n"] } else { &["-w", "30s"] };
        let outcome = tried(&fake.url(), wait).within(Duration::from_secs(5));
        let mentioned = outcome.stderr_text().to_lowercase().contains(&part.to_lowercase());
        outcome.check(mentioned, part);
        refused(outcome, status, "");
    }
}

#[test]
fn a_reply_in_another_protocol_exits_76() {
    for (reply, cause) in [
        (
            "HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\n\r\n",
            "the server speaks HTTP,",
        ),
        ("SSH-2.0-x\r\n", "the server speaks SSH,"),
        ("220 mail ready\r\n", "the server does not speak the Redis protocol;"),
    ] {
        let fake = Fake::answering(reply);
        let outcome = tried(&fake.url(), &["-n"]).within(Duration::from_secs(6));
        refused(outcome.stderr_contains("hint: check the port"), 76, cause);
    }
}

/// A valid reply to a run's request is shorter than 2,000 bytes.
#[test]
fn an_oversized_reply_takes_bounded_time_and_memory() {
    let size = 20_000_000;
    for reply in [
        "$4000000000\r\nx".to_owned(),
        format!("$4000000000\r\n{}", "x".repeat(size)),
        format!("+{}", "x".repeat(size)),
        "*1\r\n".repeat(size / 4),
        "*4000000000\r\n".to_owned(),
        format!("*1000000\r\n{}", ":1\r\n".repeat(size / 4)),
    ] {
        let fake = Fake::answering(&reply);
        // 8 s of CPU time, which does not depend on the machine's load, and 200 MB of address
        // space, most of which is never touched.
        let limits = "ulimit -t 8; ulimit -v 200000";
        let line = format!("{limits}; exec redlock-run -n --url '{}' --key {KEY} true", fake.url());
        // In its own session, the run gets as large a share of the CPU as all other tests together.
        let outcome =
            Run::of("setsid", ["sh", "-c", &line]).finish().within(Duration::from_secs(30));
        outcome.check(!outcome.stderr_text().contains("held by"), "no claim that the lock is held");
        outcome
            .check(matches!(outcome.code(), Some(69 | 76)), "69 (unavailable) or 76 (not Redis)");
        let reported = outcome.stderr_text().starts_with("redlock-run: ");
        outcome.check(reported, "a message from redlock-run");
    }
}

#[test]
fn error_text_from_the_server_is_escaped_and_truncated() {
    let reply = format!("-OOM \u{1b}[31m{}\r\n", "long".repeat(500));
    let fake = Fake::answering(&reply);
    let outcome = tried(&fake.url(), &["-n"]);
    let text = outcome.stderr_text();
    outcome.check(!text.contains('\u{1b}'), "no escape character");
    outcome.check(text.len() < 1000, "a truncated message");
    refused(outcome, 69, "OOM");
}

/// Older versions of Redis Enterprise reply `ERR CROSSSLOT …`.
#[test]
fn a_code_means_the_same_behind_err() {
    for error in [
        "CROSSSLOT Keys in request don't hash to the same slot (command='EVAL', key='job:wake')",
        "READONLY You can't write against a read only replica.",
        "TRYAGAIN Multiple keys request during rehashing of slot",
        "WRONGTYPE Operation against a key holding the wrong kind of value",
        "NOPERM no access",
    ] {
        let [plain, behind_err] = ["", "ERR "].map(|prefix| {
            let fake = Fake::answering(&format!("-{prefix}{error}\r\n"));
            let outcome = Run::without_url(["-u", &fake.url(), "-n", "-k", KEY, "true"]).finish();
            (outcome.code(), outcome.stderr_text().replace(&fake.url()["unix://".len()..], ""))
        });
        assert_eq!(behind_err, plain);
    }
}
