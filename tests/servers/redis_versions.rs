//! A lock's life cycle on other versions and implementations of Redis. `make test-servers` runs
//! many more tests on them.

use crate::support::jobs::{assert_life_cycle, sh};
use crate::support::{Proxy, Run, Server, downloads};

#[test]
fn locking_works_on_each_server() {
    for name in downloads::SERVERS {
        let Some(program) = downloads::server(name) else { continue };
        let server = Server::start_program(&program, &[]);
        assert_life_cycle(&server, |options, script| sh(&server, options, script));
    }
}

/// With `lua-replicate-commands no`, the default before Redis 5.0, a script may not write after it
/// calls TIME.
#[test]
fn locking_works_on_redis_6_2_with_script_replication() {
    let Some(program) = downloads::server("redis-6.2") else {
        return;
    };
    let server = Server::start_program(&program, &["--lua-replicate-commands", "no"]);
    assert_life_cycle(&server, |options, script| sh(&server, options, script));
}

/// The proxy gives the reply of Redis 5.0.14 to `SET … KEEPTTL`.
#[test]
fn a_server_that_is_too_old_is_told_from_one_that_is_down() {
    let server = Server::start();
    let proxy = Proxy::on_socket(&server);
    proxy.refuse(
        "EVAL",
        "ERR Error running script (call to f_9d8e): @user_script:61: ERR syntax error ",
    );
    let outcome =
        Run::without_url(["--url", proxy.url(), "-w", "20s", "-k", "job", "true"]).finish();
    outcome.stderr_contains("too old").stderr_contains("Redis 6.0 or later").expect_status(78);
}
