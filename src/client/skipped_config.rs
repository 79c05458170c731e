//! The hint for a failed login whose password may be in a config file that was not read.

use crate::escape::escape;
use crate::secrets::without_password;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// The source of the Redis URL that takes precedence over the config file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UrlOverride {
    Option,
    Variable,
    Both,
}

/// A config file that was not read. It need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedConfig {
    pub path: PathBuf,
    pub cause: UrlOverride,
}

impl SkippedConfig {
    /// Returns a hint if the file exists. Only a failed login pays for that test.
    pub fn hint(&self) -> Option<String> {
        if !self.path.is_file() {
            return None;
        }
        let (cause, remedy) = match self.cause {
            UrlOverride::Option => ("--url was given", "omit --url"),
            UrlOverride::Variable => ("REDLOCK_RUN_URL is set", "unset REDLOCK_RUN_URL"),
            UrlOverride::Both => ("--url was given", "omit --url and unset REDLOCK_RUN_URL"),
        };
        let path = escape(&without_password(self.path.as_os_str().as_bytes()));
        Some(format!(
            "{path} was not read, because {cause}; if that file has this server's password, {remedy}"
        ))
    }
}
