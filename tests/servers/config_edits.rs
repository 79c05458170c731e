//! A mistake or another URL in the config file neither ends a running job nor exposes a password.

use std::fs;
use std::path::PathBuf;
use std::slice::from_ref;

use super::rotation::{disconnect_clients, replace, rotate};
use crate::support::certificates::Certificates;
use crate::support::flavour::Flavour;
use crate::support::jobs::{KEY, SLEEPS};
use crate::support::wait::SOON;
use crate::support::{JobDir, Proxy, Run, Running, Server, wait_until};

const WITH_PASSWORD_FILE: [&str; 4] = ["--user", "runner", "--password-file", "password"];

/// A host with the files `config` and `password`.
struct Host(JobDir);

impl Host {
    fn new(config: &str) -> Self {
        let host = Self(JobDir::new());
        host.write("config", config);
        host.write("password", "first");
        host
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        replace(&self.file(name), text);
    }

    fn hold(&self, options: &[&str]) -> Running {
        let run = Run::without_url([options, &["--ttl", "9s", "-k", KEY, "-c", SLEEPS]].concat());
        let run = run.env("REDLOCK_RUN_CONFIG", "config").env("REDLOCK_RUN_DEBUG_LOG", "log");
        let mut run = run.in_dir(self.0.path()).spawn();
        run.job();
        run
    }
}

fn server_with_user() -> Server {
    let server = Server::start();
    rotate(&server, "first");
    // After a failed login, Redis would run the request as this user.
    server.redis.send(&["ACL", "SETUSER", "default", "-eval"]);
    server
}

fn url_line(servers: &[&Server]) -> String {
    let urls: Vec<_> = servers.iter().map(|server| server.url()).collect();
    format!("REDLOCK_RUN_URL={}\n", urls.join(" "))
}

fn login_lines(password: &str) -> String {
    format!("REDLOCK_RUN_USER=runner\nREDLOCK_RUN_PASSWORD={password}\n")
}

/// Closes all connections, and asserts that the holder logs in to each server again.
#[track_caller]
fn assert_reconnects(servers: &[Server]) {
    for server in servers {
        disconnect_clients(server);
        let before = server.redis.calls("pexpire");
        wait_until("the lock is renewed", SOON, || server.redis.calls("pexpire") > before);
    }
}

#[test]
fn the_password_file_is_reread_while_the_config_file_is_invalid_or_empty() {
    let server = server_with_user();
    let host = Host::new(&url_line(&[&server]));
    let _holder = host.hold(&WITH_PASSWORD_FILE);
    for (config, password) in
        [(url_line(&[&server]) + "TYPO=1", "second"), (String::new(), "third")]
    {
        host.write("config", &config);
        host.write("password", password);
        rotate(&server, password);
        assert_reconnects(from_ref(&server));
    }
    let reason = "keeping the last accepted settings: config, line 2: not a setting";
    wait_until("the debug log has the reason", SOON, || host.0.read("log").contains(reason));
}

#[test]
fn the_order_of_the_servers_does_not_matter() {
    let servers = [(); 3].map(|()| server_with_user());
    let [a, b, c] = &servers;
    let host = Host::new(&(url_line(&[a, b, c]) + &login_lines("first")));
    let _holder = host.hold(&[]);
    host.write("config", &(url_line(&[c, a, b]) + &login_lines("second")));
    for server in &servers {
        rotate(server, "second");
    }
    assert_reconnects(&servers);
}

#[test]
fn the_password_file_is_reread_while_most_servers_remain() {
    let servers = [(); 4].map(|()| server_with_user());
    let [a, b, c, replacement] = &servers;
    let host = Host::new(&url_line(&[a, b, c]));
    let _holder = host.hold(&WITH_PASSWORD_FILE);
    host.write("config", &url_line(&[a, b, replacement]));
    host.write("password", "second");
    for server in &servers {
        rotate(server, "second");
    }
    assert_reconnects(&servers[..3]);
    assert_eq!(replacement.redis.calls("eval"), 0);
}

#[test]
fn a_certificate_that_is_named_before_it_exists_is_loaded_later() {
    if !Flavour::Redis7.needed_to("replace its certificate and its key at once") {
        return;
    }
    let Some(files) = Certificates::make() else { return };
    let (server, url) = files.server("ecdsa", &[]);
    let config =
        |authority: &str| format!("REDLOCK_RUN_URL={url}\nREDLOCK_RUN_CACERT={authority}\n");
    let host = Host::new(&config(&files.file("ca.crt")));
    let _holder = host.hold(&[]);
    host.write("config", &config("later.crt"));
    assert_reconnects(from_ref(&server));
    let [cert, key] = ["itself.crt", "itself.key"].map(|name| files.file(name));
    host.write("later.crt", &fs::read_to_string(&cert).expect("a certificate"));
    server.redis.send(&["CONFIG", "SET", "tls-cert-file", &cert, "tls-key-file", &key]);
    assert_reconnects(from_ref(&server));
}

#[test]
fn a_password_for_tls_is_never_sent_unencrypted() {
    let Some(files) = Certificates::make() else { return };
    let server = server_with_user();
    server.redis.send(&["ACL", "SETUSER", "runner", ">second"]);
    let proxy = Proxy::on_port(&server);
    let host = Host::new(&format!("REDLOCK_RUN_URL={}\n{}", proxy.url(), login_lines("first")));
    let _holder = host.hold(&[]);
    let (url, authority) = (proxy.url().replace("redis:", "rediss:"), files.file("ca.crt"));
    let with_tls = format!("REDLOCK_RUN_URL={url}\nREDLOCK_RUN_CACERT={authority}\n");
    host.write("config", &(with_tls + &login_lines("second")));
    assert_reconnects(from_ref(&server));
    let sent = String::from_utf8_lossy(&proxy.seen().requests).into_owned();
    let logins = sent.split("\r\nrunner\r\n").skip(1);
    let passwords: Vec<_> = logins.filter_map(|rest| rest.lines().nth(1)).collect();
    assert!(passwords.len() >= 2 && passwords.iter().all(|it| *it == "first"), "{passwords:?}");
}
