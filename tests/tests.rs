//! The integration tests: one binary, one file per behaviour. Every test has a Redis of its own.
//!
//! `REDLOCK_TRIALS=50` runs each repeated test 50 times instead of its default. `REDLOCK_RUNS` sets the number of runs
//! in `contention` (default: 1,000), and `REDLOCK_FLEET` configures the fleet in `ticks`.

/// Helpers: private servers, fault injection, runs, terminals, waiting for conditions.
mod support;

/// Tests of the helpers, including that their assertions can fail.
mod harness;

// The lock.

/// Acquiring a free lock.
mod acquire;
/// Mutual exclusion under load.
mod contention;
/// The job is dead before its lease expires, in repeated trials.
mod deadline;
/// Fencing tokens always increase.
mod fencing;
/// Runs, stops and pauses in random order.
mod fleet;
/// Keys of other applications.
mod foreign_keys;
/// Other tools on the same key.
mod interop;
/// Losing the lock: it is deleted or overwritten, or Redis stops replying.
mod lease_loss;
/// A lock lost at a random moment gives exit status 79, even if the job succeeds.
mod losses;
/// Attempts whose replies are lost.
mod lost_replies;
/// Runs inside a run of the same key.
mod nested;
/// `--newest`: skipping older deployments.
mod newest;
/// Redis notifies a holder as soon as its lock is lost.
mod notifications;
/// Pausing jobs by acquiring many locks at once.
mod pause;
/// The records of recent runs.
mod records;
/// Releasing the lock.
mod release;
/// Renewing the lease without disturbing the job.
mod renewal;
/// The number of round trips per run.
mod round_trips;
/// Which tick a run belongs to, in simulated time.
mod schedules;
/// A majority of independent servers.
mod several_nodes;
/// `--slots`: several runs at once.
mod slots;
/// `stop`: ending the job that holds a lock.
mod stop;
/// Locks, records and ticks of earlier releases.
mod stored;
/// One run per tick of a crontab over many hosts.
mod ticks;
/// Waiting for a held lock.
mod wait;

// The job.

/// Runs as the first process of a container.
mod containers;
/// The order in which the job, the lease and the run end.
mod endings;
/// The exit statuses of the job and of redlock-run.
mod exit_status;
/// All of the job's processes end in time, even if the wrapper or the guard is killed or stopped.
mod guard;
/// Signals before the job starts.
mod interrupts;
/// Unusual jobs and systems.
mod odd_jobs;
/// Containers in which no thread can be started.
mod old_docker;
/// Signals that race with the job's start, its exit or the release.
mod races;
/// The pid variables of a service manager.
mod services;
/// Signals while the job runs.
mod signals;
/// Job control, keys, prompts, modes: in a real terminal with a real shell.
mod terminal;
/// The job cannot tell that it is wrapped.
mod transparency;

// The command line.

/// `check`.
mod check;
/// Arguments, durations, help.
mod cli;
/// Tab completion in real shells.
mod completions;
/// Runs without a configured Redis address.
mod default_address;
/// The commands of the documentation.
mod documentation;
/// Bad input.
mod errors;
/// `acquire` and `release`.
mod holds;
/// Hosts that only the system's own resolver knows.
mod host_names;
/// What scripts rely on: options, verbs, variables, statuses, JSON.
mod interface;
/// Running out of descriptors, memory or disk space.
mod limits;
/// Checks and metrics.
mod monitoring;
/// What is printed and what is not.
mod output;
/// Compatibility with released programs.
mod releases;
/// The settings file.
mod settings;
/// Hints for common mistakes on the command line.
mod slips;
/// `status`: holders and past runs.
mod status;
/// A stderr that is closed or full.
mod stderr_trouble;
/// The forms and precedence of Redis addresses.
mod urls;
/// Quotes, white space and encodings in values.
mod values;

// The server's side.

/// Missing ACL permissions.
mod acl;
/// A Redis Cluster.
mod cluster;
/// A Redis that refuses or hangs.
mod faults;
/// Network partitions.
mod partitions;
/// Passwords.
mod passwords;
/// Proxies that support only some commands.
mod proxies;
/// Each state in which Redis refuses requests, in each phase of a run.
mod refusals;
/// Error replies and malformed replies, from a fake server.
mod replies;
/// Passwords and certificates that are rotated during a run.
mod rotation;
/// Redis Sentinel and failover.
mod sentinel;
/// TLS and certificates.
mod tls;
/// Other versions and implementations of Redis.
mod versions;

// Use cases.

/// Public bug reports against other lock tools.
mod cases;
/// A real cron.
mod cron;
/// The smaller examples.
mod examples;
/// The queue example.
mod queue;

// The project.

/// No circular dependencies between source files.
mod circles;
/// The manual page is up to date.
mod generated_files;
/// The order of the layers.
mod layers;
/// Version numbers and package contents.
mod packages;
