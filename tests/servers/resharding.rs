//! A cluster in motion: an open hash slot ends no healthy job, and hides no other lock.

use std::time::Duration;

use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};

use super::viewer::documented_user;
use crate::support::cluster::Cluster;
use crate::support::flavour::Flavour;
use crate::support::jobs::{Gate, KEY, SLEEPS};
use crate::support::pty::Pty;
use crate::support::running::Running;
use crate::support::wait::{SOON, stays};
use crate::support::{Mode, Outcome, Proxy, Run, Server, wait_until};

fn at(url: &str, args: &[&str]) -> Run {
    Run::without_url(args).env("REDLOCK_RUN_URL", url)
}

/// Creates the user `jobs` with what the docs grant it for a cluster, and returns its URL.
fn documented_url(cluster: &Cluster) -> String {
    let row = include_str!("../../docs/redis/tls-and-acl.md")
        .lines()
        .find(|line| line.contains("` | a cluster"));
    let further = row.and_then(|row| row.split('`').nth(1)).expect("a row").replace('\\', "");
    let user = documented_user("minimal").replace("minimal", "jobs");
    cluster.send_to_all(&format!("{user} {further}"));
    cluster.url(0).replace("//", "//jobs:PASSWORD@")
}

/// A master that does not have the slot of `key` at first.
fn other_master<'a>(cluster: &'a Cluster, key: &str) -> &'a Server {
    &cluster.servers[(cluster.initial_master_of(key) + 1) % 3]
}

/// Starts a job that succeeds when the gate opens, and waits until its start is recorded.
fn gated_job(cluster: &Cluster, url: &str, ttl: &str) -> (Running, Gate) {
    let gate = Gate::new(&cluster.servers[0]);
    let mut run =
        at(url, &["--ttl", ttl, "-k", KEY, "-c", &format!("echo $$; {}", gate.wait())]).spawn();
    run.job();
    wait_until("the start is recorded", SOON, || {
        cluster.keys().iter().any(|key| key.contains(":runs"))
    });
    (run, gate)
}

fn wait_for_refused_release(target: &Server) {
    wait_until("the release is refused", SOON, || {
        target.redis.query::<String>(&["INFO", "errorstats"]).contains("TRYAGAIN")
    });
}

#[track_caller]
fn assert_released_and_recorded(cluster: &Cluster, outcome: Outcome) {
    outcome.check(outcome.stderr_text().is_empty(), "no message");
    outcome.any_output().expect_status(0);
    at(&cluster.url(0), &["status", KEY])
        .finish()
        .stdout_contains("job\tfree\tok, ")
        .expect_status(1);
}

#[test]
fn a_job_and_its_release_survive_a_hash_slot_that_stays_open_for_two_ttls() {
    if !Flavour::Redis7.needed_to("grant CLUSTER SHARDS") {
        return;
    }
    let cluster = Cluster::start(0);
    let target = other_master(&cluster, KEY);
    let (mut run, gate) = gated_job(&cluster, &documented_url(&cluster), "5s");
    cluster.open_slot(KEY, target);
    run.keeps_running(Duration::from_secs(10));
    target.redis.send(&["CONFIG", "RESETSTAT"]);
    gate.open();
    wait_for_refused_release(target);
    cluster.close_slot(KEY, target);
    assert_released_and_recorded(&cluster, run.finish());
}

/// A new connection subscribes to notifications before its first renewal, and that must not use up
/// `ASKING`.
#[test]
fn a_renewal_follows_a_moved_key_at_its_first_try() {
    let cluster = Cluster::start(0);
    let (mut run, _gate) = gated_job(&cluster, &cluster.url(0), "6s");
    let target = other_master(&cluster, KEY);
    cluster.open_slot(KEY, target);
    wait_until("the lock is renewed on the new master", SOON, || target.redis.calls("pexpire") > 0);
    assert!(!target.redis.query::<String>(&["INFO", "errorstats"]).contains("MOVED"));
    assert!(run.status().is_none());
}

#[test]
fn a_release_outlasts_a_hash_slot_that_is_open_for_four_seconds() {
    if !Flavour::Redis6_2.needed_to("count error replies") {
        return;
    }
    let cluster = Cluster::start(0);
    let ((mut run, gate), target) =
        (gated_job(&cluster, &cluster.url(0), "60s"), other_master(&cluster, KEY));
    cluster.open_slot(KEY, target);
    gate.open();
    wait_for_refused_release(target);
    stays("the run retries its release", Duration::from_secs(4), || run.status().is_none());
    cluster.close_slot(KEY, target);
    assert_released_and_recorded(&cluster, run.finish());
}

/// Redis refuses a script with several keys in an open hash slot, but not a script with one.
#[test]
fn a_lock_is_released_without_its_records_if_the_hash_slot_stays_open() {
    let cluster = Cluster::start(0);
    let (url, other) = (cluster.url(0), format!("{{{KEY}}}x"));
    let token = at(&url, &["acquire", "--ttl", "1h", &other]).finish().stdout_text();
    let (mut run, gate) = gated_job(&cluster, &url, "6s");
    cluster.open_slot(KEY, other_master(&cluster, KEY));
    gate.open();
    at(&url, &["release", "--token", token.trim(), &other]).finish().expect_status(0);
    let outcome = run.finish().any_output();
    outcome.stderr_contains("released lock 'job', but could not record the run").expect_status(0);
    assert!(!cluster.keys().iter().any(|key| *key == KEY || *key == other));
}

#[test]
fn a_user_without_asking_is_told_of_it_and_works_outside_a_migration() {
    if !Flavour::Redis7.needed_to("grant CLUSTER SHARDS") {
        return;
    }
    let cluster = Cluster::start(0);
    let url = documented_url(&cluster);
    let cure = "hint: ACL SETUSER jobs +asking\n";
    assert!(!at(&url, &["check", KEY]).finish().stdout_text().contains("asking"));
    cluster.send_to_all("ACL SETUSER jobs -asking");
    at(&url, &["check", KEY])
        .finish()
        .stdout_contains("warn  resharding")
        .stdout_contains(cure)
        .expect_status(1);
    at(&url, &["-k", KEY, "true"]).finish().expect_status(0);
    let (mut run, _gate) = gated_job(&cluster, &url, "10s");
    cluster.open_slot(KEY, other_master(&cluster, KEY));
    at(&url, &["-n", "-k", KEY, "true"]).finish().stderr_contains(cure).expect_status(69);
    run.wait_for_stderr("user 'jobs' needs +asking");
    cluster.send_to_all("ACL SETUSER jobs +asking");
    let target = &other_master(&cluster, KEY).redis;
    wait_until("the lock is renewed on the new master", SOON, || target.calls("pexpire") > 0);
}

/// Redis refuses such a user before it shows that it is a cluster.
#[test]
fn the_hint_for_a_user_without_permissions_has_what_a_cluster_needs() {
    let cluster = Cluster::start(0);
    let url = cluster.url(0).replace("//", "//jobs:pw@");
    for permissions in ["", " +@all"] {
        cluster.send_to_all(&format!("ACL SETUSER jobs reset on >pw{permissions}"));
        let further = " +wait +cluster|nodes +cluster|shards +asking\n";
        at(&url, &["-n", "-k", KEY, "true"]).finish().stderr_contains(further).expect_status(77);
        at(&url, &["check", KEY]).finish().stdout_contains(further).expect_status(77);
    }
}

#[test]
fn status_shows_the_other_locks_while_one_hash_slot_is_open() {
    let mut cluster = Cluster::start(0);
    let url = cluster.url(0);
    for key in ["a", KEY, "z"] {
        at(&url, &["-k", key, "false"]).finish().expect_status(1);
    }
    // No other server lists a new master as one that has keys.
    let new = cluster.add_master();
    cluster.open_slot(KEY, &cluster.servers[new]);
    for (args, shown, unknown) in [
        (&["status"][..], "z\tfree\texit 1", "\njob\tunknown\t-\nz"),
        (&["status", "a", KEY, "z"], "z\tfree\texit 1", "\njob\tunknown\t-\nz"),
        (
            &["status", "--failed"],
            "z: last run exit 1",
            "\njob: unknown, because its hash slot is being moved\n",
        ),
        (
            &["status", "--json"],
            r#"{"key":"z","state":"free""#,
            "\n{\"key\":\"job\",\"state\":\"unknown\"}\n",
        ),
        (
            &["status", "--metrics"],
            "_failed{lock=\"z\"} 1\n",
            "\nredlock_run_unreadable{lock=\"job\"} 1\n",
        ),
        (&["status", "--history"], "z\texit 1", ""),
    ] {
        let outcome = at(&url, args).finish().stdout_contains(shown).stdout_contains(unknown);
        outcome
            .check(outcome.stdout_text().matches(KEY).count() <= 1, "nothing else about that lock");
        outcome.stderr_contains("the state of lock 'job' is unknown").expect_status(69);
    }
    for args in [&["status"][..], &["status", KEY]] {
        let shown = Pty::spawn(at(&url, args).into_command())
            .read_until("the state of lock 'job' is unknown");
        assert!(
            shown.contains("unknown (resharding)") && !shown.contains("no such lock"),
            "{shown}"
        );
    }
    // A name that is only probed, as one of the lock's possible slots, does not matter.
    cluster.open_slot("new:slot:2", &cluster.servers[new]);
    at(&url, &["status", "new"]).finish().stdout("new\tfree\t-\n").expect_status(1);
}

/// The viewer's first script is refused, and it then tries out on the last lock what it may read.
#[test]
fn the_viewer_sees_the_other_locks_too_with_or_without_asking() {
    if !Flavour::Redis7.needed_to("have a user who only reads") {
        return;
    }
    let cluster = Cluster::start(0);
    cluster.send_to_all(documented_user("viewer"));
    for key in ["jobs:a", "jobs:z"] {
        at(&cluster.url(0), &["-k", key, "true"]).finish().expect_status(0);
    }
    cluster.open_slot("jobs:z", other_master(&cluster, "jobs:z"));
    let url = cluster.url(0).replace("//", "//viewer:VIEWER_PASSWORD@");
    for permission in ["+asking", "-asking"] {
        cluster.send_to_all(&format!("ACL SETUSER viewer {permission}"));
        let outcome = at(&url, &["status"]).finish().stdout_contains("jobs:a\tfree\tok");
        let outcome = outcome.stdout_contains("jobs:z\tunknown\t-\n");
        outcome.stderr_contains("the state of lock 'jobs:z' is unknown").expect_status(69);
    }
}

/// With `ASKING`, the new master would call a key absent that has not moved yet.
#[test]
fn a_redirection_for_one_key_is_not_applied_to_another() {
    let cluster = Cluster::start(0);
    let (url, [moved, stayed]) = (cluster.url(0), ["{job}a", "{job}b"]);
    for key in [moved, stayed] {
        at(&url, &["-k", key, "true"]).finish().expect_status(0);
    }
    let (source, target) =
        (&cluster.servers[cluster.initial_master_of(KEY)].redis, other_master(&cluster, KEY));
    let [old, new]: [String; 2] =
        [source, &target.redis].map(|redis| redis.query(&["CLUSTER", "MYID"]));
    target.redis.send(&["CLUSTER", "SETSLOT", &cluster.slot_of(KEY), "IMPORTING", &old]);
    source.send(&["CLUSTER", "SETSLOT", &cluster.slot_of(KEY), "MIGRATING", &new]);
    // The listing follows this lock's last run to the target. Its next request asks whether the
    // other's counter expires.
    source.send(&["DEL", "{job}b:last", "{job}b:runs"]);
    source.send(&["MIGRATE", "127.0.0.1", &target.port().to_string(), "{job}a:last", "0", "10000"]);
    let outcome = at(&url, &["status"]).finish().any_output();
    outcome.stdout("{job}a\tunknown\t-\n{job}b\tunknown\t-\n").expect_status(69);
}

#[test]
fn a_listing_during_which_a_hash_slot_has_moved_is_repeated() {
    if !Flavour::Redis7.needed_to("announce another port while it runs") {
        return;
    }
    let cluster = Cluster::start(0);
    let (source, target) =
        (&cluster.servers[cluster.initial_master_of(KEY)], other_master(&cluster, KEY));
    let mut jobs: Vec<_> = (0..5)
        .map(|n| at(&cluster.url(0), &["-k", &format!("{{{KEY}}}{n}"), "-c", SLEEPS]).spawn())
        .collect();
    for run in &mut jobs {
        run.job();
    }
    // On a busy machine, the script below blocks the source for longer than the tests' usual node
    // timeout.
    cluster.send_to_all("CONFIG SET cluster-node-timeout 600000");
    // The source needs many slow pages for its keys, and the target only one. The tag is in a lower
    // hash slot.
    let fill = "for n = 1, 100000 do redis.call('SET', KEYS[1] .. n, '') end";
    source.redis.send(&["EVAL", fill, "1", "{06S}"]);
    let slow = Proxy::on_port(source);
    let port = slow.url().rsplit(':').next().expect("a port");
    source.redis.send(&["CONFIG", "SET", "cluster-announce-port", port]);
    wait_until("all know the proxy", SOON, || {
        cluster.all_list(|nodes| nodes.contains(&format!(":{port}@")))
    });
    slow.set(Mode::Delay(Duration::from_millis(20)));

    let mut status = at(&target.tcp_url(), &["status", "--command-timeout", "60s"]).spawn();
    wait_until("the target has been searched", SOON, || target.redis.calls("scan") > 0);
    status.signal(SIGSTOP);
    move_atomically_if_possible(&cluster, source, target);
    status.signal(SIGCONT);
    let outcome = status.finish();
    outcome.check(outcome.stdout_text().matches("\theld ").count() == 5, "all five locks");
    outcome.any_output().expect_status(0);
}

/// Valkey 9 and Redis 8.4 move a hash slot without opening it.
fn move_atomically_if_possible(cluster: &Cluster, source: &Server, target: &Server) {
    let (slot, id) = (cluster.slot_of(KEY), target.redis.query::<String>(&["CLUSTER", "MYID"]));
    let of_valkey = ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", &slot, &slot, "NODE", &id];
    let of_redis = ["CLUSTER", "MIGRATION", "IMPORT", &slot, &slot];
    if source.redis.try_query::<()>(&of_valkey).is_err()
        && target.redis.try_query::<()>(&of_redis).is_err()
    {
        eprintln!("this server has no atomic slot migration");
        cluster.open_slot(KEY, target);
        cluster.close_slot(KEY, target);
    }
    wait_until("the keys have left", SOON, || {
        source.redis.query::<u64>(&["CLUSTER", "COUNTKEYSINSLOT", &slot]) == 0
    });
}

/// A message about a dead master shows by which address it was sought.
#[test]
fn listings_and_patterns_use_the_endpoints_that_the_cluster_prefers() {
    if !Flavour::Redis7.needed_to("announce host names") {
        return;
    }
    let mut cluster = Cluster::start(0);
    let url = cluster.url(0);
    cluster.send_to_all("CONFIG SET cluster-require-full-coverage no cluster-node-timeout 600000");
    cluster.send_to_all(
        "CONFIG SET cluster-announce-hostname localhost cluster-preferred-endpoint-type hostname",
    );
    wait_until("all know the names", SOON, || {
        cluster.all_list(|nodes| nodes.matches(",localhost").count() == 3)
    });
    for index in 0..3 {
        at(&url, &["-k", &cluster.key_on(index), "true"]).finish().expect_status(0);
    }
    assert_eq!(at(&url, &["status"]).finish().stdout_text().lines().count(), 3);
    cluster.servers[2].kill();
    let first = &cluster.servers[0].redis;
    for (preferred, shards, host) in
        [("hostname", "+", "localhost"), ("ip", "+", "127.0.0.1"), ("hostname", "-", "localhost")]
    {
        first.send(&["CONFIG", "SET", "cluster-preferred-endpoint-type", preferred]);
        first.send(&["ACL", "SETUSER", "default", &format!("{shards}cluster|shards")]);
        let expected = format!("cannot reach Redis at {host}:{}:", cluster.servers[2].port());
        at(&url, &["status"]).finish().stderr_contains(&expected).expect_status(69);
        at(&url, &["acquire", "-n", "--ttl", "1m", "job-*"])
            .finish()
            .stderr_contains(&expected)
            .expect_status(69);
    }
}

#[test]
#[ignore = "make test-slow"]
fn slow_a_release_waits_for_an_open_hash_slot_for_one_minute_at_most() {
    let cluster = Cluster::start(0);
    let (mut run, gate) = gated_job(&cluster, &cluster.url(0), "1h");
    cluster.open_slot(KEY, other_master(&cluster, KEY));
    gate.open();
    stays("the run retries its release", Duration::from_secs(55), || run.status().is_none());
    run.finish().any_output().stderr_contains("but could not record the run").expect_status(0);
    assert!(!cluster.keys().contains(&KEY.to_owned()));
}
