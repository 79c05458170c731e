//! Follows the manual's steps for changing a password, under a holder and a standby.

use std::time::Duration;

use super::section;
use super::steps::{ROTATION_PAGE, command_in, save_commands, words};
use crate::support::configured::ConfiguredServer;
use crate::support::flavour::Flavour;
use crate::support::jobs::KEY;
use crate::support::sentinels::{MASTER, Sentinel};
use crate::support::server::free_port;
use crate::support::wait::SOON;
use crate::support::{Client, JobDir, Run, Running, Server, wait_until};

const FAILOVER_LIMIT: Duration = Duration::from_secs(60);

/// The manual's command that begins with `start`, for `user`.
fn command(start: &str, user: &str) -> String {
    command_in(&section(ROTATION_PAGE, "Change a password"), start).replace("NAME", user)
}

/// Whether the manual tells the reader to set `requirepass` when the password of `user` changes.
fn sets_requirepass(user: &str) -> bool {
    let text = section(ROTATION_PAGE, "Change a password");
    user == "default" || !text.contains("Only if `NAME` is `default`")
}

/// Servers on which `user` has the password `OLD`, and a host with a holder and a standby.
struct Deployment {
    /// Unless this is `default`, the administrator has the password `ADMIN`.
    user: &'static str,
    /// The first master, then its replica.
    servers: Vec<ConfiguredServer>,
    sentinels: Vec<Sentinel>,
    /// The lines of the config file, except for the password.
    address: String,
    host: JobDir,
}

impl Deployment {
    fn start_server(user: &str, settings: &str) -> ConfiguredServer {
        let mut server = ConfiguredServer::start(&format!(
            "appendonly yes\nrepl-diskless-sync-delay 0\nmasterauth OLD\n{settings}\n"
        ));
        let admin = if user == "default" { "OLD" } else { "ADMIN" };
        server.redis.send(&["CONFIG", "SET", "requirepass", admin]);
        server.redis = Client::new(server.url(), Some(admin.into()));
        if user != "default" {
            server.redis.send(&["ACL", "SETUSER", user, "on", ">OLD", "~*", "+@all"]);
        }
        server.redis.send(&["CONFIG", "REWRITE"]);
        server
    }

    fn one_server(user: &'static str) -> Self {
        let server = Self::start_server(user, "");
        let address = format!("REDLOCK_RUN_URL={}\nREDLOCK_RUN_USER={user}", server.url());
        Self { user, servers: vec![server], sentinels: Vec::new(), address, host: JobDir::new() }
    }

    fn with_sentinel() -> Self {
        let (user, host, port) = ("default", JobDir::new(), free_port());
        let servers = vec![
            Self::start_server(user, &format!("port {port}")),
            Self::start_server(user, &format!("port {}\nreplicaof 127.0.0.1 {port}", free_port())),
        ];
        wait_until("the replica is up", SOON, || servers[1].reports("master_link_status:up"));
        let settings = format!(
            "bind 127.0.0.1\nsentinel monitor {MASTER} 127.0.0.1 {port} 2\n\
             sentinel auth-pass {MASTER} OLD\n"
        );
        let start = |_| Sentinel::start(host.path(), ("127.0.0.1", free_port()), &settings, None);
        let sentinels: Vec<_> = (0..3).map(start).collect();
        wait_until("the Sentinels are ready", SOON, || sentinels.iter().all(|it| it.knows(1, 3)));
        let urls = sentinels.iter().map(Sentinel::address).collect::<Vec<_>>().join(" ");
        let address = format!("REDLOCK_RUN_URL={urls}\nREDLOCK_RUN_SENTINEL={MASTER}");
        Self { user, servers, sentinels, address, host }
    }

    fn write_config_file(&self, password: &str) {
        self.host.script("new", &format!("{}\nREDLOCK_RUN_PASSWORD={password}\n", self.address));
        let [new, config] = ["new", "config"].map(|name| self.host.path().join(name));
        std::fs::rename(new, config).expect("a rename within one directory");
    }

    fn daemon(&self, ttl: &str, script: &str) -> Running {
        let run = Run::without_url(["--standby", "--ttl", ttl, "-k", KEY, "-c", script]);
        run.env("REDLOCK_RUN_CONFIG", "config").in_dir(self.host.path()).spawn()
    }

    fn on_every_server(&self, start: &str) {
        for server in &self.servers {
            let mut session = server.redis.connect().expect("a session");
            for line in [command(start, self.user)].into_iter().chain(save_commands(false)) {
                redis::Cmd::new().arg(words(&line)).exec(&mut session).expect(&line);
            }
        }
    }

    /// Closes the runs' connections to the master at `index`, and waits until the holder has logged in
    /// again and renewed its lock.
    #[track_caller]
    fn assert_holder_reconnects(&self, index: usize) {
        let master = &self.servers[index].redis;
        master.send(&["CLIENT", "KILL", "TYPE", "normal"]);
        let mut left = master.pttl(KEY);
        wait_until("the lock is renewed", FAILOVER_LIMIT, || {
            let before = std::mem::replace(&mut left, master.pttl(KEY));
            assert!(left > 0, "the lock is gone");
            left > before
        });
    }

    fn restart(&mut self, index: usize) {
        self.servers[index].shut_down();
        self.servers[index].start_again();
    }

    fn assert_only_this_password_changed(&self) {
        for server in &self.servers {
            let stranger = Client::new(server.url(), None);
            let refusal = |command: &str| {
                let error = stranger.try_query::<()>(&words(command)).err()?;
                error.code().map(str::to_owned)
            };
            assert_eq!(refusal("PING").as_deref(), Some("NOAUTH"));
            assert_eq!(refusal(&command("AUTH", self.user)).as_deref(), Some("WRONGPASS"));
            assert_eq!(refusal(&format!("AUTH {} NEW", self.user)), None);
            if self.user != "default" {
                assert_eq!(refusal("AUTH default ADMIN"), None);
                assert_eq!(refusal("AUTH default NEW").as_deref(), Some("WRONGPASS"));
            }
        }
    }

    /// Follows the steps, calls `afterwards`, and asserts that the standby runs only after the holder.
    fn change_password(mut self, ttl: &str, afterwards: impl FnOnce(&mut Self)) {
        self.write_config_file("OLD");
        let mut holder = self.daemon(ttl, "echo $$; until [ -e done ]; do sleep 0.1; done");
        holder.job();
        let mut standby = self.daemon(ttl, "test -e done");
        standby.wait_for_stderr("standing by");

        self.on_every_server("ACL SETUSER NAME >");
        if self.user == "default" {
            for server in &mut self.servers {
                server.redis = Client::new(server.url(), Some("NEW".into()));
            }
        }
        self.write_config_file("NEW");
        if self.sentinels.is_empty() {
            // Only the saved change keeps the new password.
            self.restart(0);
        } else {
            self.on_every_server("CONFIG SET masterauth");
        }
        for sentinel in &self.sentinels {
            sentinel.redis.send(&words(&command("SENTINEL SET", self.user)));
        }
        self.assert_holder_reconnects(0);
        self.on_every_server("ACL SETUSER NAME <");
        if sets_requirepass(self.user) {
            self.on_every_server("CONFIG SET requirepass");
        }
        self.on_every_server("CLIENT KILL");
        self.assert_holder_reconnects(0);
        afterwards(&mut self);

        self.assert_only_this_password_changed();
        self.host.script("done", "");
        holder.finish().any_output().expect_status(0);
        standby.finish().any_output().expect_status(0);
    }
}

fn change_password_and_restart(user: &'static str) {
    Deployment::one_server(user).change_password("15s", |deployment| {
        deployment.restart(0);
        deployment.assert_holder_reconnects(0);
    });
}

#[test]
fn a_job_survives_a_new_password_and_a_restart() {
    change_password_and_restart("default");
}

#[test]
fn a_new_password_for_the_jobs_leaves_the_administrators_unchanged() {
    change_password_and_restart("jobs");
}

#[test]
#[ignore = "make test-slow"]
fn slow_a_job_survives_a_new_password_a_failover_and_a_restart_with_sentinel() {
    Deployment::with_sentinel().change_password("60s", |deployment| {
        let leader = &deployment.sentinels[0].redis;
        wait_until("a Sentinel accepts the failover", FAILOVER_LIMIT, || {
            leader.try_query::<()>(&["SENTINEL", "FAILOVER", MASTER]).is_ok()
        });
        wait_until("the old master replicates", FAILOVER_LIMIT, || {
            deployment.servers[0].reports("master_link_status:up")
        });
        for index in 0..2 {
            deployment.restart(index);
            wait_until("the replica is up", SOON, || {
                deployment.servers[0].reports("master_link_status:up")
            });
            deployment.assert_holder_reconnects(1);
        }
    });
}

#[test]
fn without_a_config_file_the_saved_first_step_keeps_both_passwords_and_all_permissions() {
    if !Flavour::Redis6_2.needed_to("restrict a user's channels") {
        return;
    }
    let options = command("--user", "default").replace('\'', "");
    let server = Server::start_on_port_with_password(&words(&options), Some("OLD"));
    for password in ["OLD", "NEW"] {
        let run = Run::on(&server, ["-k", KEY, "true"]).env("REDLOCK_RUN_PASSWORD", password);
        run.finish().expect_status(0);
    }
    server.redis.send(&["PUBLISH", "__sentinel__:hello", ""]);
    Run::on(&server, ["-k", KEY, "true"]).finish().any_output().expect_status(77);
}
