//! `status` of a lock that several runs want: who waits in line, and who shares it.

use nix::sys::signal::Signal::{SIGCONT, SIGSTOP};
use serde_json::{Value, json};

use crate::support::bash::Bash;
use crate::support::jobs::{KEY, SLEEPS, holding, sh};
use crate::support::wait::SOON;
use crate::support::{Run, Running, Server, wait_until};

/// One node, or several.
struct Nodes(Vec<Server>);

impl Nodes {
    fn each() -> [Self; 2] {
        [1, 3].map(|count| Self((0..count).map(|_| Server::start()).collect()))
    }

    fn run(&self, args: &[&str]) -> Run {
        Run::without_url(args)
            .env("REDLOCK_RUN_URL", self.0.iter().map(Server::url).collect::<Vec<_>>().join(" "))
    }

    fn job(&self, options: &[&str]) -> Running {
        self.run(&[options, &["-q", "--key", KEY, "sh", "-c", SLEEPS]].concat()).spawn()
    }

    fn status(&self, args: &[&str]) -> String {
        self.run(&[&["status"], args].concat()).finish().stdout_text()
    }

    /// From a listing, which must find the lock.
    fn json(&self) -> Value {
        serde_json::from_str(&self.status(&["--json"])).expect("one lock")
    }

    #[track_caller]
    fn await_pids(&self, member: &str, runs: &[&Running]) {
        let expected: Vec<_> = runs.iter().map(|run| json!(run.pid())).collect();
        wait_until(&format!("{member} are {expected:?}"), SOON, || {
            self.json()[member]
                .as_array()
                .is_some_and(|all| all.iter().map(|it| &it["pid"]).eq(&expected))
        });
    }
}

#[test]
fn waiters_are_shown_in_order_and_a_stopped_one_leaves_until_it_goes_on() {
    for nodes in Nodes::each() {
        let mut holder = nodes.job(&[]);
        holder.job();
        assert_eq!(nodes.json()["waiting"], json!([]));
        let first = nodes.job(&[]);
        nodes.await_pids("waiting", &[&first]);
        let second = nodes.job(&["-s"]);
        nodes.await_pids("waiting", &[&first, &second]);
        let waiter = nodes.json()["waiting"][0].clone();
        assert!(
            waiter["program"] == "sh" && waiter["holder"] == nodes.json()["holder"],
            "{waiter}"
        );
        assert!(waiter["since"].as_str() >= nodes.json()["since"].as_str(), "{waiter}");
        assert!(nodes.status(&[KEY]).contains(", sh); 2 wait\t"), "{}", nodes.status(&[KEY]));
        assert!(nodes.status(&["--metrics"]).contains("redlock_run_waiting{lock=\"job\"} 2\n"));
        first.signal(SIGSTOP);
        nodes.await_pids("waiting", &[&second]);
        first.signal(SIGCONT);
        nodes.await_pids("waiting", &[&first, &second]);
    }
}

#[test]
fn a_line_that_the_user_may_not_see_is_unknown_not_empty() {
    for rights in ["~job* +@all -zrange", "~job* +@all -time", "~job ~job:[lrtfs]* +@all"] {
        let server = Server::start();
        let rights: Vec<_> = rights.split(' ').collect();
        server.redis.send(&[&["ACL", "SETUSER", "viewer", "on", ">S3cret"], &rights[..]].concat());
        let (_holder, _waiter) = (holding(&server, &[]), sh(&server, &["-q"], "true").spawn());
        wait_until("it is in the wait queue", SOON, || server.redis.exists("job:intent"));
        let status = |view: &str| {
            let run = Run::on(&server, ["status", "--user", "viewer", view, KEY]);
            run.env("REDLOCK_RUN_PASSWORD", "S3cret").finish()
        };
        status("--json").stdout_contains(r#""waiting":null"#).expect_status(0);
        assert!(!status("--metrics").stdout_text().contains("waiting"), "{rights:?}");
        let shown = Bash::start(&server)
            .run("REDLOCK_RUN_PASSWORD=S3cret redlock-run status --user viewer job");
        assert!(shown.contains("Waiting: unknown"), "{shown}");
    }
}

#[test]
fn readers_are_listed_each_by_name_until_its_share_lapses() {
    for nodes in Nodes::each() {
        let mut stays = nodes.job(&["-s", "--ttl", "1m"]);
        stays.job();
        let mut dies = nodes.job(&["-s", "--ttl", "3s"]);
        dies.job();
        nodes.await_pids("readers", &[&stays, &dies]);
        let lock = nodes.json();
        assert!(
            lock["state"] == "held" && lock["shared"] == true && lock.get("pid").is_none(),
            "{lock}"
        );
        assert_eq!(nodes.status(&[KEY]), "job\theld by 2 readers\t-\n");
        dies.lose_host();
        nodes.await_pids("readers", &[&stays]);
        if let [server] = &nodes.0[..] {
            let shown = Bash::start(server).run("redlock-run status job");
            assert!(
                shown.starts_with("job: shared by 1 reader\r\n") && !shown.contains("Holder"),
                "{shown}"
            );
            assert!(
                shown.contains("Reader: ") && shown.contains(&format!("(pid {}, sh)", stays.pid())),
                "{shown}"
            );
        }
    }
}
