//! Options, subcommands, settings and output.

/// `acquire` and `release`.
mod acquire;
/// `acquire --pid`.
mod acquire_pid;
/// Bad input.
mod bad_input;
/// The wait queue and shared locks beside the released programs.
mod beside_releases;
/// `check`.
mod check;
/// `check-crontab`.
mod check_crontab;
/// Messages and questions where `CI` is set.
mod ci_terminal;
/// Arguments, durations, precedence.
mod cli;
/// Compatibility with released programs.
mod compatibility;
/// Tab completion in real shells.
mod completions;
/// The config file.
mod config_file;
/// `convert-crontab`.
mod convert_crontab;
/// Lines in the crontab of a real cron. It waits for the next minute, so it stands among the tests
/// that start first.
mod cron;
/// `REDLOCK_RUN_DEBUG_LOG`.
mod debug_log;
/// Runs without a configured Redis address.
mod default_address;
/// `REDLOCK_RUN_TTL` in the config file.
mod default_ttl;
/// The commands of the documentation.
pub(crate) mod documentation;
/// `--dry-run`, compared with the run that follows it.
mod dry_run;
/// Files without an end, and values of absurd size.
mod endless_input;
/// `--verbose` and the alert explain what happens.
mod explanations;
/// Lines that were written for flock(1).
mod flock;
/// Addresses and certificates as other clients write them.
mod foreign_addresses;
/// What guesses at a mistake must not reject what is correct.
mod guesses;
/// What we print can be followed without harm.
mod harmless_hints;
/// The short and the long help.
mod help;
/// Hosts that only the system's own resolver knows.
mod host_names;
/// What scripts rely on: options, subcommands, variables, statuses, JSON.
mod interface;
/// `acquire --keep-alive` and its background process.
mod keep_alive;
/// Running out of descriptors, memory or disk space.
mod limits;
/// The man page: every option has a text, and the layout can be read.
mod man_page;
/// Each option beside each other one, and in a nested run.
mod option_pairs;
/// What is printed and what is not.
mod output;
/// Settings as people copy them from a provider or a Compose file.
mod pasted_settings;
/// `rerun`.
mod rerun;
/// How real crontabs write a schedule.
mod schedule_spelling;
/// No message shows a secret.
mod secrets;
/// A failed login while the config file is not read.
mod skipped_config;
/// `status`: holders and past runs.
mod status;
/// Checks and metrics.
mod status_monitoring;
/// `status` on a terminal.
mod status_terminal;
/// `status` of waiters and readers.
mod status_waiters;
/// A stderr that is closed or full.
mod stderr_trouble;
/// Runs under the token of `acquire`, and what a CI log says about them.
mod steps;
/// A command after a subcommand's `--`.
mod stray_commands;
/// A step with `--token` is judged by its token.
mod token_steps;
/// The hints for a config file or password file that cannot be read.
mod unreadable_files;
/// The forms and precedence of Redis addresses.
mod url;
/// Hints for common mistakes on the command line.
mod usage_mistakes;
/// Quotes, white space and encodings in values.
mod values;
/// What a waiting run says in a container or under systemd.
mod waiting_in_logs;
/// What a person at a terminal sees of a wait, and of a failing server.
mod waiting_on_terminal;
/// Hints that are compared from their first word to their last.
mod whole_hints;
