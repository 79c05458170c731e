//! `examples/queue`, with workers that are killed at random.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal::SIGKILL;

use super::examples::{example, queue_script};
use crate::support::cluster::Cluster;
use crate::support::jobs::write_executable;
use crate::support::rng::Rng;
use crate::support::wait::{SOON, wait_until};
use crate::support::{JobDir, Run, Running, Server, tools, trials};

/// Processes one task. Appends it to `overlaps` if another task of the same customer is running.
const WORK: &str = r#"#!/bin/sh
exec 9>"${1%% *}"
flock -n 9 || echo "$1" >>overlaps
echo "$1" >>started
sleep 0.02
echo "$1"
"#;

pub(super) fn push(server: &Server, tasks: &[String]) {
    let words = ["RPUSH", "tasks"].into_iter().chain(tasks.iter().map(String::as_str));
    server.redis.send(&words.collect::<Vec<_>>());
}

fn start_worker(server: &Server, dir: &JobDir) -> Running {
    let run = queue_script("worker", &["./work"]).env("REDLOCK_RUN_URL", server.tcp_url());
    run.env("REDLOCK_RUN_TTL", "3s").in_dir(dir.path()).spawn()
}

pub(super) fn results(server: &Server) -> Vec<String> {
    server.redis.query(&["LRANGE", "tasks:results", "0", "-1"])
}

/// The `tasks` of each customer, in their order.
fn by_customer(tasks: &[String]) -> BTreeMap<&str, Vec<&str>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (customer, task) in tasks.iter().filter_map(|task| task.split_once(' ')) {
        all.entry(customer).or_default().push(task);
    }
    all
}

#[test]
fn each_customers_order_is_kept_while_a_worker_is_killed_and_a_task_always_fails() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
    let work = WORK.replace("sleep", "[ \"$1\" != 'stuck 0' ] || exit 3\nsleep");
    write_executable(&dir.path().join("work"), &work, 0o755);
    let stuck: Vec<_> = (0..3000).map(|task| format!("stuck {task}")).collect();
    // Some tasks are equal, and one customer cannot have a lock.
    let tasks: Vec<_> = (0..30).map(|task| format!("customer-{} {}", task % 2, task % 9)).collect();
    let stuck = [&stuck[..], &["no:fence lock".into()]].concat();
    push(&server, &[&stuck[..], &tasks].concat());
    let mut workers: Vec<_> = (0..3).map(|_| start_worker(&server, &dir)).collect();
    wait_until("some tasks are done", SOON, || results(&server).len() >= 5);
    drop(workers.pop());
    wait_until("all other tasks are done", 3 * SOON, || results(&server).len() == tasks.len());

    assert_eq!(by_customer(&results(&server)), by_customer(&tasks));
    let left: Vec<String> = server.redis.query(&["LRANGE", "tasks", "0", "-1"]);
    assert!(by_customer(&left) == by_customer(&stuck), "the tasks that are held back");
    assert!(!dir.has("overlaps"), "{}", dir.read("overlaps"));
}

#[test]
fn two_customers_that_fail_slowly_do_not_starve_a_worker() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
    write_executable(
        &dir.path().join("work"),
        "#!/bin/sh\n[ \"$1\" = 'c 1' ] || ! sleep 1.1\n",
        0o755,
    );
    push(&server, &["a 1", "b 1", "a 2", "c 1"].map(String::from));
    let _worker = start_worker(&server, &dir);
    wait_until("the last task is done", SOON, || server.redis.exists("tasks:results"));
}

#[test]
fn a_task_that_ends_with_newlines_is_done_once_and_unchanged() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
    let work = "#!/bin/sh\nprintf '[%s]' \"$1\" | tee -a started\n";
    write_executable(&dir.path().join("work"), work, 0o755);
    let tasks = ["c invoice 1\n", "\n", "c 2.\n\n", "c 3.", "c é"].map(String::from);
    push(&server, &tasks);
    let _worker = start_worker(&server, &dir);
    wait_until("all tasks are done", SOON, || !server.redis.exists("tasks"));
    assert_eq!(results(&server), tasks.map(|task| format!("[{task}]")));
    assert_eq!(dir.read("started"), results(&server).concat());
}

#[test]
fn without_a_program_no_task_is_run_as_a_command() {
    let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
    write_executable(&dir.path().join("task"), "#!/bin/sh\necho ran >ran\n", 0o755);
    push(&server, &["./task".into()]);
    for (script, args) in [("worker", &[][..]), ("do-task", &["./task"])] {
        let run = queue_script(script, args).env("REDLOCK_RUN_URL", server.tcp_url());
        let outcome = run.in_dir(dir.path()).finish();
        outcome.check(outcome.stderr_text().contains("name the program"), "the reason");
        outcome.check(outcome.code() != Some(0) && !dir.has("ran"), "a refusal");
    }
}

#[test]
fn without_queue_a_worker_warns_and_uses_the_names_of_1_8_2() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
    push(&server, &["c 1".into()]);
    let run = Run::of(example("queue/worker"), ["sh", "-c", "echo $REDLOCK_RUN_KEY $0"]);
    let mut worker = run.env("REDLOCK_RUN_URL", server.tcp_url()).in_dir(dir.path()).spawn();
    worker.wait_for_stderr("QUEUE is not set; using the list 'tasks'");
    wait_until("the task is done", SOON, || !server.redis.exists("tasks"));
    let results: Vec<String> = server.redis.query(&["LRANGE", "results", "0", "-1"]);
    assert_eq!(results, ["working-for:c c 1"]);
}

/// The lock and the list would be in different databases, so no task could ever be finished.
#[test]
fn a_worker_refuses_a_url_in_which_redis_cli_reads_another_database() {
    let server = Server::start_on_port(&[]);
    for suffix in [
        "?db=2",
        "/?db=2",
        "?user=default&db=12",
        "?db=02",
        "?db=+2",
        "/2?db=0",
        "/1?db=12",
        "/10?db=1",
        "/2?db=2&db=3",
        "//2",
    ] {
        let url = format!("{}{suffix}", server.tcp_url());
        let mut worker = queue_script("worker", &["echo"]).env("REDLOCK_RUN_URL", url).spawn();
        wait_until(&format!("the worker refuses {suffix}"), SOON, || worker.status().is_some());
        worker.finish().stderr_contains("write the database as in redis://HOST/2").expect_status(1);
    }
}

#[test]
fn a_worker_does_a_task_once_if_redis_cli_reads_the_same_database() {
    let Some(cli) = tools::find("redis-cli") else { return };
    for (suffix, database) in [
        ("/2", "2"),
        ("/2?db=2", "2"),
        ("/10?db=010&family=0", "10"),
        ("/2?db=3&db=2", "2"),
        ("?db=0", "0"),
        ("/?db=00", "0"),
        ("//", "0"),
    ] {
        let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
        let redis = |command: &[&str]| {
            Run::of(&cli, [&["-u", &server.tcp_url(), "-n", database], command].concat()).finish()
        };
        redis(&["RPUSH", "tasks", "c 1"]).stdout("1\n").expect_status(0);
        let run = queue_script("worker", &["sh", "-c", "echo $0 >>started"]).in_dir(dir.path());
        let mut worker = run.env("REDLOCK_RUN_URL", server.tcp_url() + suffix).spawn();
        wait_until(&format!("the task is done with {suffix}"), SOON, || {
            assert!(worker.status().is_none(), "{suffix}: {}", worker.stderr_so_far());
            redis(&["LLEN", "tasks"]).stdout_text() == "0\n"
        });
        assert_eq!(dir.read("started"), "c 1", "{suffix}");
    }
}

/// The list and the results are in different slots, so no task could ever be finished.
#[test]
fn a_worker_refuses_a_cluster_before_any_task_runs() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let (cluster, dir) = (Cluster::start(0), JobDir::new());
    let owner = &cluster.servers[cluster.initial_master_of("tasks")];
    push(owner, &["c 1".into()]);
    for server in &cluster.servers {
        let run = queue_script("worker", &["sh", "-c", "echo $0 >>started"]).in_dir(dir.path());
        let mut worker = run.env("REDLOCK_RUN_URL", server.tcp_url()).spawn();
        wait_until("the worker stops", SOON, || worker.status().is_some() || dir.has("started"));
        assert!(!dir.has("started"), "a task ran");
        worker.finish().stderr_contains("Redis Cluster is not supported").expect_status(1);
    }
    assert_eq!(owner.redis.query::<Vec<String>>(&["LRANGE", "tasks", "0", "-1"]), ["c 1"]);
}

#[test]
fn a_worker_refuses_a_mistyped_queue() {
    let server = Server::start_on_port(&[]);
    for queue in ["tasks\r", " tasks", "'tasks'", "\"tasks\""] {
        let run = queue_script("worker", &["echo"]).env("REDLOCK_RUN_URL", server.tcp_url());
        let outcome = run.env("QUEUE", queue).finish();
        outcome.check(outcome.stderr_text().contains("QUEUE"), "the reason");
        outcome.check(outcome.code() != Some(0), "a refusal");
    }
}

#[test]
fn a_worker_refuses_a_queue_whose_lock_names_are_too_long() {
    let server = Server::start_on_port(&[]);
    let run = queue_script("worker", &["echo"]).env("REDLOCK_RUN_URL", server.tcp_url());
    let outcome = run.env("QUEUE", "q".repeat(1024)).finish();
    outcome.stderr_contains("a key must be at most 1024 bytes").expect_status(1);
}

#[test]
fn without_the_permission_for_ltrim_postponing_leaves_the_list_as_it_is() {
    let Some(cli) = tools::find("redis-cli") else { return };
    let server = Server::start_on_port(&[]);
    let tasks = ["a 1", "b 1"].map(String::from);
    push(&server, &tasks);
    server.redis.send(&["ACL", "SETUSER", "default", "-ltrim"]);
    let script = example("queue/postpone.lua").display().to_string();
    let args = ["-e", "-u", &server.tcp_url(), "--eval", &script, "tasks", ",", "a"];
    Run::of(cli, args).finish().any_output().expect_status(1);
    assert_eq!(server.redis.query::<Vec<String>>(&["LRANGE", "tasks", "0", "-1"]), tasks);
}

#[test]
fn killed_workers_lose_no_task_and_tasks_of_one_customer_never_overlap() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let server = Server::start_on_port(&[]);
    let dir = JobDir::new();
    write_executable(&dir.path().join("work"), WORK, 0o755);
    let tasks: Vec<String> =
        (0..trials(60)).map(|task| format!("customer-{} task {task}", task % 7)).collect();
    push(&server, &tasks);
    let worker = || start_worker(&server, &dir);
    let mut workers: Vec<Running> = (0..4).map(|_| worker()).collect();
    let (mut random, mut killed) = (Rng::new(1, 0), 0);
    let queued = || server.redis.query::<u64>(&["LLEN", "tasks"]);
    let (mut fewest, mut progressed_at) = (u64::MAX, Instant::now());
    while let left @ 1.. = queued() {
        if left < fewest {
            (fewest, progressed_at) = (left, Instant::now());
        }
        let stuck_for = progressed_at.elapsed();
        assert!(stuck_for < Duration::from_secs(90), "{left} tasks are stuck for {stuck_for:?}");
        std::thread::sleep(Duration::from_millis(500));
        // Kill either a redlock-run process or a whole worker: replacing a worker kills it.
        let runs = dir.named("redlock-run");
        if let Some(run) = runs.first().filter(|_| random.chance(50)) {
            run.signal(SIGKILL);
        } else {
            workers[killed % 4] = worker();
        }
        killed += 1;
    }
    drop(workers);
    wait_until("all processes have exited", Duration::from_secs(20), || {
        // A process that a worker started just before it was killed can survive and wait for
        // another task.
        let survivors = dir.processes();
        for process in &survivors {
            process.signal(SIGKILL);
        }
        survivors.is_empty()
    });
    assert_eq!(by_customer(&results(&server)), by_customer(&tasks));
    assert!(!dir.has("overlaps"), "{}", dir.read("overlaps"));
    let restarted = dir.read("started").lines().count() - tasks.len();
    println!("{} tasks, {killed} workers killed, {restarted} tasks restarted", tasks.len());
    assert!(restarted <= killed, "{restarted} tasks restarted after {killed} kills");
}
