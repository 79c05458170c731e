//! Passwords and certificates that are rotated during a run. Some are valid for only a few minutes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::stat::Mode;
use nix::unistd::mkfifo;

use crate::support::certificates::Certificates;
use crate::support::flavour::Flavour;
use crate::support::jobs::{Gate, KEY, sh};
use crate::support::sentinels::{MASTER, SentinelGroup};
use crate::support::wait::{SOON, stays};
use crate::support::{Run, Running, Server, wait_until};

/// Short, so that a run that cannot renew it ends soon.
const LEASE: &str = "3s";

/// Replaces a file atomically, as tools that rotate secrets do.
pub(super) fn replace(file: &Path, text: &str) {
    let new = file.with_extension("new");
    fs::write(&new, text).expect("a file");
    fs::rename(new, file).expect("a rename within one directory");
}

/// Replaces the password of the user `runner`, and closes all connections.
pub(super) fn rotate(server: &Server, password: &str) {
    // After a failed login, Redis would renew and release the lock as this user.
    server.redis.send(&["ACL", "SETUSER", "default", "-eval"]);
    let password = format!(">{password}");
    server.redis.send(&["ACL", "SETUSER", "runner", "on", "resetpass", &password, "~*", "+@all"]);
    disconnect_clients(server);
}

pub(super) fn disconnect_clients(server: &Server) {
    server.redis.send(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
}

/// Asserts that the lock is renewed for longer than its lease, and lets the job end.
#[track_caller]
fn assert_keeps_lock(server: &Server, mut run: Running, gate: &Gate) {
    stays("the lock is held", Duration::from_secs(5), || server.redis.exists(KEY));
    gate.open();
    run.finish().any_output().expect_status(0);
}

fn server_with_password_file() -> (Server, PathBuf) {
    let server = Server::start();
    rotate(&server, "first");
    let file = server.dir().join("password");
    replace(&file, "first\n");
    (server, file)
}

fn start_job(server: &Server, run: impl Fn(&str) -> Run) -> (Running, Gate) {
    let gate = Gate::new(server);
    let mut run = run(&format!("echo $$; {}", gate.wait())).spawn();
    run.job();
    (run, gate)
}

#[test]
fn a_holder_rereads_a_rotated_password_file() {
    let (server, file) = server_with_password_file();
    let name = file.to_str().expect("a path");
    let (run, gate) = start_job(&server, |script| {
        sh(&server, &["--ttl", LEASE, "--user", "runner", "--password-file", name], script)
    });
    replace(&file, "second\n");
    rotate(&server, "second");
    assert_keeps_lock(&server, run, &gate);
}

#[test]
fn a_holder_rereads_a_password_file_that_it_got_as_a_descriptor() {
    let (server, file) = server_with_password_file();
    let line = "exec redlock-run -k job --ttl $1 --user runner --password-file /dev/fd/7 -c \"$2\" 7<\"$0\"";
    let (run, gate) = start_job(&server, |script| {
        let args = ["-c", line, file.to_str().expect("a path"), LEASE, script];
        Run::of("sh", args).env("REDLOCK_RUN_URL", server.url())
    });
    let inherited = format!("/proc/{}/fd/7", run.pid());
    wait_until("it has let go of descriptor 7", SOON, || {
        fs::read_link(&inherited).is_ok_and(|to| to != file)
    });
    fs::write(&file, "second\n").expect("a file");
    rotate(&server, "second");
    assert_keeps_lock(&server, run, &gate);
}

#[test]
fn holder_and_waiter_reread_a_rotated_password_from_the_settings_file() {
    let server = Server::start();
    rotate(&server, "first");
    let file = server.dir().join("settings");
    let url = format!("{}?user=runner", server.url());
    let settings =
        |password: &str| format!("REDLOCK_RUN_URL={url}\nREDLOCK_RUN_PASSWORD={password}\n");
    replace(&file, &settings("first"));
    let with_settings = |args: &[&str]| Run::without_url(args).env("REDLOCK_RUN_CONFIG", &file);
    let (run, gate) = start_job(&server, |script| {
        with_settings(&["--ttl", LEASE, "--key", KEY, "--", "sh", "-c", script])
    });
    let mut waiter = with_settings(&["--key", KEY, "--", "echo", "mine"]).spawn();
    wait_until("the waiter is blocked", SOON, || server.waiters() == 1);
    replace(&file, &settings("second"));
    rotate(&server, "second");
    assert_keeps_lock(&server, run, &gate);
    waiter.finish().stdout("mine\n").expect_status(0);
}

/// A kubelet can update a mounted secret up to a minute after the server's password has changed.
#[test]
fn a_waiter_that_logged_in_before_retries_until_its_password_file_is_updated() {
    let (server, file) = server_with_password_file();
    server.redis.send(&["SET", KEY, "another tool's", "PX", "600000"]);
    let name = file.to_str().expect("a path");
    let options = ["-v", "--user", "runner", "--password-file", name];
    let mut waiter = sh(&server, &options, "echo mine").spawn();
    waiter.wait_for_stderr("held by another tool");
    rotate(&server, "second");
    waiter.wait_for_stderr("wrong user name or password");
    replace(&file, "second\n");
    server.redis.send(&["DEL", KEY]);
    waiter.finish().stdout("mine\n").any_output().expect_status(0);
}

#[test]
fn a_holder_rereads_a_rotated_password_file_with_sentinel() {
    let watched = SentinelGroup::start(1, None, None);
    let server = &watched.servers[0];
    rotate(server, "first");
    let file = server.dir().join("password");
    replace(&file, "first\n");
    let options = ["--ttl", LEASE, "--sentinel", MASTER, "--user", "runner"];
    let (run, gate) = start_job(server, |script| {
        sh(
            server,
            &[&options[..], &["--password-file", file.to_str().expect("a path")]].concat(),
            script,
        )
        .env("REDLOCK_RUN_URL", watched.urls())
    });
    replace(&file, "second\n");
    rotate(server, "second");
    assert_keeps_lock(server, run, &gate);
}

#[test]
fn a_holder_survives_a_password_file_that_is_deleted_or_blocks() {
    let (server, file) = server_with_password_file();
    let name = file.to_str().expect("a path");
    let options = ["--ttl", LEASE, "--user", "runner", "--password-file", name];
    let (run, gate) = start_job(&server, |script| sh(&server, &options, script));
    fs::remove_file(&file).expect("a file");
    disconnect_clients(&server);
    assert_keeps_lock(&server, run, &gate);

    replace(&file, "first\n");
    let (run, gate) = start_job(&server, |script| sh(&server, &options, script));
    fs::remove_file(&file).expect("a file");
    mkfifo(&file, Mode::S_IRWXU).expect("a pipe");
    disconnect_clients(&server);
    assert_keeps_lock(&server, run, &gate);
}

#[test]
fn a_password_from_a_pipe_is_remembered() {
    let (server, _) = server_with_password_file();
    let gate = Gate::new(&server);
    let line = format!(
        "redlock-run --ttl {LEASE} --user runner --password-file <(echo first) --key {KEY} -- sh -c 'echo $$; {}'",
        gate.wait()
    );
    let mut run = Run::of("bash", ["-c", &line]).env("REDLOCK_RUN_URL", server.url()).spawn();
    run.job();
    disconnect_clients(&server);
    assert_keeps_lock(&server, run, &gate);
}

#[test]
fn a_holder_rereads_a_rotated_ca_certificate() {
    if !Flavour::Redis7.needed_to("replace its certificate and its key at once") {
        return;
    }
    let Some(files) = Certificates::make() else {
        return;
    };
    let (server, url) = files.server("ecdsa", &[]);
    let file = server.dir().join("authority.crt");
    let copy = |name: &str| replace(&file, &fs::read_to_string(files.file(name)).expect("a file"));
    copy("ca.crt");
    let options = ["--ttl", LEASE, "--url", &url, "--cacert", file.to_str().expect("a path")];
    let (run, gate) = start_job(&server, |script| sh(&server, &options, script));
    copy("itself.crt");
    let [cert, key] = ["itself.crt", "itself.key"].map(|name| files.file(name));
    server.redis.send(&["CONFIG", "SET", "tls-cert-file", &cert, "tls-key-file", &key]);
    disconnect_clients(&server);
    assert_keeps_lock(&server, run, &gate);
}
