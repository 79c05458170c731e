//! What the verbs cost with many locks, among many other keys, and from 20 ms away.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::far::Far;
use crate::server::Server;

/// Where the verbs write.
const OUTPUT: &str = "output";

/// How long `--watch` is watched, at full size.
const WATCHED: Duration = Duration::from_secs(60);

struct Fleet<'a> {
    server: &'a Server,
    far: Far,
}

/// `rounds` scales all sizes: the goals are for 1000.
pub(crate) fn show(server: &Server, rounds: usize) {
    let scaled = |count: usize| (count * rounds.min(1000) / 1000).max(3);
    let fleet = Fleet { server, far: Far::from(Path::new(Server::SOCKET)) };
    println!("\nThe verbs from 20 ms away; \"slow\" counts the calls that took Redis over 10 ms");
    println!("{:46}{:>6}{:>9}{:>5}{:>7}{:>6}  goal", "", "trips", "seconds", "MB", "SCANs", "slow");
    let locks = fleet.fill(scaled(1000), 0);
    fleet.row(&format!("status, {locks}"), "status", 0, "under 20 trips");
    fleet.row(&format!("pause, {locks}"), "pause job-*", 0, "under 40 trips");
    fleet.row(&format!("resume, {locks}"), "resume job-*", 0, "");
    fleet.row(&format!("status, {}", fleet.fill(scaled(10_000), 0)), "status", 0, "5 s");
    fleet.row(&format!("status, {}", fleet.fill(scaled(100_000), 0)), "status", 0, "50 MB");
    fleet.row("  --metrics", "status --metrics", 0, "the same");
    fleet.row("  --history", "status --history", 0, "the same");

    println!("{}:", fleet.fill(100, scaled(1_000_000)));
    fleet.row("  acquire a b", "acquire --ttl 1m --wait 2s job-1 job-2", 0, "no SCAN");
    fleet.row(
        "  release a b",
        &format!("release --token {} job-1 job-2", output().trim()),
        0,
        "no SCAN",
    );
    fleet.row("  status a b c", "status job-1 job-2 job-3", 1, "no SCAN");
    fleet.row("  status", "status", 0, "200 trips, none slow");
    fleet.row("  pause, three patterns", "pause job-1* job-2* *-33", 0, "the same");
    fleet.row("  Tab", "complete status job-", 0, "what is found in time");
    println!("  Tab has offered {} names", output().lines().count());
    let busy = fleet.busy_while_watching(if rounds < 1000 { WATCHED / 6 } else { WATCHED });
    println!("  --watch, from near by, keeps Redis {busy:.1} % busy; goal: 5 %");

    fleet.fill(0, 0);
    server.ask(r#"EVAL "redis.call('SET', 'few', 'x', 'EX', 99) for n = 2, 1000 do redis.call('SET', 'few:slot:' .. n, 'x', 'EX', 99) end return 0" 0"#);
    fleet.row(
        "--slots 1000 --wait 1s, all held",
        "--slots 1000 --wait 1s -k few true",
        75,
        "the limit holds",
    );
}

fn output() -> String {
    fs::read_to_string(OUTPUT).expect("the output of a verb")
}

fn start(url: &str, line: &str) -> Child {
    let mut command = Command::new(crate::programs::program());
    command
        .args(line.split(' '))
        .env("REDLOCK_RUN_CONFIG", "/dev/null")
        .env("REDLOCK_RUN_URL", url);
    command
        .stdin(Stdio::null())
        .stdout(File::create(OUTPUT).expect("a file"))
        .stderr(Stdio::null());
    command.spawn().expect("redlock-run can be run")
}

impl Fleet<'_> {
    /// Leaves Redis with this many locks, each with the records of five runs, and other keys.
    /// Returns that in words.
    fn fill(&self, locks: usize, others: usize) -> String {
        self.server.ask("FLUSHALL");
        for _ in 0..5 {
            start(Server::URL, "-k model true").wait().expect("a child");
        }
        let each = |count: usize, body: &str| {
            for from in (1..=count).step_by(10_000) {
                self.server.ask(&format!(
                    "EVAL \"for n = {from}, {} do {body} end return 0\" 0",
                    count.min(from + 9999)
                ));
            }
        };
        for side in [":last", ":runs", ":fence"] {
            each(
                locks,
                &format!(
                    "redis.call('SET', 'job-' .. n .. '{side}', redis.call('GET', 'model{side}'), 'EX', 3600)"
                ),
            );
            self.server.ask(&format!("DEL model{side}"));
        }
        each(others, "redis.call('SET', 'session:' .. n, n)");
        if others == 0 {
            format!("{locks} locks")
        } else {
            format!("{locks} locks among {others} other keys")
        }
    }

    fn row(&self, name: &str, line: &str, status: i32, goal: &str) {
        self.server.ask("CONFIG RESETSTAT");
        self.server.ask("SLOWLOG RESET");
        self.far.round_trips();
        let (began, mut child) = (Instant::now(), start(&self.far.url(), line));
        // Not from wait4(2), whose figure includes what this program had before the exec.
        let mut peak = 0.0;
        let ended = loop {
            let facts =
                fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
            peak = number_after(&facts, "VmHWM:").map_or(peak, |kib| kib / 1024.0);
            match child.try_wait().expect("a child") {
                Some(ended) => break ended,
                None => sleep(Duration::from_millis(5)),
            }
        };
        assert_eq!(ended.code(), Some(status), "redlock-run {line}");
        let (seconds, trips, scans) =
            (began.elapsed().as_secs_f64(), self.far.round_trips(), self.server.calls("scan"));
        let slow = self.server.ask("SLOWLOG LEN");
        let slow = slow.trim_start_matches(':').trim_end();
        println!("{name:46}{trips:>6}{seconds:>9.2}{peak:>5.0}{scans:>7}{slow:>6}  {goal}");
    }

    /// In percent of a processor.
    fn busy_while_watching(&self, length: Duration) -> f64 {
        let used = || self.server.cpu_seconds();
        let (before, mut watch) = (used(), start(Server::URL, "status --watch"));
        sleep(length);
        watch.kill().and_then(|()| watch.wait()).expect("a child");
        (used() - before) / length.as_secs_f64() * 100.0
    }
}

fn number_after(text: &str, label: &str) -> Option<f64> {
    text.split_once(label)?.1.split_whitespace().next()?.parse().ok()
}
