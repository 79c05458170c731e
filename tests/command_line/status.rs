//! `redlock-run status`: holders and past runs, as text and as JSON.

use std::time::Instant;

use nix::sys::signal::Signal::{SIGINT, SIGKILL, SIGTERM};
use serde_json::Value;

use crate::support::bash::Bash;
use crate::support::jobs::{KEY, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Run, Server, wait_until};

fn status(server: &Server, args: &[&str]) -> crate::support::Outcome {
    Run::on(server, ["status"].iter().chain(args)).finish()
}

#[test]
fn a_held_lock_is_shown_with_its_holder_and_exits_0() {
    let server = Server::start();
    let run = holding(&server, &["--note", "by hand"]);
    let outcome = status(&server, &[KEY]);
    let text = outcome.stdout_text();
    outcome
        .check(text.starts_with("job\theld ") && text.ends_with("\t-\n"), "lock, state, last run");
    outcome.check(text.lines().count() == 1, "one line");
    let holder = format!(" (pid {}, sh), by hand\t", run.pid());
    outcome.stdout_contains(&holder).expect_status(0);
}

#[test]
fn a_free_lock_exits_1_and_shows_how_its_last_run_ended() {
    let server = Server::start();
    status(&server, &[KEY]).stdout("job\tfree\t-\n").expect_status(1);
    for (script, shown) in [
        ("exit 0", "ok, today "),
        ("exit 3", "exit 3, today "),
        ("kill -SEGV $$", "died of SIGSEGV, today "),
        ("redlock-run --key job true; exit 4", "exit 4, today "),
    ] {
        let _ = sh(&server, &[], script).finish();
        let outcome = status(&server, &[KEY]);
        outcome.check(outcome.stdout_text().starts_with("job\tfree\t"), "a free lock");
        outcome.stdout_contains(shown).expect_status(1);
    }
}

/// Otherwise status would still show the previous run's "ok".
#[test]
fn a_killed_run_and_a_lost_lock_are_shown_as_the_last_result() {
    let server = Server::start();
    sh(&server, &[], "true").finish().expect_status(0);
    let mut run = holding(&server, &[]);
    run.signal(SIGKILL);
    let _ = run.finish();
    let last = || status(&server, &[KEY]).stdout_text();
    wait_until("the guard has recorded the kill", SOON, || {
        last().contains("redlock-run was killed, today ")
    });
    let mut run = holding(&server, &["--ttl", "2s"]);
    server.redis.send(&["DEL", KEY]);
    run.finish().any_output().expect_status(79);
    assert!(last().contains("lost its lock, today "), "{}", last());
}

#[test]
fn several_keys_exit_0_only_when_all_are_held() {
    let server = Server::start();
    let _run = holding(&server, &[]);
    server.redis.send(&["SET", "theirs", "foreign", "PX", "60000"]);
    status(&server, &[KEY, "theirs"])
        .stdout_contains("theirs\theld by another tool\t")
        .expect_status(0);
    let outcome = status(&server, &[KEY, "nobodys"]);
    outcome.check(outcome.stdout_text().lines().count() == 2, "one line per key");
    outcome.stdout_contains("nobodys\tfree\t").expect_status(1);
}

/// Another application's list at the key does not count as a held lock.
#[test]
fn a_key_of_another_type_exits_76() {
    let server = Server::start();
    server.redis.send(&["RPUSH", KEY, "a task"]);
    status(&server, &[KEY, "nobodys"]).stdout_contains("job\tholds a list\t").expect_status(76);
}

#[test]
fn all_locks_are_found_among_many_other_keys() {
    let server = Server::start();
    // In batches: on a busy machine one script for all of them outlasts the client's timeout.
    let keys = "for number = 1, 1000 do redis.call('SET', ARGV[1] .. number .. ARGV[2], '1798227771914299', 'EX', 600) end";
    (0..100)
        .for_each(|part| server.redis.send(&["EVAL", keys, "0", &format!("other-{part}-"), ""]));
    let locks = "for number = 1, 1000 do redis.call('SET', 'lock-' .. number .. ':fence', ARGV[1], 'EX', 600) end";
    server.redis.send(&["EVAL", locks, "0", "1798125124000000"]);
    let _run = holding(&server, &[]);
    let before = Instant::now();
    let outcome = status(&server, &[]);
    println!("1,000 locks among 100,000 keys are listed in {:?}", before.elapsed());
    outcome.check(outcome.stdout_text().lines().count() == 1001, "one line per lock");
    outcome.stdout_contains("job\theld ").stdout_contains("lock-1000\tfree\t").expect_status(0);
    let matching = status(&server, &["lock-99?"]);
    matching.check(matching.stdout_text().lines().count() == 10, "one line per matching lock");
    matching.any_output().expect_status(0);
}

#[test]
fn a_thousand_locks_with_the_longest_names_are_listed() {
    let server = Server::start();
    let keys = "for number = 1001, 2000 do redis.call('SET', ('x'):rep(1020) .. number .. ':fence', ARGV[1], 'EX', 600) end";
    server.redis.send(&["EVAL", keys, "0", "1798125124000000"]);
    let outcome = status(&server, &[]);
    outcome.check(outcome.stdout_text().lines().count() == 1000, "one line per lock");
    outcome.any_output().expect_status(0);
}

#[test]
fn a_free_lock_with_a_question_mark_in_its_name_exits_1() {
    let server = Server::start();
    status(&server, &["what?"]).stdout("what?\tfree\t-\n").expect_status(1);
    status(&server, &["--slots", "2", "what?"])
        .stdout_contains("what?:slot:2\tfree")
        .expect_status(1);
    server.redis.send(&["SET", "what?", "foreign"]);
    status(&server, &["what?"]).stdout_contains("what?\theld by another tool").expect_status(0);
    status(&server, &["no-such-*"]).expect_status(0);
}

#[test]
fn a_long_key_is_shortened_so_that_the_last_runs_time_and_host_fit() {
    let server = Server::start();
    let key = format!("production:{}:nightly-backup", "customer-database-".repeat(4));
    Run::on(&server, ["--key", &key, "true"]).finish().expect_status(0);
    let mut bash = Bash::start(&server);
    bash.pty.resize(24, 80);
    let shown = bash.run("redlock-run status");
    let line = shown.lines().nth(1).expect("a line").trim_end();
    assert!(
        line.starts_with("production:") && line.contains("…") && line.contains("-backup  idle"),
        "{shown}"
    );
    let host = nix::unistd::gethostname().expect("a name").to_string_lossy().into_owned();
    assert!(
        line.contains("  ok  ")
            && line.ends_with(host.split('.').next().expect("a name"))
            && shown.contains("ENDED"),
        "{shown}"
    );
}

#[test]
fn lines_fit_the_width_of_the_terminal() {
    let server = Server::start();
    let _run = holding(&server, &["--note", &"a long story ".repeat(10)]);
    let mut bash = Bash::start(&server);
    for width in [80, 40, 200] {
        bash.pty.resize(24, width);
        let shown = bash.run("redlock-run status");
        let longest = shown.lines().map(|line| line.trim_end().chars().count()).max();
        assert!(longest <= Some(width.into()), "{shown}");
        assert!(shown.starts_with("LOCK  STATE"), "{shown}");
    }
}

#[test]
fn watch_refreshes_until_it_is_interrupted() {
    let server = Server::start();
    let mut watch = Run::on(&server, ["status", "--watch", KEY]).spawn();
    watch.wait_for_stdout("free");
    let _run = holding(&server, &[]);
    watch.wait_for_stdout("held");
    watch.signal(SIGINT);
    watch.finish().any_output().expect_status(0);
}

#[test]
fn watch_survives_a_short_outage_and_shows_no_old_state_meanwhile() {
    let mut server = Server::start();
    let mut bash = Bash::start(&server);
    let mut piped = Run::on(&server, ["status", "--watch", KEY]).spawn();
    bash.type_line("redlock-run status --watch job");
    bash.pty.read_until("unknown");
    piped.wait_for_stdout("free");
    server.kill();
    bash.pty.read_until("cannot reach Redis");
    piped.wait_for_stderr("cannot reach Redis");
    server.start_again();
    let _run = holding(&server, &[]);
    bash.pty.read_until("running");
    piped.wait_for_stdout("held");
    server.kill();
    piped.finish().any_output().expect_status(69);
    bash.pty.write("q");
    bash.next_prompt();
    assert_eq!(bash.run("echo $?").trim(), "69");
}

#[test]
fn json_is_one_object_per_key() {
    let server = Server::start();
    let run = holding(&server, &[]);
    let outcome = status(&server, &["--json", KEY, "nobodys"]);
    let text = outcome.stdout_text();
    outcome.any_output().expect_status(1);
    let objects: Vec<Value> =
        text.lines().map(|line| serde_json::from_str(line).expect("an object")).collect();
    assert_eq!(objects.len(), 2, "{text}");
    assert_eq!(objects[0]["key"], KEY);
    assert_eq!(objects[0]["pid"], run.pid());
    assert_eq!(objects[0]["program"], "sh");
    assert_eq!(objects[1]["key"], "nobodys");
    assert_ne!(objects[0]["state"], objects[1]["state"]);
}

/// jq's `fromdate` and strptime(3) do not accept fractional seconds.
#[test]
fn json_has_timestamps_in_whole_seconds_and_durations_in_milliseconds() {
    let server = Server::start();
    sh(&server, &[], "sleep 0.1").finish().expect_status(0);
    let _run = holding(&server, &[]);
    let shown: Value =
        serde_json::from_str(&status(&server, &["--json", KEY]).stdout_text()).expect("JSON");
    for since in [&shown["since"], &shown["last_run"]["since"]] {
        let since = since.as_str().expect("a time");
        assert!(since.len() == "2026-11-30T09:35:02Z".len() && since.ends_with('Z'), "{since}");
    }
    assert!(shown["held_for_ms"].is_u64(), "{shown}");
    assert!(shown["last_run"]["took_ms"].as_u64() >= Some(100), "{shown}");
}

/// `since` duplicates `started_at`, for compatibility with released versions.
#[test]
fn json_reports_the_last_result_and_the_time_of_the_last_success() {
    let server = Server::start();
    let shown = || -> Value {
        serde_json::from_str(&status(&server, &["--json", KEY]).stdout_text()).expect("an object")
    };
    assert_eq!(shown()["last_success_at"], Value::Null);
    sh(&server, &[], "true").finish().expect_status(0);
    let success = shown()["last_run"]["ended_at"].clone();
    assert_eq!(
        (&shown()["last_run"]["result"], &shown()["last_success_at"]),
        (&"ok".into(), &success)
    );
    for (script, result, code) in
        [("exit 3", "failed", 3.into()), ("kill -9 $$", "signal", Value::Null)]
    {
        let _ = sh(&server, &[], script).finish();
        let (lock, run) = (shown(), shown()["last_run"].clone());
        assert_eq!((&run["result"], &run["code"]), (&result.into(), &code), "{run}");
        assert_eq!(
            (&lock["last_success_at"], &run["started_at"]),
            (&success, &run["since"]),
            "{lock}"
        );
    }
}

#[test]
fn the_history_has_a_line_for_each_run_the_newest_first() {
    let server = Server::start();
    status(&server, &["--history", KEY]).expect_status(1);
    for code in 0..3 {
        sh(&server, &[], &format!("exit {code}")).finish().expect_status(code);
    }
    let outcome = status(&server, &["--history", KEY]);
    let text = outcome.stdout_text();
    outcome.any_output().expect_status(0);
    let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split('\t').collect()).collect();
    assert_eq!(lines.iter().map(|line| line[0]).collect::<Vec<_>>(), ["exit 2", "exit 1", "ok"]);
    assert!(
        lines.iter().all(|line| line[1].starts_with("today ") && line[3].contains('@')),
        "{text}"
    );
    let json = status(&server, &["--history", "--json"]).stdout_text();
    let runs: Vec<Value> =
        json.lines().map(|line| serde_json::from_str(line).expect("an object")).collect();
    assert_eq!(runs.iter().filter_map(|run| run["code"].as_u64()).collect::<Vec<_>>(), [2, 1, 0]);
    assert!(runs.iter().all(|run| run["key"] == KEY && run["took_ms"].is_u64()), "{json}");
}

/// Each node is down during one run, so none has the whole history.
#[test]
fn on_several_nodes_the_history_has_each_run_once() {
    let mut nodes: Vec<Server> =
        (0..3).map(|_| Server::start_on_port(&["--appendonly", "yes"])).collect();
    let urls = nodes.iter().map(Server::tcp_url).collect::<Vec<_>>().join(" ");
    let run = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", &urls).finish();
    for (node, status) in nodes.iter_mut().zip(1..) {
        node.kill();
        run(&["--key", KEY, "sh", "-c", &format!("exit {status}")])
            .any_output()
            .expect_status(status);
        node.start_again();
    }
    let text = run(&["status", "--history", KEY]).stdout_text();
    let results: Vec<_> = text.lines().filter_map(|line| line.split('\t').next()).collect();
    assert_eq!(results, ["exit 3", "exit 2", "exit 1"]);
}

/// Showing only the first slot would report "free" and hide a run in another slot.
#[test]
fn a_lock_with_slots_is_shown_with_all_of_them() {
    let server = Server::start();
    let run = |script: &str| sh(&server, &["--slots", "3"], script).env("REDLOCK_RUN_SLOT", "2");
    let mut holder = run("echo $$; exec sleep 600").spawn();
    holder.job();
    let shown = || {
        let outcome = status(&server, &[KEY]);
        let text = outcome.stdout_text();
        outcome.any_output().expect_status(1);
        assert_eq!(text.lines().count(), 3, "{text}");
        text
    };
    assert!(shown().contains("job:slot:2\theld "), "{}", shown());
    holder.signal(SIGTERM);
    holder.finish().any_output().expect_signal(SIGTERM);
    run("exit 3").finish().expect_status(3);
    assert!(shown().contains("job:slot:2\tfree\texit 3, "), "{}", shown());
    status(&server, &["--slots", "2", KEY])
        .stdout_contains("job:slot:2\tfree\texit 3, ")
        .expect_status(1);
    status(&server, &["--history", KEY]).stdout_contains("exit 3\ttoday ").expect_status(0);
}

#[test]
fn no_token_is_shown() {
    let server = Server::start();
    let _run = holding(&server, &[]);
    let value: Value = serde_json::from_str(&server.redis.get(KEY).expect("held")).expect("JSON");
    let token = value["token"].as_str().expect("a token");
    for args in [&[KEY][..], &["--json", KEY]] {
        let outcome = status(&server, args);
        outcome.check(!outcome.stdout_text().contains(token), "no whole token");
        outcome.check(!outcome.stderr_text().contains(token), "no whole token");
        outcome.any_output().expect_status(0);
    }
}

#[test]
fn text_of_another_tool_is_escaped() {
    let server = Server::start();
    let evil = "evil \u{9b}31m\u{202e} text";
    let run = r#"{"token":"x","holder":"EVIL","pid":7,"program":"EVIL","since":"","note":"EVIL"}"#;
    for value in [evil.to_owned(), run.replace("EVIL", evil)] {
        server.redis.send(&["SET", KEY, &value]);
        for args in [&[KEY][..], &["--json", KEY]] {
            let outcome = status(&server, args);
            let raw = outcome.stdout_text();
            let bad = |c: char| (c.is_control() && !"\t\n".contains(c)) || c == '\u{202e}';
            outcome.check(!raw.contains(bad), "no control character");
            outcome.any_output().expect_status(0);
        }
    }
}

/// Any client can write such values to Redis.
#[test]
fn out_of_range_timestamps_do_not_crash_status() {
    let server = Server::start();
    let (max, holder) = (u64::MAX, r#""holder":"a@b","pid":7,"program":"x","since":"""#);
    let record = format!(r#"{{"fencing":1,"ended":{max},"status":3,{holder},"succeeded":{max}}}"#);
    let tick_record =
        format!(r#"{{"tick":{max},"command":1,{holder},"period":{max},"pauses":[[{max},{max}]]}}"#);
    server.redis.send(&["SET", "job:last", &record]);
    server.redis.send(&["SET", "job:tick", &tick_record]);
    for args in [&[KEY][..], &["--json", KEY], &["--history"], &["--overdue"], &["--metrics"]] {
        let outcome = status(&server, args);
        outcome.check(outcome.code() < Some(2), "exit status 0 or 1");
        outcome.check(outcome.stderr.is_empty(), "an empty stderr");
    }
}

#[test]
fn an_unreachable_redis_exits_69_instead_of_reporting_free() {
    Run::without_url(["status", KEY])
        .env("REDLOCK_RUN_URL", "unix:///no/such/socket")
        .finish()
        .stderr_contains("redlock-run: cannot reach Redis")
        .expect_status(69);
}

#[test]
fn watch_ends_when_its_reader_has_gone() {
    let server = Server::start();
    let watch = Run::of("sh", ["-c", "redlock-run status --watch job | head -1"]);
    watch.env("REDLOCK_RUN_URL", server.url()).finish().stdout("job\tfree\t-\n").expect_status(0);
}
