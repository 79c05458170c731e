//! The sources and the packages.

/// No circular dependencies between source files.
mod circles;
/// The manual page is up to date.
mod generated_files;
/// The order of the layers.
mod layers;
/// Version numbers and package contents.
pub(crate) mod packages;
/// The script that runs the checks of a release.
mod release_check;
