//! `status` on a terminal: the table, colour, the view of one lock, and `--watch`.

use std::time::{Duration, SystemTime};

use nix::sys::termios::LocalFlags;
use redlock_run::calendar::format_utc_with_millis;
use serde_json::{Value, json};

use crate::support::bash::Bash;
use crate::support::jobs::{KEY, holding, sh};
use crate::support::pty::Pty;
use crate::support::wait::SOON;
use crate::support::{Run, Server, wait_until};

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Fifteen jobs in every state, as Redis would have them, and a time zone in which it is now just
/// past noon.
struct SampleJobs {
    server: Server,
    now: u64,
}

impl SampleJobs {
    fn new() -> Self {
        let server = Server::start();
        let now =
            SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("a time").as_secs();
        let samples = Self { server, now };
        let (ok, job) = (r#""status":0"#, r#""program":"job""#);
        samples.ended(
            "backup",
            "db1",
            9 * HOUR,
            2 * HOUR,
            r#""for_tick":true,"status":124,"cause":"time-limit""#,
        );
        samples.tick("backup", 11 * HOUR, DAY);
        samples.ended("cleanup", "web1", 4 * MINUTE, 2, ok);
        samples.tick("cleanup", 4 * MINUTE, 5 * MINUTE);
        samples.ended("deploy", "ci-4", DAY, 220, ok);
        samples.held(
            "deploy",
            "ci-7",
            5 * MINUTE,
            &format!(r#"{job},"note":"https://ci.example.com/7""#),
            30,
        );
        for place in 1..=2 {
            let (ticket, due) = ((now - 200 + place) * 1_000_000, (now + 9) * 1000);
            let entry = format!(
                "{ticket}0000 {due} - {{{},{job}}}",
                samples.holder(&format!("ci-{place}"), 0)
            );
            samples.server.redis.send(&["ZADD", "deploy:intent", "0", &entry]);
        }
        samples.ended("export", "web2", HOUR, 12, r#""signal":"SIGTERM","cause":"stop""#);
        samples.ended("import", "web2.eu.example.com", 3 * HOUR, 129, r#""signal":"SIGKILL""#);
        samples.held("import", "web3", 20 * MINUTE, &format!(r#"{job},"stop":true"#), 30);
        samples.ended(
            "invoices",
            "web1",
            2 * HOUR,
            31,
            r#""for_tick":true,"status":0,"cause":"signal""#,
        );
        samples.ended("legacy", "web1", 5 * HOUR, 1, r#""killed":true"#);
        samples.server.redis.send(&["SET", "legacy", "their token", "EX", "600"]);
        samples.ended("mail", "10.0.3.17", 10 * MINUTE, 45, r#""lost":true"#);
        samples.ended("nightly", "web2", 9 * HOUR - 41, 41, r#""status":3"#);
        samples.tick("nightly", 9 * HOUR, DAY);
        samples.ended(
            "production:eu-west:customer-database:vacuum",
            "vacuum-28472345-x7k2p",
            HOUR,
            600,
            ok,
        );
        samples.ended("reindex", "db2", 10 * HOUR, 1500, ok);
        samples.tick("reindex", 10 * HOUR + 1500, HOUR);
        samples.held("reindex", "db2", 9 * HOUR, job, 30);
        let start =
            format!(r#"{{"fencing":9,"begun":true,{},{job}}}"#, samples.holder("web1", 3 * HOUR));
        samples.server.redis.send(&["SET", "report:runs", &(start + "\n")]);
        samples.tick("report", 3 * HOUR + 5 * MINUTE, 5 * MINUTE);
        samples.ended("staging", "ci-4", 2 * HOUR, 80, ok);
        samples.held("staging", "ci-2", MINUTE, r#""program":"redlock-run acquire""#, HOUR);
        samples.ended("sync", "web1", 5 * MINUTE, 2, ok);
        samples.held(
            "sync",
            "ops",
            MINUTE,
            r#""program":"redlock-run acquire","pause":true"#,
            2 * HOUR,
        );
        samples.ended("夜間バックアップ", "tokyo1", 6 * HOUR, 95, ok);
        samples
    }

    fn holder(&self, host: &str, ago: u64) -> String {
        let since =
            format_utc_with_millis(SystemTime::UNIX_EPOCH + Duration::from_secs(self.now - ago));
        format!(r#""holder":"root@{host}","pid":4211,"since":"{since}""#)
    }

    fn ended(&self, key: &str, host: &str, ago: u64, took: u64, how: &str) {
        let (ended, holder) = ((self.now - ago) * 1000, self.holder(host, ago + took));
        let record = format!(r#"{{"fencing":1,"ended":{ended},{how},{holder},"program":"job"}}"#);
        self.server.redis.send(&["SET", &format!("{key}:last"), &record]);
    }

    fn tick(&self, key: &str, ago: u64, period: u64) {
        let (tick, holder, period) =
            ((self.now - ago) * 1000, self.holder("web1", ago), period * 1000);
        let record = format!(r#"{{"tick":{tick},"command":1,{holder},"period":{period}}}"#);
        self.server.redis.send(&["SET", &format!("{key}:tick"), &record]);
    }

    fn held(&self, key: &str, host: &str, ago: u64, members: &str, left: u64) {
        let value = format!(r#"{{"token":"x",{},{members}}}"#, self.holder(host, ago));
        self.server.redis.send(&["SET", key, &value, "EX", &left.to_string()]);
    }

    /// What the command shows in a window of that width. The days of the week, which vary, become
    /// `Day`.
    fn shown(&self, width: u16, command: &str) -> String {
        let mut bash = Bash::start(&self.server);
        bash.pty.resize(50, width);
        let ahead = (12 * HOUR + 1 + DAY - self.now % DAY) % DAY;
        bash.run(&format!(
            "export TZ=ZONE-{}:{:02}:{:02}",
            ahead / HOUR,
            ahead % HOUR / MINUTE,
            ahead % MINUTE
        ));
        let days = ["Mon ", "Tue ", "Wed ", "Thu ", "Fri ", "Sat ", "Sun "];
        days.iter().fold(bash.run(command).replace('\r', ""), |text, day| text.replace(day, "Day "))
    }
}

#[test]
fn a_fleet_in_every_state_can_be_read_at_80_and_at_120_columns() {
    let snapshots = [
        (80, include_str!("../fixtures/status-80.txt")),
        (120, include_str!("../fixtures/status-120.txt")),
    ];
    for (width, snapshot) in snapshots {
        let shown = SampleJobs::new().shown(width, "redlock-run status");
        assert!(shown == snapshot, "at {width} columns:\n{shown}");
    }
}

#[test]
fn colour_marks_what_needs_attention_and_only_on_a_terminal() {
    let samples = SampleJobs::new();
    let shown = samples.shown(120, "TERM=xterm redlock-run status");
    let line = |key: &str| shown.lines().find(|line| line.starts_with(key)).expect("a line");
    assert!(
        line("nightly").contains("\x1b[31mexit 3\x1b[0m")
            && line("report").contains("\x1b[31moverdue")
    );
    assert!(
        line("sync").contains("\x1b[33mpaused") && !line("cleanup").contains('\x1b'),
        "{shown}"
    );
    for command in
        ["NO_COLOR=1 TERM=xterm redlock-run status", "TERM=xterm redlock-run status | cat"]
    {
        assert!(!samples.shown(120, command).contains('\x1b'), "{command}");
    }
}

#[test]
fn json_and_metrics_have_what_the_checks_know() {
    let samples = SampleJobs::new();
    let objects = |args: &[&str], status| {
        let outcome = Run::on(&samples.server, [&["status", "--json"], args].concat()).finish();
        let text = outcome.stdout_text();
        outcome.any_output().expect_status(status);
        text.lines()
            .map(|line| serde_json::from_str(line).expect("an object"))
            .collect::<Vec<Value>>()
    };
    let (all, metrics) =
        (objects(&[], 0), Run::on(&samples.server, ["status", "--metrics"]).finish());
    let with = |member: &str| {
        json!(all.iter().filter(|it| it[member] == true).map(|it| &it["key"]).collect::<Vec<_>>())
    };
    assert_eq!(with("overdue"), json!(["reindex", "report"]));
    assert_eq!((with("paused"), with("stopping")), (json!(["sync"]), json!(["import"])));
    let raised = |name: &str| {
        let (text, head) = (metrics.stdout_text(), format!("redlock_run_{name}{{lock=\""));
        json!(
            text.lines()
                .filter_map(|line| line.strip_prefix(&head)?.strip_suffix("\"} 1"))
                .collect::<Vec<_>>()
        )
    };
    assert_eq!((raised("overdue"), raised("paused")), (with("overdue"), with("paused")));
    let failed = objects(&["--failed"], 1);
    let failed = json!(failed.iter().map(|it| &it["key"]).collect::<Vec<_>>());
    let expected =
        ["backup", "export", "import", "invoices", "legacy", "mail", "nightly", "report"];
    assert_eq!((&failed, raised("failed")), (&json!(expected), json!(expected)));
    let late = objects(&["--overdue", "report"], 1);
    assert!(
        late[0]["problems"][0].as_str().is_some_and(|it| it.starts_with("was due ")),
        "{late:?}"
    );
    assert!(objects(&["--failed", "--overdue", "--max-age", "1h", "cleanup"], 0).is_empty());
}

#[test]
fn one_lock_is_told_in_full() {
    let samples = SampleJobs::new();
    let expected = "\
nightly: idle
      Next: tomorrow 03:00
   Last ok: none recorded

RESULT  ENDED        TOOK  HOLDER
exit 3  today 03:00  41s   root@web2
";
    assert_eq!(samples.shown(80, "redlock-run status nightly"), expected);
    for (key, parts) in [
        (
            "deploy",
            &[
                "deploy: running 5m on ci-7, 2 waiting\n",
                "Holder: root@ci-7 (pid 4211, job), since today 11:55\n",
            ][..],
        ),
        (
            "deploy",
            &[
                "Note: https://ci.example.com/7\n",
                "unless it is renewed",
                "Last ok: yesterday 12:00",
            ],
        ),
        ("deploy", &["Waiting: root@ci-1 (pid 4211, job), for 3m\n   Waiting: root@ci-2 "]),
        ("import", &["import: stopping on web3\n", "Stop: requested"]),
        (
            "report",
            &["report: overdue\n", "Next: was due today 09:00\n", "no end  began today 09:00"],
        ),
        ("sync", &["sync: paused until 14:00\n", "Holder: root@ops, since today 11:59\n"]),
        ("export", &["stopped (died of SIGTERM)"]),
    ] {
        let shown = SampleJobs::new().shown(80, &format!("redlock-run status {key}"));
        assert!(parts.iter().all(|part| shown.contains(part)), "{shown}");
    }
}

#[test]
fn the_view_of_one_lock_has_its_newest_number_and_its_last_five_runs() {
    let server = Server::start();
    for number in 1..=7 {
        sh(&server, &["--newest", &number.to_string()], &format!("exit {number}"))
            .finish()
            .expect_status(number);
    }
    let _run = holding(&server, &[]);
    wait_until("its start is recorded", SOON, || {
        server.redis.get("job:runs").is_some_and(|it| it.contains("begun"))
    });
    let mut bash = Bash::start(&server);
    let shown = bash.run("redlock-run status job");
    assert!(
        shown.contains("Newest: 7, by ") && shown.contains("exit 3") && !shown.contains("exit 2"),
        "{shown}"
    );
    assert!(shown.contains("2 more: redlock-run status --history job"), "{shown}");
    let history = bash.run("redlock-run status --history job");
    assert!(
        history.lines().nth(1).is_some_and(|line| line.starts_with("running  began ")),
        "{history}"
    );
}

#[test]
fn a_name_that_redis_does_not_know_is_unknown_not_free() {
    let server = Server::start();
    server.redis.send(&["SET", "staging:fence", "1798125124000000", "EX", "600"]);
    let mut bash = Bash::start(&server);
    let shown = bash.run("redlock-run status nighty; echo $?");
    assert!(shown.starts_with("nighty: unknown") && shown.trim_end().ends_with("\n1"), "{shown}");
    let shown = bash.run("redlock-run status nighty staging");
    assert!(
        shown.contains("nighty   unknown") && shown.contains("staging  no recorded runs"),
        "{shown}"
    );
}

#[test]
fn watch_has_a_clock_and_steady_columns_and_ends_with_q() {
    let server = Server::start();
    sh(&server, &[], "true").finish().expect_status(0);
    let mut bash = Bash::start(&server);
    bash.pty.resize(24, 100);
    let run = holding(&server, &[]);
    bash.type_line("redlock-run status --watch; echo status $?");
    let column = |frame: &str| {
        frame.lines().rev().find_map(|line| line.find("LAST RUN")).expect("the heading")
    };
    let first = bash.pty.read_until("running");
    let clock = first.split_once("  (q quits)").expect("a clock").0;
    assert!(
        clock[clock.len() - 8..].split(':').all(|part| part.parse::<u8>().is_ok()),
        "{first:?}"
    );
    drop(run);
    server.redis.send(&["DEL", KEY]);
    assert_eq!(column(&bash.pty.read_until("idle")), column(&first));
    bash.pty.write("xq");
    bash.pty.read_until("status 0");
}

/// A script, unlike an interactive shell, would not repair the modes.
#[test]
fn watch_fits_the_height_of_the_window_and_leaves_the_terminal_as_it_was() {
    let samples = SampleJobs::new();
    for key in ["q", "\x03", "\x1c"] {
        let mut bash = Bash::start(&samples.server);
        bash.pty.resize(10, 80);
        bash.type_line(
            "sh -c 'trap : INT QUIT; ulimit -c 0; redlock-run status --watch; echo over; sleep 600'",
        );
        bash.pty.read_until("and 10 more lines");
        let echoes = |bash: &Bash| {
            bash.pty.modes().local_flags.contains(LocalFlags::ECHO | LocalFlags::ICANON)
        };
        wait_until("it reads single keys", SOON, || !echoes(&bash));
        bash.pty.write(key);
        bash.pty.read_until("over");
        assert!(echoes(&bash));
    }
}

#[test]
fn an_overdue_job_that_no_host_has_started_points_to_cron() {
    let server = Server::start();
    let run = |args: &[&str]| Run::on(&server, args).finish().any_output().expect_status(0);
    let shown =
        || Pty::spawn(Run::on(&server, ["status", "nightly"]).into_command()).read_until("Last ok");
    run(&["--schedule", "CRON_TZ=UTC 0 3 * * *", "-k", "nightly", "true"]);
    assert!(!shown().contains("no record of any host"), "{}", shown());
    crate::support::past::pass(&server, "nightly", 3 * 24 * 60);
    let hint = "no record of any host attempting this tick; check cron's mail or the journal";
    assert!(shown().contains(hint), "{}", shown());
    // A paused job is overdue for another reason, and so is one that a host has tried to start.
    run(&["pause", "nightly"]);
    assert!(
        shown().contains("was due") && !shown().contains("no record of any host"),
        "{}",
        shown()
    );
    run(&["resume", "nightly"]);
    let missing =
        Run::on(&server, ["--schedule", "CRON_TZ=UTC 0 3 * * *", "-k", "nightly", "./missing"])
            .finish();
    missing.any_output().expect_status(127);
    assert!(
        shown().contains("was due") && !shown().contains("no record of any host"),
        "{}",
        shown()
    );
}

#[test]
fn a_daemon_that_is_down_points_to_the_journal() {
    let server = Server::start();
    Run::on(&server, ["--standby", "-k", "beat", "true"]).finish().any_output().expect_status(0);
    crate::support::past::pass(&server, "beat", 5);
    Pty::spawn(Run::on(&server, ["status", "beat"]).into_command())
        .read_until("no host is running the daemon");
}
