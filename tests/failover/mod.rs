//! Masters that are replaced by their replicas.
//!
//! These tests mostly wait. Tests start in the order of their names, so here they wait while others
//! work.

/// What a master alone has done is not reported as a success.
mod confirmation;
/// Network partitions while nested runs hold the lock.
mod nested_partitions;
/// The wait for the Sentinels beyond a majority.
mod objections;
/// Network partitions.
mod partitions;
/// Replicas that must confirm a lock, and those that need not.
mod replicas;
/// Redis Sentinel.
mod sentinel;
/// Sentinels that are listed, but gone.
mod silent_sentinels;
