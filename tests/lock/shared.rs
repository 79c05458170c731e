//! `--shared`: readers together, a writer alone, and each reader with a lease of its own.

use std::fs::File;
use std::io::Write as _;
use std::time::{Duration, Instant, SystemTime};

use nix::sys::signal::Signal::{SIGKILL, SIGSTOP, SIGTERM};
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;

use super::waiters::{Waiters, all_succeed, end};
use crate::support::cluster::Cluster;
use crate::support::flavour::Flavour;
use crate::support::jobs::{Gate, IGNORES_TERM, KEY, SLEEPS};
use crate::support::lease::assert_dead_before;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Run, Server, stalls, wait_until};

const SHARED: &[&str] = &["-s"];
const BRIEFLY: &[&str] = &["-s", "--ttl", "3s"];

/// When each share lapses, in the order of the stored value.
fn shares(server: &Server) -> Vec<SystemTime> {
    let Some(value) = server.redis.get(KEY) else { return Vec::new() };
    let value: serde_json::Value = serde_json::from_str(&value).expect("JSON");
    let tokens = value["token"].as_str().expect("tokens");
    let due = |share: &str| share.split(':').nth(1).expect("a time").parse().expect("ms");
    tokens
        .split(' ')
        .skip(1)
        .map(|share| SystemTime::UNIX_EPOCH + Duration::from_millis(due(share)))
        .collect()
}

fn assert_readers_share_and_a_writer_is_alone(waiters: &Waiters<'_>) {
    let (first, second) = (waiters.holding(SHARED), waiters.holding(SHARED));
    waiters.run(&["-n"], ":").finish().stderr_contains("--shared").expect_status(75);
    let writer = waiters.wait("writer", &[], SLEEPS);
    end(first);
    stays("the writer waits for the second", Duration::from_millis(300), || {
        waiters.served().is_empty()
    });
    waiters.hand_over(second, "writer", Duration::from_millis(600));
    waiters.run(&["-s", "-n"], ":").finish().stderr_contains("is held by").expect_status(75);
    end(writer);
}

#[test]
fn readers_share_the_lock_and_a_writer_has_it_alone() {
    let server = Server::start();
    assert_readers_share_and_a_writer_is_alone(&Waiters::on(&server));
    assert!(!server.redis.exists(KEY));
}

#[test]
fn readers_share_the_lock_on_three_nodes() {
    let servers = [Server::start(), Server::start(), Server::start()];
    let urls = servers.each_ref().map(Server::url).join(" ");
    assert_readers_share_and_a_writer_is_alone(&Waiters::at(urls, &servers));
}

#[test]
fn readers_share_the_lock_in_a_cluster() {
    if !Flavour::Redis6_0.needed_to("form a cluster by itself") {
        return;
    }
    let cluster = Cluster::start(0);
    assert_readers_share_and_a_writer_is_alone(&Waiters::at(cluster.url(0), &cluster.servers));
}

#[test]
fn a_reader_has_no_fencing_token_and_leaves_no_record() {
    let server = Server::start();
    let waiters = Waiters::on(&server);
    let script = "echo ${REDLOCK_RUN_FENCING_TOKEN-none}; sleep 0.3; exit 3";
    waiters.run(SHARED, script).finish().stdout("none\n").expect_status(3);
    let keys: Vec<String> = server.redis.query(&["KEYS", "*"]);
    assert!(keys.iter().all(|key| ["job:fence", "job:wake"].contains(&&**key)), "{keys:?}");
    assert_ne!(waiters.run(&[], script).finish().stdout_text(), "none\n");
}

#[test]
fn a_waiting_writer_keeps_later_readers_out() {
    let server = Server::start();
    let waiters = Waiters::on(&server);
    let reader = waiters.holding(SHARED);
    let writer = waiters.wait("writer", &[], ":");
    let refused =
        waiters.run(&["-s", "-n"], ":").finish().stderr_contains("a writer is waiting for them: ");
    refused.stderr_contains(&format!("(pid {}, sh)", writer.pid())).expect_status(75);
    let later = waiters.wait("reader", SHARED, ":");
    waiters.hand_over(reader, "writer reader", SOON);
    all_succeed([writer, later]);
}

#[test]
fn a_killed_writer_keeps_readers_out_for_two_seconds() {
    let server = Server::start();
    let waiters = Waiters::on(&server);
    let _reader = waiters.holding(SHARED);
    let writer = waiters.wait("writer", &[], ":");
    let _later = waiters.wait("reader", SHARED, ":");
    stalls::watch();
    writer.signal(SIGKILL);
    let killed = Instant::now();
    waiters.until_served("reader");
    stalls::assert_within("the reader's start", killed, Duration::from_millis(3500));
}

#[test]
fn readers_that_stand_together_in_line_run_together() {
    let server = Server::start();
    let (waiters, gate) = (Waiters::on(&server), Gate::new(&server));
    let holder = waiters.holding(&[]);
    let first = waiters.wait("w", &[], ":");
    let readers: Vec<_> = (0..3).map(|_| waiters.wait("r", SHARED, &gate.wait())).collect();
    let last = waiters.wait("w", &[], ":");
    waiters.hand_over(holder, "w r r r", Duration::from_secs(1));
    assert_eq!(shares(&server).len(), 3);
    gate.open();
    all_succeed(readers.into_iter().chain([first, last]));
    assert_eq!(waiters.served(), "w r r r w");
}

#[test]
fn the_share_of_a_lost_host_lapses_and_the_others_stay() {
    let server = Server::start();
    let waiters = Waiters::on(&server);
    let (lost, mut alive) = (waiters.holding(BRIEFLY), waiters.holding(BRIEFLY));
    lost.lose_host();
    assert_eq!(shares(&server).len(), 2);
    wait_until("its share has lapsed", SOON, || shares(&server).len() == 1);
    alive.keeps_running(Duration::from_millis(100));
    end(alive);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn the_guard_of_a_killed_reader_ends_its_job_and_gives_back_its_share_alone() {
    let server = Server::start();
    let waiters = Waiters::on(&server);
    let _other = waiters.holding(SHARED);
    let mut killed = waiters.run(&["-s", "--ttl", "10m"], SLEEPS).spawn();
    let job = killed.job();
    killed.signal(SIGKILL);
    wait_until("its share is given back", SOON, || shares(&server).len() == 1);
    assert!(job.is_dead());
    assert!(server.redis.pttl(KEY) <= 60_000, "the key lives as long as the share that is left");
}

#[test]
fn the_job_of_a_stopped_reader_is_dead_before_its_share_lapses_though_the_key_lives_on() {
    let server = Server::start();
    let waiters = Waiters::on(&server);
    let _other = waiters.holding(&["-s", "--ttl", "10m"]);
    let mut stopped = waiters.run(BRIEFLY, IGNORES_TERM).spawn();
    let job = stopped.job();
    stopped.signal(SIGSTOP);
    wait_until("it is stopped", SOON, || stopped.wrapper().state() == 'T');
    assert_dead_before(shares(&server).into_iter().min().expect("two shares"), &[job]);
}

#[test]
fn a_reader_whose_share_is_gone_loses_the_lock_and_leaves_a_writer_alone() {
    let servers = [Server::start(), Server::start(), Server::start()];
    let waiters = Waiters::at(servers.each_ref().map(Server::url).join(" "), &servers);
    let mut reader = waiters.holding(BRIEFLY);
    wait_until("all nodes have its share", SOON, || servers.iter().all(|it| it.redis.exists(KEY)));
    let writer =
        r#"{"token":"11111111-1111-4111-8111-111111111111","holder":"u@h","pid":1,"program":"p"}"#;
    servers[0].redis.send(&["SET", KEY, writer, "PX", "600000"]);
    servers[1].redis.send(&["DEL", KEY]);
    servers[2].redis.send(&["DEL", KEY]);
    reader.finish().any_output().expect_status(79);
    assert_eq!(servers[0].redis.get(KEY).as_deref(), Some(writer));
}

#[test]
fn a_node_that_has_lost_a_share_gets_it_back() {
    let servers = [Server::start(), Server::start(), Server::start()];
    let waiters = Waiters::at(servers.each_ref().map(Server::url).join(" "), &servers);
    let _readers = (waiters.holding(BRIEFLY), waiters.holding(BRIEFLY));
    wait_until("all nodes have both", SOON, || {
        servers.iter().all(|server| shares(server).len() == 2)
    });
    servers[0].redis.send(&["DEL", KEY]);
    wait_until("both shares are back", SOON, || shares(&servers[0]).len() == 2);
}

#[test]
fn a_reader_inside_a_reader_gets_a_share_of_its_own_past_the_wait_queue() {
    let server = Server::start();
    let (waiters, gate) = (Waiters::on(&server), Gate::new(&server));
    let inner = "redlock-run -s -k job -- sh -c 'printf inner >served; exec sleep 600'";
    let mut outer = waiters.run(SHARED, &format!("echo $$; {}; {inner}", gate.wait())).spawn();
    outer.job();
    let _writer = waiters.wait("writer", &[], ":");
    gate.open();
    waiters.until_served("inner");
    assert_eq!(shares(&server).len(), 2);
}

#[test]
fn a_reader_inside_a_writer_joins_it_and_keeps_others_out() {
    let server = Server::start();
    let waiters = Waiters::on(&server);
    let inner = "redlock-run -s -k job --ttl 3s -- sleep 1.5 && echo $$";
    let mut outer = waiters.run(&[], &format!("{inner}; exec sleep 600")).spawn();
    outer.job();
    waiters.run(&["-s", "-n"], ":").finish().any_output().expect_status(75);
    end(outer);
    assert!(!server.redis.exists(KEY));
}

#[test]
fn a_writer_inside_a_reader_is_refused() {
    let server = Server::start();
    let outcome = Waiters::on(&server).run(SHARED, "redlock-run -k job -- echo ran").finish();
    outcome
        .stderr_contains("add --shared to this run, or remove it from the outer run")
        .expect_status(78);
}

#[test]
fn a_writer_inside_a_reader_does_not_wait_for_it_when_the_environment_was_cleared() {
    let server = Server::start();
    let waiters = Waiters::on(&server);
    let _other = waiters.holding(SHARED);
    let outcome = waiters
        .run(SHARED, "env -u REDLOCK_RUN_HELD redlock-run -w 10s -k job -- echo ran")
        .finish();
    outcome.stderr_contains("which started this command").expect_status(78);
}

#[test]
fn a_request_to_stop_that_one_node_has_kept_ends_no_later_reader() {
    let servers = [Server::start(), Server::start(), Server::start()];
    let waiters = Waiters::at(servers.each_ref().map(Server::url).join(" "), &servers);
    let on_one = Waiters::on(&servers[0]);
    let earlier = on_one.holding(&["-s", "--ttl", "10m"]);
    earlier.lose_host();
    let value = servers[0].redis.get(KEY).expect("a shared lock").replace('}', r#","stop":true}"#);
    servers[0].redis.send(&["SET", KEY, &value, "PX", "600000"]);
    waiters.run(BRIEFLY, "sleep 2.5; echo done").finish().stdout("done\n").expect_status(0);
}

#[test]
fn stop_ends_all_readers_and_spares_those_that_come_later() {
    let server = Server::start();
    let (waiters, gate) = (Waiters::on(&server), Gate::new(&server));
    // While it ends, this job starts a reader of its own.
    let inner = "redlock-run -s -k job -- printf 'inner ' >>served";
    let script =
        format!("trap \"{}; {inner}; exit 0\" TERM; echo $$; sleep 600 & wait", gate.wait());
    let mut slow = waiters.run(&["-s", "--ttl", "6s", "--kill-after", "1m"], &script).spawn();
    slow.job();
    let mut quick = waiters.holding(BRIEFLY);
    let mut stop = waiters.command(&["stop", "--wait", "1m", KEY]).spawn();
    quick.finish().any_output().expect_signal(SIGTERM);
    let mut later = waiters.wait("later", BRIEFLY, SLEEPS);
    assert!(stop.status().is_none());
    waiters
        .run(&["-s", "-n"], ":")
        .finish()
        .stderr_contains("with a stop request pending")
        .expect_status(75);
    gate.open();
    slow.finish().any_output().expect_status(0);
    stop.finish().any_output().expect_status(0);
    waiters.until_served("inner later");
    later.keeps_running(Duration::from_millis(1500));
}

#[test]
fn a_reader_waits_while_the_value_is_full() {
    let server = Server::start();
    let waiters = Waiters::on(&server);
    let reader = waiters.holding(&["-s", "--ttl", "10m"]);
    let value = server.redis.get(KEY).expect("a shared lock");
    let share = value.split(['"', ' ']).nth(4).expect("a share");
    let others = vec![format!("{}{}", "1".repeat(8), &share[8..]); 60_000 / share.len()].join(" ");
    server.redis.send(&[
        "SET",
        KEY,
        &value.replace(share, &format!("{share} {others}")),
        "PX",
        "600000",
    ]);
    waiters
        .run(&["-s", "-n"], ":")
        .finish()
        .stderr_contains("no room for another reader")
        .expect_status(75);
    let _late = waiters.wait("late", SHARED, ":");
    let sent = || {
        let info: String = server.redis.query(&["INFO", "stats"]);
        let bytes = info.lines().find_map(|line| line.strip_prefix("total_net_output_bytes:"));
        bytes.expect("a counter").parse::<usize>().expect("a number")
    };
    wait_until("it is blocked", SOON, || server.waiters() == 1);
    let before = sent();
    stays("no job starts", Duration::from_millis(2500), || waiters.served().is_empty());
    assert!(sent() - before < 30_000, "its polls fetch the shares: {} bytes", sent() - before);
    server.redis.send(&["SET", KEY, &value, "PX", "600000"]);
    waiters.until_served("late");
    end(reader);
}

/// The value has room for about 880 of these readers. Their renewals and the polls of the others
/// must not overload Redis.
#[test]
#[ignore = "make test-slow"]
fn slow_readers_that_were_admitted_keep_the_lock_while_hundreds_more_wait() {
    crate::support::crowd();
    let (server, dir) = (Server::start_with(&["--maxclients", "4000"]), JobDir::new());
    let reader = "redlock-run -q -s -k job -c 'echo $$ >>started; exec sleep 600'; echo $? >>ended";
    let turns = dir.path().join("turns");
    mkfifo(&turns, Mode::S_IRWXU).expect("a FIFO");
    let script =
        format!(": >started; : >ended; while read _; do ({reader}) & done <turns; echo; wait");
    let mut readers = Run::of("sh", ["-c", &script])
        .env("REDLOCK_RUN_URL", server.url())
        .in_dir(dir.path())
        .spawn();
    let count = |file| dir.read(file).lines().count();
    // Starting the unoptimised program takes processor time from Redis. So each reader starts only
    // when Redis has accepted the earlier connections, or its listen backlog would overflow.
    let mut turns = File::create(turns).expect("the FIFO");
    for _ in 0..1200 {
        server.redis.send(&["PING"]);
        writeln!(turns).expect("a shell that reads");
        stays("no run ends", Duration::from_millis(30), || count("ended") == 0);
    }
    drop(turns);
    wait_until("all have come", SOON, || !readers.stdout_so_far().is_empty());
    server.redis.send(&["CONFIG", "RESETSTAT"]);
    let began = Instant::now();
    stays("no reader loses the lock", Duration::from_secs(45), || {
        count("ended") == 0 && readers.status().is_none()
    });
    let info: String = server.redis.query(&["INFO", "commandstats"]);
    let eval = info.lines().find(|line| line.starts_with("cmdstat_eval:")).unwrap_or_default();
    println!("{} readers were admitted; in {:.0?}: {eval}", count("started"), began.elapsed());
    assert!((800..1200).contains(&count("started")), "{}", count("started"));
}

/// One node refuses readers because a writer waits there, and one is down. The outer reader is not
/// what keeps the run out.
#[test]
fn a_nested_reader_does_not_blame_its_outer_reader_for_a_missing_majority() {
    let mut servers = [(); 3].map(|()| Server::start());
    let (urls, dir) = (servers.each_ref().map(Server::url).join(" "), JobDir::new());
    let mut reader = Run::on(&servers[0], ["-s", "-k", KEY, "-c", SLEEPS]).spawn();
    reader.job();
    let _writer = Run::on(&servers[0], ["-k", KEY, "true"]).spawn();
    wait_until("the writer waits", SOON, || servers[0].waiters() == 1);
    let script = format!(
        "echo $$; until [ -e go ]; do sleep 0.05; done; redlock-run -s -w 2s -k {KEY} true"
    );
    let outer = Run::without_url(["-s", "-k", KEY, "-c", &script]).env("REDLOCK_RUN_URL", urls);
    let mut outer = outer.in_dir(dir.path()).spawn();
    outer.job();
    servers[2].kill();
    let began = std::time::Instant::now();
    std::fs::write(dir.path().join("go"), "").expect("a file");
    let outcome = outer.finish().any_output();
    // A run that blames its outer run gives up at once, although the node may come back.
    outcome.check(began.elapsed() >= Duration::from_secs(2), "a wait until --wait is over");
    outcome.stderr_contains("majority").expect_status(69);
}
