//! The examples under real CI runners and with real jobs. The tests are ignored, except by
//! `scripts/test-real`, which installs the programs and takes the network away.

mod beat;
mod crontab_tools;
mod github;
mod gitlab;
mod jobs;
mod pipeline;

use std::ffi::OsStr;
use std::fs;

use crate::support::run::path_with_the_program;
use crate::support::{JobDir, Run};

/// A run in `dir` that finds the real programs. It has a session of its own, because a terminal
/// would hide some faults.
fn real<A: AsRef<OsStr>>(dir: &JobDir, words: impl IntoIterator<Item = A>) -> Run {
    let programs = std::env::var("REDLOCK_REAL_PATH").expect("a start by make test-real");
    assert!(
        has_only_loopback(),
        "act tries outside addresses even when it is offline; use make test-real"
    );
    let path = format!("{programs}:{}", path_with_the_program());
    Run::of("setsid", words).env("PATH", path).env("HOME", dir.path()).in_dir(dir.path())
}

fn has_only_loopback() -> bool {
    let lines =
        |table: &str| fs::read_to_string(format!("/proc/self/net/{table}")).unwrap_or_default();
    // The table of IPv4 routes has a heading, and leaves loopback out.
    lines("route").lines().count() == 1
        && lines("ipv6_route").lines().all(|route| route.ends_with(" lo"))
}
