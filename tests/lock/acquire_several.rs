//! `acquire` takes many locks at once, and their jobs cannot run until `release`.

use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use crate::support::far::Far;
use crate::support::jobs::{KEY, SLEEPS};
use crate::support::server::free_port;
use crate::support::wait::{SOON, stays};
use crate::support::{Mode, Outcome, Proxy, Run, Running, Server, in_parallel, trials, wait_until};

fn run(server: &Server, args: &[&str]) -> Outcome {
    Run::on(server, args).finish()
}

/// Starts a quiet run with the lock `key`.
fn job(server: &Server, key: &str, options: &[&str], script: &str) -> Running {
    Run::on(server, [&["-q", "--key", key], options, &["--", "sh", "-c", script]].concat()).spawn()
}

/// Runs each job once, so that a pattern can find its key.
fn run_each_once(server: &Server, keys: &[&str]) {
    for key in keys {
        job(server, key, &[], "true").finish().expect_status(0);
    }
}

/// Acquires the locks and returns their token.
fn pause(server: &Server, args: &[&str]) -> String {
    let outcome = run(server, &[&["acquire", "--ttl", "1h", "-w", "20s"], args].concat());
    let text = outcome.stdout_text();
    outcome.any_output().expect_status(0);
    text.trim_end().to_owned()
}

#[test]
fn one_token_holds_all_locks_that_match_a_pattern() {
    let server = Server::start();
    run_each_once(&server, &["prod-b", "prod-a", "prod-c", "test-a", "report"]);
    let outcome = run(&server, &["acquire", "--ttl", "1h", "-w", "1s", "prod-*", "report", "new"]);
    let token = outcome.stdout_text().trim_end().to_owned();
    assert_eq!(token.len(), 36, "{token}");
    outcome
        .any_output()
        .stderr_contains("acquired 5 locks until ")
        .stderr_contains(
            "; patterns do not match jobs that have never run or that use --no-trace\n",
        )
        .expect_status(0);
    for key in ["prod-a", "prod-b", "prod-c", "report", "new"] {
        job(&server, key, &["-n"], "true").finish().expect_status(75);
    }
    job(&server, "test-a", &["-n"], "true").finish().expect_status(0);
    let mut waiter = job(&server, "prod-a", &[], "echo ran");
    wait_until("the run waits for the lock", SOON, || server.waiters() == 1);
    let other_token = "00000000-0000-4000-8000-000000000000";
    run(&server, &["release", "--token", other_token, "prod-*"])
        .stderr_contains("released 0 locks")
        .expect_status(79);
    run(&server, &["release", "--token", &token, "prod-*", "report", "new"])
        .stderr_contains("released 5 locks")
        .expect_status(0);
    waiter.finish().stdout("ran\n").expect_status(0);
    let still_held = ["prod-b", "prod-c", "report", "new"].map(|key| server.redis.exists(key));
    assert_eq!(still_held, [false; 4]);
}

#[test]
fn release_of_a_pattern_says_why_it_released_nothing() {
    // The locks have expired, or Redis has lost their records too.
    for loss in [&["DEL", "prod-a", "prod-b"][..], &["FLUSHALL"]] {
        let server = Server::start();
        run_each_once(&server, &["prod-a", "prod-b"]);
        let token = run(&server, &["acquire", "-n", "--ttl", "1h", "prod-*"]).stdout_text();
        server.redis.send(loss);
        run(&server, &["release", "--token", token.trim_end(), "prod-*"])
            .stderr("redlock-run: released 0 locks; no matching lock was held with this token\n")
            .expect_status(79);
    }
}

#[test]
fn either_all_locks_are_taken_or_none() {
    let server = Server::start();
    let mut holder = job(&server, "b", &[], SLEEPS);
    holder.job();
    let outcome = run(&server, &["acquire", "--ttl", "1h", "-w", "4s", "a", "b", "c"]);
    outcome
        .stderr_contains("waiting: lock 'b' is held by")
        .stderr_contains("it expires in")
        .expect_status(75);
    run(&server, &["acquire", "--ttl", "1h", "-n", "a", "b"]).any_output().expect_status(75);
    assert!(!server.redis.exists("a") && !server.redis.exists("c"));
    let mut waiter = Run::on(&server, ["acquire", "--ttl", "1h", "-w", "1m", "a", "b"]).spawn();
    waiter.wait_for_stderr("waiting");
    waiter.signal(SIGTERM);
    waiter.finish().any_output().expect_signal(SIGTERM);
    assert!(!server.redis.exists("a"));
}

#[test]
fn the_locks_of_a_killed_acquire_expire_soon_after_its_wait_limit() {
    let server = Server::start();
    let mut holder = job(&server, "b", &[], SLEEPS);
    holder.job();
    let mut waiter = Run::on(&server, ["acquire", "--ttl", "2h", "-w", "10s", "a", "b"]).spawn();
    waiter.wait_for_stderr("waiting");
    waiter.signal(SIGKILL);
    waiter.finish().any_output().expect_signal(SIGKILL);
    assert!(server.redis.query::<u64>(&["PTTL", "a"]) <= 40_000);
}

#[test]
fn concurrent_acquires_in_opposite_order_do_not_deadlock() {
    crate::support::crowd();
    in_parallel(trials(8), |_| {
        let server = Server::start();
        let keys = ["a", "b", "c", "d", "e"];
        thread::scope(|scope| {
            for reversed in [false, true] {
                let (server, mut keys) = (&server, keys);
                scope.spawn(move || {
                    if reversed {
                        keys.reverse();
                    }
                    for _ in 0..3 {
                        let token = pause(server, &keys);
                        let release = [&["release", "--token", &token], &keys[..]].concat();
                        run(server, &release).expect_status(0);
                    }
                });
            }
        });
        assert!(keys.iter().all(|key| !server.redis.exists(key)));
    });
}

#[test]
fn pausing_needs_only_a_majority_of_the_nodes() {
    let mut servers: Vec<_> = (0..3).map(|_| Server::start()).collect();
    let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
    let run = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_URL", &urls).finish();
    for key in ["a", "b"] {
        run(&["--key", key, "--", "true"]).expect_status(0);
    }
    servers[2].kill();
    let outcome = run(&["acquire", "--ttl", "1h", "-w", "10s", "*"]);
    let token = outcome.stdout_text().trim_end().to_owned();
    outcome.any_output().stderr_contains("acquired 2 locks").expect_status(0);
    run(&["-n", "--key", "a", "--", "true"]).any_output().expect_status(75);
    run(&["release", "--token", &token, "*"]).stderr_contains("released 2 locks").expect_status(0);
    run(&["-n", "--key", "a", "--", "true"]).expect_status(0);
}

#[test]
fn a_run_with_the_token_of_the_pause_shares_its_lock() {
    let server = Server::start();
    let token = pause(&server, &[KEY, "report"]);
    let inside = |key: &str| Run::on(&server, ["-n", "--key", key, "--", "echo", "inside"]);
    inside(KEY).finish().any_output().expect_status(75);
    let shared = inside(KEY).env("REDLOCK_RUN_HELD", format!("{token}:"));
    shared.finish().stdout("inside\n").expect_status(0);
    assert!(server.redis.exists(KEY));
}

#[test]
fn a_tick_during_a_pause_runs_once_after_the_release() {
    let server = Server::start();
    let token = pause(&server, &["nightly", "other"]);
    let mut hosts: Vec<_> = (0..3)
        .map(|_| {
            let args =
                ["-q", "--key", "nightly", "--once-per", "1d", "--", "sh", "-c", "echo ran >>runs"];
            Run::on(&server, args).in_dir(server.dir()).spawn()
        })
        .collect();
    wait_until("all hosts wait", SOON, || server.waiters() == 3);
    run(&server, &["release", "--token", &token, "nightly", "other"]).expect_status(0);
    for host in &mut hosts {
        host.finish().any_output().expect_status(0);
    }
    assert_eq!(std::fs::read_to_string(server.dir().join("runs")).expect("a run"), "ran\n");
}

#[test]
fn unbounded_waits_unmatched_patterns_and_forcing_several_locks_exit_64() {
    let server = Server::start();
    let acquire = |args: &[&str]| run(&server, &[&["acquire", "--ttl", "1m"], args].concat());
    acquire(&["a", "b"])
        .stderr_contains("could deadlock")
        .stderr_contains("--wait")
        .expect_status(64);
    acquire(&["a*"]).stderr_contains("could deadlock").expect_status(64);
    acquire(&["-n", "a*"]).stderr_contains("no lock matches 'a*'").expect_status(64);
    run(&server, &["release", "--force", "a", "b"])
        .stderr_contains("one lock at a time")
        .expect_status(64);
    assert_eq!(server.redis.query::<u64>(&["DBSIZE"]), 0);
}

#[test]
fn acquiring_only_the_first_of_several_slots_prints_a_warning() {
    let server = Server::start();
    run(&server, &["--slots", "4", "--key", "import", "true"]).expect_status(0);
    run(&server, &["acquire", "--ttl", "1h", "import"])
        .any_output()
        .stderr_contains("has 4 slots, but only the first was taken")
        .stderr_contains("acquire --ttl TIME --wait TIME 'import*'")
        .expect_status(0);
}

/// The job has run only once, so only one of its slots has been used.
#[test]
fn a_job_with_slots_is_paused_in_all_of_them() {
    for names in [&["prod-*"][..], &["prod-import", "report"]] {
        for slot in ["1", "3"] {
            let server = Server::start();
            let line = ["-qn", "--slots", "4", "--key", "prod-import", "true"];
            Run::on(&server, line).env("REDLOCK_RUN_SLOT", slot).finish().expect_status(0);
            let token = pause(&server, names);
            run(&server, &line).expect_status(75);
            run(&server, &[&["release", "--token", &token], names].concat())
                .any_output()
                .expect_status(0);
            assert!(!run(&server, &["status"]).stdout_text().contains("held"), "{names:?}");
        }
    }
}

#[test]
fn a_lock_that_expires_during_the_wait_for_another_is_taken_again() {
    let server = Server::start();
    server.redis.send(&["SET", "b", "foreign"]);
    let mut acquire = Run::on(&server, ["acquire", "--ttl", "3s", "-w", "60s", "a", "b"]).spawn();
    acquire.wait_for_stderr("waiting");
    wait_until("the first lock has expired", SOON, || !server.redis.exists("a"));
    server.redis.send(&["DEL", "b"]);
    acquire.finish().any_output().stderr_contains("acquired 2 locks").expect_status(0);
    assert!(server.redis.exists("a") && server.redis.exists("b"));
}

#[test]
fn slots_that_were_added_to_a_job_are_paused_too() {
    for names in [&["imp*"][..], &["import", "report"]] {
        let server = Server::start();
        run_each_once(&server, &["import"]);
        let line = ["-qn", "--slots", "20", "--key", "import", "true"];
        Run::on(&server, line).env("REDLOCK_RUN_SLOT", "15").finish().expect_status(0);
        pause(&server, names);
        run(&server, &line).expect_status(75);
    }
}

#[test]
fn the_release_of_a_pattern_waits_for_redis() {
    let server = Server::start();
    run_each_once(&server, &["prod-a"]);
    let token = pause(&server, &["prod-*"]);
    let socket = server.dir().join("later");
    let mut release = Run::without_url(["release", "--token", &token, "prod-*"])
        .env("REDLOCK_RUN_URL", &socket)
        .spawn();
    stays("release retries", Duration::from_secs(1), || release.status().is_none());
    std::os::unix::fs::symlink(server.socket(), socket).expect("a link");
    release.finish().stderr_contains("released 1 lock").expect_status(0);
}

#[test]
fn a_pattern_must_match_the_whole_name() {
    let server = Server::start();
    run_each_once(&server, &["prod-db", "prod-db:test", "prod-db:tasks"]);
    assert_eq!(run(&server, &["status", "prod-d?"]).stdout_text().lines().count(), 1);
    pause(&server, &["*-db"]);
    let held = ["prod-db", "prod-db:test", "prod-db:tasks"].map(|key| server.redis.exists(key));
    assert_eq!(held, [true, false, false]);
}

#[test]
fn the_newest_run_decides_how_many_slots_a_lock_has() {
    let server = Server::start();
    run_each_once(&server, &["import"]);
    let line = ["--slots", "3", "--key", "import", "false"];
    Run::on(&server, line).env("REDLOCK_RUN_SLOT", "2").finish().expect_status(1);
    run(&server, &["status", "--failed", "import"]).stdout_contains("exit 1").expect_status(1);
    run(&server, &["stop", "import"]).stderr_contains("has 3 slots").expect_status(1);
    let acquired = run(&server, &["acquire", "--ttl", "1h", "import"]);
    acquired.any_output().stderr_contains("has 3 slots").expect_status(0);
    server.redis.send(&["DEL", "import"]);
    run_each_once(&server, &["import"]);
    run(&server, &["status", "--failed", "import"]).expect_status(0);
}

#[test]
fn a_signal_during_the_search_for_slots_releases_nothing() {
    let server = Server::start();
    let token = pause(&server, &["a", "b"]);
    let proxy = Proxy::on_socket(&server);
    proxy.set(Mode::HoldReplies);
    let reads = server.redis.calls("eval");
    let mut release =
        Run::without_url(["release", "--url", proxy.url(), "--token", &token, "a", "b"]).spawn();
    wait_until("the search has begun", SOON, || server.redis.calls("eval") > reads);
    release.signal(SIGTERM);
    release.finish().expect_signal(SIGTERM);
    stays("both locks are held", Duration::from_millis(500), || {
        server.redis.exists("a") && server.redis.exists("b")
    });
}

/// One timeout for each lock would take longer than the first leases last. With over 100 names, a
/// SCAN finds their slots. With fewer, all possible slots are probed, which is too slow without
/// optimisation on a busy machine.
#[test]
fn a_hung_node_does_not_delay_each_of_many_locks() {
    let servers: Vec<_> = (0..3).map(|_| Server::start_on_port(&[])).collect();
    let urls = servers.iter().map(Server::tcp_url).collect::<Vec<_>>().join(" ");
    servers[2].pause();
    let keys: Vec<_> = (0..101).map(|number| format!("job{number}")).collect();
    let args = ["acquire", "-n", "--ttl", "1h"].into_iter().chain(keys.iter().map(String::as_str));
    let outcome = Run::without_url(args).env("REDLOCK_RUN_URL", &urls).finish();
    outcome.any_output().stderr_contains("acquired 101 locks").expect_status(0);
}

#[test]
fn looking_the_names_up_does_not_wait_for_a_hung_node() {
    let servers: Vec<_> = (0..3).map(|_| Server::start()).collect();
    let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
    let run = |line: &str| Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", &urls);
    for line in ["--key a true", "--key b true"] {
        run(line).finish().expect_status(0);
    }
    for server in &servers {
        server.redis.send(&["SET", "a", "another tool"]);
    }
    servers[2].pause();
    for names in ["a b", "*"] {
        let line = format!("acquire --command-timeout 10m --ttl 1h -w 10m {names}");
        run(&line).spawn().wait_for_stderr("waiting: ");
    }
}

#[test]
fn no_lock_expires_while_acquire_waits_for_a_hung_node() {
    let servers: Vec<_> = (0..3).map(|_| Server::start()).collect();
    let urls = servers.iter().map(Server::url).collect::<Vec<_>>().join(" ");
    servers[2].pause();
    let line = "acquire --command-timeout 10m -n --ttl 15s a b";
    let outcome = Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", urls).finish();
    outcome.any_output().expect_status(0);
    assert!(servers[0].redis.exists("a") && servers[0].redis.exists("b"));
}

/// Acquires two locks while the last of `servers` is too distant for the first request. Its
/// connection needs a `SELECT`, so it is not ready before the others have answered.
fn acquire_beside_a_distant_node(servers: &[Server; 3], names: &str) -> String {
    let distant = Proxy::on_port(&servers[2]);
    distant.set(Mode::Delay(Duration::from_millis(300)));
    let urls = format!("{} {} {}/1", servers[0].url(), servers[1].url(), distant.url());
    let line = format!("acquire --command-timeout 20s -n --ttl 1h {names}");
    let outcome = Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", urls).finish();
    let token = outcome.stdout_text().trim_end().to_owned();
    outcome.any_output().expect_status(0);
    token
}

#[test]
fn a_distant_node_gets_each_lock_too() {
    let servers = [(); 3].map(|()| Server::start());
    // Slots need no lookup, during which the connection could become ready.
    let token = acquire_beside_a_distant_node(&servers, "a:slot:1 b:slot:1");
    servers[2].redis.send(&["SWAPDB", "0", "1"]);
    for key in ["a", "b"] {
        assert!(servers[2].redis.get(key).is_some_and(|value| value.contains(&token)), "{key}");
    }
}

/// Acquires `count` locks with a TTL of 10 s, while one of three nodes replies after `delay`.
/// `suffix` follows each name on the command line.
fn assert_locks_outlast_a_distant_node(count: usize, suffix: &str, delay: Duration) {
    let servers = [(); 3].map(|()| Server::start());
    let distant = Far::with_delay(&servers[2].socket(), delay);
    let urls = format!("{} {} {}", servers[0].url(), servers[1].url(), distant.url());
    let keys: Vec<_> = (0..count).map(|number| format!("k{number}")).collect();
    let names: Vec<_> = keys.iter().map(|key| format!("{key}{suffix}")).collect();
    let line = format!("acquire -w 20s --ttl 10s {}", names.join(" "));
    let acquire = Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", urls).finish();
    acquire.any_output().expect_status(0);
    assert!(keys.iter().all(|key| servers[0].redis.exists(key)));
}

#[test]
fn a_distant_node_does_not_use_up_the_ttl_of_many_locks() {
    assert_locks_outlast_a_distant_node(20, "", Duration::from_millis(700));
}

/// This node misses no timeout, so it is never skipped as silent.
#[test]
fn a_distant_node_that_answers_in_time_does_not_use_up_the_ttl_either() {
    // Slots need no lookup, which would take the unoptimised program several seconds.
    assert_locks_outlast_a_distant_node(80, ":slot:1", Duration::from_millis(150));
}

#[test]
fn a_distant_node_is_waited_for_if_another_refuses_requests() {
    let servers = [(); 3].map(|()| Server::start());
    servers[1].redis.send(&["CONFIG", "SET", "replica-serve-stale-data", "no"]);
    servers[1].redis.send(&["REPLICAOF", "127.0.0.1", &free_port().to_string()]);
    acquire_beside_a_distant_node(&servers, "a b:slot:1");
}

/// Over a unix socket, a server that resumes after we have exited reads only the first 16 KiB. Slots
/// need no lookup, which would fill those before the first lock is requested.
#[test]
fn a_failed_acquire_leaves_no_key_on_a_hung_node() {
    // The wait outlasts the connection on which `a` was requested.
    for wait in ["--nonblock", "--wait=3s"] {
        let servers = [(); 3].map(|()| Server::start());
        let urls = servers.each_ref().map(Server::url).join(" ");
        let acquire = |args: &[&str]| {
            Run::without_url([&["acquire", "--url", &urls, "--ttl", "1h"], args].concat()).finish()
        };
        let hung = &servers[2];
        acquire(&["b"]).any_output().expect_status(0);
        let await_requests = || {
            wait_until("the server has read all connections", SOON, || {
                hung.redis.query::<String>(&["CLIENT", "LIST"]).lines().count() == 1
            });
        };
        await_requests();
        hung.redis.send(&["FLUSHALL"]);
        hung.pause();
        acquire(&[wait, "a:slot:1", "b:slot:1"]).any_output().expect_status(75);
        hung.resume();
        await_requests();
        assert!(hung.redis.exists("a:fence"), "{wait}: the server never had the lock");
        assert_eq!(["a", "b"].map(|key| hung.redis.exists(key)), [false; 2], "{wait}");
    }
}
