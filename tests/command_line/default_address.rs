//! Without a configured address, a run uses the Redis on its own host, which other hosts do not
//! share.

use std::fs;
use std::path::Path;

use crate::support::jobs::{Gate, KEY, SLEEPS, write_executable};
use crate::support::pty::Pty;
use crate::support::wait::SOON;
use crate::support::{JobDir, Outcome, Run, Server, host, scratch, tools, wait_until};

const WARNING: &str = "redlock-run: no Redis URL is set: using redis://127.0.0.1:6379/0 on this host, which other hosts do not share\n\
    redlock-run:   hint: set REDLOCK_RUN_URL=redis://HOST, or put it in /etc/redlock-run.conf\n";

/// Starts a Redis at the default address of the current simulated host.
fn local_redis() -> Server {
    Server::start_with(&["--port", "6379"])
}

#[test]
fn a_run_warns_when_it_falls_back_to_the_default_address() {
    if !host::possible() {
        return;
    }
    host::on_another_host(|| {
        let _redis = local_redis();
        let run = |options: &[&str], job: &[&str]| {
            Run::without_url([&["--key", KEY], options, &["--"], job].concat())
        };
        run(&[], &["echo", "ran"]).finish().stdout("ran\n").stderr(WARNING).expect_status(0);
        run(&["-q"], &["true"]).finish().expect_status(0);
        run(&["-u", "127.0.0.1"], &["true"]).finish().expect_status(0);
        run(&[], &["true"]).env("REDIS_URL", "redis://127.0.0.1:6379/0").finish().expect_status(0);
        let line = "redlock-run --key job -- echo ran; echo over";
        let mut pty = Pty::spawn(Run::of("sh", ["-c", line]).into_command());
        let seen = pty.read_until("over\r\n").replace('\r', "");
        assert!(seen.contains(WARNING) && seen.contains("ran\n"), "{seen}");
        let mut holder = run(&["-q"], &["sh", "-c", SLEEPS]).spawn();
        holder.job();
        run(&["-n", "-E", "0"], &["true"]).finish().stderr(WARNING).expect_status(0);
    });
}

#[test]
fn acquire_status_and_release_warn_too() {
    if !host::possible() {
        return;
    }
    host::on_another_host(|| {
        let _redis = local_redis();
        let run = |args: &[&str]| Run::without_url(args).finish();
        let acquired = run(&["acquire", "--ttl", "1m", KEY]);
        let token = acquired.stdout_text();
        acquired.stdout(&token).stderr(WARNING).expect_status(0);
        run(&["status", KEY]).stdout_contains("held").stderr(WARNING).expect_status(0);
        run(&["release", "--token", token.trim(), KEY]).stderr(WARNING).expect_status(0);
    });
}

/// sudo may have dropped the caller's `REDLOCK_RUN_URL`. The run would then lock on the wrong
/// server.
#[test]
fn under_sudo_or_su_the_default_address_is_refused_with_a_hint() {
    if !host::possible() {
        return;
    }
    host::on_another_host(|| {
        let redis = local_redis();
        let run =
            |args: &[&str]| Run::without_url([args, &["--key", KEY, "--", "echo", "ran"]].concat());
        let refused = |run: Run, hint: &str| {
            run.finish()
                .stderr_contains("no Redis URL is set")
                .stderr_contains(hint)
                .expect_status(78);
        };
        for name in ["SUDO_USER", "SUDO_COMMAND", "DOAS_USER"] {
            let hint = if name == "DOAS_USER" {
                "/etc/redlock-run.conf"
            } else {
                "sudo --preserve-env=REDLOCK_RUN_URL"
            };
            refused(run(&[]).env(name, "somebody"), hint);
        }
        let ran = |run: Run| run.finish().stdout("ran\n").expect_status(0);
        ran(run(&["--url", "127.0.0.1"]).env("SUDO_USER", "somebody"));
        ran(run(&[]).env("REDIS_URL", redis.url()).env("SUDO_USER", "somebody"));
        if !tools::root() {
            return;
        }
        let line =
            format!("REDLOCK_RUN_CONFIG=/dev/null {} --key {KEY} -- echo ran", scratch::program());
        let su = |login: &[&str]| Run::of("su", [login, &["root", "-c", &line]].concat());
        refused(
            su(&["-"]).env("REDLOCK_RUN_URL", redis.url()),
            "su --whitelist-environment=REDLOCK_RUN_URL",
        );
        // Without `-`, su keeps the environment.
        ran(su(&[]).env("REDLOCK_RUN_URL", redis.url()));
        su(&[]).finish().stdout("ran\n").stderr(WARNING).expect_status(0);
    });
}

#[test]
fn an_option_of_the_command_is_not_taken_for_a_login_option_of_runuser() {
    let Some(runuser) = tools::find("runuser") else { return };
    if !host::possible() || !tools::root() {
        return;
    }
    host::on_another_host(|| {
        let _redis = local_redis();
        let line = ["-u", "root", "--", scratch::program(), "-k", KEY, "--", "ls", "-ld", "/"];
        Run::of(&runuser, line).finish().stdout_contains(" /\n").stderr(WARNING).expect_status(0);
    });
}

/// A line of the example crontab, as cron runs it, with `job` in place of the example's.
fn crontab_line(job: &Path) -> String {
    let example = include_str!("../../examples/cron/crontab");
    let line = example.lines().find(|line| line.starts_with("0 3 * * *")).expect("a crontab");
    let (_, options) = line.split_once("redlock-run ").expect("a redlock-run command");
    let options = options.strip_suffix("backup").expect("the job at the end of the line");
    format!("redlock-run {options}{}", job.display())
}

/// Runs the example's crontab line on two hosts at once, each with a local Redis. `SHARED` in
/// `settings` stands for the address of a Redis that both can reach. Returns the outcomes and how
/// many times the job ran.
fn on_two_hosts(settings: &str) -> ([Outcome; 2], usize) {
    let shared = Server::start();
    let dir = JobDir::new();
    let gate = Gate::new(&shared);
    let job = dir.path().join("backup");
    write_executable(&job, &format!("#!/bin/sh\necho ran >>jobs\n{}\n", gate.wait()), 0o755);
    dir.script("settings", &settings.replace("SHARED", &shared.url()));
    let (line, zone) = (crontab_line(&job), crate::support::jobs::zone_at_three());
    let cron = || {
        let run =
            Run::of("sh", ["-c", &line]).env("REDLOCK_RUN_CONFIG", dir.path().join("settings"));
        run.env("TZ", &zone).in_dir(dir.path()).spawn()
    };
    let jobs = || fs::read_to_string(dir.path().join("jobs")).unwrap_or_default().lines().count();
    host::on_another_host(|| {
        let _redis = local_redis();
        let mut first = cron();
        wait_until("the first host runs the job", SOON, || jobs() == 1);
        let second = host::on_another_host(|| {
            let _redis = local_redis();
            let mut second = cron();
            wait_until("the second host runs the job or waits", SOON, || {
                jobs() == 2 || shared.waiters() == 1
            });
            gate.open();
            second.finish()
        });
        ([first.finish(), second], jobs())
    })
}

#[test]
fn two_hosts_with_a_local_redis_each_both_run_the_job_and_warn() {
    if !host::possible() {
        return;
    }
    let (runs, jobs) = on_two_hosts("");
    for run in runs {
        run.stderr(WARNING).expect_status(0);
    }
    assert_eq!(jobs, 2);
}

#[test]
fn two_hosts_with_the_same_settings_file_run_the_job_once_silently() {
    if !host::possible() {
        return;
    }
    let (runs, jobs) = on_two_hosts("REDLOCK_RUN_URL=SHARED\n");
    for run in runs {
        run.expect_status(0);
    }
    assert_eq!(jobs, 1);
}

/// A CI service puts an empty text in the place of a secret that is missing.
#[test]
fn the_warning_and_the_error_say_that_the_variable_is_empty() {
    if !host::possible() {
        return;
    }
    host::on_another_host(|| {
        let says_so = |line: &[&str], name: &str, value: &str| {
            let outcome = Run::without_url(line).env(name, value).finish();
            let all = outcome.stdout_text() + &outcome.stderr_text();
            outcome.check(all.contains(&format!("{name} is set, but empty")), "the reason");
        };
        says_so(&["-n", "--key", KEY, "true"], "REDLOCK_RUN_URL", "");
        let _redis = local_redis();
        for line in [&["--key", KEY, "true"][..], &["status"], &["check"]] {
            says_so(line, "REDLOCK_RUN_URL", "");
            says_so(line, "REDIS_URL", "\"\"");
        }
    });
}
