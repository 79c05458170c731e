//! Redis addresses: the accepted forms, and the precedence of their sources.

use nix::sys::signal::Signal::SIGKILL;

use crate::support::jobs::{KEY, SLEEPS, sh};
use crate::support::wait::SOON;
use crate::support::{Run, Server, wait_until};

#[test]
fn precedence_is_the_option_then_redlock_run_url_then_redis_url() {
    let server = Server::start();
    let url = server.url();
    let dead = "unix:///no/such/socket";
    let run = |args: &[&str]| Run::without_url(args.iter().chain(&["--key", KEY, "-n", "true"]));
    run(&["--url", &url])
        .env("REDLOCK_RUN_URL", dead)
        .env("REDIS_URL", dead)
        .finish()
        .expect_status(0);
    run(&[]).env("REDLOCK_RUN_URL", &url).env("REDIS_URL", dead).finish().expect_status(0);
    run(&[]).env("REDIS_URL", &url).finish().expect_status(0);
}

#[test]
fn all_common_address_forms_are_accepted() {
    let server = Server::start_on_port(&[]);
    let socket = server.socket().display().to_string();
    let port = server.port();
    let urls = [
        format!("unix://{socket}"),
        format!("redis+unix://{socket}"),
        socket.clone(),
        format!("redis://127.0.0.1:{port}"),
        format!("redis://127.0.0.1:{port}/"),
        format!("redis://127.0.0.1:{port}/0"),
        format!("redis://localhost:{port}"),
        format!("valkey://127.0.0.1:{port}"),
        format!("127.0.0.1:{port}"),
        format!("localhost:{port}"),
    ];
    for url in urls {
        Run::without_url(["--url", &url, "--key", KEY, "-n", "true"]).finish().expect_status(0);
    }
}

#[test]
fn a_socket_path_may_be_relative_and_contain_spaces_and_at_signs() {
    let server = Server::start();
    for name in ["a b.sock", "redis@main.sock"] {
        let link = server.dir().join(name);
        std::os::unix::fs::symlink(server.socket(), &link).expect("a link");
        let path = link.display();
        for url in [format!("./{name}"), format!("unix://{path}"), path.to_string()] {
            let run = || Run::without_url(["--key", KEY, "-n", "true"]).in_dir(server.dir());
            run().env("REDLOCK_RUN_URL", &url).finish().expect_status(0);
            Run::without_url(["--url", &url, "--key", KEY, "-n", "true"])
                .in_dir(server.dir())
                .finish()
                .expect_status(0);
        }
    }
}

/// The guard leaves the working directory, and so needs the whole path.
#[test]
fn a_killed_run_is_released_through_a_relative_socket_in_a_deep_directory() {
    let server = Server::start();
    let deep = server.dir().join("d".repeat(150));
    std::fs::create_dir(&deep).expect("a directory");
    std::os::unix::fs::symlink(server.socket(), deep.join("redis.sock")).expect("a link");
    let run = sh(&server, &["--ttl", "10m"], SLEEPS).env("REDLOCK_RUN_URL", "./redis.sock");
    let mut run = run.in_dir(&deep).spawn();
    run.job();
    run.signal(SIGKILL);
    wait_until("the guard has released the lock", SOON, || !server.redis.exists(KEY));
}

#[test]
fn a_password_in_redlock_run_url_may_contain_spaces() {
    let server = Server::start_on_port(&[]);
    server.redis.send(&["ACL", "SETUSER", "default", "resetpass", ">my  own secret"]);
    let socket = server.socket();
    for url in [
        format!("redis://:my  own secret@127.0.0.1:{}/0", server.port()),
        format!("unix://{}?password=my  own secret", socket.display()),
    ] {
        let run = Run::without_url(["--key", KEY, "-n", "true"]).env("REDLOCK_RUN_URL", &url);
        run.finish().expect_status(0);
    }
}

#[test]
fn another_database_is_used_when_the_url_names_one() {
    let server = Server::start_on_port(&[]);
    let url = format!("{}/3", server.tcp_url());
    let script = "echo $$; sleep 600";
    let mut run = sh(&server, &["--url", &url], script).spawn();
    run.job();
    assert!(!server.redis.exists(KEY), "the lock must not be in database 0");
    let keyspace: String = server.redis.query(&["INFO", "keyspace"]);
    assert!(keyspace.contains("db3:"), "{keyspace}");
    // A lock of the same name in another database is another lock.
    sh(&server, &["-n"], "true").finish().expect_status(0);
}
