//! The records of recent runs in Redis: how each run ended, and when the last one succeeded.

use nix::sys::signal::Signal::SIGKILL;
use serde_json::Value;

use crate::support::flavour::Flavour;
use crate::support::jobs::{KEY, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Run, Server, wait_until};

fn last_run(server: &Server) -> Value {
    serde_json::from_str(&server.redis.get("job:last").expect("a record")).expect("JSON")
}

/// The records of the last runs, the newest first.
fn history(server: &Server) -> Vec<Value> {
    let text = server.redis.get("job:runs").expect("records");
    text.lines().map_while(|line| serde_json::from_str(line).ok()).collect()
}

#[test]
fn the_record_of_a_failed_run_says_when_the_last_success_was() {
    let server = Server::start();
    sh(&server, &[], "exit 3").finish().expect_status(3);
    assert_eq!(last_run(&server).get("succeeded"), None);
    sh(&server, &[], "true").finish().expect_status(0);
    let success = last_run(&server)["ended"].clone();
    sh(&server, &[], "exit 3").finish().expect_status(3);
    sh(&server, &[], "kill -SEGV $$")
        .finish()
        .any_output()
        .expect_signal(nix::sys::signal::Signal::SIGSEGV);
    assert_eq!(last_run(&server)["succeeded"], success);
    let mut run = holding(&server, &[]);
    run.signal(SIGKILL);
    let _ = run.finish();
    wait_until("the guard has recorded the kill", SOON, || last_run(&server)["killed"] == true);
    assert_eq!(last_run(&server)["succeeded"], success);
    assert!(
        history(&server).len() == 5 && history(&server)[0] == last_run(&server),
        "{:?}",
        history(&server)
    );
}

/// The job exits with 0, but monitoring must not count the run as a success.
#[test]
fn a_lock_found_lost_at_release_is_recorded_as_lost() {
    let server = Server::start();
    sh(&server, &[], "true").finish().expect_status(0);
    let success = last_run(&server)["ended"].clone();
    let job = format!("redis-cli -s {} del job >/dev/null", server.socket().display());
    sh(&server, &[], &job).finish().any_output().expect_status(79);
    assert_eq!(
        (&last_run(&server)["lost"], &last_run(&server)["succeeded"]),
        (&Value::Bool(true), &success)
    );
    assert_eq!(history(&server).len(), 2, "{:?}", history(&server));
}

/// Runs jobs with these statuses, and returns the statuses that are kept, the newest first.
fn kept_after(server: &Server, note: &str, statuses: impl IntoIterator<Item = i32>) -> Vec<i64> {
    for status in statuses {
        sh(server, &["--note", note], &format!("exit {status}")).finish().expect_status(status);
    }
    history(server).iter().filter_map(|run| run["status"].as_i64()).collect()
}

#[test]
fn a_full_history_drops_the_oldest_success_first_but_none_of_the_ten_newest_runs() {
    let server = Server::start();
    let (note, size) = ("n".repeat(200), || server.redis.get("job:runs").expect("records").len());
    let kept = kept_after(&server, &note, [3].into_iter().chain([0; 30]));
    assert!(kept.len() < 31 && kept.ends_with(&[0, 0, 3]), "{kept:?}");
    assert!((6500..=8192).contains(&size()), "{}", size());
    let kept = kept_after(&server, &note, (10..40).chain([0, 0]));
    assert!(
        kept.starts_with(&[0, 0, 39, 38]) && !kept[2..].contains(&0) && !kept.contains(&3),
        "{kept:?}"
    );
    assert!((6500..=8192).contains(&size()), "{}", size());
}

#[test]
fn the_ten_newest_runs_are_kept_however_long_they_are() {
    let server = Server::start();
    let kept = kept_after(&server, &"𝄞".repeat(200), [1, 2].into_iter().chain([0; 9]));
    assert_eq!(kept, [0, 0, 0, 0, 0, 0, 0, 0, 0, 2]);
}

/// Older versions write only `KEY:last`, without the time of the last success.
#[test]
fn a_run_of_an_older_version_enters_the_history_and_keeps_the_last_success() {
    let server = Server::start();
    sh(&server, &[], "true").finish().expect_status(0);
    let success = last_run(&server)["ended"].clone();
    let (fencing, ended) =
        (last_run(&server)["fencing"].clone(), success.as_u64().expect("a time") + 1);
    let old_record = format!(
        r#"{{"fencing":{fencing},"ended":{ended},"status":9,"holder":"root@old","pid":7,"program":"sh","since":""}}"#
    );
    server.redis.send(&["SET", "job:last", &old_record]);
    sh(&server, &[], "exit 3").finish().expect_status(3);
    assert_eq!(last_run(&server)["succeeded"], success);
    let statuses: Vec<_> =
        history(&server).iter().filter_map(|run| run["status"].as_i64()).collect();
    assert_eq!(statuses, [3, 9, 0]);
}

/// One script both stores the records and releases the lock.
#[test]
fn foreign_data_at_the_history_key_is_kept_and_the_lock_is_released() {
    let values: [&[&str]; 3] = [
        &["SET", "job:runs", "theirs"],
        &["RPUSH", "job:runs", "theirs"],
        &["HSET", "job:runs", "a", "b"],
    ];
    for value in values {
        let server = Server::start();
        server.redis.send(value);
        let before: Vec<u8> = server.redis.query(&["DUMP", "job:runs"]);
        sh(&server, &[], "exit 3").finish().expect_status(3);
        assert!(!server.redis.exists(KEY));
        assert_eq!(server.redis.query::<Vec<u8>>(&["DUMP", "job:runs"]), before);
        assert_eq!(last_run(&server)["status"], 3);
    }
}

/// An ACL written for an older version may list each side key, and so lack `KEY:runs`.
#[test]
fn without_access_to_the_history_key_the_other_records_are_written() {
    if !Flavour::Redis6_0.needed_to("have users") {
        return;
    }
    let server = Server::start();
    let keys = ["~job", "~job:wake", "~job:fence", "~job:last", "~job:tick"];
    server.redis.send(&[&["ACL", "SETUSER", "jobs", "on", ">S3cret", "+@all"][..], &keys].concat());
    let run = sh(&server, &["--user", "jobs", "--once-per", "1h"], "exit 3");
    run.env("REDLOCK_RUN_PASSWORD", "S3cret").finish().expect_status(3);
    assert!(!server.redis.exists(KEY) && !server.redis.exists("job:runs"));
    assert!(server.redis.exists("job:tick") && last_run(&server)["status"] == 3);
}

/// Fencing tokens follow the clock of Redis once their counter has expired, and the time of an end
/// is that of its host.
#[test]
fn a_run_under_clocks_that_were_a_year_ahead_hides_no_later_failure() {
    const YEAR: u64 = 365 * 86_400_000;
    for (server_ahead, host_ahead) in [(YEAR, YEAR), (YEAR, 0), (0, YEAR)] {
        let server = Server::start();
        let run = |line: &str| Run::on(&server, line.split(' ')).finish();
        run("-k job true").expect_status(0);
        let right = server.redis.get("job:last").expect("a record");
        let record: serde_json::Value = right.parse().expect("JSON");
        let shift = |text: String, (member, by): (&str, u64)| {
            let number = record[member].as_u64().expect("a number");
            text.replace(
                &format!("\"{member}\":{number}"),
                &format!("\"{member}\":{}", number + by),
            )
        };
        let ahead = [("fencing", server_ahead * 1000), ("ended", host_ahead)]
            .into_iter()
            .fold(right, shift);
        server.redis.send(&["MSET", "job:last", &ahead, "job:runs", &format!("{ahead}\n")]);
        server.redis.send(&["DEL", "job:fence"]);
        run("-k job false").expect_status(1);
        run("status --failed").stdout_contains("job: last run exit 1").expect_status(1);
        run("status --max-age 1d").stdout_contains("no success is known").expect_status(1);
        run("-k job true").expect_status(0);
        run("status --failed").expect_status(0);
    }
}

#[test]
fn a_failure_is_reported_from_the_history_if_its_record_was_evicted() {
    let servers = [(); 3].map(|()| Server::start());
    let urls = servers.each_ref().map(Server::url);
    let call = |urls: &[String], line: &str| {
        Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", urls.join(" ")).finish()
    };
    // The third server misses the failure, and keeps the record of an earlier success.
    call(&urls[2..], "-k job true").expect_status(0);
    call(&urls[..2], "-k job false").any_output().expect_status(1);
    servers[..2].iter().for_each(|server| server.redis.send(&["DEL", "job:last"]));
    for urls in [&urls[..1], &urls] {
        call(urls, "status --failed").stdout_contains("job").expect_status(1);
    }
}
