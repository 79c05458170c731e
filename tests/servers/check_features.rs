//! `check` on servers that can hold a lock but lack another feature, and on one whose scripts may
//! not call `TIME`.

use crate::support::jobs::KEY;
use crate::support::{Outcome, Proxy, Run, Server};

fn server() -> Server {
    Server::start_with(&["--appendonly", "yes"])
}

fn check(url: &str) -> Outcome {
    Run::without_url(["check", "--url", url]).finish()
}

#[test]
fn check_waits_for_a_real_notification_and_keeps_its_exit_code() {
    let server = server();
    let proxy = Proxy::on_socket(&server);
    let outcome = check(proxy.url());
    outcome.check(!outcome.stdout_text().contains("next renewal"), "no word of notifications");
    outcome.any_output().expect_status(0);
    proxy.replace("CLIENT", &["PING"]);
    check(proxy.url())
        .stdout_contains("no notification arrived: a job notices a stop request")
        .expect_status(0);
    assert_eq!(server.redis.query::<u32>(&["DBSIZE"]), 0);
}

#[test]
fn check_says_if_notifications_are_refused() {
    let server = Server::start_with(&["--appendonly", "yes", "--rename-command", "CLIENT", ""]);
    check(&server.url())
        .stdout_contains("CLIENT TRACKING is refused: a job notices a stop request")
        .expect_status(0);
}

#[test]
fn check_warns_if_scripts_use_another_database_than_other_commands() {
    let server = server();
    let proxy = Proxy::on_socket(&server);
    let url = format!("{}?db=3", proxy.url());
    check(&url).any_output().expect_status(0);
    // The proxy does not see the commands inside a script.
    proxy.replace("PTTL", &["PTTL", "absent"]);
    let outcome = check(&url).stdout_contains("are not visible to other commands");
    outcome.stdout_contains("hint: use database 0").expect_status(1);
}

#[test]
fn the_hint_names_time_if_scripts_may_not_call_it() {
    let server = Server::start_with(&["--rename-command", "TIME", ""]);
    check(&server.url()).stdout_contains(" TIME").expect_status(77);
    Run::on(&server, ["-k", KEY, "true"]).finish().stderr_contains(" TIME").expect_status(77);
}
