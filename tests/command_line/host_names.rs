//! Host names that only the system's resolver knows (mDNS, LDAP, `*.localhost`) are looked up with
//! getent(1). These tests replace it with a script.

use std::time::Duration;

use crate::support::jobs::{KEY, SLEEPS, sh, write_executable};
use crate::support::lease::assert_renews_on_a_new_connection;
use crate::support::run::path_with_the_program;
use crate::support::{JobDir, Outcome, Run, Server};

/// A name that no other resolver knows.
const NAME: &str = "redis.invalid";

/// Makes one attempt to lock on the host [`NAME`], with the script `getent` in place of getent(1).
fn run(server: &Server, getent: &str) -> Outcome {
    let dir = JobDir::new();
    write_executable(&dir.path().join("getent"), &format!("#!/bin/sh\n{getent}\n"), 0o755);
    let url = format!("redis://{NAME}:{}", server.port());
    Run::without_url(["--url", &url, "--connect-timeout", "5s", "-n", "--key", KEY, "echo", "ran"])
        .env("PATH", format!("{}:{}", dir.path().display(), path_with_the_program()))
        .in_dir(dir.path())
        .finish()
}

#[test]
fn a_host_that_only_the_systems_resolver_knows_is_found() {
    let server = Server::start_on_port(&[]);
    let getent = format!(
        "[ \"$*\" = 'ahosts {NAME}' ] || exit 2
         printf '%s\\n' '127.0.0.1       STREAM {NAME}' '127.0.0.1       DGRAM' '127.0.0.1       RAW'"
    );
    run(&server, &getent).stdout("ran\n").expect_status(0);
}

#[test]
fn the_run_exits_69_if_getent_finds_nothing_or_misbehaves() {
    let server = Server::start_on_port(&[]);
    for getent in
        ["exit 2", "yes 'no address'", "echo '::1%lo STREAM'; kill -SEGV $$", "exec sleep 600"]
    {
        let outcome = run(&server, getent).within(Duration::from_secs(8));
        outcome.stderr_contains(NAME).expect_status(69);
    }
}

#[test]
fn a_renewal_tries_the_last_known_address_while_the_name_cannot_be_resolved() {
    let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
    write_executable(
        &dir.path().join("getent"),
        "#!/bin/sh\nmkdir asked && echo '127.0.0.1 STREAM'\n",
        0o755,
    );
    // The label is too long for DNS, so no name server delays the answer.
    let url = format!("redis://{}.invalid:{}", "r".repeat(64), server.port());
    let path = format!("{}:{}", dir.path().display(), path_with_the_program());
    let mut run = sh(&server, &["--url", &url, "--ttl", "4s"], SLEEPS)
        .env("PATH", path)
        .in_dir(dir.path())
        .spawn();
    run.job();
    assert_renews_on_a_new_connection(&server);
}
