//! Many locks, or many other keys: what it costs to find and read them.

use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::far::Far;
use crate::support::flavour::Flavour;
use crate::support::pty::Pty;
use crate::support::wait::SOON;
use crate::support::{Mode, Outcome, Proxy, Run, Server, wait_until};

/// Copies the records of one run to the locks `job-1` to `job-COUNT`.
pub(super) fn fleet(server: &Server, count: usize) {
    Run::on(server, ["--key", "model", "true"]).finish().expect_status(0);
    let copy = "for _, side in ipairs({':last', ':runs', ':fence'}) do \
                local text = redis.call('GET', 'model' .. side) redis.call('DEL', 'model' .. side) \
                for n = 1, ARGV[1] do redis.call('SET', 'job-' .. n .. side, text, 'EX', 3600) end end";
    server.redis.send(&["EVAL", copy, "0", &count.to_string()]);
}

/// A server with 100 locks among `others` keys.
fn crowded(others: usize) -> Option<Server> {
    Flavour::Redis6_0.needed_to("fill itself").then(|| {
        let server = Server::start_with_debug(&[]);
        server.redis.send(&["DEBUG", "POPULATE", &others.to_string()]);
        fleet(&server, 100);
        server
    })
}

pub(super) fn at(url: &str, args: &[&str]) -> Outcome {
    Run::without_url(args).env("REDLOCK_RUN_URL", url).finish()
}

#[track_caller]
fn assert_lines(outcome: Outcome, count: usize) {
    assert_eq!(outcome.stdout_text().lines().count(), count, "{}", outcome.stderr_text());
    outcome.any_output().expect_status(0);
}

#[test]
fn the_status_of_a_thousand_locks_takes_under_twenty_round_trips() {
    for nodes in [1, 3] {
        let servers: Vec<_> = (0..nodes).map(|_| Server::start()).collect();
        for server in &servers {
            fleet(server, 1000);
        }
        let far: Vec<_> = servers.iter().map(|server| Far::from(&server.socket())).collect();
        assert_lines(
            at(&far.iter().map(Far::url).collect::<Vec<_>>().join(" "), &["status"]),
            1000,
        );
        let trips = far[0].round_trips();
        assert!(trips < 20, "{trips} round trips to each of {nodes}");
    }
}

#[test]
fn a_long_listing_is_whole_and_in_order_and_keeps_its_status() {
    let server = Server::start();
    fleet(&server, 2500);
    Run::on(&server, ["--key", "job-1", "false"]).finish().expect_status(1);
    let listed = at(&server.url(), &["status"]);
    assert!(listed.stdout_text().lines().map(|line| line.split('\t').next()).is_sorted());
    assert_lines(listed, 2500);
    at(&server.url(), &["status", "--failed"]).stdout_contains("job-1: ").expect_status(1);
    assert_lines(at(&server.url(), &["status", "--history"]), 2501);
    at(&server.url(), &["status", "--history", "--failed"])
        .stdout_contains("job-1\texit 1")
        .expect_status(0);
    // The samples of a gauge must stand together.
    let metrics = at(&server.url(), &["status", "--metrics"]).stdout_text();
    let samples =
        metrics.lines().filter_map(|line| Some(line.split_once('{')?.0)).collect::<Vec<_>>();
    let lengths: Vec<_> = samples.chunk_by(|one, next| one == next).map(<[_]>::len).collect();
    assert!(lengths.len() > 5 && lengths.iter().all(|length| *length == 2500), "{lengths:?}");
    let status = Run::without_url(["status"]).env("REDLOCK_RUN_URL", server.url());
    let table = Pty::spawn(status.into_command()).read_until("job-999 ");
    assert_eq!((table.matches("LAST RUN").count(), table.matches("idle").count()), (1, 2499));
}

#[test]
fn exact_names_need_no_scan() {
    let Some(server) = crowded(10_000) else { return };
    let far = Far::from(&server.socket());
    // A job in a far slot, of which the first slot knows nothing.
    server.redis.send(&["SET", "new:slot:34", r#"{"token":"another's"}"#, "EX", "60"]);
    server.redis.send(&["SET", "new:slot:34:fence", "1798227771914299", "EX", "60"]);
    at(&far.url(), &["acquire", "-n", "--ttl", "1m", "job-1", "new"])
        .stderr_contains("'new:slot:34'")
        .expect_status(75);
    far.round_trips();
    let token = at(&far.url(), &["acquire", "-n", "--ttl", "1m", "job-1", "job-2"]).stdout_text();
    at(&far.url(), &["release", "--token", token.trim(), "job-1", "job-2"]).expect_status(0);
    assert!(far.round_trips() < 15);
    let names: Vec<_> = (1..=100).map(|number| format!("job-{number}")).collect();
    let status: Vec<_> = ["status"].into_iter().chain(names.iter().map(String::as_str)).collect();
    at(&far.url(), &status).stdout_contains("job-100\t").expect_status(1);
    assert!(far.round_trips() < 8);
    assert_eq!(server.redis.calls("scan"), 0);
}

#[test]
fn all_patterns_share_one_pass_over_the_keys() {
    let Some(server) = crowded(100_000) else { return };
    let far = Far::from(&server.socket());
    assert_lines(at(&far.url(), &["status", "job-1*", "*-2?", "job-30"]), 23);
    let trips = far.round_trips();
    // A tenth of the 200 for a million keys, and the reading.
    assert!(server.redis.calls("scan") < 20 && trips < 26, "{trips}");
}

#[test]
fn watching_seldom_looks_for_new_names() {
    let Some(server) = crowded(60_000) else { return };
    let far = Far::from(&server.socket());
    let mut watch = Run::without_url(["status", "--watch", "--url", &far.url()]).spawn();
    watch.wait_for_stdout("job-99\t");
    let scans = server.redis.calls("scan");
    wait_until("two more frames", Duration::from_secs(20), || {
        watch.stdout_so_far().matches("job-99\t").count() >= 3
    });
    assert_eq!(server.redis.calls("scan"), scans);
}

#[test]
fn a_long_search_shows_its_progress_and_completion_offers_what_it_has_found() {
    let Some(server) = crowded(60_000) else { return };
    let far = Proxy::on_socket(&server);
    far.set(Mode::Delay(Duration::from_millis(40)));
    at(far.url(), &["complete", "status", "job-"]).stdout_contains("job-").expect_status(0);
    far.set(Mode::Delay(Duration::from_millis(150)));
    let status =
        Run::without_url(["status"]).env("REDLOCK_RUN_URL", far.url()).env("TERM", "xterm");
    let mut terminal = Pty::spawn(status.into_command());
    terminal.read_until("looking for locks: about");
    terminal.read_until("job-99");
}

/// As twemproxy does.
#[test]
fn a_proxy_that_hangs_up_on_scan_gets_the_advice_to_name_the_locks() {
    let server = Server::start();
    fleet(&server, 2);
    let proxy = Proxy::on_socket(&server);
    // Redis takes this for a web browser, and hangs up without a word.
    proxy.replace("SCAN", &["POST"]);
    at(proxy.url(), &["status"]).stderr_contains("hint: use exact lock names").expect_status(77);
    at(proxy.url(), &["acquire", "-n", "--ttl", "1m", "job-1", "job-2"])
        .any_output()
        .expect_status(0);
}

#[test]
fn a_cluster_is_listed_whole_or_not_at_all() {
    if !Flavour::Redis7.needed_to("have a user who only reads") {
        return;
    }
    let cluster = Cluster::start(0);
    for number in 0..12 {
        at(&cluster.url(0), &["--key", &format!("jobs:{number}"), "false"]).expect_status(1);
    }
    let docs = include_str!("../../docs/redis/tls-and-acl.md");
    let viewer = docs.lines().find(|line| line.starts_with("ACL SETUSER viewer")).expect("a line");
    let url = cluster.url(0).replace("//", "//viewer:VIEWER_PASSWORD@");
    cluster.send_to_all(viewer);
    let failed = at(&url, &["status", "--failed"]);
    assert_eq!(failed.stdout_text().lines().count(), 12, "{}", failed.stderr_text());
    cluster.send_to_all("ACL SETUSER viewer -cluster");
    for args in [&["status", "--failed"][..], &["acquire", "-n", "--ttl", "1m", "jobs:*"]] {
        at(&url, args).stderr_contains("hint: ACL SETUSER viewer +cluster|nodes").expect_status(77);
    }
}

#[test]
fn a_thousand_slots_are_searched_within_the_wait() {
    let server = Server::start();
    let hold = "redis.call('SET', 'few', 'x') for n = 2, 1000 do redis.call('SET', 'few:slot:' .. n, 'x', 'EX', 600) end";
    server.redis.send(&["EVAL", hold, "0"]);
    let far = Far::from(&server.socket());
    let run = |wait| {
        at(
            &far.url(),
            &["-q", "--slots", "1000", "-w", wait, "-k", "few", "-c", "echo $REDLOCK_RUN_SLOT"],
        )
    };
    run("1s").within(Duration::from_secs(4)).expect_status(75);
    server.redis.send(&["DEL", "few:slot:777"]);
    far.round_trips();
    run("0").stdout("777\n").expect_status(0);
    assert!(far.round_trips() < 12);
}

#[test]
fn of_the_waiters_for_a_thousand_slots_only_the_first_searches_in_one_pipeline() {
    let server = Server::start();
    Run::on(&server, ["acquire", "--ttl", "10m", "few"]).finish().any_output().expect_status(0);
    let hold = "local value = redis.call('GET', 'few') for n = 2, 1000 do redis.call('SET', 'few:slot:' .. n, value, 'EX', 600) end";
    server.redis.send(&["EVAL", hold, "0"]);
    let far = Far::from(&server.socket());
    let waiter = |url: &str| {
        Run::without_url(["-q", "--url", url, "--slots", "1000", "-k", "few", "true"]).spawn()
    };
    let _first = waiter(&far.url());
    wait_until("the first waits", SOON, || server.waiters() == 1);
    let _others = [0; 3].map(|_| waiter(&server.url()));
    wait_until("all wait", SOON, || server.waiters() == 4);
    let searches = || server.redis.calls("pttl") / 1000;
    let start = searches();
    wait_until("a search", SOON, || searches() > start);
    let (before, _) = (searches(), far.round_trips());
    wait_until("three more searches", SOON, || searches() >= before + 3);
    // Each takes the first waiter four: its wait, an attempt at the line, a look at all slots, and
    // an attempt at the one that expires first. With searches of the others there would be fewer.
    let trips = far.round_trips();
    assert!((2 * 4..=4 * 4).contains(&trips), "{trips} round trips");
}
