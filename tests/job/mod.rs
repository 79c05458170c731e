//! The command and its processes.

/// What the job is sent, and what others see of its descriptors, beside a bare command.
mod as_if_bare;
/// A program that cleans up behind a shell.
mod clean_up;
/// Commands that only ask a service to do the work.
mod clients;
/// `/proc/1/fd` while redlock-run is the first process of a container.
mod container_streams;
/// Runs as the first process of a container.
mod containers;
/// Which processes in other sessions survive when the job is asked to end.
mod daemons;
/// The order in which the job, the lease and the run end.
mod endings;
/// The exit statuses of the job and of redlock-run.
mod exit_status;
/// All of the job's processes end in time, even if the wrapper or the guard is killed or stopped.
mod guard;
/// Jobs that `/proc` does not show.
mod hidden;
/// Signals before the job starts.
mod interrupts;
/// Real launchers, such as su and sudo, against every way to end a job.
mod launchers;
/// The wrapper and the guard protect themselves from a job that exhausts its memory.
mod memory;
/// Processes that ignore the first signal, or that are found late.
mod missed_signals;
/// Unusual jobs and systems.
mod odd_jobs;
/// Containers in which no thread can be started.
mod old_docker;
/// Signals that race with the job's start, its exit or the release.
mod races;
/// The pid variables of a service manager.
mod services;
/// `--signal-main` leaves the children to the job's main process.
mod signal_main;
/// Signals while the job runs.
mod signals;
/// Job control, keys, prompts, modes: in a real terminal with a real shell.
mod terminal;
/// `--time-limit` ends the whole job under its lock.
pub(crate) mod time_limit;
/// The job cannot tell that it is wrapped.
mod transparency;
/// FUSE, emulators, and sandboxes that refuse a system call.
mod unusual_hosts;
