//! A refused command is remembered or worked around. A temporary error must never be taken for
//! such a refusal.

use std::time::Duration;

use redlock_run::client::{
    Address, ConnectionSettings, Fault, NoInterrupt, Nodes, Timeouts, query_cluster_of_node,
};
use redlock_run::clock::BootTime;
use redlock_run::key::Key;
use redlock_run::lock::inspect;
use redlock_run::protocol::{ExtendLeaseRequest, ExtendReply, LockMode};
use redlock_run::stored::{OuterRuns, Token};

use crate::support::cluster::Cluster;
use crate::support::flavour::Flavour;
use crate::support::jobs::{Gate, KEY, holding, sh};
use crate::support::server::has;
use crate::support::wait::SOON;
use crate::support::{Proxy, Run, Server, wait_until};

const ERRORS: [&str; 8] = [
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
    "LOADING Redis is loading the dataset in memory",
    "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
    "CLUSTERDOWN The cluster is down",
    "TRYAGAIN Multiple keys request during rehashing of slot",
    "OOM command not allowed when used memory > 'maxmemory'.",
    "ERR max number of clients reached",
    // From twemproxy, if its server dies during a request.
    "ERR unknown",
];

/// A name whose side keys share its hash slot, which belongs to the first master of a cluster.
const TAGGED: &str = "{b}job";

fn client(url: &str) -> Nodes {
    let address = Address::parse(url).expect("a valid URL");
    let timeouts = Timeouts { connect: SOON, command: SOON };
    Nodes::new(vec![ConnectionSettings::without_tls(address)], timeouts)
}

fn key(name: &str) -> Key {
    Key::new(name.into()).expect("a valid name")
}

fn acquire(url: &str, name: &str) -> Token {
    let outcome = Run::without_url(["acquire", "--url", url, "--ttl", "1h", name]).finish();
    let token = Token::parse(outcome.stdout_text().trim_end());
    outcome.any_output().expect_status(0);
    token.expect("a token")
}

fn renew(nodes: &mut Nodes, name: &str, token: Token) -> Result<ExtendReply, Fault> {
    let request = ExtendLeaseRequest {
        key: &key(name),
        mode: &LockMode::Exclusive,
        token,
        ttl: Duration::from_secs(3600),
        outer_runs: &OuterRuns::default(),
        rejoins: &[],
    };
    nodes.ask_one_node(0, request, BootTime::NEVER, &mut NoInterrupt).expect("no interrupt")
}

/// How often clients have sent `word`.
fn times_sent(proxy: &Proxy, word: &str) -> usize {
    String::from_utf8_lossy(&proxy.seen().requests).matches(&format!("\n{word}\r")).count()
}

#[track_caller]
fn assert_temporary<T>(result: Result<T, Fault>, case: &str) {
    let fault = result.err();
    assert!(fault.as_ref().is_some_and(|fault| fault.kind.is_temporary()), "{case}: {fault:?}");
}

#[test]
fn a_write_in_a_cluster_needs_the_replica_during_and_after_the_error() {
    let cluster = Cluster::start(1);
    let token = acquire(&cluster.url(0), TAGGED);
    let proxy = Proxy::on_socket(&cluster.servers[0]);
    for command in ["CLUSTER NODES", "WAIT", "INFO"] {
        for error in ERRORS {
            let case = format!("{command}: {error}");
            let mut nodes = client(proxy.url());
            // The node's kind is unknown the first time, and known the second.
            for _ in 0..2 {
                proxy.refuse(command, error);
                assert_temporary(renew(&mut nodes, TAGGED, token), &case);
                proxy.restore();
                let asked = || ["WAIT", "INFO"].map(|word| times_sent(&proxy, word));
                let expected = asked().map(|count| count + 1);
                assert_eq!(renew(&mut nodes, TAGGED, token), Ok(ExtendReply::Ours), "{case}");
                assert_eq!(asked(), expected, "{case}");
                nodes = nodes.duplicate();
            }
        }
    }
}

#[test]
fn a_search_does_not_take_a_cluster_for_a_single_server() {
    let cluster = Cluster::start(0);
    let proxy = Proxy::on_socket(&cluster.servers[0]);
    for error in ERRORS {
        let mut nodes = client(proxy.url());
        let mut query = || query_cluster_of_node(&mut nodes, 0, BootTime::NEVER, &mut NoInterrupt);
        proxy.refuse("CLUSTER|HELLO", error);
        assert_temporary(query(), error);
        proxy.restore();
        assert!(matches!(query(), Ok(Some(_))), "{error}");
    }
}

#[test]
fn a_search_finds_the_masters_without_their_preferred_addresses() {
    let cluster = Cluster::start(0);
    let name = cluster.key_on(2);
    acquire(&cluster.url(0), &name);
    let proxy = Proxy::on_port(&cluster.servers[0]);
    for error in ERRORS {
        proxy.refuse("CLUSTER SHARDS", error);
        let status = Run::without_url(["status", "--url", proxy.url()]).finish();
        status.any_output().stdout_contains(&name).expect_status(0);
    }
}

#[test]
fn a_holder_subscribes_after_the_error() {
    if !Flavour::Redis6_0.needed_to("notify clients") {
        return;
    }
    let server = Server::start();
    let token = acquire(&server.url(), KEY);
    let proxy = Proxy::on_socket(&server);
    let subscribes = |nodes: &mut Nodes| {
        nodes.request_subscriptions();
        renew(nodes, KEY, token).is_ok() && nodes.subscriptions().sockets.len() == 1
    };
    for command in ["HELLO", "CLIENT"] {
        for error in ERRORS {
            let mut nodes = client(proxy.url());
            proxy.refuse(command, error);
            assert!(!subscribes(&mut nodes), "{command}: {error}");
            proxy.restore();
            assert!(subscribes(&mut nodes), "{command}: {error}");
        }
    }
    // A server with too many clients also hangs up, as a proxy does that lacks these commands.
    let mut admin = server.redis.connect().expect("a connection");
    let mut allow =
        |count| redis::cmd("CONFIG").arg(&["SET", "maxclients", count]).exec(&mut admin);
    let mut nodes = client(&server.url());
    allow("1").expect("a new limit");
    assert!(!subscribes(&mut nodes));
    allow("100").expect("a new limit");
    assert!(subscribes(&mut nodes));
}

#[test]
fn a_waiter_blocks_again_after_the_error() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    let _holder = holding(&server, &[]);
    for error in ERRORS {
        wait_until("no run waits", SOON, || server.waiters() == 0);
        proxy.refuse("BLPOP", error);
        let before = times_sent(&proxy, "BLPOP");
        let _waiter = sh(&server, &["--url", proxy.url()], "true").spawn();
        wait_until(error, SOON, || times_sent(&proxy, "BLPOP") > before + 1);
        proxy.restore();
        wait_until(error, SOON, || server.waiters() == 1);
    }
}

#[test]
fn a_reader_is_not_told_that_it_lacks_a_permission() {
    if !has("allow only reads") {
        return;
    }
    let server = Server::start();
    server.redis.send(&["ACL", "SETUSER", "viewer", "on", ">pw", "%R~*", "+@all"]);
    let proxy = Proxy::on_port(&server);
    for error in ERRORS {
        let mut nodes = client(&proxy.url().replace("//", "//viewer:pw@"));
        let mut read = || inspect(&mut nodes, &key(KEY), &[], BootTime::NEVER, &mut NoInterrupt);
        proxy.refuse("EVAL_RO", error);
        assert_temporary(read(), error);
        proxy.restore();
        assert!(read().is_ok(), "{error}");
    }
}

/// The ACL denies `job:last`, so the release tests each side key.
#[test]
fn a_release_keeps_the_side_keys_that_it_could_not_test() {
    let server = Server::start();
    let keys = ["~job", "~job:wake", "~job:fence", "~job:intent", "~job:tick"];
    server.redis.send(&[&["ACL", "SETUSER", "jobs", "on", ">pw", "+@all"][..], &keys].concat());
    let proxy = Proxy::on_port(&server);
    let url = proxy.url().replace("//", "//jobs:pw@");
    for error in ERRORS {
        server.redis.send(&["FLUSHALL"]);
        let gate = Gate::new(&server);
        let options = ["--url", &url, "--once-per", "1h"];
        let script = format!("echo $$; {}", gate.wait());
        let mut run = sh(&server, &options, &script).spawn();
        run.job();
        proxy.refuse("EVAL return 0", error);
        let before = times_sent(&proxy, "return 0");
        gate.open();
        wait_until("the release tests the keys again, or ends", SOON, || {
            times_sent(&proxy, "return 0") > before + 1 || run.status().is_some()
        });
        proxy.restore();
        run.finish().any_output().expect_status(0);
        let again = sh(&server, &options, &script).finish();
        again.check(again.stdout_text().is_empty(), &format!("no second run after {error}"));
        again.any_output().expect_status(0);
    }
}
