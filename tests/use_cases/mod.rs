//! The ways in which people use the program.

/// Public bug reports against other lock tools.
mod cases;
/// A real cron.
mod cron;
/// The smaller examples.
mod examples;
/// The queue example.
mod queue;
