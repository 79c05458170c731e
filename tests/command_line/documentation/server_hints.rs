//! Follows the hints of `check` on a server that also holds another application's data.

use std::fs;

use super::section;
use crate::support::configured::ConfiguredServer;
use crate::support::flavour::Flavour;
use crate::support::jobs::write_executable;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, wait_until};

const OTHER_KEYS: usize = 1000;

fn server_with_other_data(settings: &str) -> Option<ConfiguredServer> {
    let server = Flavour::Redis6_0
        .needed_to("change its settings")
        .then(|| ConfiguredServer::start(settings))?;
    let fill = format!("for i = 1, {OTHER_KEYS} do redis.call('SET', 'shop:' .. i, i) end");
    server.redis.send(&["EVAL", &fill, "0"]);
    // Before Redis 6.2, a server with a config file writes no snapshot by default.
    server.redis.send(&["SAVE"]);
    Some(server)
}

fn other_keys(server: &ConfiguredServer) -> usize {
    server.redis.query::<Vec<String>>(&["KEYS", "shop:*"]).len()
}

/// What `check` prints about one subject.
struct Finding {
    line: String,
    hints: Vec<String>,
}

fn check(server: &ConfiguredServer, subject: &str) -> Finding {
    let printed = Run::without_url(["check", "--url", &server.url()]).finish().stdout_text();
    let mut lines =
        printed.lines().skip_while(|line| line.split_whitespace().nth(1) != Some(subject));
    let line =
        lines.next().unwrap_or_else(|| panic!("nothing about {subject}:\n{printed}")).to_owned();
    let hints =
        lines.map_while(|line| line.trim_start().strip_prefix("hint: ")).map(Into::into).collect();
    Finding { line, hints }
}

/// Does what each clause of the hints says, in their order. Skips the clauses that only explain or
/// warn.
fn follow(server: &ConfiguredServer, hints: &[String]) {
    for clause in hints.iter().flat_map(|hint| hint.split([',', ';'])) {
        match clause.split_whitespace().collect::<Vec<_>>()[..] {
            ["put", name, value, "in", "redis.conf"] => put_into_the_file(server, name, value),
            ["run" | "then", "CONFIG", ref rest @ ..]
            | ["then" | "otherwise", "run", "CONFIG", ref rest @ ..] => {
                server.redis.send(&[&["CONFIG"], rest].concat());
            }
            ["wait", "until", "INFO", "persistence", "shows", ref facts @ ..] => {
                wait_until(clause, SOON, || facts.iter().all(|fact| server.reports(fact)));
            }
            _ => {}
        }
        if fs::read_to_string(server.config_file()).expect("the file").contains("appendonly yes") {
            // The reader may now restart the server, and skip any alternative that follows.
            return;
        }
    }
}

fn put_into_the_file(server: &ConfiguredServer, name: &str, value: &str) {
    let old = fs::read_to_string(server.config_file()).expect("the config file");
    fs::write(server.config_file(), format!("{old}\n{name} {value}\n")).expect("the config file");
}

#[test]
fn after_the_persistence_hint_a_restart_keeps_other_data_and_the_running_job() {
    let Some(mut server) = server_with_other_data("") else { return };
    // Writing the file takes a second, so a restart that does not wait for it would lose the data.
    server.redis.send(&["CONFIG", "SET", "rdb-key-save-delay", "1000"]);
    let dir = JobDir::new();
    write_executable(
        &dir.path().join("job"),
        "#!/bin/sh\necho $$; until [ -e ends ]; do sleep 0.1; done\n",
        0o755,
    );
    let line = ["--url", &server.url(), "--ttl", "10m", "--key", "nightly", "./job"];
    let mut run = Run::without_url(line).in_dir(dir.path()).spawn();
    let job = run.job();

    follow(&server, &check(&server, "persistence").hints);
    for stop in [ConfiguredServer::kill, ConfiguredServer::shut_down] {
        stop(&mut server);
        server.start_again();
        assert_eq!(other_keys(&server), OTHER_KEYS);
        assert!(server.redis.exists("nightly") && !job.is_dead());
        assert!(check(&server, "persistence").line.starts_with("ok "));
    }
    dir.script("ends", "");
    run.finish().any_output().expect_status(0);
    assert!(!server.redis.exists("nightly"));
}

#[test]
fn check_does_not_call_a_server_persistent_while_its_first_file_is_being_written() {
    let Some(server) = server_with_other_data("") else { return };
    // With this delay for each key, the file takes 100 s.
    server.redis.send(&["CONFIG", "SET", "rdb-key-save-delay", "100000"]);
    server.redis.send(&["CONFIG", "SET", "appendonly", "yes"]);
    let finding = check(&server, "persistence");
    // This ends the process that writes the file.
    server.redis.send(&["CONFIG", "SET", "appendonly", "no"]);
    assert!(
        finding.line.starts_with("warn ") && finding.line.contains("is incomplete"),
        "{}",
        finding.line
    );
}

#[test]
fn the_memory_hint_warns_the_owner_of_a_cache_and_lasts_beyond_a_restart() {
    let Some(mut server) =
        server_with_other_data("maxmemory 100mb\nmaxmemory-policy allkeys-lru\n")
    else {
        return;
    };
    let hints = check(&server, "memory").hints;
    assert!(hints[0].contains("cache") && !hints[0].contains("CONFIG"), "{hints:?}");
    follow(&server, &hints);
    server.shut_down();
    server.start_again();
    assert!(check(&server, "memory").line.starts_with("ok "));
    assert_eq!(other_keys(&server), OTHER_KEYS);
}

#[test]
fn the_manual_turns_persistence_on_by_the_steps_of_the_hint() {
    let Some(server) = server_with_other_data("") else { return };
    let hints = check(&server, "persistence").hints.join("\n");
    let manual = section("docs/redis/setup.md", "Turn on persistence");
    let steps = manual.split("\n\n").find(|text| text.starts_with("1. ")).expect("the steps");
    let quoted = steps.split('`').skip(1).step_by(2);
    let commands: Vec<_> =
        quoted.filter(|text| text.contains(char::is_uppercase) || text.contains(':')).collect();
    assert_eq!(commands.len(), 7, "{commands:?}");
    let places: Vec<_> = commands.iter().map(|text| hints.find(text).expect(text)).collect();
    assert!(places.is_sorted(), "{commands:?}\n{hints}");
}

#[test]
fn permissions_that_are_granted_as_the_hint_says_last_beyond_a_restart() {
    let dir = JobDir::new();
    let user = "user jobs on >secret ~job* +@all -eval\n";
    dir.script("users.acl", user);
    let with_acl_file = format!("aclfile {}\n", dir.path().join("users.acl").display());
    for (settings, before_save) in [(user, ", and otherwise "), (&with_acl_file, ", run ")] {
        let Some(mut server) = server_with_other_data(settings) else { return };
        let line = ["--url", &server.url(), "--user", "jobs", "-n", "-k", "job", "true"];
        let run = || Run::without_url(line).env("REDLOCK_RUN_PASSWORD", "secret").finish();
        let refusal = run().stderr_text();
        let hints: Vec<_> = refusal.lines().filter_map(|line| line.split_once("hint: ")).collect();
        let [(_, grant), (_, save)] = hints[..] else { panic!("{refusal}") };
        let save = save.split_once(before_save).expect("how to save").1.split(' ').take(2);
        server.redis.send(&grant.split(' ').collect::<Vec<_>>());
        server.redis.send(&save.collect::<Vec<_>>());
        server.shut_down();
        server.start_again();
        run().expect_status(0);
        assert_eq!(other_keys(&server), OTHER_KEYS);
    }
}
