//! Masters that are replaced by their replicas.
//!
//! These tests mostly wait. Tests start in the order of their names, so here they wait while others
//! work.

/// What a master alone has done is not reported as a success.
mod confirmation;
/// A long `--connect-timeout` with Sentinel.
mod connect_timeout;
/// A master dies while Sentinel or the cluster has its default timeouts.
mod default_timeouts;
/// A Sentinel names another master than the others do.
mod dissent;
/// A job that must survive, and whose lock nobody else may get.
mod healthy_job;
/// Requests whose replies do not show that the server belongs to a cluster.
mod hidden_cluster;
/// Replicas that are slow, or join later.
mod lagging_replicas;
/// A lock that no replica confirms is undone before the call exits.
mod leftovers;
/// A cluster's only replica loads a full sync.
mod loading_replica;
/// `SENTINEL FAILOVER` to a replica that most Sentinels list as down.
mod manual_partitions;
/// Network partitions while nested runs hold the lock.
mod nested_partitions;
/// Replicas that Sentinel or the cluster does not list yet.
mod newcomers;
/// The wait for the Sentinels beyond a majority.
mod objections;
/// Only one address of the Sentinels is named.
mod one_address;
/// Network partitions.
mod partitions;
/// The server in the URL leaves its cluster, or stops serving.
mod removed_node;
/// Replicas that must confirm a lock, and those that need not.
mod replicas;
/// Redis Sentinel.
mod sentinel;
/// Sentinels that are listed, but gone.
mod silent_sentinels;
/// A holder, a waiter and `--keep-alive` go on when any one server fails.
mod survival;
