//! `check` reports on every master of a cluster, and says the same each time.

use serde_json::Value;

use crate::support::cluster::Cluster;
use crate::support::jobs::KEY;
use crate::support::wait::SOON;
use crate::support::{Outcome, Run, wait_until};

const UNUSABLE: &str = "the locks on this master cannot be taken";

fn check(cluster: &Cluster, options: &[&str]) -> Outcome {
    Run::without_url([&["check", "--url", &cluster.url(0)], options].concat()).finish()
}

fn addresses(cluster: &Cluster) -> [String; 3] {
    [0, 1, 2].map(|index| format!("127.0.0.1:{}", cluster.servers[index].port()))
}

fn let_evict(cluster: &Cluster, index: usize) {
    cluster.servers[index].redis.send(&["CONFIG", "SET", "maxmemory", "100mb"]);
    cluster.servers[index].redis.send(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
}

#[test]
fn each_run_names_the_master_that_evicts_keys() {
    let cluster = Cluster::start_with(0, &["--appendonly", "yes"]);
    let_evict(&cluster, 1);
    let [a, b, c] = addresses(&cluster);
    let expected = format!(
        "ok    memory       {a}, {c}: keys are never evicted (noeviction)\n\
         warn  memory       {b}: volatile-lru: when memory is full, the server evicts locks first\n"
    );
    let findings = |_| {
        let outcome = check(&cluster, &[KEY]);
        // The first line has the time that the trial lock took.
        let text = outcome.stdout_text().split_once('\n').expect("lines").1.to_owned();
        outcome
            .stdout_contains(&expected)
            .stdout_contains("hint: repeat this on every master and replica\n")
            .stdout_contains(&format!("ok    persistence  {a}, {b}, {c}: "))
            .stdout_contains(&format!("{a}, {b}, {c} have no replica"))
            .stdout_contains("hint: a managed service may have replicas and hide them")
            .expect_status(1);
        text
    };
    let all: Vec<_> = (0..20).map(findings).collect();
    assert!(all.iter().all(|text| *text == all[0]), "{all:#?}");

    let json = check(&cluster, &["--json", KEY]).stdout_text();
    let objects = json.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let about_memory: Vec<_> = objects
        .filter(|object| object["about"] == "memory")
        .map(|object| [object["node"].clone(), object["verdict"].clone()])
        .collect();
    assert_eq!(about_memory, [[&*a, "ok"], [&*c, "ok"], [&*b, "warn"]]);
}

#[test]
fn a_dead_master_gets_a_warning_and_a_refused_info_a_question_mark() {
    let mut cluster = Cluster::start_with(0, &["--cluster-require-full-coverage", "no"]);
    let (key, [a, b, c]) = (cluster.key_on(0), addresses(&cluster));
    cluster.servers[1].redis.send(&["ACL", "SETUSER", "default", "-info"]);
    cluster.servers[2].kill();
    let unchecked = "eviction and persistence are not checked, because INFO failed";
    check(&cluster, &[&key])
        .stdout_contains(&format!("ok    memory       {a}: "))
        .stdout_contains(&format!("?     server       {b}: {unchecked}: user 'default'"))
        .stdout_contains(&format!("warn  server       {c}: {UNUSABLE}: connection refused\n"))
        .expect_status(1);
}

#[test]
fn without_the_list_of_masters_it_reports_on_the_master_of_the_lock_and_says_so() {
    let cluster = Cluster::start(0);
    let (key, [_, b, _]) = (cluster.key_on(1), addresses(&cluster));
    let_evict(&cluster, 1);
    cluster.send_to_all("ACL SETUSER default -cluster");
    for _ in 0..5 {
        check(&cluster, &[&key])
            .stdout_contains(&format!("warn  memory       {b}: "))
            .stdout_contains("the settings of the others are not checked\n")
            .expect_status(1);
    }
}

#[test]
fn a_master_that_refuses_the_login_gets_a_warning() {
    let cluster = Cluster::start(0);
    let (key, [_, b, _]) = (cluster.key_on(0), addresses(&cluster));
    cluster.servers[1].redis.send(&["CONFIG", "SET", "requirepass", "other"]);
    check(&cluster, &[&key])
        .stdout_contains(&format!("warn  server       {b}: {UNUSABLE}: user 'default'"))
        .expect_status(1);
}

#[test]
fn a_failed_trial_lock_names_the_master_that_has_failed() {
    let mut cluster = Cluster::start_with(0, &["--cluster-require-full-coverage", "no"]);
    let [_, b, c] = addresses(&cluster);
    cluster.servers[1].redis.send(&["CONFIG", "SET", "requirepass", "other"]);
    cluster.servers[2].kill();
    for (index, master, status) in [(1, b, 77), (2, c, 69)] {
        check(&cluster, &[&cluster.key_on(index)])
            .stdout_contains(&format!("FAIL  lock         {master}: "))
            .expect_status(status);
    }
}

/// The healthy masters then refuse every lock themselves.
#[test]
fn the_dead_master_is_named_when_the_whole_cluster_is_down() {
    let mut cluster = Cluster::start(0);
    let [_, _, c] = addresses(&cluster);
    cluster.servers[2].kill();
    wait_until("the cluster is down", SOON, || {
        cluster.servers[0].redis.query::<String>(&["CLUSTER", "INFO"]).contains("state:fail")
    });
    check(&cluster, &[])
        .stdout_contains("CLUSTERDOWN")
        .stdout_contains(&format!("warn  server       {c}: {UNUSABLE}: connection refused\n"))
        .expect_status(69);
}
