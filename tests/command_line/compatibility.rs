//! Compatibility with released versions. `make compat` builds them; no other tests need them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal::SIGKILL;
use serde_json::Value;

use crate::support::jobs::{
    Gate, KEY, WOKEN_WITHIN, await_new_wait, holding, sh, write_executable, zone_at_three,
};
use crate::support::rng::Rng;
use crate::support::scratch::program;
use crate::support::wait::SOON;
use crate::support::{JobDir, Outcome, Run, Server, in_parallel, stalls, trials, wait_until};

const PASSWORD: &str = "secret";

/// A released program and its README.
pub(super) struct Release {
    pub(super) program: PathBuf,
    readme: String,
}

impl Release {
    /// A file of its sources.
    pub(super) fn page(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.program.with_file_name("source").join(name)).ok()
    }
}

/// All releases, which `make compat` has built.
pub(super) fn releases() -> Vec<Release> {
    let dir = std::env::var_os("REDLOCK_RELEASES").expect("the releases that `make compat` builds");
    let dirs =
        fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("a release").path());
    let built = dirs.filter(|dir| dir.join("redlock-run").exists());
    let release = |dir: PathBuf| Release {
        program: dir.join("redlock-run"),
        readme: fs::read_to_string(dir.join("source/README.md")).expect("the release's README"),
    };
    let releases: Vec<_> = built.map(release).collect();
    assert!(!releases.is_empty(), "no release has been built");
    releases
}

/// A server and a directory with one version of `redlock-run`, and stubs for the commands that the
/// READMEs call.
struct Installation {
    job_dir: JobDir,
    server: Server,
}

impl Installation {
    fn new(program: &Path) -> Self {
        let server =
            Server::start_on_port_with_password(&["--requirepass", PASSWORD], Some(PASSWORD));
        let job_dir = JobDir::new();
        std::os::unix::fs::symlink(program, job_dir.path().join("redlock-run")).expect("a link");
        for job in
            "backup report mail import migrate sync collect load job deploy.sh test.sh backup.sh"
                .split(' ')
        {
            write_executable(
                &job_dir.path().join(job),
                &format!("#!/bin/sh\necho {job} >>called\n"),
                0o755,
            );
        }
        job_dir.script("password", PASSWORD);
        Self { job_dir, server }
    }

    fn run(&self, line: &str) -> Outcome {
        let path = std::env::var("PATH").expect("PATH is set");
        Run::of("bash", ["-c", line])
            .env("PATH", format!("{}:{path}", self.job_dir.path().display()))
            .env("REDLOCK_RUN_URL", self.server.tcp_url())
            .env("REDLOCK_RUN_PASSWORD", PASSWORD)
            .in_dir(self.job_dir.path())
            .finish()
    }

    /// Runs a command line on an empty Redis. Returns its exit status and the stubs that it called.
    fn run_fresh(&self, line: &str) -> (Option<i32>, BTreeSet<String>) {
        self.server.redis.send(&["FLUSHALL"]);
        self.job_dir.script("called", "");
        let code = self.run(line).code();
        (code, self.job_dir.read("called").lines().map(str::to_owned).collect())
    }
}

/// Asserts that each command line has the same result with the release and with the current
/// program.
#[track_caller]
fn assert_same_behaviour(old: &Release, lines: impl IntoIterator<Item = String>) {
    let (before, now) = (Installation::new(&old.program), Installation::new(program().as_ref()));
    let (mut differences, mut count) = (String::new(), 0);
    for line in lines {
        let (expected, found) = (before.run_fresh(&line), now.run_fresh(&line));
        count += 1;
        if expected != found {
            let _ = writeln!(differences, "{line}\n  then {expected:?}\n  now  {found:?}");
        }
    }
    println!("{count} lines of {}", old.program.display());
    assert!(differences.is_empty() && count > 0, "\n{differences}");
}

/// Runs the examples from each release's README and `--help`, adapted to the test's Redis and
/// files.
#[test]
#[ignore = "make compat"]
fn the_documented_commands_of_each_release_still_work() {
    for old in releases() {
        let help = Installation::new(&old.program).run("redlock-run --help").stdout_text();
        let blocks = old.readme.split("```").skip(1).step_by(2).flat_map(str::lines);
        let examples = help.lines().filter(|line| line.starts_with("  redlock-run "));
        let lines =
            blocks.chain(examples).filter(|line| line.contains("redlock-run ")).map(|line| {
                let line =
                    line.split("   ").find(|part| part.contains("redlock-run ")).unwrap_or(line);
                let line = line.trim().trim_start_matches("$ ").trim_end_matches('&');
                let line = line
                    .replace("/usr/local/bin/", "")
                    .replace("/srv/data", ".")
                    .replace("/etc/redlock.pw", "password");
                line.replace("redis.example.com:6379", "$(echo ${REDLOCK_RUN_URL#*//})")
            });
        assert_same_behaviour(&old, lines);
    }
}

/// The options and aliases that `--help` lists, each with a sample value if it takes one.
fn options(help: &str) -> Vec<String> {
    let (mut found, mut value) = (Vec::new(), "");
    for line in help.lines().map(str::trim_start) {
        let aliases = line.starts_with("[alias");
        if !line.starts_with('-') && !aliases {
            continue;
        }
        if !aliases {
            let kind = line.split(['<', '>']).nth(1).unwrap_or_default();
            value = match kind {
                "" => "",
                "FILE" => "password",
                "N" => "2",
                "NAME" => "default",
                "SIGNAL" => "INT",
                "STRING" => "'exit 3'",
                "TIME" => "5s",
                "URL" => "$REDLOCK_RUN_URL",
                "ACTION" => "warn",
                _ => "text",
            };
        }
        let names = line.split([' ', ',', '[', ']']).filter(|word| word.starts_with('-'));
        found.extend(names.map(|name| format!("{name} {value}")));
    }
    found
}

#[test]
#[ignore = "make compat"]
fn every_option_of_each_release_still_works() {
    let verbs = [
        "--key job OPTION -- true",
        "status OPTION job",
        "check OPTION job",
        "release --force OPTION job",
    ];
    let acquire = ["acquire --ttl 5s OPTION job", "completions OPTION bash", "man OPTION"];
    for old in releases() {
        let installed = Installation::new(&old.program);
        let lines = verbs.iter().chain(&acquire).flat_map(|line| {
            let (verb, _) = line.split_once(' ').expect("several words");
            let help = installed.run(&format!("redlock-run {verb} --help")).stdout_text();
            let help = if verb == "--key" {
                installed.run("redlock-run --help").stdout_text()
            } else {
                help
            };
            let is_verb = verb == "--key" || help.contains(&format!("Usage: redlock-run {verb}"));
            // Exceptions: --watch never exits, and the current program rejects -h or the version
            // with a command.
            let differs = |option: &String| {
                option.starts_with("--watch")
                    || verb == "--key" && ["-h ", "-V ", "--version "].contains(&option.as_str())
            };
            let options = options(&help).into_iter().filter(|option| is_verb && !differs(option));
            options
                .map(|option| format!("redlock-run {}", line.replace("OPTION", &option)))
                .collect::<Vec<_>>()
        });
        assert_same_behaviour(&old, lines.collect::<Vec<_>>());
    }
}

/// The path and type of each member of a JSON object, recursively.
fn shape(json: &Value, path: &str) -> BTreeMap<String, String> {
    let kind = |value: &Value| format!("{:?}", std::mem::discriminant(value));
    let members = json.as_object().into_iter().flatten();
    members
        .flat_map(|(name, value)| {
            let path = format!("{path}.{name}");
            let mut inner = shape(value, &path);
            inner.insert(path, kind(value));
            inner
        })
        .collect()
}

#[test]
#[ignore = "make compat"]
fn old_and_new_programs_read_each_others_locks_and_keep_the_job_variables() {
    for old in releases() {
        let installed = Installation::new(program().as_ref());
        // Runs `writer` twice. Returns the shape of `reader`'s status during the second run, and
        // the names of that job's variables.
        let observe = |writer: &Path, reader: &Path| {
            installed.server.redis.send(&["FLUSHALL"]);
            let (writer, reader) = (writer.display(), reader.display());
            let inspect =
                format!("sh -c 'REDLOCK_RUN_PASSWORD={PASSWORD} {reader} status --json job; env'");
            let text = installed
                .run(&format!("{writer} -k job true; {writer} -k job --note x -- {inspect}"))
                .stdout_text();
            let (json, environment) = text.split_once('\n').expect("an object and the environment");
            let variables = environment.lines().filter_map(|line| line.split('=').next());
            let variables =
                variables.filter(|name| name.starts_with("REDLOCK_RUN_")).map(str::to_owned);
            (
                shape(&serde_json::from_str(json).expect("JSON"), ""),
                variables.collect::<BTreeSet<_>>(),
            )
        };
        let (expected, variables) = observe(&old.program, &old.program);
        for (writer, reader) in [
            (program(), &*old.program),
            (program(), program().as_ref()),
            (&*old.program.display().to_string(), program().as_ref()),
        ] {
            let (found, given) = observe(writer.as_ref(), reader);
            let missing: Vec<_> =
                expected.iter().filter(|(name, kind)| found.get(*name) != Some(kind)).collect();
            assert!(
                missing.is_empty(),
                "{} reading a lock of {writer}: {missing:?} is not in {found:?}",
                reader.display()
            );
            assert!(given.is_superset(&variables), "{variables:?} {given:?}");
        }
    }
}

/// Skips 4078385, which has neither `--once-per` nor a compatible `REDLOCK_RUN_HELD`.
#[test]
#[ignore = "make compat"]
fn old_and_new_programs_run_a_tick_once_and_share_a_lock_when_nested() {
    for old in releases() {
        let (old, new) = (old.program.display().to_string(), program());
        let installed = Installation::new(program().as_ref());
        if !installed.run(&format!("{old} --help")).stdout_text().contains("--once-per") {
            continue;
        }
        for (first, second) in [(&*old, new), (new, &*old)] {
            let ticks = format!(
                "{first} --once-per 1d -k job backup && {second} --once-per 1d -k job backup"
            );
            assert_eq!(
                installed.run_fresh(&ticks),
                (Some(0), BTreeSet::from(["backup".to_owned()])),
                "{ticks}"
            );
            assert_eq!(installed.job_dir.read("called"), "backup", "must run once: {ticks}");
            let [earlier, later] = [first, second].map(|program| {
                let ticks = if program == new { "--schedule '0 3 * * *'" } else { "--once-per 1d" };
                format!("TZ={} {program} {ticks} -k job backup", zone_at_three())
            });
            let mixed = format!(
                "{earlier} && {later} && {old} status job >/dev/null; [ $? = 1 ] && {later}"
            );
            assert_eq!(installed.run_fresh(&mixed).0, Some(0), "{mixed}");
            assert_eq!(installed.job_dir.read("called"), "backup", "must run once: {mixed}");
            let nested = format!("{first} -n -k job {second} -n -k job load");
            assert_eq!(
                installed.run_fresh(&nested),
                (Some(0), BTreeSet::from(["load".to_owned()])),
                "{nested}"
            );
        }
    }
}

/// A job that logs its fencing token, and appends a line to `overlaps` if another job is running.
const WORK: &str = "exec 9>>working; flock -n 9 || echo overlap >>overlaps
    echo $REDLOCK_RUN_FENCING_TOKEN >>tokens; sleep 0.01";

#[test]
#[ignore = "make compat"]
fn old_and_new_programs_exclude_each_other_although_some_are_killed() {
    let releases = releases();
    let (server, job_dir) = (Server::start(), JobDir::new());
    let programs: Vec<&Path> =
        releases.iter().map(|old| &*old.program).chain([program().as_ref()]).collect();
    in_parallel(trials(150), |trial| {
        let mut rng = Rng::new(0, trial.into());
        let args = ["--key", KEY, "--ttl", "1s", "-q", "--", "bash", "-c", WORK];
        let run = Run::of(rng.one_of(&programs), args)
            .env("REDLOCK_RUN_URL", server.url())
            .in_dir(job_dir.path());
        let mut run = run.spawn();
        if rng.chance(15) {
            std::thread::sleep(rng.length(Duration::ZERO..Duration::from_millis(150)));
            run.signal(SIGKILL);
            let _ = run.finish();
        } else {
            run.finish().expect_status(0);
        }
    });
    assert!(!job_dir.has("overlaps"), "two jobs overlapped");
    let tokens: Vec<u64> =
        job_dir.read("tokens").lines().map(|token| token.parse().expect("a number")).collect();
    assert!(tokens.is_sorted_by(|a, b| a < b), "fencing tokens did not grow: {tokens:?}");
}

#[test]
#[ignore = "make compat"]
fn old_and_new_programs_wake_each_other() {
    for old in releases() {
        for (holder, waiter) in
            [(&*old.program, program().as_ref()), (program().as_ref(), &*old.program)]
        {
            let what = format!("the hand-over from {} to {}", holder.display(), waiter.display());
            stalls::assert_once_within(&what, WOKEN_WITHIN, || {
                let server = Server::start();
                let gate = Gate::new(&server);
                let run = |program: &Path, script: &str| {
                    let args = ["--key", KEY, "-q", "--", "sh", "-c", script];
                    Run::of(program, args).env("REDLOCK_RUN_URL", server.url()).spawn()
                };
                let mut holder = run(holder, &format!("echo $$; {}", gate.wait()));
                holder.job();
                let mut waiter = run(waiter, "true");
                let began = await_new_wait(std::slice::from_ref(&server));
                gate.open();
                waiter.finish().expect_status(0);
                began
            });
        }
    }
}

#[test]
#[ignore = "make compat"]
fn an_old_run_takes_force_for_a_plain_stop_and_a_timeout_for_a_failure() {
    let releases = releases();
    let knows_stop = |old: &&Release| {
        Run::of(&old.program, ["--help"]).finish().stdout_text().contains("stop KEY")
    };
    assert!(releases.iter().any(|old| knows_stop(&old)));
    for old in releases.iter().filter(knows_stop) {
        let server = Server::start();
        let run = |program: &Path, args: &[&str]| {
            Run::of(program, args).env("REDLOCK_RUN_URL", server.url())
        };
        let script = "trap 'echo TERM' TERM; echo $$; while :; do sleep 600 & wait; done";
        let mut holder =
            run(&old.program, &["--key", KEY, "--ttl", "2s", "--kill-after", "0", "-c", script])
                .spawn();
        holder.job();
        let stop = run(program().as_ref(), &["stop", "--force", "--wait", "1500ms", KEY]).finish();
        stop.stderr_contains("treat --force as a plain stop").expect_status(75);
        holder.wait_for_stdout("TERM\n");
        let script = "trap 'exit 0' TERM; sleep 600 & wait";
        let timed_out =
            run(program().as_ref(), &["--key", "slow", "--time-limit", "200ms", "-c", script])
                .finish();
        timed_out.any_output().expect_status(124);
        run(&old.program, &["status", "--failed", "slow"])
            .finish()
            .stdout_contains("124")
            .any_output()
            .expect_status(1);
    }
}

#[test]
#[ignore = "make compat"]
fn old_programs_keep_a_run_without_an_end_and_take_no_time_limit_for_a_success() {
    for release in releases() {
        let server = Server::start();
        let old = |args: &[&str]| {
            Run::of(&release.program, args).env("REDLOCK_RUN_URL", server.url()).finish()
        };
        let limited =
            sh(&server, &["--time-limit", "500ms"], "trap 'exit 0' TERM; sleep 600 & wait");
        limited.finish().any_output().expect_status(124);
        let run = holding(&server, &[]);
        let has_start =
            || server.redis.get("job:runs").is_some_and(|runs| runs.contains(r#""begun""#));
        wait_until("the start is recorded", SOON, has_start);
        run.lose_host();
        server.redis.send(&["DEL", KEY]);
        let shown = old(&["status", KEY]).stdout_text();
        assert!(shown.contains("free") && !shown.contains("ok,"), "{shown}");
        old(&["--key", KEY, "--", "false"]).any_output().expect_status(1);
        let history = Run::on(&server, ["status", "--history", KEY]).finish();
        history.stdout_contains("no end\t").stdout_contains("timed out\t").expect_status(0);
        Run::on(&server, ["status", "--max-age", "1h"])
            .finish()
            .stdout_contains("no success")
            .expect_status(1);
    }
}
