//! How `examples/queue` logs in to Redis, and who can see the password.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::examples::{example, queue_script};
use super::queue_host::{Queue, SECRET, address, server_for};
use crate::support::jobs::write_executable;
use crate::support::{Run, downloads};

#[test]
fn a_worker_passes_no_password_from_the_url_as_an_argument() {
    for (user, password, url) in [
        ("default", "s3cret", "redis://:s3cret@HOST"),
        ("jobs", "s3cret:a+b=", "redis://jobs:s3cret:a+b=@HOST/0"),
        ("jobs", "s3cret+/@%41é1", "redis://jobs:s3cret%2B%2f%40%2541%C3%A91@HOST"),
        ("jobs", r"s3cret *\n$x'\c", r"redis://jobs:s3cret *\n$x'%5Cc@HOST"),
        ("a@b", "s3cret\n", "redis://a%40b:s3cret%0A@HOST"),
    ] {
        let Some(queue) = Queue::new(user, password) else { return };
        queue.assert_works(queue.worker(url));
    }
}

#[test]
fn do_task_alone_passes_no_password_as_an_argument() {
    for (url, variable) in [
        ("redis://jobs:s3cret%2F@HOST", ""),
        ("redis://jobs@HOST", "s3cret/"),
        ("redis://jobs@HOST?password=s3cret%2F", "s3cret/"),
    ] {
        let Some(queue) = Queue::new("jobs", "s3cret/") else { return };
        let do_task = example("queue/do-task").display().to_string();
        let run = Run::without_url(["--key", "lock", "--", &do_task, "customer-7", "echo"]);
        let run = queue.on_host(run, url).env("REDLOCK_RUN_PASSWORD", variable);
        run.finish().expect_status(0);
        let results: Vec<String> = queue.server.redis.query(&["LRANGE", "results", "0", "-1"]);
        assert_eq!(results, ["customer-7 invoice"], "{url}");
        queue.assert_password_is_hidden(&["oldest-task.lua", "finish.lua"]);
    }
}

#[test]
fn an_acl_user_can_have_its_password_in_a_variable() {
    for (url, name, value) in [
        ("redis://jobs@HOST", "REDLOCK_RUN_PASSWORD", "s3cret%41"),
        ("redis://jobs:outdated@HOST", "REDLOCK_RUN_PASSWORD", "s3cret%41"),
        ("redis://jobs@HOST", "REDLOCK_RUN_PASSWORD", "s3cret%41\r\n"),
        ("redis://jobs:s3cret%2541@HOST", "REDLOCK_RUN_PASSWORD", "\r"),
        ("redis://jobs@HOST", "REDISCLI_AUTH", "s3cret%41"),
    ] {
        let Some(queue) = Queue::new("jobs", "s3cret%41") else { return };
        queue.assert_works(queue.worker(url).env(name, value));
    }
}

/// Valkey's client prefers `VALKEYCLI_AUTH`, which redlock-run does not read. This version crashes
/// after `--eval`, so it cannot run a whole worker.
#[test]
fn valkeycli_auth_does_not_override_the_login() {
    let Some(valkey) = downloads::server("valkey-9.0") else { return };
    let Some(queue) = Queue::new("default", SECRET) else { return };
    queue.install_client(&valkey.with_file_name("valkey-cli"));
    let functions = example("queue/redis.sh").display().to_string();
    for (url, name, value) in [
        ("redis://:s3cret@HOST", "REDISCLI_AUTH", "other"),
        ("redis://HOST", "REDLOCK_RUN_PASSWORD", SECRET),
        ("redis://HOST", "REDISCLI_AUTH", SECRET),
    ] {
        let run = Run::of("sh", ["-c", r#". "$0"; redis LLEN tasks"#, &functions]);
        let run = queue.on_host(run, url).env(name, value).env("VALKEYCLI_AUTH", "other");
        run.finish().stdout("1\n").expect_status(0);
    }
}

#[test]
fn the_login_leaves_the_programs_variables_alone() {
    // The lowercase names are those that the login uses.
    let own = [
        "REDISCLI_AUTH",
        "VALKEYCLI_AUTH",
        "login",
        "password",
        "reason",
        "rest",
        "server",
        "user",
    ];
    let Some(queue) = Queue::new("default", SECRET) else { return };
    let run = queue.worker("redis://:s3cret@HOST");
    let run = own.iter().fold(run, |run, name| run.env(name, "mine"));
    let environment = queue.await_task(&mut run.spawn());
    let variables: BTreeSet<_> = environment.lines().collect();
    for name in own {
        assert!(variables.contains(&*format!("{name}=mine")), "{name}: {environment}");
    }
    let url = format!("REDLOCK_RUN_URL=redis://default:s3cret@{}", address(&queue.server));
    assert!(variables.contains(&*url), "{environment}");
}

#[test]
fn a_program_runs_even_if_the_scripts_have_a_function_of_that_name() {
    for name in ["decode", "redis", "fail"] {
        let Some(queue) = Queue::new("default", SECRET) else { return };
        write_executable(&queue.dir.path().join(name), "#!/bin/sh\nenv >environment\n", 0o755);
        let worker = queue.on_host(queue_script("worker", &[name]), "redis://:s3cret@HOST");
        let environment = queue.await_task(&mut worker.spawn());
        assert!(environment.contains("REDLOCK_RUN_KEY=tasks:working-for:customer-7"), "{name}");
    }
}

#[test]
fn the_program_gets_rediscli_auth_from_the_variable_but_not_from_the_url() {
    for (url, variable, expected) in
        [("redis://HOST", SECRET, Some(SECRET)), ("redis://:s3cret@HOST", "", None)]
    {
        let Some(queue) = Queue::new("default", SECRET) else { return };
        let mut worker = queue.worker(url).env("REDLOCK_RUN_PASSWORD", variable).spawn();
        let environment = queue.await_task(&mut worker);
        let auth = environment.lines().find_map(|line| line.strip_prefix("REDISCLI_AUTH="));
        assert_eq!(auth, expected, "{url}");
    }
}

#[test]
fn a_url_that_redlock_run_refuses_stops_the_worker_before_redis_cli_runs() {
    for (url, cause) in [
        ("redis://:s3cret@x@HOST", "unescaped '@' in the URL"),
        ("redis://:s3cret/x@HOST", "unescaped '/' in the URL"),
        ("redis://:s3cret%@HOST", "unescaped '%' in the URL"),
        ("redis://s3cret@HOST", "a Redis user was given without a password"),
    ] {
        let Some(queue) = Queue::new("default", "s3cret@x") else { return };
        let outcome = queue.worker(url).finish();
        outcome.check(!outcome.stderr_text().contains(SECRET), "no password in the message");
        outcome.stderr_contains(cause).expect_status(1);
        assert!(!queue.dir.has("arguments"), "{}", queue.dir.read("arguments"));
    }
}

#[test]
fn a_worker_that_starts_while_writes_are_paused_waits_silently() {
    let Some(queue) = Queue::new("default", SECRET) else { return };
    let paused = Instant::now();
    queue.server.redis.send(&["CLIENT", "PAUSE", "3000", "WRITE"]);
    let mut worker = queue.worker("redis://:s3cret@HOST").spawn();
    queue.await_task(&mut worker);
    assert_eq!(worker.stderr_so_far(), "");
    assert!(paused.elapsed() > Duration::from_millis(2900), "{:?}", paused.elapsed());
}

#[test]
fn a_user_needs_access_only_to_the_locks_of_its_customers() {
    let Some(queue) = Queue::new("jobs", SECRET) else { return };
    let keys = ["resetkeys", "~tasks", "~tasks:results", "~tasks:working-for:customer-*"];
    queue.server.redis.send(&[&["ACL", "SETUSER", "jobs"], &keys[..]].concat());
    queue.await_task(&mut queue.worker("redis://jobs:s3cret@HOST").spawn());
}

#[test]
fn the_first_of_several_servers_has_the_tasks() {
    let password = "s3cret,redis";
    for (list, variable) in [
        ("redis://:PASSWORD@HOST redis://:PASSWORD@SECOND redis://:PASSWORD@THIRD", ""),
        ("redis://:PASSWORD@HOST/0,valkey://:PASSWORD@SECOND,REDIS://:PASSWORD@THIRD", ""),
        ("redis://default:PASSWORD@HOST, redis://:PASSWORD@SECOND, redis://:PASSWORD@THIRD", ""),
        ("redis://HOST redis://SECOND redis://THIRD", password),
        ("redis://HOST SECOND THIRD", password),
    ] {
        let Some(queue) = Queue::new("default", password) else { return };
        let others = [(); 2].map(|()| server_for("default", password));
        let list = list
            .replace("PASSWORD", password)
            .replace("SECOND", &address(&others[0]))
            .replace("THIRD", &address(&others[1]));
        queue.assert_works(queue.worker(&list).env("REDLOCK_RUN_PASSWORD", variable));
    }
}
