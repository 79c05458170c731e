//! The integration tests: one binary, one folder per part, one file per behaviour.
//! The `mod.rs` of each folder is its index. Every test has a Redis of its own.
//!
//! `REDLOCK_TRIALS=50` runs each repeated test 50 times instead of its default. `REDLOCK_RUNS` sets
//! the number of runs in `contention` (default: 1,000), and `REDLOCK_FLEET` configures the fleet in
//! `once_per`.

/// Helpers: private servers, fault injection, runs, terminals, waiting for conditions.
mod support;

/// Tests of the helpers, including that their assertions can fail.
mod harness;

/// Taking, keeping and giving back the lock.
mod lock;

/// The command and its processes.
mod job;

/// Options, subcommands, settings and output.
mod command_line;

/// Kinds of Redis, and their faults.
mod servers;

/// Masters that are replaced by their replicas.
mod failover;

/// The ways in which people use the program.
mod use_cases;

/// The sources and the packages.
mod project;
