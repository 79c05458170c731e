//! The documented `viewer` user, on a Redis that also has another application's keys.

use crate::support::flavour::Flavour;
use crate::support::pty::Pty;
use crate::support::{Run, Server};

/// The `ACL SETUSER` line of the docs for this user.
pub(super) fn documented_user(name: &str) -> &'static str {
    let mut lines = include_str!("../../docs/redis/tls-and-acl.md").lines();
    lines.find(|line| line.starts_with(&format!("ACL SETUSER {name} "))).expect("a line")
}

/// A server with the viewer, a failed job `jobs:a`, and `count` keys such as `user:42:last`.
fn shared_server(count: usize) -> Option<Server> {
    Flavour::Redis7.needed_to("have a user who only reads").then(|| {
        let server = Server::start();
        server.redis.send(&documented_user("viewer").split(' ').collect::<Vec<_>>());
        Run::on(&server, ["-k", "jobs:a", "false"]).finish().expect_status(1);
        let fill = "for n = 1, ARGV[1] do redis.call('SET', 'user:' .. n .. ':last', 'login') end";
        server.redis.send(&["EVAL", fill, "0", &count.to_string()]);
        server
    })
}

fn as_viewer(server: &Server, args: &[&str]) -> Run {
    Run::on(server, [args, &["--user", "viewer"]].concat())
        .env("REDLOCK_RUN_PASSWORD", "VIEWER_PASSWORD")
}

#[test]
fn a_listing_leaves_out_what_the_user_may_not_read_and_says_so_only_on_a_terminal() {
    let Some(server) = shared_server(300) else { return };
    // The viewer may read the side keys of this lock, but not the lock.
    Run::on(&server, ["-k", "jobs", "true"]).finish().expect_status(0);
    let listed = as_viewer(&server, &["status"]).finish();
    listed.check(listed.stdout_text().lines().count() == 1, "one lock");
    listed.stdout_contains("jobs:a\tfree\texit 1").expect_status(0);
    as_viewer(&server, &["status", "--failed"])
        .finish()
        .stdout_contains("jobs:a: last run")
        .expect_status(1);
    as_viewer(&server, &["status", "--metrics"])
        .finish()
        .stdout_contains("{lock=\"jobs:a\"}")
        .expect_status(0);
    let mut terminal = Pty::spawn(as_viewer(&server, &["status"]).into_command());
    terminal.read_until("jobs:a");
    terminal.read_until("skipped 301 names that look like locks");
    let scripts: String = server.redis.query(&["INFO", "commandstats"]);
    let refused =
        scripts.lines().find(|line| line.starts_with("cmdstat_eval_ro:")).expect("a line");
    let refused = refused.split("rejected_calls=").nth(1).and_then(|rest| rest.split(',').next());
    assert!(
        refused.is_some_and(|count| count.len() < 3),
        "no script for each foreign key: {refused:?}"
    );
}

#[test]
fn a_refusal_still_exits_77_where_leaving_out_would_hide_a_job() {
    let Some(server) = shared_server(1) else { return };
    for args in [&["status", "jobs:a", "user:1"][..], &["status", "jobs:*", "user:1"]] {
        as_viewer(&server, args).finish().stderr_contains("%R~user:1 ").expect_status(77);
    }
    let nothing = as_viewer(&server, &["status", "--failed", "user:*"]).finish();
    nothing.check(
        !nothing.stderr_text().contains("ACL SETUSER"),
        "no offer of another application's data",
    );
    nothing.stderr_contains("'user:1', which is named like a lock").expect_status(77);
    let one_of_two = as_viewer(&server, &["status", "--failed", "jobs:*", "user:*"]).finish();
    one_of_two
        .any_output()
        .stderr_contains("'user:1', which is named like a lock")
        .expect_status(77);
    server.redis.send(&["ACL", "SETUSER", "viewer", "resetkeys", "%R~jobs:a"]);
    as_viewer(&server, &["status", "--failed"])
        .finish()
        .stderr_contains("%R~jobs:a:* ")
        .expect_status(77);
}

#[test]
fn a_pattern_that_matches_refused_keys_changes_nothing_and_offers_no_access_to_them() {
    let Some(server) = shared_server(2) else { return };
    server.redis.send(&["ACL", "SETUSER", "viewer", "~jobs:*", "+@all"]);
    for subcommand in
        [&["pause", "*"][..], &["forget", "*"], &["acquire", "-n", "--ttl", "1m", "*"]]
    {
        let outcome = as_viewer(&server, subcommand).finish();
        outcome.check(
            !outcome.stderr_text().contains("ACL SETUSER"),
            "no offer of another application's data",
        );
        outcome.stderr_contains("2 names that look like locks, such as 'user:1'").expect_status(77);
        assert!(!server.redis.exists("jobs:a") && server.redis.exists("jobs:a:last"));
    }
}
