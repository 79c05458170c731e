//! One server fails for good, while a holder, a waiter and `acquire --keep-alive` must go on.
//!
//! The servers have shortened timeouts, and the program has its default settings.

mod deployment;
mod users;

use std::time::Instant;

use crate::support::cluster::Cluster;
use crate::support::{network, stalls};
use deployment::{Deployment, Fault, Victim};
use users::Users;

/// The kernel of a hung master still accepts connections, so only a missing reply tells a run to
/// leave. Unlike the rows of the table, this test needs no root, and does not wait for a whole lease.
#[test]
fn holder_waiter_and_keep_alive_leave_a_hung_cluster_master() {
    stalls::until_conclusive(|| {
        let cluster = Cluster::start(1);
        let url = cluster.url(1);
        let deployment = Deployment::of_cluster(cluster, url);
        let users = Users::start(&deployment);
        deployment.servers[0].pause();
        let failed_at = Instant::now();
        users.assert_arrive_at(&deployment.await_masters_without(0)?, failed_at);
        users.assert_finish();
        Some(())
    });
}

fn assert_all_survive(victim: Victim, fault: Fault) {
    if !network::possible() {
        return;
    }
    stalls::until_conclusive(|| {
        let (network, mut deployment) = Deployment::start_for(victim);
        network.on(deployment::USERS_HOST, || {
            let mut users = Users::start(&deployment);
            deployment.inject(fault, victim, &network);
            let failed_at = Instant::now();
            users.assert_arrive_at(&deployment.await_masters_without(victim.host())?, failed_at);
            users.assert_outlast_their_leases(failed_at);
            users.assert_finish();
            Some(())
        })
    });
}

/// Makes a test of each row, so that the rows run side by side and fail by name.
macro_rules! table {
    ($($name:ident: $victim:ident, $fault:ident;)*) => {$(
        #[test]
        #[ignore = "make test-slow"]
        fn $name() {
            assert_all_survive(Victim::$victim, Fault::$fault);
        }
    )*};
}

table! {
    slow_one_of_three_servers_is_killed:        OneOfThree,         Killed;
    slow_one_of_three_servers_hangs:            OneOfThree,         Hangs;
    slow_one_of_three_servers_drops_packets:    OneOfThree,         DropsPackets;
    slow_a_sentinel_is_killed:                  Sentinel,           Killed;
    slow_a_sentinel_hangs:                      Sentinel,           Hangs;
    slow_a_sentinel_drops_packets:              Sentinel,           DropsPackets;
    slow_a_sentinel_master_is_killed:           SentinelMaster,     Killed;
    slow_a_sentinel_master_hangs:               SentinelMaster,     Hangs;
    slow_a_sentinel_master_drops_packets:       SentinelMaster,     DropsPackets;
    slow_a_sentinel_replica_is_killed:          SentinelReplica,    Killed;
    slow_a_sentinel_replica_hangs:              SentinelReplica,    Hangs;
    slow_a_sentinel_replica_drops_packets:      SentinelReplica,    DropsPackets;
    slow_a_cluster_master_is_killed:            ClusterMaster,      Killed;
    slow_a_cluster_master_hangs:                ClusterMaster,      Hangs;
    slow_a_cluster_master_drops_packets:        ClusterMaster,      DropsPackets;
    slow_a_named_cluster_master_is_killed:      NamedClusterMaster, Killed;
    slow_a_named_cluster_master_hangs:          NamedClusterMaster, Hangs;
    slow_a_named_cluster_master_drops_packets:  NamedClusterMaster, DropsPackets;
    slow_a_cluster_replica_is_killed:           ClusterReplica,     Killed;
    slow_a_cluster_replica_hangs:               ClusterReplica,     Hangs;
    slow_a_cluster_replica_drops_packets:       ClusterReplica,     DropsPackets;
}
