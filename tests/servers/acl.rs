//! Missing ACL rights are reported at the acquisition, before anything is written, with a hint that
//! can be pasted.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use super::faults::refused;
use crate::support::jobs::{KEY, assert_life_cycle, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Outcome, Run, Server, downloads, wait_until};

const PASSWORD: &str = "S3cret";

/// A server with the user `jobs`, who has `rights`.
fn server_with_user(rights: &str) -> Server {
    let server = Server::start();
    set_user(&server, rights);
    server
}

fn set_user(server: &Server, rights: &str) {
    let line = format!("ACL SETUSER jobs reset on >{PASSWORD} {rights}");
    server.redis.send(&line.split_whitespace().collect::<Vec<_>>());
}

/// A run as the user `jobs`.
fn as_user(server: &Server, options: &[&str], script: &str) -> Run {
    let mut all = vec!["--user", "jobs"];
    all.extend(options);
    sh(server, &all, script).env("REDLOCK_RUN_PASSWORD", PASSWORD)
}

/// Asserts that the run exits 77 with a hint, without taking the lock or starting the job. Returns
/// stderr.
#[track_caller]
fn denied(server: &Server, outcome: Outcome) -> String {
    let text = outcome.stderr_text();
    outcome.check(!text.contains(PASSWORD), "no password");
    outcome.stderr_contains("redlock-run: ").stderr_contains("hint: ").expect_status(77);
    assert!(!server.redis.exists(KEY));
    text
}

/// Runs the hint's `ACL SETUSER` line as an inline command, which has the same quoting as
/// redis-cli.
fn paste_the_hint(server: &Server, text: &str) {
    let start = text.find("ACL SETUSER ").expect("a line to paste");
    let line = text[start..].lines().next().expect("a line");
    let mut stream = UnixStream::connect(server.socket()).expect("a connection");
    stream.write_all(format!("{line}\r\n").as_bytes()).expect("the command to be sent");
    let mut reply = [0; 5];
    stream.read_exact(&mut reply).expect("a reply");
    assert_eq!(&reply, b"+OK\r\n", "{line}");
}

/// All rights that a run uses on its own keys.
const ALL: &str = "~job* +@all";

#[test]
fn a_user_without_rights_gets_a_hint_that_works_when_pasted() {
    let server = server_with_user("");
    let text = denied(&server, as_user(&server, &["-n"], "echo ran").finish());
    assert!(text.starts_with("redlock-run: Redis refused user 'jobs': "), "{text}");
    paste_the_hint(&server, &text);
    as_user(&server, &["-n"], "echo ran").finish().stdout("ran\n").expect_status(0);
    assert!(!server.redis.exists(KEY));
}

/// ioredis#1211, lettuce#1379: commands sent on connecting need extra rights.
#[test]
fn the_rights_in_the_hint_are_enough_for_the_whole_life_of_a_lock() {
    let server = server_with_user("");
    let text = denied(&server, as_user(&server, &["-n"], "true").finish());
    paste_the_hint(&server, &text);
    assert_life_cycle(&server, |options, script| as_user(&server, options, script));
}

#[test]
fn a_missing_eval_right_is_named_in_the_error() {
    let server = server_with_user(&format!("{ALL} -eval"));
    let text = denied(&server, as_user(&server, &["-n"], "echo ran").finish());
    assert!(text.contains("eval"), "{text}");
}

/// Most servers quote the user name in the error. The "key" in "keycloak" must not be read as a
/// missing key right.
#[test]
fn a_user_name_containing_key_does_not_hide_the_missing_right() {
    for server in servers(&[]) {
        server
            .redis
            .send(&["ACL", "SETUSER", "keycloak", "on", ">S3cret", "~job*", "+@all", "-eval"]);
        let run = sh(&server, &["-n", "--user", "keycloak"], "echo ran");
        let outcome = run.env("REDLOCK_RUN_PASSWORD", PASSWORD).finish();
        denied(&server, outcome.stderr_contains("no permission to run 'eval'"));
    }
}

#[test]
fn a_read_only_user_can_see_who_holds_a_lock() {
    for server in servers(&[]) {
        if server.redis.try_query::<String>(&["ACL", "SETUSER", "jobs", "%R~x"]).is_err() {
            // Redis 6.2 has no read-only key patterns.
            continue;
        }
        set_user(&server, "%R~* +@all");
        let _run = holding(&server, &[]);
        for words in [&["status", KEY, "--user", "jobs"][..], &["status", "--user", "jobs"]] {
            let run = Run::on(&server, words).env("REDLOCK_RUN_PASSWORD", PASSWORD);
            run.finish().stdout_contains("job\theld ").expect_status(0);
        }
        for options in [&["--failed", "--overdue"][..], &["--metrics"], &["--history"]] {
            let run = Run::on(&server, [&["status", "--user", "jobs"], options].concat());
            let outcome = run.env("REDLOCK_RUN_PASSWORD", PASSWORD).finish();
            outcome.any_output().expect_status(i32::from(options == ["--history"]));
        }
    }
}

#[test]
fn a_user_restricted_to_other_keys_is_denied() {
    let server = server_with_user("~other* +@all");
    denied(&server, as_user(&server, &["-n"], "echo ran").finish());
    // Also with -w, since waiting cannot help.
    denied(&server, as_user(&server, &["-w", "30s"], "echo ran").finish());
}

/// Starts one server of each supported kind that is available. They word errors inside scripts
/// differently.
fn servers(args: &[&str]) -> Vec<Server> {
    let others = downloads::SERVERS.iter().filter_map(|name| downloads::server(name));
    let others = others.map(|program| Server::start_program(&program, args));
    std::iter::once(Server::start_with(args)).chain(others).collect()
}

/// taskforcesh/bullmq#3351: a missing right fails the first renewal instead of the acquisition.
#[test]
fn each_missing_right_exits_77_at_once_and_the_hint_grants_it() {
    let needed = ["eval", "set", "del", "pexpire"];
    for server in servers(&[]) {
        for missing in needed.iter().chain(&["zrem", "type", "get", "getrange", "pttl", "time"]) {
            set_user(&server, &format!("{ALL} -{missing}"));
            let run = || as_user(&server, &["-w", "30s"], "echo ran").finish();
            let outcome = run().within(Duration::from_secs(5));
            if outcome.stdout_text() == "ran\n" {
                // The acquisition does not need this command, so the release must work without it,
                // too.
                outcome.check(!needed.contains(missing), &format!("a refusal without {missing}"));
            } else {
                paste_the_hint(&server, &denied(&server, outcome));
            }
            run().stdout("ran\n").expect_status(0);
            assert!(!server.redis.exists(KEY), "released without {missing}");
        }
    }
}

#[test]
fn check_suggests_sufficient_rights_and_names_each_missing_one() {
    for server in servers(&[]) {
        set_user(&server, "");
        let check = || {
            let run = Run::on(&server, ["check", KEY, "--user", "jobs"]);
            run.env("REDLOCK_RUN_PASSWORD", PASSWORD).finish()
        };
        let text = check().stdout_text();
        paste_the_hint(&server, &text);
        assert_life_cycle(&server, |options, script| as_user(&server, options, script));
        for option in [["--slots", "2"], ["--once-per", "1m"]] {
            as_user(&server, &option, "redlock-run -n --user jobs --key job true")
                .finish()
                .expect_status(0);
        }
        let outcome = check();
        outcome.check(outcome.stdout_text().contains("released in"), "a passed lock test");
        outcome.any_output().expect_status(0);

        let line =
            text.lines().find_map(|line| line.split_once("ACL SETUSER jobs ")).expect("a line").1;
        for missing in line.split_whitespace().filter_map(|word| word.strip_prefix('+')) {
            set_user(&server, &line.replace(&format!("+{missing}"), &format!("-{missing}")));
            let outcome = check();
            let report = outcome.stdout_text();
            if RELEASED_RIGHTS.iter().any(|rights| !rights.contains(&format!("+{missing}"))) {
                outcome.check(
                    report.contains("released in"),
                    &format!("a passed lock test without {missing}"),
                );
                let _ = outcome.any_output();
                continue;
            }
            let first_line = report.lines().next().unwrap_or_default().to_lowercase();
            outcome.check(first_line.contains(missing), &format!("{missing} to be named"));
            outcome.any_output().expect_status(77);
        }
    }
}

/// The rights that 4078385 documents, and those of 4edfb1e and c2c459a. Later versions must not
/// need more.
const RELEASED_RIGHTS: [&str; 2] = [
    "~job ~job:* +eval +zrem +type +getrange +pttl +pexpire +del +set +time +blpop +lpop +rpush",
    "~job ~job:* +eval +zrem +type +getrange +pttl +pexpire +del +set +time +blpop +rpush +lpush +lrange",
];

#[test]
fn the_rights_documented_by_any_version_are_enough_for_every_run() {
    for server in servers(&[]) {
        for rights in RELEASED_RIGHTS {
            set_user(&server, rights);
            server.redis.send(&["DEL", "job:tick"]);
            let run = |options: &[&str], script: &str| as_user(&server, options, script);
            assert_life_cycle(&server, run);
            let nested = "redlock-run -n --user jobs --key job echo ran";
            // Each run finds the unused wake-up that the previous run left.
            for options in [&["-n"][..], &["--slots", "2"], &["--no-trace"], &["--once-per", "1m"]]
            {
                run(options, nested).finish().stdout("ran\n").expect_status(0);
            }
            run(&["--once-per", "1m"], nested).finish().expect_status(0);
        }
    }
}

/// The rights of 4078385 do not include LPUSH.
#[test]
fn a_waiter_puts_back_a_foreign_list_element_with_any_versions_rights() {
    for rights in RELEASED_RIGHTS {
        let server = server_with_user(rights);
        let _holder = holding(&server, &[]);
        let _waiter = as_user(&server, &["-w", "60s", "-q"], "true").spawn();
        wait_until("the waiter waits in BLPOP", SOON, || server.waiters() > 0);
        server.redis.send(&["RPUSH", "job:wake", "theirs"]);
        let list = || server.redis.query::<Vec<String>>(&["LRANGE", "job:wake", "0", "-1"]);
        wait_until("the element is put back", SOON, || list() == ["theirs"]);
    }
}

#[test]
fn a_disabled_command_exits_77_at_once_on_every_server() {
    for server in servers(&["--rename-command", "PEXPIRE", ""]) {
        let outcome = sh(&server, &["-w", "30s"], "echo ran").finish();
        refused(outcome.within(Duration::from_secs(5)), 77, "");
        assert!(!server.redis.exists(KEY));
    }
}

#[test]
fn without_access_to_the_wake_key_a_waiter_polls_and_warns_once() {
    let server = server_with_user("~job ~job:fence ~job:holds +@all");
    let holder = holding(&server, &[]);
    let mut waiter = as_user(&server, &["-w", "60s"], "echo mine").spawn();
    waiter.wait_for_stderr("wake");
    holder.signal(nix::sys::signal::Signal::SIGTERM);
    waiter.wait_for_stdout("mine\n");
    let outcome = waiter.finish();
    let warnings = outcome.stderr_text().matches("wake").count();
    outcome.check(warnings == 1, "exactly one warning");
    outcome.any_output().expect_status(0);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn without_access_to_the_fence_key_the_hint_suggests_no_trace() {
    let server = server_with_user("~job ~job:wake ~job:holds +@all");
    let text = denied(&server, as_user(&server, &["-n"], "echo ran").finish());
    assert!(text.contains("--no-trace"), "{text}");
    as_user(&server, &["-n", "--no-trace", "-q"], "echo ran")
        .finish()
        .stdout("ran\n")
        .expect_status(0);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn no_hint_about_the_fence_key_suggests_no_trace_to_a_call_that_rejects_it() {
    let (denying, occupied) = (Server::start(), Server::start());
    denying.redis.send(&["ACL", "SETUSER", "default", "resetkeys", "~job", "~job:[^f]*"]);
    occupied.redis.send(&["SET", "job:fence", "other data"]);
    for line in [
        "acquire --ttl 1m job",
        "--schedule @yearly -k job true",
        "--newest 1 -k job true",
        "--standby -k job true",
    ] {
        for (server, code) in [(&denying, 77), (&occupied, 76)] {
            let outcome = Run::on(server, line.split(' ')).finish();
            outcome.check(!outcome.stderr_text().contains("--no-trace"), "no --no-trace");
            outcome.stderr_contains("fencing tokens").stderr_contains("hint: ").expect_status(code);
        }
    }
}

#[test]
fn the_key_pattern_in_the_hint_is_escaped() {
    let server = server_with_user("");
    let run = |key: &str| {
        Run::on(&server, ["-n", "--user", "jobs", "--key", key, "--", "true"])
            .env("REDLOCK_RUN_PASSWORD", PASSWORD)
            .finish()
    };
    let outcome = run("job[1]*");
    let text = outcome.stderr_text();
    outcome.any_output().expect_status(77);
    paste_the_hint(&server, &text);
    run("job[1]*").expect_status(0);
    // An unescaped pattern would match this key.
    run("job1x").any_output().expect_status(77);
}

/// AUTH and EVAL are pipelined. If the default user needs no password, EVAL can succeed although
/// AUTH failed.
#[test]
fn a_lock_acquired_despite_a_failed_login_is_released() {
    let server = server_with_user(ALL);
    as_user(&server, &["-n"], "echo ran")
        .env("REDLOCK_RUN_PASSWORD", "wr0ng")
        .finish()
        .stderr_contains("redlock-run: ")
        .expect_status(77);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn the_hint_for_a_key_with_a_space_works_when_pasted() {
    let server = server_with_user("");
    let line = ["--user", "jobs", "--key", "my job", "true"];
    let run = || Run::on(&server, line).env("REDLOCK_RUN_PASSWORD", PASSWORD).finish();
    paste_the_hint(&server, &denied(&server, run()));
    run().expect_status(0);
}

#[test]
fn status_needs_no_access_to_slots_that_a_lock_does_not_have() {
    let server = server_with_user("~idle ~idle:last ~idle:runs ~job* +@all");
    sh(&server, &[], "exit 3").finish().expect_status(3);
    let status = Run::on(&server, ["status", "--user", "jobs", "idle", KEY]);
    let outcome = status.env("REDLOCK_RUN_PASSWORD", PASSWORD).finish();
    outcome.stdout_contains("idle\tfree\t-\njob\tfree\texit 3").expect_status(1);
}

#[test]
fn denied_side_keys_are_left_out_while_one_of_three_nodes_is_down() {
    for rights in ["~job ~job:fence", "~job ~job:fence ~job:wake ~job:last ~job:tick"] {
        let mut servers = [(); 3].map(|()| server_with_user(&format!("{rights} +@all")));
        servers[2].kill();
        let urls = servers.each_ref().map(Server::url).join(" ");
        let run = as_user(&servers[0], &["-w", "5s"], "echo ran").env("REDLOCK_RUN_URL", urls);
        run.finish().stdout("ran\n").expect_status(0);
        assert!(!servers[0].redis.exists(KEY), "{rights}");
    }
}

#[test]
fn a_tick_is_recorded_although_another_side_key_is_denied() {
    let server = server_with_user("~job ~job:wake ~job:fence ~job:tick +@all");
    for output in ["ran\n", ""] {
        as_user(&server, &["--once-per", "1h"], "echo ran")
            .finish()
            .stdout(output)
            .expect_status(0);
    }
}

#[test]
fn a_refusal_by_two_nodes_exits_77_although_the_third_is_down() {
    let mut servers = [(); 3].map(|()| server_with_user("~job ~job:wake ~job:fence +@all"));
    servers[2].kill();
    let urls = servers.each_ref().map(Server::url).join(" ");
    for password in [PASSWORD, "wr0ng"] {
        let run =
            as_user(&servers[0], &["--once-per", "10s"], "echo ran").env("REDLOCK_RUN_URL", &urls);
        denied(&servers[0], run.env("REDLOCK_RUN_PASSWORD", password).finish());
    }
}

#[test]
fn check_fails_if_the_user_has_only_the_side_keys_of_the_job() {
    let server = server_with_user("~job:* +@all");
    let check = || {
        Run::on(&server, ["check", "--user", "jobs", KEY])
            .env("REDLOCK_RUN_PASSWORD", PASSWORD)
            .finish()
    };
    let outcome = check().stdout_contains("cannot use 'job'");
    let text = outcome.stdout_text();
    outcome.expect_status(77);
    paste_the_hint(&server, &text);
    // The warning about persistence remains.
    check().any_output().expect_status(1);
    as_user(&server, &[], "true").finish().expect_status(0);
}
