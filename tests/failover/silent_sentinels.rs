//! Sentinel never forgets another Sentinel, so those that are gone still count for the majority.

use crate::support::jobs::{Gate, KEY};
use crate::support::sentinels::{MASTER, Sentinel, SentinelGroup, at};
use crate::support::wait::SOON;
use crate::support::wait_until;

const RESET: &str = "SENTINEL RESET mymaster";

#[test]
fn check_warns_of_each_silent_sentinel_whether_it_is_named_or_not() {
    let mut watched = SentinelGroup::start(0, None, None);
    let gone = watched.sentinels[2].address();
    let all = watched.urls();
    let healthy = at(&all, &["check"]).finish();
    healthy.check(!healthy.stdout_text().contains("sentinels"), "no finding about Sentinels");
    watched.sentinels.pop();
    for urls in [all, watched.urls(), watched.urls_of(0..1)] {
        let outcome = at(&urls, &["check"]).finish();
        outcome.check(outcome.stdout_text().matches("warn  sentinels").count() == 1, "one warning");
        outcome
            .stdout_contains(&format!("Sentinel {gone} does not answer"))
            .stdout_contains(RESET)
            .expect_status(1);
    }
}

#[test]
fn the_hint_ends_an_outage_that_removed_sentinels_have_caused() {
    let mut watched = SentinelGroup::start(2, None, None);
    watched.add_sentinels(3);
    let gone: Vec<_> = watched.sentinels.drain(..3).map(|it| it.address()).collect();
    let (urls, gate) = (watched.urls(), Gate::new(&watched.servers[0]));
    let script = format!("echo $$; {}", gate.wait());
    let mut holder = at(&urls, &["--ttl", "3m", "-k", "long", "-c", &script]).spawn();
    holder.job();

    watched.servers[2].kill();
    wait_until("the Sentinels miss the replica", SOON, || {
        watched.sentinels.iter().all(Sentinel::misses_a_replica)
    });
    let run = || at(&urls, &["-n", "-k", KEY, "echo", "ran"]).finish();
    run().stderr_contains("only 3 of 6 Sentinels").stderr_contains(RESET).expect_status(69);
    at(&urls, &["check"]).finish().stdout_contains(RESET).expect_status(69);

    for sentinel in &watched.sentinels {
        sentinel.redis.send(&RESET.split(' ').collect::<Vec<_>>());
        wait_until("it has met the others again", SOON, || sentinel.knows(1, 3));
    }
    run().stdout("ran\n").expect_status(0);
    let findings = at(&urls, &["check"]).finish().stdout_text();
    assert!(
        findings.contains(MASTER) && !gone.iter().any(|it| findings.contains(it)),
        "{findings}"
    );
    gate.open();
    holder.finish().any_output().expect_status(0);
}
