//! The released interface that scripts rely on: options, verbs, variables, exit statuses and JSON
//! members. Never remove an entry from these tables. `make compat` tests against the released
//! programs themselves.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde_json::Value;

use crate::support::jobs::sh;
use crate::support::{JobDir, Outcome, Run, Server};

/// Arguments of `redlock-run`, and the expected exit status.
const COMMAND_LINES: &[(&str, i32)] = &[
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
    // The test server has neither Sentinel nor TLS, so these options parse and then fail.
    ("-k job --sentinel master true", 77),
    ("-k job --cacert pw true", 78),
    ("-k job --cert pw true", 78),
    ("-k job --cert-key pw true", 78),
    ("-k job --sni name true", 78),
    // Another tool holds the lock `held`, and `list` is not a lock.
    ("-k held -n true", 75),
    ("-k held --nonblock true", 75),
    ("-k held --nb true", 75),
    ("-k held --nonblocking true", 75),
    ("-k held -w 500ms true", 75),
    ("-k held -n -E 0 true", 0),
    ("-k held -n --conflict-exit-code 9 true", 9),
    ("-k list -n true", 76),
    // One run per tick.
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
    ("convert-crontab --prefix a- --system /dev/null", 0),
    ("convert-crontab --name a --time-limit 1h /dev/null", 0),
    ("check-crontab --system /dev/null", 1),
    ("rerun no-such-job", 78),
    // Other exit statuses.
    ("-k job --no-such-option true", 64),
    ("-k job --ttl 1x true", 64),
    ("-k job -u unix:///no/such/socket -n true", 69),
    ("-k job --user nobody true", 77),
    ("-k job:fence true", 78),
    ("-k job --ttl 1s -- sh -c 'redlock-run release --force job; sleep 60'", 79),
    ("-k job ./pw", 126),
    ("-k job no-such-command", 127),
];

/// Environment variables, each with a bad value and the status that it causes in
/// `redlock-run -k job true`.
const VARIABLES: &[(&str, &str, i32)] = &[
    ("REDLOCK_RUN_URL", "http://here", 78),
    ("REDLOCK_RUN_PASSWORD", "wrong", 77),
    ("REDLOCK_RUN_SENTINEL", "master", 77),
    ("REDLOCK_RUN_TTL", "1x", 78),
    ("REDLOCK_RUN_WAIT", "1x", 78),
];

/// Starts a server with a password, where another tool holds the lock `held` and the key `list` is
/// a list.
fn server() -> Server {
    let server = Server::start_with_password("secret");
    server.redis.send(&["SET", "held", "by another tool", "PX", "600000"]);
    server.redis.send(&["RPUSH", "list", "a task"]);
    server
}

/// A shell command that runs in `dir`, with the server's URL and password in its environment.
fn shell(server: &Server, dir: &JobDir, line: &str) -> Run {
    let run = Run::of("sh", ["-c", line]).env("REDLOCK_RUN_URL", server.url());
    run.env("REDLOCK_RUN_PASSWORD", "secret").in_dir(dir.path())
}

#[test]
fn every_released_command_line_keeps_its_exit_status() {
    let (server, dir) = (server(), JobDir::new());
    dir.script("pw", "secret\n");
    let mut failures = String::new();
    for (args, status) in COMMAND_LINES {
        let outcome = shell(&server, &dir, &format!("redlock-run {args}")).finish();
        if outcome.code() != Some(*status) {
            let _ = writeln!(
                failures,
                "{args}: {:?}, not {status}: {}",
                outcome.code(),
                outcome.stderr_text()
            );
        }
    }
    assert!(failures.is_empty(), "\n{failures}");
}

#[test]
fn every_released_environment_variable_is_still_read() {
    let (server, dir) = (server(), JobDir::new());
    for (name, value, status) in VARIABLES {
        let run = shell(&server, &dir, "redlock-run -k job true").env(name, value);
        run.finish().any_output().expect_status(*status);
    }
}

#[test]
fn the_job_still_gets_every_released_environment_variable() {
    let server = Server::start();
    let names = "KEY TOKEN FENCING_TOKEN HELD LEASE_MS SLOT";
    let script = format!(
        "for name in {names}; do eval \"[ \\\"\\$REDLOCK_RUN_$name\\\" ]\" || echo $name; done"
    );
    sh(&server, &["--slots", "2"], &script).finish().expect_status(0);
}

/// The member names of each JSON object on stdout.
fn members(outcome: &Outcome) -> Vec<BTreeSet<String>> {
    let text = outcome.stdout_text();
    let objects = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("an object"));
    objects.map(|object| object.as_object().expect("an object").keys().cloned().collect()).collect()
}

#[test]
fn json_output_still_has_every_released_member() {
    let (server, dir) = (server(), JobDir::new());
    let members_of =
        |args: &str| members(&shell(&server, &dir, &format!("redlock-run {args}")).finish());
    let assert_has = |found: &BTreeSet<String>, expected: &str| {
        for member in expected.split(' ') {
            assert!(found.contains(member), "{member} is not in {found:?}");
        }
    };
    let own_lock_members =
        "key state holder pid program since held_for_ms note expires_in_ms last_run";
    assert_has(
        &members_of("-k job --note text redlock-run status --json job")[0],
        own_lock_members,
    );
    assert_has(&members_of("status --json held")[0], "key state expires_in_ms last_run");
    assert_has(&members_of("status --json list")[0], "key state expires_in_ms type last_run");
    assert_has(&members_of("status --json free")[0], "key state last_run");
    let findings = members_of("check --json");
    for finding in &findings {
        assert_has(finding, "verdict node about text");
    }
    assert!(findings.iter().any(|finding| finding.contains("hint")));
}

/// A lock name that a released version accepts must never become reserved.
#[test]
fn the_reserved_key_suffixes_are_unchanged() {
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
