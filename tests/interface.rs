//! What releases have promised to scripts: options, verbs, variables, exit statuses, members of JSON. Nothing is ever taken
//! out of these tables. `make compat` compares with the released programs themselves.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde_json::Value;

use crate::support::jobs::sh;
use crate::support::{Nest, Outcome, Run, Server};

/// Words behind `redlock-run`, and the exit status.
const LINES: &[(&str, i32)] = &[
    ("-k job true", 0),
    ("--key job -- true", 0),
    ("-k job -u $REDLOCK_RUN_URL --url $REDLOCK_RUN_URL true", 78), // one server, named twice
    ("-k job --user default --password-file pw true", 0),
    ("-k job --connect-timeout 2s --command-timeout 1s true", 0),
    ("-k job -t 30 -w 1m30s true", 0),
    ("-k job --ttl 10s --wait 0 --kill-after 10s --signal INT --on-lost stop true", 0),
    ("-k job --ttl 1d --timeout 1h --kill-after 0 --signal 15 --on-lost warn true", 0),
    ("-k job --no-trace --no-guard --note text true", 0),
    ("-k job --no-fencing --slots 2 true", 0),
    ("-k job -c 'exit 3'", 3),
    ("-k job --command 'exit 255'", 255),
    ("-k job -q true && redlock-run -k job --quiet true", 0),
    ("-k job -v true && redlock-run -k job --verbose true", 0),
    ("-h && redlock-run --help && redlock-run -V && redlock-run --version", 0),
    // Of which the servers here can do nothing.
    ("-k job --sentinel master true", 77),
    ("-k job --cacert pw true", 78),
    ("-k job --cert pw true", 78),
    ("-k job --cert-key pw true", 78),
    ("-k job --sni name true", 78),
    // What stands at the key `held`, and at `list`.
    ("-k held -n true", 75),
    ("-k held --nonblock true", 75),
    ("-k held --nb true", 75),
    ("-k held --nonblocking true", 75),
    ("-k held -w 500ms true", 75),
    ("-k held -n -E 0 true", 0),
    ("-k held -n --conflict-exit-code 9 true", 9),
    ("-k list -n true", 76),
    // Once for each tick.
    ("-k tick --once-per 1d true", 0),
    ("-k tick --once-per 1d true", 0),
    ("-k tick --once-per 1d false", 78),
    // Verbs.
    ("status held", 0),
    ("status free --json", 1),
    ("status held free", 1),
    ("status list", 76),
    ("status", 0),
    ("status 'jo*'", 0),
    ("status --slots 2 held", 1),
    ("status --max-age 1d job", 0),
    ("status --max-age 1d free", 1),
    ("check job", 1), // without persistence
    ("check --json", 1),
    ("acquire --ttl 1m -n -w 1s staging", 78),
    ("acquire -t 1m -n --note text staging", 0),
    ("acquire --ttl 1m --wait 500ms staging", 75),
    ("release --token x staging", 64),
    ("release --token 00000000-0000-4000-8000-000000000000 staging", 79),
    ("release --force staging", 0),
    ("release --force staging", 1),
    ("release --force list", 76),
    ("release --token $(redlock-run acquire --ttl 1m staging) staging", 0),
    ("completions bash && redlock-run completions zsh && redlock-run completions fish", 0),
    ("completions elvish && redlock-run completions powershell", 0),
    ("man", 0),
    // Other ends.
    ("-k job --no-such-option true", 64),
    ("-k job --ttl 1x true", 64),
    ("-k job -u unix:///no/such/socket -n true", 69),
    ("-k job --user nobody true", 77),
    ("-k job:fence true", 78),
    ("-k job --ttl 1s -- sh -c 'redlock-run release --force job; sleep 60'", 79),
    ("-k job ./pw", 126),
    ("-k job no-such-command", 127),
];

/// Variables that are read, each with a value that shows it in the status of `redlock-run -k job true`.
const READ: &[(&str, &str, i32)] = &[
    ("REDLOCK_RUN_URL", "http://here", 78),
    ("REDLOCK_RUN_PASSWORD", "wrong", 77),
    ("REDLOCK_RUN_SENTINEL", "master", 77),
    ("REDLOCK_RUN_TTL", "1x", 78),
    ("REDLOCK_RUN_WAIT", "1x", 78),
];

/// A server with a password, where another tool holds the lock `held`, and `list` is no lock.
fn server() -> Server {
    let server = Server::start_with_password("secret");
    server.redis.tell(&["SET", "held", "by another tool", "PX", "600000"]);
    server.redis.tell(&["RPUSH", "list", "a task"]);
    server
}

/// A line of shell in a directory with the password's file.
fn line(server: &Server, nest: &Nest, line: &str) -> Run {
    let run = Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url());
    run.env("REDLOCK_RUN_PASSWORD", "secret").in_dir(nest.dir())
}

#[test]
fn every_line_that_a_release_has_understood_ends_as_it_did() {
    let (server, nest) = (server(), Nest::new());
    nest.script("pw", "secret\n");
    let mut wrong = String::new();
    for (words, status) in LINES {
        let outcome = line(&server, &nest, &format!("redlock-run {words}")).finish();
        if outcome.code() != Some(*status) {
            let _ = writeln!(wrong, "{words}: {:?}, not {status}: {}", outcome.code(), outcome.stderr_text());
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

#[test]
fn every_variable_that_a_release_has_read_is_read() {
    let (server, nest) = (server(), Nest::new());
    for (name, value, status) in READ {
        let run = line(&server, &nest, "redlock-run -k job true").env(name, value);
        run.finish().any_output().expect_status(*status);
    }
}

#[test]
fn a_command_finds_every_variable_that_a_release_has_given_it() {
    let server = Server::start();
    let names = "KEY TOKEN FENCING_TOKEN HELD LEASE_MS SLOT";
    let script =
        format!("for name in {names}; do eval \"[ \\\"\\$REDLOCK_RUN_$name\\\" ]\" || echo $name; done");
    sh(&server, &["--slots", "2"], &script).finish().expect_status(0);
}

/// The members of each object that a line prints.
fn members(outcome: &Outcome) -> Vec<BTreeSet<String>> {
    let text = outcome.stdout_text();
    let objects = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("an object"));
    objects.map(|object| object.as_object().expect("an object").keys().cloned().collect()).collect()
}

#[test]
fn json_has_every_member_that_a_release_has_given_it() {
    let (server, nest) = (server(), Nest::new());
    let print = |words: &str| members(&line(&server, &nest, &format!("redlock-run {words}")).finish());
    let has = |found: &BTreeSet<String>, wanted: &str| {
        for member in wanted.split(' ') {
            assert!(found.contains(member), "{member} is not in {found:?}");
        }
    };
    let ours = "key state holder pid program since held_for_ms note expires_in_ms last_run";
    has(&print("-k job --note text redlock-run status --json job")[0], ours);
    has(&print("status --json held")[0], "key state expires_in_ms last_run");
    has(&print("status --json list")[0], "key state expires_in_ms type last_run");
    has(&print("status --json free")[0], "key state last_run");
    let findings = print("check --json");
    for finding in &findings {
        has(finding, "verdict node about text");
    }
    assert!(findings.iter().any(|finding| finding.contains("hint")));
}

/// A name that a release accepts for a lock cannot be taken away later.
#[test]
fn these_names_are_reserved_and_no_others() {
    let server = Server::start();
    for (status, suffixes) in [
        (78, "wake fence last tick newest runs intent holds slot:2 wake:7"),
        (0, "queue shared last:7 runs:1 slot stop history"),
    ] {
        for suffix in suffixes.split(' ') {
            let run = Run::on(&server, ["--key", &format!("job:{suffix}"), "true"]);
            run.finish().any_output().expect_status(status);
        }
    }
}
