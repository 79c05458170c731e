//! Follows the setups of docs/redis/tls-and-acl.md, and uses every subcommand with them.

use super::{blocks, section};
use crate::support::certificates::Certificates;
use crate::support::{JobDir, Run};

const EVERY_SUBCOMMAND: &str = r#"
    redlock-run --schedule @daily -k jobs:nightly true
    redlock-run --slots 3 -k jobs:device true
    redlock-run -s -k jobs:db true
    redlock-run status --failed --overdue '*' jobs:nightly
    token=$(redlock-run acquire --ttl 1m jobs:staging)
    REDLOCK_RUN_HELD=$token redlock-run -k jobs:staging true
    redlock-run release --token "$token" jobs:staging
    redlock-run pause 'jobs:*'
    redlock-run resume 'jobs:*'
    mkfifo started
    redlock-run --standby -k jobs:beat -c 'echo >started; exec sleep 600' &
    read -r _ <started
    redlock-run stop jobs:beat
    redlock-run forget 'jobs:*'
    redlock-run check jobs:nightly"#;

const PAGE: &str = "docs/redis/tls-and-acl.md";

#[test]
fn everything_works_with_a_password_and_tls() {
    let text = section(PAGE, "Connect with a password and TLS");
    assert_everything_works("CONFIG SET requirepass PASSWORD", &text);
}

#[test]
fn everything_works_with_the_complete_setup() {
    let text = section(PAGE, "A complete setup");
    let user = text.lines().find(|line| line.starts_with("ACL SETUSER jobs ")).expect("the user");
    assert_everything_works(user, &text);
}

/// Prepares a server with `redis_command`, and connects with the config file that `text` shows.
fn assert_everything_works(redis_command: &str, text: &str) {
    let Some(files) = Certificates::make() else { return };
    let (server, url) = files.server("ecdsa", &["--appendonly", "yes"]);
    let dir = JobDir::new();
    server.redis.send(&redis_command.split(' ').collect::<Vec<_>>());
    let (_, config) =
        blocks(text).into_iter().find(|(kind, _)| kind == "ini").expect("the config file");
    let config = config.replace("redis.example.com:6380", url.trim_start_matches("rediss://"));
    dir.script("config", &config.replace("/etc/ssl/redis-ca.pem", &files.file("ca.crt")));
    let run = Run::of("sh", ["-ec", &format!("chmod 640 config{EVERY_SUBCOMMAND}")]);
    let run = run.env("REDLOCK_RUN_CONFIG", dir.path().join("config")).in_dir(dir.path());
    run.finish().any_output().expect_status(0);
}
