//! The ways in which people use the program.

/// Public bug reports against other lock tools.
mod cases;
/// Examples that are copied into a setup with a flaw.
mod copied;
/// The smaller examples.
mod examples;
/// The alert rules.
mod prometheus;
/// The queue example.
mod queue;
/// Random histories, and what monitoring says of them.
mod truth;
