//! Network partitions while nested runs hold the lock together.
//!
//! A nested run can raise the TTL on a master that is cut off. The other runs must not take that
//! TTL for confirmed. Only Valkey and Redis 7.2 or later can show this, because their `WAIT` passes
//! on a connection that has written nothing.

use std::time::Duration;

use super::partitions::{RUNS_FOREVER, SentinelNetwork, assert_takeover, run, start_cluster};
use crate::support::jobs::KEY;
use crate::support::network::{self, Network};
use crate::support::sentinels::MASTER;
use crate::support::wait::SOON;
use crate::support::{in_parallel, trials, wait_until};

const OUTER_TTL: Duration = Duration::from_secs(8);

#[derive(Clone, Copy)]
enum Nesting {
    /// One nested run with a longer TTL.
    Longer,
    /// Six runs inside each other, all with the same TTL.
    Six,
    /// A nested run with a very long TTL that begins after the cut, and so never starts its job.
    Refused,
}

impl Nesting {
    /// The job of the outer run. It goes on when its nested runs have ended.
    fn job(self, options: &str) -> String {
        let nested = |ttl: &str| format!("redlock-run {options} --key {KEY} --ttl {ttl} -- ");
        let first = match self {
            Self::Longer => nested("12s") + "sleep 600",
            Self::Six => nested("8s").repeat(6) + "sleep 600",
            Self::Refused => {
                format!("until [ -e cut ]; do sleep 0.05; done; {}true", nested("10m -n"))
            }
        };
        format!("{first}; {RUNS_FOREVER}")
    }

    fn with_sentinel(self, trial: u32) {
        let setup = SentinelNetwork::start_with(&[&[]], 1..4);
        setup.assert_takeover(
            setup.run(0, OUTER_TTL, &self.job(&format!("--sentinel {MASTER}"))),
            &[0],
            trial,
        );
    }

    fn in_a_cluster(self, trial: u32) {
        let network = Network::new(6);
        let cluster = start_cluster(&network);
        let owner = cluster.initial_master_of(KEY);
        let run = |host: usize, job: &str| {
            network.on(host, || {
                run(OUTER_TTL, &[], &network.address(host), cluster.servers[0].dir(), job)
            })
        };
        let mut holder = run(owner, &self.job(""));
        holder.job();
        let mut waiter = run((owner + 1) % 3, "true");
        wait_until("the run waits for the lock", SOON, || {
            cluster.servers[owner].redis.calls("blpop") > 0
        });
        assert_takeover(&network, &cluster.servers, &[owner], &mut holder, &mut waiter, trial);
    }
}

#[test]
fn jobs_do_not_overlap_when_a_nested_run_has_a_longer_ttl_with_sentinel() {
    if network::possible() {
        in_parallel(trials(1), |trial| Nesting::Longer.with_sentinel(trial));
    }
}

#[test]
fn jobs_do_not_overlap_when_a_refused_nested_run_has_raised_the_ttl_in_a_cluster() {
    if network::possible() {
        in_parallel(trials(1), |trial| Nesting::Refused.in_a_cluster(trial));
    }
}

#[test]
#[ignore = "make test-slow"]
fn slow_jobs_do_not_overlap_with_any_nesting_in_three_partitions_each() {
    if !network::possible() {
        return;
    }
    for nesting in [Nesting::Longer, Nesting::Six, Nesting::Refused] {
        in_parallel(trials(3), |trial| nesting.with_sentinel(trial));
        in_parallel(trials(3), |trial| nesting.in_a_cluster(trial));
    }
}
