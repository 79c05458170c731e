//! `--dry-run` says what the run that follows it does, and changes nothing in Redis.

use std::collections::BTreeMap;
use std::fs;

use nix::sys::signal::Signal::{SIGKILL, SIGSTOP, SIGTERM};

use crate::support::bash::Bash;
use crate::support::cluster::Cluster;
use crate::support::jobs::{holding, write_executable, zone_at_three};
use crate::support::wait::SOON;
use crate::support::{JobDir, Outcome, Run, Running, Server, past, skip, wait_until};
use Does::{Fails, Runs, Skips, Waits};

#[derive(Clone, Copy, Debug)]
enum Does {
    Runs,
    Waits,
    Skips(i32),
    Fails(i32),
}

/// Servers, and a directory with the program `./job`. It leaves the file `ran`, and exits with
/// `$CODE`.
struct Scene {
    dir: JobDir,
    servers: Vec<Server>,
    variables: Vec<(&'static str, String)>,
}

/// The value of each key and whether it expires, and the number of changes that the server has
/// counted.
type Data = (BTreeMap<String, (Vec<u8>, i64)>, Option<String>);

fn data(server: &Server) -> Data {
    let keys: Vec<String> = server.redis.query(&["KEYS", "*"]);
    let entry = |key: String| {
        (key.clone(), (server.redis.query(&["DUMP", &key]), server.redis.pttl(&key).signum()))
    };
    let info: String = server.redis.query(&["INFO", "persistence"]);
    let changes = info.lines().find(|line| line.starts_with("rdb_changes_since_last_save"));
    // A wake-up expires by itself within a second.
    (
        keys.into_iter().filter(|key| !key.contains(":wake")).map(entry).collect(),
        changes.map(str::to_owned),
    )
}

impl Scene {
    fn new(nodes: usize) -> Self {
        Self::on((0..nodes).map(|_| Server::start()).collect())
    }

    fn on(servers: Vec<Server>) -> Self {
        let dir = JobDir::new();
        write_executable(
            &dir.path().join("job"),
            "#!/bin/sh\necho yes >ran\nexit ${CODE:-0}\n",
            0o755,
        );
        let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
        Self { dir, servers, variables: vec![("REDLOCK_RUN_URL", urls), ("TZ", zone_at_three())] }
    }

    fn run(&self, line: &str) -> Run {
        let words = line.split(' ').map(|word| if word == "NIGHTLY" { "0 3 * * *" } else { word });
        let run = Run::without_url(words).in_dir(self.dir.path());
        self.variables.iter().fold(run, |run, (name, value)| run.env(name, value))
    }

    fn prepare(&self, line: &str) -> String {
        self.run(line).finish().stdout_text().trim().to_owned()
    }

    #[track_caller]
    fn dry_run(&self, line: &str) -> Outcome {
        let _ = fs::remove_file(self.dir.path().join("ran"));
        let before: Vec<_> = self.servers.iter().map(data).collect();
        let outcome = self.run(&format!("--dry-run {line}")).finish();
        outcome.check(self.servers.iter().map(data).eq(before), "the same data in Redis");
        outcome.check(!self.dir.has("ran"), "that nothing is started");
        outcome
    }

    /// Asserts that the dry run announces `does` for this `reason`, and that the real run then does
    /// it.
    #[track_caller]
    fn compare(&self, line: &str, does: Does, reason: &str) {
        let dry = self.dry_run(line);
        let (mut real, complaint) = (self.run(&format!("-v {line}")).spawn(), dry.stderr_text());
        let result = match does {
            Runs => "the command would run".to_owned(),
            Waits => "the command would wait".to_owned(),
            Skips(code) => format!("the command would be skipped, with exit code {code}\n"),
            Fails(code) => {
                dry.check(!dry.stdout_text().contains("Result:"), "no result");
                dry.stderr_contains(reason).any_output().expect_status(code);
                let first_line = complaint.lines().next().expect("a message");
                return real.finish().stderr_contains(first_line).expect_status(code);
            }
        };
        dry.stdout_contains(&result).stdout_contains(reason).expect_status(0);
        match does {
            Waits => {
                real.wait_for_stderr(" waited ");
                real.signal(SIGTERM);
                real.finish().any_output().expect_signal(SIGTERM);
            }
            Skips(code) => real.finish().any_output().expect_status(code),
            _ => real.finish().any_output().expect_status(0),
        }
        assert_eq!(self.dir.has("ran"), matches!(does, Runs), "{line}");
    }
}

#[test]
fn a_free_a_busy_and_a_paused_lock() {
    for scene in [1, 3].map(Scene::new) {
        scene.compare("-k free ./job", Runs, "lock 'free' is free");
        scene.compare("-k free --shared ./job", Runs, "lock 'free' is available to readers");
        scene.prepare("acquire --ttl 1h busy");
        scene.compare("-k busy -n ./job", Skips(75), "lock 'busy' is held by");
        scene.compare("-k busy -w 0 -E 9 ./job", Skips(9), "lock 'busy' is held by");
        scene.compare("-k busy --slots 2 ./job", Runs, "slot 2 of lock 'busy' is free");
        scene.prepare("pause paused");
        scene.compare("-k paused --slots 2 -n ./job", Skips(75), "lock 'paused' is paused by");
        scene.compare("-k paused -w 1h ./job", Waits, "lock 'paused' is paused by");
        scene.compare("-k busy ./job", Waits, "would wait indefinitely");
    }
}

#[test]
fn a_tick_that_is_open_done_or_failed() {
    for mut scene in [1, 3].map(Scene::new) {
        scene.compare("-k a --schedule NIGHTLY ./job", Runs, "no run has completed this tick");
        scene.compare("-k a --schedule NIGHTLY ./job", Skips(0), "'job' was run by");
        scene.compare("-k a --schedule NIGHTLY true", Fails(78), "(another command)");
        scene.compare("-k b --once-per 1h ./job", Runs, "no run has completed this tick");
        scene.compare("-k b --once-per 1h ./job", Skips(0), "which counts for this tick");
        scene.variables.push(("CODE", "3".into()));
        scene.prepare("-k c --schedule NIGHTLY ./job");
        scene.compare("-k c --schedule NIGHTLY ./job", Skips(75), ", and failed");
        scene.prepare("acquire --ttl 1h d");
        scene.compare(
            "-k d --schedule NIGHTLY ./job",
            Waits,
            "only if no other run completes this tick",
        );
    }
}

#[test]
fn a_newer_and_an_outdated_number() {
    for scene in [1, 3].map(Scene::new) {
        scene.compare("-k job --newest 7 ./job", Runs, "is free");
        scene.compare("-k job --newest 6 ./job", Skips(0), "started a newer run (7)");
    }
}

#[test]
fn a_command_that_cannot_be_started() {
    let scene = Scene::new(1);
    scene.dir.script("text", "true");
    write_executable(&scene.dir.path().join("crlf"), "#!/bin/sh\r\ntrue\r\n", 0o755);
    scene.compare("-k job ./missing", Fails(127), "command not found");
    scene.compare("-k job --schedule NIGHTLY ./missing", Fails(127), "command not found");
    assert!(scene.servers[0].redis.exists("job:last"), "only the real run records it");
    scene.compare("-k job ./text", Fails(126), "cannot be executed");
    scene.compare("-k job ./crlf", Fails(127), "Windows (CRLF) line endings");
    scene.compare("-k job --ttl soon ./job", Fails(64), "--ttl");
}

#[test]
fn a_wrong_password_a_replica_and_a_missing_server() {
    let mut scene = Scene::on(vec![Server::start_with_password("right")]);
    scene.variables.push(("REDLOCK_RUN_PASSWORD", "wrong".into()));
    scene.compare("-k job ./job", Fails(77), "wrong user name or password");
    scene.variables.push(("REDLOCK_RUN_PASSWORD", "right".into()));
    scene.compare("-k job ./job", Runs, "is free");
    scene.servers[0].redis.send(&["RPUSH", "list", "data"]);
    scene.compare("-k list ./job", Fails(76), "list");
    let master = Server::start_on_port(&["--repl-diskless-sync-delay", "600"]);
    let replica = Scene::on(vec![Server::start_with(&[
        "--replicaof",
        "127.0.0.1",
        &master.port().to_string(),
    ])]);
    replica
        .dry_run("-k job -n ./job")
        .stderr_contains("this is a replica")
        .any_output()
        .expect_status(69);
    replica.run("-k job -n ./job").finish().stderr_contains("this is a replica").expect_status(69);
    scene.compare("-u unix:///no/such/socket -k job -n ./job", Fails(69), "cannot reach Redis");
}

#[test]
fn under_the_token_of_acquire() {
    for mut scene in [1, 3].map(Scene::new) {
        let token = scene.prepare("acquire --ttl 1h job");
        scene.compare(&format!("-k job --token {token} ./job"), Runs, "it would share lock 'job'");
        scene.variables.push(("REDLOCK_RUN_HELD", token.clone()));
        scene.compare("-k job --standby ./job", Fails(78), "cannot use --standby");
        scene.variables.pop();
        scene.prepare(&format!("release --token {token} job"));
        scene.compare(
            &format!("-k job --token {token} ./job"),
            Fails(79),
            "not held with this token",
        );
    }
}

/// Stops a waiter, and keeps its entry in the wait queue for some seconds.
fn freeze(waiter: &Running, server: &Server) {
    wait_until("it waits", SOON, || server.waiters() > 0);
    waiter.signal(SIGSTOP);
    let entry: Vec<String> = server.redis.query(&["ZRANGE", "job:intent", "0", "0"]);
    let expiry = entry[0].split(' ').nth(1).expect("an expiry");
    let later = (jiff::Timestamp::now().as_millisecond() + 9000).to_string();
    server.redis.send(&[
        "ZADD",
        "job:intent",
        "0",
        &entry[0].replacen(&format!(" {expiry} "), &format!(" {later} "), 1),
    ]);
    server.redis.send(&["ZREM", "job:intent", &entry[0]]);
}

#[test]
fn a_free_lock_that_is_the_turn_of_a_waiter() {
    let scene = Scene::new(1);
    scene.prepare("acquire --ttl 1h job");
    let waiter = scene.run("-k job true").spawn();
    freeze(&waiter, &scene.servers[0]);
    scene.servers[0].redis.send(&["DEL", "job"]);
    scene
        .dry_run("-k job ./job")
        .stdout_contains("would wait")
        .stdout_contains("another run is ahead")
        .expect_status(0);
    scene.compare("-k job -n ./job", Runs, "is free");
    waiter.signal(SIGKILL);
}

#[test]
fn behind_waiters_that_accept_some_or_all_slots() {
    for (waits_for, line, does, reason) in [
        ("acquire --ttl 1h job:slot:1", "--slots 3", Runs, "of lock 'job' is free"),
        ("-k job true", "--slots 3", Runs, "of lock 'job' is free"),
        ("-k job true", "--slots 1", Waits, "is held by"),
        ("-k job true", "--shared", Waits, "is held by"),
        ("-k job --slots 2 true", "--slots 3", Runs, "slot 3 of lock 'job' is free"),
        ("-k job --slots 2 true", "--slots 2", Waits, "is held by"),
        ("-k job --slots 2 true", "--slots 2 -n", Skips(75), "is held by"),
    ] {
        let scene = Scene::new(1);
        scene.prepare("acquire -n --ttl 1h job job:slot:2");
        let waiter = scene.run(waits_for).spawn();
        freeze(&waiter, &scene.servers[0]);
        scene.compare(&format!("-k job {line} ./job"), does, reason);
        waiter.signal(SIGKILL);
    }
}

#[test]
fn behind_the_expired_entry_of_a_dead_waiter() {
    for scene in [1, 3].map(Scene::new) {
        for line in ["-k job ./job", "-k job --shared ./job", "-k job --newest 1 ./job"] {
            for server in &scene.servers {
                server.redis.send(&["ZADD", "job:intent", "0", "00000000000000000001 1 - {}"]);
                server.redis.send(&["EXPIRE", "job:intent", "3600"]);
            }
            scene.compare(line, Runs, "lock 'job' ");
        }
    }
}

#[test]
fn it_names_the_zone_of_the_host_as_status_does() {
    let Ok(zone) = fs::read_link("/etc/localtime") else {
        return skip("/etc/localtime is no link");
    };
    let Some((_, name)) = zone.to_str().and_then(|path| path.rsplit_once("zoneinfo/")) else {
        return skip("/etc/localtime does not lead into the zone data");
    };
    let server = Server::start();
    let output = |line: &str| {
        let output = Run::on(&server, line.split(' ')).into_command().env_remove("TZ").output();
        String::from_utf8(output.expect("the program").stdout).expect("a text")
    };
    let dry = output("--dry-run -k job --schedule @yearly true");
    output("-k job --schedule @yearly true");
    let status = output("status --json job");
    assert!(dry.contains(&format!("({name})")) && status.contains(name), "{dry}{status}");
}

#[test]
fn a_run_that_a_waiting_pause_lets_pass() {
    let mut scene = Scene::new(1);
    let _outer = holding(&scene.servers[0], &["--ttl", "1h"]);
    let mut pause = scene.run("pause job inner").spawn();
    pause.wait_for_stderr("waiting for job");
    pause.signal(SIGSTOP);
    let paused = scene.servers[0].redis.get("inner");
    let lock: serde_json::Value =
        scene.servers[0].redis.get("job").expect("a lock").parse().expect("JSON");
    scene.variables.push(("REDLOCK_RUN_HELD", lock["token"].as_str().expect("a token").into()));
    scene.run("--dry-run -k inner -n ./job").finish().stdout_contains("would run").expect_status(0);
    assert!(paused.is_some() && scene.servers[0].redis.get("inner") == paused);
    scene.run("-k inner -n ./job").finish().expect_status(0);
}

#[test]
fn a_cluster() {
    let mut scene = Scene::on(Cluster::start(0).servers);
    scene.variables.push(("REDLOCK_RUN_URL", scene.servers[0].tcp_url()));
    scene.compare("-k job --schedule NIGHTLY ./job", Runs, "is free");
    scene.compare("-k job --schedule NIGHTLY ./job", Skips(0), "was run by");
}

#[test]
fn a_user_who_may_not_write_learns_the_result() {
    let mut scene = Scene::new(1);
    scene.servers[0]
        .redis
        .send(&["ACL", "SETUSER", "viewer", "on", ">secret", "~*", "+@read", "+eval", "+time"]);
    scene.variables.push(("REDLOCK_RUN_PASSWORD", "secret".into()));
    scene.dry_run("--user viewer -k job ./job").stdout_contains("would run").expect_status(0);
}

#[test]
fn it_shows_the_server_the_program_and_four_ticks_and_skips_the_delay() {
    let scene = Scene::new(1);
    let words = [
        "--dry-run",
        "-k",
        "job",
        "--splay",
        "9d",
        "--schedule",
        "CRON_TZ=Asia/Tokyo 0 12 1 1 *",
        "./job",
        "SECRET",
    ];
    let outcome = Run::on(&scene.servers[0], words).in_dir(scene.dir.path()).finish();
    let text = outcome.stdout_text();
    let year: u32 =
        text.split_once("Tick: ").and_then(|(_, rest)| rest[..4].parse().ok()).expect(&text);
    let [this, first, second, third] =
        [0, 1, 2, 3].map(|more| format!("{}-01-01T12:00:00+09:00 (Asia/Tokyo)", year + more));
    assert!(!text.contains("SECRET"));
    outcome
        .stdout_contains(&format!(
            "  Redis: {} (database 0)\n",
            scene.servers[0].socket().display()
        ))
        .stdout_contains(&format!("Program: {}/job\n   Tick: {this}", scene.dir.path().display()))
        .stdout_contains(&format!(
            "   Next: {first}\n         {second}\n         {third}\n Result: "
        ))
        .stdout_contains("would run, after a random delay of up to ")
        .expect_status(0);
}

#[test]
fn on_a_terminal_it_says_how_to_try_once_per() {
    let server = Server::start();
    let mut bash = Bash::start(&server);
    let line = "redlock-run --dry-run --once-per 1h --key job true";
    let (typed, as_in_cron) = (bash.run(line), bash.run(&format!("{line} </dev/null")));
    assert!(typed.contains("add </dev/null") && !typed.contains("runs now"), "{typed}");
    assert!(as_in_cron.contains("no run has completed this tick"), "{as_in_cron}");
}

#[test]
fn a_script_whose_interpreter_env_does_not_find() {
    let scene = Scene::new(1);
    let script = |text: &str| write_executable(&scene.dir.path().join("job"), text, 0o755);
    for (text, hint) in [
        (
            "#!/usr/bin/env sh\r\n",
            "the script has Windows (CRLF) line endings; convert it with dos2unix",
        ),
        ("#! /usr/bin/env  no-such-shell \n", "its #! line names 'no-such-shell'"),
        ("#!/usr/bin/env sh -e\n", "its #! line names 'sh …'"),
    ] {
        script(text);
        let outcome = scene.dry_run("-k job ./job").stderr_contains(&format!("hint: {hint}\n"));
        outcome.any_output().expect_status(127);
        scene.run("-k job ./job").finish().any_output().expect_status(127);
    }
    script("#!/usr/bin/env sh \necho yes >ran\n");
    scene.compare("-k job ./job", Runs, "is free");
    for (text, note) in [("#!/usr/bin/env -S sh -e\n", false), ("#!/bin/sh -e\r\n", true)] {
        script(text);
        let outcome = scene.dry_run("-k job ./job");
        outcome.check(outcome.stdout_text().contains("Windows (CRLF) line endings") == note, text);
        outcome.stdout_contains("would run").expect_status(0);
    }
}

#[test]
fn it_warns_of_an_expired_token_where_the_run_does() {
    let mut scene = Scene::new(1);
    let token = scene.prepare("acquire --ttl 1s other");
    wait_until("the lock expires", SOON, || !scene.servers[0].redis.exists("other"));
    scene.variables.push(("REDLOCK_RUN_HELD", token));
    scene.dry_run("-k job ./job").stdout_contains("would run").stderr("").expect_status(0);
    scene.variables.push(("CI", "true".into()));
    scene
        .dry_run("-k job ./job")
        .stderr_contains("the token in REDLOCK_RUN_HELD expired at ")
        .stderr_contains("; this run would take lock 'job' itself\n")
        .stdout_contains("would run")
        .expect_status(0);
}

#[test]
fn it_warns_of_a_changed_schedule_where_the_run_does() {
    let scene = Scene::new(1);
    scene.prepare("-k job --schedule @yearly ./job");
    past::pass(&scene.servers[0], "job", 2 * 24 * 60);
    let line = "-v -k job --schedule NIGHTLY ./job";
    let dry = scene.dry_run(line).stdout_contains("would run");
    dry.stderr_contains("the schedule of lock 'job' would change from '@yearly'").expect_status(0);
    let real = scene.run(line).finish();
    real.stderr_contains("the schedule of lock 'job' changes from '@yearly'").expect_status(0);
}

#[test]
fn it_warns_a_person_that_a_pipe_and_a_redirection_are_outside_the_lock() {
    let server = Server::start();
    let mut bash = Bash::start(&server);
    for (rest, warns) in
        [("| cat", true), (">out", true), ("", false), ("</dev/null", false), ("2>&1 | cat", false)]
    {
        let shown = bash.run(&format!("redlock-run --dry-run -k job -- true {rest}"));
        assert_eq!(shown.contains("| and > are outside the lock"), warns, "{rest}: {shown}");
    }
    assert_eq!(bash.run("redlock-run -k job -- true | cat"), "");
}

#[test]
fn it_shows_the_text_of_c_only_to_a_person_and_without_a_password() {
    let server = Server::start();
    let mut bash = Bash::start(&server);
    let line = r#"redlock-run --dry-run -k job -c 'curl http://h/a; psql pg://u:S3cret@h -c "kind = 'debug'"'"#;
    let shown = bash.run(line);
    let text = "\nCommand: curl http://h/a; psql pg://u:…@h -c \"kind = debug\"\r\n";
    assert!(shown.contains(text), "{shown}");
    for hidden in [
        format!("{line} </dev/null"),
        format!("{line} | cat"),
        format!("{line} 2>/dev/null"),
        format!("CI=true {line}"),
        "redlock-run --dry-run -k job -- sh -c psql".to_owned(),
    ] {
        let shown = bash.run(&hidden);
        assert!(shown.contains("would run") && !shown.contains("psql"), "{hidden}: {shown}");
    }
}
