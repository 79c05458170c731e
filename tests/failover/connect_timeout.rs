//! With Sentinel, a run without `--wait` gets all of a long `--connect-timeout`.

use std::time::Duration;

use crate::support::jobs::KEY;
use crate::support::sentinels::{SentinelGroup, at};

#[test]
fn a_master_that_returns_within_the_connect_timeout_is_reached() {
    let mut group = SentinelGroup::start(0, None, None);
    group.servers[0].kill();
    let mut run = at(&group.urls(), &["--connect-timeout", "5m", "-k", KEY, "echo", "ran"]).spawn();
    // By default, the run would give up after ten seconds.
    run.keeps_running(Duration::from_secs(12));
    group.servers[0].start_again();
    run.finish().any_output().stdout("ran\n").expect_status(0);
}
