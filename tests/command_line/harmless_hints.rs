//! What we print can be pasted and followed without harm, and another application's data is never
//! taken for a lock.

use nix::sys::signal::Signal::SIGKILL;

use crate::support::cluster::Cluster;
use crate::support::jobs::SLEEPS;
use crate::support::pty::Pty;
use crate::support::wait::SOON;
use crate::support::{JobDir, Outcome, Run, Server, wait_until};

fn run(server: &Server, args: &[&str]) -> Outcome {
    Run::on(server, args).finish()
}

#[test]
fn each_printed_command_names_the_very_key_and_runs_nothing_else() {
    let long = format!("{}';touch pwn;'x", "k".repeat(300));
    for key in ["x';touch pwn;'y", "$(touch pwn) \"a\"", "-k", &long] {
        let (server, dir) = (Server::start(), JobDir::new());
        let option = format!("--key={key}");
        run(&server, &["acquire", "--ttl", "1m", "--", key]).any_output().expect_status(0);
        let mut printed = vec![
            run(&server, &["stop", "--", key]),
            run(&server, &[&option, "-w", "10ms", "true"]),
        ];
        server.redis.send(&["PERSIST", key]);
        printed.push(run(&server, &[&option, "-n", "true"]));
        for outcome in printed {
            let text = outcome.stderr_text();
            let hint = text.lines().find_map(|line| line.split_once("hint: ")).expect("a hint").1;
            let command = &hint[hint.find("redlock-run ").expect("a command")..];
            // Stands in for the program, and prints its last argument.
            let script = format!("redlock-run() {{ printf %s \"${{@: -1}}\"; }}; {command}");
            Run::of("bash", ["-c", &script])
                .in_dir(dir.path())
                .finish()
                .stdout(key)
                .expect_status(0);
            assert!(!dir.path().join("pwn").exists(), "{hint}");
        }
    }
}

#[test]
fn keys_that_only_look_like_side_keys_make_no_lock() {
    let server = Server::start();
    let data = [
        "user:42:last",
        "1",
        "user:43:last",
        "1",
        "user:43",
        "{\"name\":\"x\"}",
        "user:44:tick",
        "{}",
    ];
    server.redis.send(&[&["MSET", "user:45:fence", "1798226275225092"], &data[..]].concat());
    server.redis.send(&["SET", "user:46:fence", "7", "EX", "600"]);
    server.redis.send(&["RPUSH", "user:47:runs", "a task"]);
    run(&server, &["status"]).expect_status(0);
    run(&server, &["complete", "status", "user"]).expect_status(0);
    run(&server, &["acquire", "-n", "--ttl", "2h", "user*"])
        .stderr_contains("no lock matches")
        .expect_status(64);
    assert_eq!(server.redis.query::<u64>(&["DBSIZE"]), 7);
}

#[test]
fn any_one_side_key_of_ours_makes_a_lock() {
    for kept in ["job:fence", "job:last", "job:runs", "job:tick"] {
        let server = Server::start();
        run(&server, &["--once-per", "1d", "--key", "job", "true"]).expect_status(0);
        let keys: Vec<String> = server.redis.query(&["KEYS", "*"]);
        keys.iter().filter(|key| *key != kept).for_each(|key| server.redis.send(&["DEL", key]));
        run(&server, &["status"]).stdout_contains("job\tfree").expect_status(0);
    }
}

#[test]
fn no_hint_advises_deleting_a_value_that_is_not_ours() {
    let server = Server::start();
    server.redis.send(&["SET", "cache:x", "1"]);
    for args in [&["-n", "-k", "cache:x", "true"][..], &["acquire", "-n", "--ttl", "1h", "cache:x"]]
    {
        let outcome = run(&server, args);
        outcome.check(!outcome.stderr_text().contains("--force"), "no advice to delete it");
        outcome.stderr_contains("choose another key").expect_status(75);
    }
}

#[test]
fn a_pattern_matches_as_in_the_shell_and_finds_the_slots_of_its_locks() {
    let server = Server::start();
    for key in ["prod-db", "prod-db:test"] {
        run(&server, &["--key", key, "true"]).expect_status(0);
    }
    for pattern in ["*-d[b]", "**-db", "*-d[!c]", "p\\rod*b"] {
        let listed = run(&server, &["status", pattern]).stdout_text();
        assert!(
            listed.starts_with("prod-db\t") && listed.lines().count() == 1,
            "{pattern}: {listed}"
        );
    }
    let line = ["--slots", "3", "--key", "test-db", "--", "sh", "-c", SLEEPS];
    let mut holders: Vec<_> = (0..2).map(|_| Run::on(&server, line).spawn()).collect();
    for holder in &mut holders {
        holder.job();
    }
    assert_eq!(run(&server, &["status", "t*-db"]).stdout_text().matches("\theld").count(), 2);
}

#[test]
fn in_a_cluster_a_side_key_is_called_by_its_real_name() {
    let cluster = Cluster::start(0);
    let run =
        |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", cluster.url(0)).finish();
    run(&["--newest", "9", "--key", "deploy", "true"]).expect_status(0);
    let name = |suffix: &str| {
        cluster.keys().into_iter().find(|key| key.contains(suffix)).expect("a side key")
    };
    let outdated = run(&["--newest", "8", "--key", "deploy", "true"]);
    outdated.stderr_contains(&format!("delete '{}'", name(":newest"))).expect_status(0);
    cluster.servers[cluster.initial_master_of("deploy")].redis.send(&[
        "SET",
        &name(":fence"),
        "text",
    ]);
    run(&["--key", "deploy", "true"])
        .stderr_contains(&format!("'{}'", name(":fence")))
        .expect_status(76);
}

#[test]
fn a_run_that_waits_inside_a_lock_says_so() {
    let server = Server::start();
    let start = |outer: &str, inner: &str| {
        let script = format!(
            "touch {outer}; until [ -e {inner} ]; do sleep 0.02; done; redlock-run -k {inner} true"
        );
        Run::on(&server, ["-k", outer, "-c", &script]).in_dir(server.dir()).spawn()
    };
    for run in &mut [start("a", "b"), start("b", "a")] {
        run.wait_for_stderr("while holding another lock");
    }
}

/// The rest of the hint's line, from the last `start` on.
fn hinted(outcome: &Outcome, start: &str) -> String {
    let text = outcome.stderr_text();
    let at = text.rfind(start).filter(|at| text[..*at].contains("hint: "));
    outcome.check(at.is_some(), &format!("a hint with {start:?}"));
    text[at.unwrap_or_default()..].lines().next().unwrap_or_default().to_owned()
}

#[track_caller]
fn assert_works(server: &Server, line: &str) {
    Run::of("bash", ["-c", line])
        .env("REDLOCK_RUN_URL", server.url())
        .finish()
        .any_output()
        .expect_status(0);
}

#[test]
fn a_hint_that_repeats_a_duration_works() {
    let server = Server::start();
    let beyond_a_pause = run(&server, &["acquire", "--ttl", "90d", "k"]);
    beyond_a_pause
        .check(!beyond_a_pause.stderr_text().contains("--for 90d"), "no pause that is too long");
    for ttl in ["30d", "200h"] {
        assert_works(
            &server,
            &hinted(&run(&server, &["acquire", "--ttl", ttl, "k"]), "redlock-run pause"),
        );
        let option = hinted(&run(&server, &["--ttl", ttl, "-k", "k", "true"]), "--time-limit");
        assert_works(&server, &format!("redlock-run {option} -k k true"));
    }
    for interval in ["@every 90m", "@every 500ms"] {
        let hint =
            hinted(&run(&server, &["--schedule", interval, "-k", "k", "true"]), "--once-per");
        let option = hint.replace("TIME", "1s").replace(" instead of --schedule", "");
        assert_works(&server, &format!("redlock-run {option} -k k true"));
    }
}

#[test]
fn a_hint_that_repeats_a_name_works() {
    for name in ["-gpu", "gpu[1]", &"g".repeat(300)] {
        let (server, slot) = (Server::start(), format!("{name}:slot:2"));
        let (pause, resume) =
            (|| run(&server, &["pause", "--", &slot]), || run(&server, &["resume", "--", &slot]));
        let whole_job = |hint: String| hint.split(';').next().unwrap_or_default().to_owned();
        assert_works(&server, &whole_job(hinted(&pause(), "redlock-run pause")));
        assert!(server.redis.exists(name));
        assert_works(&server, &whole_job(hinted(&resume(), "redlock-run resume")));
        assert_works(&server, &hinted(&pause(), "redlock-run acquire"));
        assert!(server.redis.exists(&slot));
        assert_works(&server, &hinted(&resume(), "redlock-run release"));

        let key = format!("--key={name}");
        run(&server, &[&key, "--slots", "2", "true"]).expect_status(0);
        let all_slots =
            hinted(&run(&server, &["acquire", "--ttl", "1m", "--", name]), "redlock-run acquire");
        server.redis.send(&["DEL", name]);
        assert_works(&server, &all_slots.replace("TIME", "1m"));
        assert!(server.redis.exists(name) && server.redis.exists(&slot));

        server.redis.send(&["FLUSHALL"]);
        run(&server, &[&key, "--once-per", "1d", "echo"]).any_output().expect_status(0);
        assert_works(
            &server,
            &hinted(&run(&server, &[&key, "--once-per", "1d", "true"]), "redlock-run -k"),
        );
        assert_works(
            &server,
            &hinted(&run(&server, &["--", name, "--", "true"]), "redlock-run --key"),
        );
    }
    let no_such_slot = run(&Server::start(), &["pause", "gpu:slot:5000"]);
    no_such_slot.stderr_contains("redlock-run pause gpu\n").expect_status(78);
}

/// act gives each step a terminal, and cancels it with KILL to its first process.
#[test]
fn release_does_not_suggest_force_while_the_command_of_a_killed_step_cleans_up() {
    let (server, dir) = (Server::start(), JobDir::new());
    let token = run(&server, &["acquire", "--ttl", "1h", "job"]).stdout_text();
    let script = "exec 2>/dev/null; trap '' TERM; trap 'echo HUP >signal' HUP; echo ready
        until [ -e ends ]; do sleep 0.05; done";
    let line = [
        "--token",
        token.trim(),
        "--ttl",
        "10m",
        "--kill-after",
        "1m",
        "--key",
        "job",
        "-c",
        script,
    ];
    let mut step = Pty::spawn(Run::on(&server, line).in_dir(dir.path()).into_command());
    step.read_until("ready");
    step.leader().signal(SIGKILL);
    wait_until("the command has got HUP", SOON, || dir.has("signal"));
    let released =
        Run::on(&server, ["release", "--token", token.trim(), "job"]).env("CI", "true").finish();
    released.check(!released.stderr_text().contains("--force"), "no advice to force it");
    released.stderr_contains("may still be cleaning up").expect_status(0);
    assert!(server.redis.exists("job"));
    dir.script("ends", "");
    wait_until("the lock is free", SOON, || !server.redis.exists("job"));
}
