//! `rerun` with real runs. The tables of its rules are in `src/subcommands/crontab/rerun/`, and
//! `cron` compares it with a real cron.

use std::fs;
use std::path::Path;

use nix::sys::signal::Signal::SIGTERM;
use serde_json::Value;

use super::check_crontab::random_command;
use crate::support::job_dir::chmod;
use crate::support::jobs::{write_executable, zone_at_three};
use crate::support::past::pass;
use crate::support::pty::Pty;
use crate::support::rng::Rng;
use crate::support::run::path_with_the_program;
use crate::support::wait::SOON;
use crate::support::{JobDir, Outcome, Run, Server, container, program, tools, trials, wait_until};

/// The next tick is far away, so a test sees only one.
const RUN: &str = "redlock-run --schedule @yearly";

/// A host on which `crontab -l` prints the file `jobs`.
struct Host {
    dir: JobDir,
    server: Server,
}

impl Host {
    fn with_jobs(jobs: &str) -> Self {
        let host = Self { dir: JobDir::new(), server: Server::start_on_port(&[]) };
        chmod(host.dir.path(), 0o777);
        host.install(jobs);
        host.program("crontab", &format!("exec cat {}/jobs", host.dir.path().display()));
        host
    }

    /// Five lines, so the first job is in line 6.
    fn variables(&self) -> String {
        let (home, url) = (self.dir.path().display(), self.server.tcp_url());
        let path = self.path();
        format!(
            "HOME={home}\nPATH={path}\nREDLOCK_RUN_CONFIG=/dev/null\nREDLOCK_RUN_URL={url}\nTZ=UTC\n"
        )
    }

    fn path(&self) -> String {
        format!("{}:{}", self.dir.path().display(), path_with_the_program())
    }

    fn install(&self, jobs: &str) {
        self.dir.script("jobs", &format!("{}{jobs}\n", self.variables()));
    }

    fn program(&self, name: &str, code: &str) {
        write_executable(&self.dir.path().join(name), &format!("#!/bin/sh\n{code}\n"), 0o755);
    }

    fn shell(&self, code: &str) -> Run {
        let run = Run::of("sh", ["-c", code]).env("PATH", self.path()).env("TZ", "UTC");
        run.env("REDLOCK_RUN_URL", self.server.tcp_url()).in_dir(self.dir.path())
    }

    fn rerun(&self, key: &str) -> Run {
        Run::without_url(["rerun", key]).env("PATH", self.path())
    }

    /// Runs `code` with `files` as the only ones in /etc/cron.d, each with one job.
    fn with_cron_d(&self, files: &[(&str, &str)], code: &str) -> Outcome {
        let folder = self.dir.path().join("cron.d");
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir(&folder).expect("a directory");
        for (name, job) in files {
            fs::write(folder.join(name), format!("{}{job}\n", self.variables())).expect("a file");
        }
        let in_namespace = r#"unshare --mount sh -c "mount --bind cron.d /etc/cron.d && $CODE""#;
        self.shell(in_namespace).env("CODE", code).finish()
    }

    #[track_caller]
    fn assert_refused(&self, outcome: Outcome, message: &str, code: i32) {
        outcome.check(!outcome.stderr_text().contains("touch"), "no word of the command");
        outcome.stderr_contains("nothing was run").stderr_contains(message).expect_status(code);
        assert!(!self.dir.path().join("ran").exists(), "{message}");
        assert_eq!(self.server.redis.query::<usize>(&["DBSIZE"]), 0, "{message}");
    }
}

fn can_replace_cron_d() -> bool {
    let exists = Path::new("/etc/cron.d").is_dir();
    if !exists {
        crate::support::skip("there is no /etc/cron.d");
    }
    exists && tools::root() && container::possible()
}

#[test]
fn a_success_clears_the_failure_of_a_tick_from_the_alert() {
    let job = format!("{RUN} --splay 1h --key a -c 'echo $REDLOCK_RUN_TICK $A; test -e fixed'");
    let host = Host::with_jobs(&format!("A=cron\n@yearly {job} || exit 9"));
    let as_cron = || host.shell(&job.replace("--splay 1h", "-q")).env("A", "cron").finish();
    let alert = || host.shell("redlock-run status --failed --overdue").finish().any_output();
    let printed = as_cron().stdout_text();
    assert!(
        printed.ends_with("-01-01T00:00:00+00:00 cron\n") || printed.ends_with("Z cron\n"),
        "{printed}"
    );
    let rerun = || host.rerun("a").env("A", "caller").finish().stdout(&printed);

    rerun().stderr_contains("running line 7 of the crontab of ").expect_status(9);
    alert().expect_status(1);
    host.dir.script("fixed", "");
    let outcome = rerun();
    outcome.check(outcome.stderr_text().lines().count() == 1, "one message");
    outcome.any_output().expect_status(0);
    alert().expect_status(0);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Interruption {
    CtrlC,
    HangUp,
    Term,
    Stop,
}

#[test]
fn a_rerun_that_is_cut_short_is_no_success_although_its_job_exits_with_0() {
    let code = r#"trap "exit 0" HUP INT TERM; echo ready; while :; do sleep 0.05; done"#;
    for (option, how) in [
        ("--schedule @yearly", Interruption::CtrlC),
        ("--schedule @yearly", Interruption::HangUp),
        ("--once-per 1d", Interruption::Term),
        ("--schedule @yearly", Interruption::Stop),
    ] {
        let host = Host::with_jobs(&format!("@yearly exec redlock-run {option} -k a -c '{code}'"));
        let call = |args| host.shell(&format!("redlock-run {args}")).finish().any_output();
        let mut terminal = Pty::spawn(host.rerun("a").into_command());
        terminal.read_until("ready");
        match how {
            Interruption::CtrlC => terminal.write("\x03"),
            Interruption::HangUp => terminal.hang_up(),
            Interruption::Term => terminal.leader().signal(SIGTERM),
            Interruption::Stop => call("stop a").expect_status(0),
        }
        wait_until("the rerun is recorded", SOON, || host.server.redis.exists("a:last"));
        let status: Value = call("status --json a").stdout_text().parse().expect("JSON");
        let run = &status["last_run"];
        assert!(run["code"] == 0 && run["for_tick"] == true, "{how:?}: {status}");
        assert!(status["last_success_at"].is_null(), "{how:?}: {status}");
        // A run that somebody has stopped is no failure either.
        call("status --failed").expect_status((how != Interruption::Stop).into());
    }
}

#[test]
fn only_a_successful_rerun_makes_up_for_the_missed_ticks_of_shell_code() {
    let job = "redlock-run -q --schedule '0 3 * * *' --key a -c 'cd . && test ! -e broken'";
    let zone = zone_at_three();
    let host = Host::with_jobs(&format!("TZ={zone}\n0 3 * * * {job}"));
    let alert = || host.shell("redlock-run status --overdue").finish().any_output();
    host.shell(job).env("TZ", &zone).finish().expect_status(0);
    pass(&host.server, "a", 4 * 24 * 60);

    host.shell("redlock-run --key a -c 'cd . && touch broken'").finish().expect_status(0);
    host.rerun("a").finish().any_output().expect_status(1);
    alert().expect_status(1);
    fs::remove_file(host.dir.path().join("broken")).expect("a file");
    host.rerun("a").finish().any_output().expect_status(0);
    alert().expect_status(0);
}

#[test]
fn it_waits_for_the_running_job_although_the_caller_has_another_redis() {
    let job = format!(
        "{RUN} --key a -c 'echo in >>log; until [ -e end ]; do sleep 0.02; done; echo out >>log'"
    );
    let (host, other) = (Host::with_jobs(""), Server::start());
    // A URL in the crontab would replace the caller's, even if that were passed on.
    let url = format!("REDLOCK_RUN_URL={}\n", host.server.tcp_url());
    host.dir.script("conf", &url);
    let variables = host.variables().replace(&url, "").replace("/dev/null", "./conf");
    host.dir.script("jobs", &format!("{variables}@yearly {job}\n"));
    let first = host.shell(&job).spawn();
    wait_until("the job runs", SOON, || host.dir.has("log"));
    let rerun = host.rerun("a").env("REDLOCK_RUN_URL", other.url()).spawn();
    wait_until("the rerun waits", SOON, || host.server.waiters() == 1);
    host.dir.script("end", "");
    for mut run in [first, rerun] {
        run.finish().any_output().expect_status(0);
    }
    assert_eq!(host.dir.read("log"), "in\nout\nin\nout");
    assert_eq!(other.redis.query::<usize>(&["DBSIZE"]), 0);
}

#[test]
fn a_rerun_completes_no_tick() {
    for option in ["--schedule @yearly", "--once-per 1d"] {
        let job = format!("redlock-run -q {option} --key a -- echo ran");
        let host = Host::with_jobs(&format!("@yearly {job}"));
        host.rerun("a").finish().stdout("ran\n").any_output().expect_status(0);
        host.shell(&format!("{job}; {job}")).finish().stdout("ran\n").expect_status(0);
        host.rerun("a").finish().stdout("ran\n").any_output().expect_status(0);
    }
}

#[test]
fn each_refusal_runs_nothing() {
    let job = |rest: &str| format!("@yearly touch ran; {RUN} {rest}");
    let host = Host::with_jobs("");
    for (jobs, message, code) in [
        (job("--key a.bc true"), "no scheduled job with the key 'a.b'", 78),
        (job("--key a-b true"), "/etc/crontab or /etc/cron.d", 78),
        (job("--key c -- redlock-run --key a.b true"), "run this as that user", 78),
        ("@yearly redlock-run --key a.b touch ran".into(), "without --schedule", 78),
        (format!("{0}\n{0}", job("--key a.b true")), ", line 7 of the crontab", 78),
        (job("--key a.b date +%F"), "an unescaped %", 78),
        (job("--key a.b true").replace("-run", "-'run'"), "cannot add --rerun to line 6", 78),
        (format!("SHELL=/no/sh\n{}", job("--key a.b true")), "correct SHELL=", 127),
        (
            format!("{}{}", job("--key a.b true"), "\n".repeat(100_000)),
            "more than 100,000 lines",
            78,
        ),
    ] {
        host.install(&jobs);
        host.assert_refused(host.rerun("a.b").finish(), message, code);
    }
    host.install(&job("--key a.b true"));
    for option in ["--dry-run", "jobs"] {
        let outcome = host.shell(&format!("redlock-run rerun a.b {option}")).finish();
        outcome.stderr_contains("unexpected argument").expect_status(64);
    }
    host.program("crontab", "cat jobs; echo not allowed >&2; exit 1");
    let outcome = host.shell("redlock-run rerun a.b").finish();
    host.assert_refused(outcome, "was not read: not allowed", 78);
}

#[test]
fn the_crontab_of_busybox_is_refused() {
    for link in ["ln -s", "ln"] {
        let host = Host::with_jobs(&format!("@yearly {RUN} --key a touch ran"));
        let line = format!("mv crontab busybox; {link} busybox crontab; redlock-run rerun a");
        host.assert_refused(host.shell(&line).finish(), "BusyBox", 78);
    }
}

#[test]
fn a_line_in_cron_d_runs_only_as_its_user_and_only_if_cron_reads_its_file() {
    if !can_replace_cron_d() {
        return;
    }
    let host = Host::with_jobs("");
    let job = format!("@yearly daemon {RUN} --key a -c 'touch ran; echo $LOGNAME'");
    let as_daemon = "setpriv --reuid daemon redlock-run rerun a";
    let (shop, copy) = (("shop", &*job), ("copy", &*job));
    for (files, code, message, status) in [
        (&[shop][..], "redlock-run rerun a", "hint: sudo -u daemon redlock-run rerun a\n", 77),
        (&[shop, copy], as_daemon, "line 6 of /etc/cron.d/copy, line 6 of /etc/cron.d/shop", 78),
        (
            &[shop],
            &format!("chmod 600 cron.d/*; {as_daemon}"),
            "/shop was not read: permission",
            78,
        ),
    ] {
        host.assert_refused(host.with_cron_d(files, code), message, status);
    }
    let files = [shop, ("shop.bak", &job), ("shop~", &job), ("#shop#", &job)];
    let outcome = host.with_cron_d(&files, &format!("mkfifo cron.d/pipe; {as_daemon}"));
    let message = "redlock-run: running line 6 of /etc/cron.d/shop\n";
    outcome.stdout("daemon\n").stderr(message).expect_status(0);
}

#[test]
fn a_host_with_cronie_has_its_file_names_its_prefix_and_its_locale() {
    const OWN_ETC: &str = "mkdir -p etc && cp -r cron.d /etc/passwd etc && mount --bind etc /etc
        echo 'LANG=\"C.UTF-8\"' >etc/locale.conf; redlock-run rerun a";
    if !can_replace_cron_d() {
        return;
    }
    for (version, names, prefix, printed) in [
        ("cronie 1.7.2", ["shop.cron", "shop.cron.rpmsave"], "", "C.UTF-8\n"),
        ("cronie 1.7.2", ["shop", ".shop"], "-n cd / &&", "C.UTF-8\n"),
        ("", ["shop", "shop.cron"], "", "\n"),
    ] {
        let host = Host::with_jobs("");
        host.program("crontab", &format!("case $* in *-V) echo {version} ;; esac"));
        let job = format!("@yearly root {prefix} {RUN} --key a -c 'echo $LANG'");
        let outcome = host.with_cron_d(&names.map(|name| (name, &*job)), OWN_ETC);
        let message = format!("redlock-run: running line 6 of /etc/cron.d/{}\n", names[0]);
        outcome.stdout(printed).stderr(message).expect_status(0);
    }
}

#[test]
fn a_file_that_cron_ignores_neither_runs_nor_hides_the_real_line() {
    if !can_replace_cron_d() {
        return;
    }
    let host = Host::with_jobs("");
    let job = format!("@yearly root {RUN} --key a touch ran");
    let code = "chown daemon cron.d/copy; redlock-run rerun a";
    let message = "/etc/cron.d/copy was not read: cron ignores it because it is not owned by root";
    host.assert_refused(host.with_cron_d(&[("copy", &job)], code), message, 78);
    let outcome = host.with_cron_d(&[("copy", &job), ("shop", &job)], code);
    outcome.stderr("redlock-run: running line 6 of /etc/cron.d/shop\n").expect_status(0);
}

#[test]
fn the_hidden_option_needs_a_schedule_and_is_not_offered() {
    let outcome = Run::without_url(["--rerun", "--key", "a", "true"]).finish();
    outcome.stderr_contains("--rerun requires --once-per or --schedule").expect_status(78);
    for words in [&["--help"][..], &["man"], &["complete", "--re"], &["--reru", "-k", "a", "b"]] {
        let outcome = Run::without_url(words).finish();
        let text = (outcome.stdout_text() + &outcome.stderr_text()).replace('\\', "");
        assert!(!text.contains("--rerun"), "{words:?}");
    }
}

/// `SEED` and `REDLOCK_TRIALS` draw other commands.
#[test]
fn each_converted_line_is_found_by_its_key_and_runs_its_original_command() {
    let seed = program::number("SEED").expect("a number").unwrap_or(1);
    let (host, mut rng) = (Host::with_jobs(""), Rng::new(seed, 0));
    host.program("show", r#"printf '[%s]' "$@""#);
    for shell in ["/bin/sh", "/bin/bash"] {
        // Without `wait`, the output of a background process would arrive only sometimes.
        let mut command = || random_command(&mut rng).replace("'l &'", "'l & wait'");
        let old: Vec<_> = (0..trials(40)).map(|_| format!("show {}", command())).collect();
        let lines: Vec<_> = old.iter().map(|command| format!("@yearly {command}\n")).collect();
        host.dir.script("old", &format!("SHELL={shell}\n{}", lines.concat()));
        let new = host.shell("redlock-run convert-crontab --name shop old").finish().stdout_text();
        host.install(&new);
        let mut wrapped = 0;
        for (old, new) in old.iter().zip(new.lines().skip(1)) {
            let Some(key) = new.split(' ').find(|word| word.starts_with("shop-")) else { continue };
            wrapped += 1;
            let code = old.replace(r"\\", "\0").replace(r"\%", "%").replace('\0', r"\");
            let before = effect(&host, Run::of(shell, ["-c", &code]).env("PATH", host.path()));
            assert_eq!(effect(&host, host.rerun(key)), before, "SEED={seed}: {new}");
        }
        assert!(wrapped > old.len() / 2, "SEED={seed}: {new}");
    }
}

/// The output and the exit code of `run`, and what it has written to the files of `random_command`.
fn effect(host: &Host, run: Run) -> (String, Option<i32>, [Option<Vec<u8>>; 3]) {
    let outcome = run.in_dir(host.dir.path()).finish();
    let files = ["f", "g", "h"].map(|name| {
        let file = host.dir.path().join(name);
        fs::read(&file).ok().inspect(|_| fs::remove_file(file).expect("a file"))
    });
    (outcome.stdout_text(), outcome.code(), files)
}
