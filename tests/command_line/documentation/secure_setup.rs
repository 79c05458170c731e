//! Follows the setups of docs/redis/tls-and-acl.md, and tests after a restart that Redis is closed
//! and every subcommand works.

use std::{fs, slice};

use super::replicated_tls;
use super::steps::{ROTATION_PAGE, SETUP_PAGE, code_in, command_in, save_commands, words};
use super::{blocks, section};
use crate::support::certificates::Certificates;
use crate::support::configured::ConfiguredServer;
use crate::support::flavour::Flavour;
use crate::support::server::free_port;
use crate::support::wait::SOON;
use crate::support::{Client, JobDir, Run, wait_until};

const EVERY_SUBCOMMAND: &str = r#"
    redlock-run --schedule @daily -k jobs:nightly true
    redlock-run --slots 3 -k jobs:device true
    redlock-run -s -k jobs:db true
    redlock-run status --failed --overdue '*' jobs:nightly
    token=$(redlock-run acquire --ttl 1m jobs:staging)
    REDLOCK_RUN_HELD=$token redlock-run -k jobs:staging true
    redlock-run release --token "$token" jobs:staging
    redlock-run pause 'jobs:*'
    redlock-run resume 'jobs:*'
    mkfifo started
    redlock-run --standby -k jobs:beat -c 'echo >started; exec sleep 600' &
    read -r _ <started
    redlock-run stop jobs:beat
    redlock-run forget 'jobs:*'
    redlock-run check jobs:nightly"#;

/// The beginnings of the commands that change a server.
const CHANGES: [&str; 5] =
    ["CONFIG SET ", "CONFIG REWRITE", "ACL SETUSER ", "ACL SAVE", "CLIENT KILL "];

const SAVE_LINK: &str = "(#save-a-change)";

fn block(text: &str, language: &str) -> String {
    blocks(text).into_iter().find(|(kind, _)| kind == language).expect(language).1
}

/// Step 1 of the complete setup, on one line.
fn tls_step() -> String {
    let text = section(SETUP_PAGE, "A complete setup");
    let step = text.split("\n\n").find(|part| part.starts_with("1. ")).expect("step 1");
    step.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Follows the complete setup on a master and any replicas.
fn follow_setup(servers: &mut [FreshServer], files: &Certificates) {
    if servers.len() > 1 && tls_step().contains("With replicas") {
        restart_with_tls(servers, files);
    } else {
        for fresh in &*servers {
            fresh.switch_to_tls_port(files);
        }
    }
    for fresh in servers {
        fresh.send_changes_in(&section(SETUP_PAGE, "A complete setup"), files);
        fresh.assert_closed();
        fresh.server.redis = Client::new(fresh.server.url(), Some("ADMIN".into()));
    }
}

fn restart_with_tls(servers: &mut [FreshServer], files: &Certificates) {
    let procedure = section(ROTATION_PAGE, replicated_tls::HEADING);
    for fresh in &mut *servers {
        if procedure.contains("(setup.md#turn-on-persistence)") {
            fresh.turn_on_persistence();
        }
        fresh.server.shut_down();
    }
    for fresh in &mut *servers {
        replicated_tls::turn_on_tls(&fresh.server.config_file(), fresh.port, "", files);
        fresh.tls_port = fresh.port;
        fresh.server.start_again();
    }
    wait_for_first_sync(&servers[0].server, &servers[1].server);
}

/// A server that starts as a fresh Redis does: without a password and without TLS.
struct FreshServer {
    server: ConfiguredServer,
    port: u16,
    tls_port: u16,
    /// Holds the ACL file, if the server has one.
    acl_dir: Option<JobDir>,
}

impl FreshServer {
    fn start(has_acl_file: bool, settings: &str) -> Self {
        let (port, acl_dir) = (free_port(), has_acl_file.then(JobDir::new));
        let acl_line = acl_dir.as_ref().map_or_else(String::new, |dir| {
            dir.script("users.acl", "");
            format!("aclfile {}/users.acl", dir.path().display())
        });
        let server = ConfiguredServer::start(&format!(
            "port {port}\nappendonly yes\nrepl-diskless-sync-delay 0\n{acl_line}\n{settings}\n"
        ));
        Self { server, port, tls_port: free_port(), acl_dir }
    }

    /// Sends the commands in `text` that change a server, in one session.
    fn send_changes_in(&self, text: &str, files: &Certificates) {
        let save = save_commands(self.acl_dir.is_some()).join("\n");
        let text = text
            .replace(SAVE_LINK, &format!("`{save}`"))
            .replace("ADDRESS", "127.0.0.2")
            .replace("6380", &self.tls_port.to_string())
            .replace("/etc/redis/redis.", &files.file("ecdsa."))
            .replace("/etc/redis/ca.crt", &files.file("ca.crt"));
        let mut session = self.server.redis.connect().expect("a session");
        for command in code_in(&text).filter(|code| CHANGES.iter().any(|it| code.starts_with(it))) {
            let reply = redis::Cmd::new().arg(words(command)).exec(&mut session);
            reply.unwrap_or_else(|error| panic!("{command}: {error}"));
        }
    }

    /// Takes those steps of the procedure for a single server that the setup names.
    fn switch_to_tls_port(&self, files: &Certificates) {
        let procedure = section(ROTATION_PAGE, "Change the URL, or turn on TLS");
        for number in (1..=5).filter(|number| tls_step().contains(&format!("step {number}"))) {
            let (_, rest) = procedure.split_once(&format!("\n{number}. ")).expect("the step");
            let step = rest.split(&format!("\n{}. ", number + 1)).next().unwrap_or_default();
            self.send_changes_in(&format!("{step} {SAVE_LINK}"), files);
        }
    }

    fn turn_on_persistence(&self) {
        for code in code_in(&section("docs/redis/setup.md", "Turn on persistence")) {
            if code.starts_with("CONFIG ") {
                self.server.redis.send(&words(code));
            } else if code.starts_with("aof_") {
                wait_until(code, SOON, || self.server.reports(code));
            }
        }
    }

    fn restart(&mut self) {
        self.server.shut_down();
        self.server.start_again();
    }

    fn is_closed(&self) -> bool {
        let stranger = Client::new(self.server.url(), None);
        let reply = stranger.try_query::<String>(&["PING"]);
        reply.is_err_and(|error| error.code() == Some("NOAUTH"))
    }

    #[track_caller]
    fn assert_closed(&self) {
        assert!(self.is_closed(), "a client without a password is not refused");
        for port in [self.port, self.tls_port] {
            let client = Client::new(format!("redis://127.0.0.1:{port}"), None);
            let reply = client.try_query::<String>(&["PING"]);
            assert!(reply.is_err_and(|error| error.is_io_error()), "{port} replies without TLS");
        }
    }
}

#[test]
fn everything_works_with_a_password_and_tls() {
    let Some(files) = Certificates::make() else { return };
    let (server, url) = files.server("ecdsa", &["--appendonly", "yes"]);
    server.redis.send(&["CONFIG", "SET", "requirepass", "PASSWORD"]);
    let text = section(SETUP_PAGE, "Connect with a password and TLS");
    assert_everything_works(&text, url.trim_start_matches("rediss://"), &files);
}

#[test]
fn after_the_complete_setup_and_a_restart_redis_is_closed_and_everything_works() {
    let Some(files) = certificates_for_setup() else { return };
    for has_acl_file in [false, true] {
        let mut fresh = FreshServer::start(has_acl_file, "");
        let mut earlier = fresh.server.redis.connect().expect("a connection");
        redis::cmd("PING").exec(&mut earlier).expect("a fresh Redis is open");
        follow_setup(slice::from_mut(&mut fresh), &files);
        assert!(redis::cmd("PING").exec(&mut earlier).is_err(), "a connection kept its access");
        fresh.restart();
        fresh.assert_closed();
        let text = section(SETUP_PAGE, "A complete setup");
        assert_everything_works(&text, &format!("127.0.0.1:{}", fresh.tls_port), &files);
    }
}

#[test]
fn after_the_complete_setup_a_replica_needs_tls_and_replicates_and_no_data_is_lost() {
    let Some(files) = certificates_for_setup() else { return };
    let master = FreshServer::start(false, "appendonly no\nsave ''");
    let replica = FreshServer::start(false, &format!("replicaof 127.0.0.1 {}", master.port));
    master.server.redis.send(&["SET", "earlier", "data"]);
    wait_for_first_sync(&master.server, &replica.server);
    let mut servers = [master, replica];
    follow_setup(&mut servers, &files);
    for fresh in &mut servers {
        fresh.restart();
        fresh.assert_closed();
    }
    let [master, replica] = &servers;
    let url = format!("rediss://jobs:PASSWORD@127.0.0.1:{}", master.port);
    let acquire =
        Run::without_url(["acquire", "--ttl", "1h", "jobs:a"]).env("REDLOCK_RUN_URL", url);
    acquire.env("REDLOCK_RUN_CACERT", files.file("ca.crt")).finish().any_output().expect_status(0);
    wait_until("the replica has the lock and the earlier data", SOON, || {
        replica
            .server
            .redis
            .try_query::<u32>(&["EXISTS", "jobs:a", "earlier"])
            .is_ok_and(|count| count == 2)
    });
}

/// Both servers fork for the sync. `CONFIG SET bind` fails until the child has closed the listening
/// socket.
fn wait_for_first_sync(master: &ConfiguredServer, replica: &ConfiguredServer) {
    for (server, fact) in [
        (replica, "master_link_status:up"),
        (replica, "aof_enabled:1"),
        (replica, "aof_rewrite_scheduled:0"),
        (replica, "aof_rewrite_in_progress:0"),
        (master, "rdb_bgsave_in_progress:0"),
    ] {
        wait_until(fact, SOON, || server.reports(fact));
    }
}

/// On Redis 6.2, a `bind` of any address turns protected mode off.
#[test]
fn the_complete_setup_changes_bind_only_after_default_has_a_password() {
    let text = section(SETUP_PAGE, "A complete setup");
    let place = |start| code_in(&text).position(|code| code.starts_with(start)).expect(start);
    assert!(place("ACL SETUSER default >") < place("CONFIG SET bind"));
}

/// These are the steps of the manual up to 1.8.1, and the reason for "Test whether Redis is open".
#[test]
fn requirepass_does_not_close_redis_after_a_user_was_saved_but_the_complete_setup_does() {
    let Some(files) = certificates_for_setup() else { return };
    let text = section(SETUP_PAGE, "A complete setup");
    for (has_acl_file, save) in [(false, "CONFIG REWRITE"), (true, "ACL SAVE")] {
        let mut fresh = FreshServer::start(has_acl_file, "");
        for command in [command_in(&text, "ACL SETUSER jobs "), save] {
            fresh.server.redis.send(&words(command));
        }
        let file = fresh.server.config_file();
        let settings = fs::read_to_string(&file).expect("the config file");
        fs::write(file, settings + "requirepass ADMIN\n").expect("the config file");
        fresh.restart();
        assert!(!fresh.is_closed(), "requirepass took effect after {save}");

        follow_setup(slice::from_mut(&mut fresh), &files);
        fresh.restart();
        fresh.assert_closed();
    }
}

fn certificates_for_setup() -> Option<Certificates> {
    Flavour::Redis6_2.needed_to("change its addresses while it runs").then(Certificates::make)?
}

/// Protects and writes the config file that `text` shows, and uses it for the server at `address`.
fn assert_everything_works(text: &str, address: &str, files: &Certificates) {
    let setup = section(SETUP_PAGE, "A complete setup");
    let protect = block(&setup, "sh").replace("/etc/redlock-run.conf", "config");
    let check = command_in(&setup, "$ sudo -u USER ").replace("$ sudo -u USER ", "");
    let config = block(text, "ini")
        .replace("redis.example.com:6380", address)
        .replace("/etc/ssl/redis-ca.pem", &files.file("ca.crt"));
    // The machine's users and groups stay as they are.
    let sudo = r#"sudo() { case $1 in touch | chmod) "$@" ;; esac; }"#;
    let script = format!("{sudo}\n{protect}\necho \"$0\" >config\n{check}{EVERY_SUBCOMMAND}");
    let dir = JobDir::new();
    let run = Run::of("sh", ["-ec", &script, &config]);
    let run = run.env("REDLOCK_RUN_CONFIG", dir.path().join("config")).in_dir(dir.path());
    run.finish().any_output().expect_status(0);
}
