//! The ways in which people use the program.

/// What the alert reads from Redis.
mod alert_cost;
/// CI jobs that are cancelled while they hold a lock over several steps, or wait for it.
mod cancelled;
/// Public bug reports against other lock tools.
mod cases;
/// Examples that are copied into a setup with a flaw.
mod copied;
/// A pool of devices.
mod devices;
/// The smaller examples.
mod examples;
/// Servers and hosts for which a test lets time pass.
mod fleet;
/// A GitHub workflow that holds a lock over several steps.
mod github;
/// A GitLab job that holds a lock over several steps.
mod gitlab;
/// What monitoring says of a job with `--schedule`, situation by situation.
mod monitoring;
/// Scripts that run as the first process of a container.
mod process_1;
/// The alert rules.
mod prometheus;
/// The queue example.
mod queue;
/// A host for the queue example, whose redis-cli logs its arguments.
mod queue_host;
/// What the queue example logs about a task that is not finished.
mod queue_log;
/// The queue example's login, and who can see its password.
mod queue_login;
/// The queue example with TLS and the manual's ACL user.
mod queue_secured;
/// The queue example with tasks that hang.
mod queue_time_limit;
/// The examples under real CI runners and with real jobs. Only `make test-real` runs these tests.
mod real_programs;
/// A daemon with `--standby`: hand-overs, and what monitoring says of them.
mod standby;
/// The example units under a real systemd.
mod systemd;
/// Random histories, and what monitoring says of them.
mod truth;
/// Two projects that have copied the examples share one Redis.
mod two_projects;
