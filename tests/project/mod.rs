//! The sources and the packages.

/// The manual page is up to date.
mod generated_files;
/// The order of the layers.
mod layers;
/// Version numbers and package contents.
pub(crate) mod packages;
/// The scripts that run the checks of a release.
mod release_check;
/// The summary at the end of `make test`.
mod test_summary;
