//! The wait queue, shared locks and the records for monitoring beside the released programs, and
//! with the rights that those documented.

use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal::{SIGCONT, SIGSTOP, SIGTERM};
use serde_json::Value;

use super::check_crontab::random_command;
use super::compatibility::{Release, releases};
use super::keep_alive::KeptAlive;
use crate::lock::waiters::{Waiters, all_succeed};
use crate::support::jobs::{Gate, KEY, SLEEPS, holding, zone_at_three};
use crate::support::past::pass;
use crate::support::rng::Rng;
use crate::support::scratch::program;
use crate::support::wait::{SOON, stays};
use crate::support::{JobDir, Run, Server, wait_until};

#[test]
#[ignore = "make compat"]
fn the_permissions_of_each_release_let_old_and_new_runs_wait_for_each_other() {
    for old in releases() {
        let server = Server::start_on_port(&[]);
        let pages =
            ["README.md", "docs/redis.md", "docs/tls-and-acl.md", "docs/redis/tls-and-acl.md"]
                .map(|page| old.page(page).unwrap_or_default())
                .concat();
        let rights = pages
            .lines()
            .find(|line| line.starts_with("ACL SETUSER ") && line.contains(" ~job "))
            .expect("a line of rights");
        server.redis.send(&rights.replace(" minimal ", " jobs ").split(' ').collect::<Vec<_>>());
        let url = server.tcp_url().replace("://", "://jobs:PASSWORD@");
        let run =
            |program: &Path, args: &[&str]| Run::of(program, args).env("REDLOCK_RUN_URL", &url);
        let new: &Path = program().as_ref();
        for (program, options) in [(&*old.program, &[][..]), (new, &[]), (new, &["--shared"])] {
            let mut holder =
                run(program, &[options, &["-k", KEY, "--", "sh", "-c", SLEEPS]].concat()).spawn();
            holder.job();
            let waiters = [&*old.program, new, new]
                .map(|it| run(it, &["-k", KEY, "--", "echo", "ran"]).spawn());
            wait_until("all wait", SOON, || server.waiters() == 3);
            holder.signal(SIGTERM);
            for mut waiter in waiters {
                waiter.finish().stdout("ran\n").any_output().expect_status(0);
            }
        }
        run(new, &["status", KEY]).finish().any_output().expect_status(1);
        run(new, &["check", KEY]).finish().stdout_contains("+zadd").expect_status(0);
    }
}

#[test]
#[ignore = "make compat"]
fn readers_keep_an_old_run_out_and_wake_it_when_the_last_has_ended() {
    for old in releases() {
        let server = Server::start();
        let run = |args: &[&str]| Run::of(&old.program, args).env("REDLOCK_RUN_URL", server.url());
        let readers = [holding(&server, &["-s"]), holding(&server, &["-s"])];
        run(&["-n", "-k", KEY, "--", "true"]).finish().stderr_contains("held by").expect_status(75);
        run(&["status", KEY]).finish().stdout_contains("held").expect_status(0);
        let mut writer = run(&["-q", "-k", KEY, "--", "echo", "ran"]).spawn();
        for reader in readers {
            writer.keeps_running(Duration::from_millis(300));
            reader.signal(SIGTERM);
            wait_until("the reader has ended", SOON, || reader.wrapper().is_dead());
        }
        writer.finish().stdout("ran\n").expect_status(0);
    }
}

/// The releases that have `option`.
fn with_option(option: &str) -> Vec<Release> {
    let has_it =
        |old: &Release| Run::of(&old.program, ["--help"]).finish().stdout_text().contains(option);
    let all = releases();
    assert!(all.iter().any(has_it));
    all.into_iter().filter(has_it).collect()
}

/// 1.1.0 and later releases, because 1.1.0 has added `--standby`.
fn since_1_1_0() -> Vec<Release> {
    with_option("--standby")
}

#[test]
#[ignore = "make compat"]
fn old_and_new_programs_complete_the_ticks_of_one_schedule_in_turn() {
    for old in with_option("--schedule") {
        let (server, zone, note) = (Server::start(), zone_at_three(), "𝄞".repeat(200));
        let run = |program: &Path, args: &[&str]| {
            Run::of(program, args).env("REDLOCK_RUN_URL", server.url()).env("TZ", &zone).finish()
        };
        let (old, new): (&Path, &Path) = (&old.program, program().as_ref());
        // The second line changes the ticks, and the third is so long that the record must leave it
        // out.
        let lines = ["0 3 * * *", "0 3,15 * * *", &format!("{} 3 * * *", ["0"; 500].join(","))];
        for line in lines {
            for (first, second) in [(new, old), (old, new), (new, old)] {
                let tick = ["-q", "-k", KEY, "--note", &note, "--schedule", line, "echo", "ran"];
                run(first, &tick).stdout("ran\n").expect_status(0);
                run(second, &tick).expect_status(0);
                let next = |program| {
                    run(program, &["status", "--json", KEY])
                        .stdout_text()
                        .parse::<Value>()
                        .expect("JSON")["next"]
                        .clone()
                };
                assert!(next(old).is_string() && next(old) == next(new));
                run(second, &["status", "--failed", "--overdue", KEY]).expect_status(0);
                pass(&server, KEY, 3 * 24 * 60);
                run(second, &["status", "--overdue"]).stdout_contains("was due").expect_status(1);
            }
        }
    }
}

#[test]
#[ignore = "make compat"]
fn an_old_program_reads_the_record_of_a_missing_command_and_then_runs_its_tick() {
    for old in with_option("--schedule") {
        let server = Server::start();
        let run = |args: &[&str]| {
            Run::of(&old.program, args).env("REDLOCK_RUN_URL", server.url()).finish()
        };
        let line = |command| ["-q", "-k", KEY, "--schedule", "@yearly", "--splay", "1ms", command];
        Run::on(&server, line("no-such-command")).finish().any_output().expect_status(127);
        run(&["status", "--failed"]).stdout_contains("job: last run exit 127").expect_status(1);
        run(&line("echo")).stdout("\n").expect_status(0);
        run(&["status", "--failed", "--overdue"]).expect_status(0);
        Run::on(&server, ["status", "--failed", "--overdue"]).finish().expect_status(0);
    }
}

#[test]
#[ignore = "make compat"]
fn an_old_program_reads_the_record_of_a_rerun_like_that_of_a_plain_run() {
    for old in releases() {
        for code in [0, 3] {
            let (server, job) = (Server::start(), format!("exit {code}"));
            let run = |args: &[&str]| {
                Run::of(&old.program, args).env("REDLOCK_RUN_URL", server.url()).finish()
            };
            let last_status = || {
                let status = run(&["status", "--json", KEY]).stdout_text();
                status.parse::<Value>().expect("JSON")["last_run"]["status"].clone()
            };
            let rerun = ["--rerun", "--schedule", "@yearly", "-k", KEY, "-c", &job];
            Run::on(&server, rerun).finish().expect_status(code);
            assert!(server.redis.get("job:last").expect("a record").contains(r#""rerun":true"#));
            let of_rerun = last_status();
            run(&["-k", KEY, "--", "sh", "-c", "exit 7"]).expect_status(7);
            // A release that keeps no records shows neither run.
            if !(of_rerun.is_null() && last_status().is_null()) {
                assert_eq!([of_rerun, last_status()], [code, 7], "{}", old.program.display());
            }
        }
    }
}

#[test]
#[ignore = "make compat"]
fn an_old_program_sees_an_ordinary_lock_where_a_daemon_has_a_standby() {
    for old in releases() {
        let server = Server::start();
        let run = |args: &[&str]| Run::of(&old.program, args).env("REDLOCK_RUN_URL", server.url());
        let leader = holding(&server, &["--standby"]);
        run(&["status", KEY]).finish().stdout_contains("held").expect_status(0);
        let mut successor = run(&["-q", "-k", KEY, "--", "sh", "-c", SLEEPS]).spawn();
        wait_until("the old run waits", SOON, || server.waiters() == 1);
        leader.signal(SIGTERM);
        successor.job();
        // A run records its start after 100 ms, and `pass` must find that record.
        successor.keeps_running(Duration::from_millis(700));
        run(&["status", KEY]).finish().stdout_contains("held").expect_status(0);
        pass(&server, KEY, 5);
        Run::on(&server, ["status", "--failed", "--overdue", KEY]).finish().expect_status(0);
    }
}

#[test]
#[ignore = "make compat"]
fn an_old_run_obeys_a_waiting_pause_and_its_nested_new_run_passes_it() {
    for old in releases() {
        let server = Server::start();
        let run = |args: &[&str]| Run::of(&old.program, args).env("REDLOCK_RUN_URL", server.url());
        // The first release passes no tokens on.
        let passes_tokens =
            run(&["-k", "any", "--", "printenv", "REDLOCK_RUN_HELD"]).finish().any_output();
        let nested = if passes_tokens.code() == Some(0) {
            format!("{} -n -k child true", program())
        } else {
            ":".into()
        };
        let gate = Gate::new(&server);
        let script = format!("echo $$; {}; {nested}", gate.wait());
        let mut parent = run(&["-k", "parent", "--", "sh", "-c", &script]).spawn();
        parent.job();
        let mut pause = Run::on(&server, ["pause", "-w", "15s", "parent", "child"]).spawn();
        pause.wait_for_stderr("waiting for parent");
        run(&["-n", "-k", "child", "--", "true"])
            .finish()
            .stderr_contains("root@")
            .expect_status(75);
        run(&["status", "child"]).finish().stdout_contains("child").expect_status(0);
        gate.open();
        parent.finish().any_output().expect_status(0);
        pause.finish().any_output().expect_status(0);
        run(&["-n", "-k", "parent", "--", "true"]).finish().any_output().expect_status(75);
    }
}

/// The releases that have the subcommand `pause`.
fn with_pause() -> Vec<Release> {
    let has_pause = |old: &Release| {
        Run::of(&old.program, ["pause", "--help"]).finish().any_output().code() == Some(0)
    };
    releases().into_iter().filter(has_pause).collect()
}

#[test]
#[ignore = "make compat"]
fn old_and_new_pauses_extend_and_lift_each_other() {
    for old in with_pause() {
        let server = Server::start();
        let run = |program: &Path, line: &str| {
            Run::of(program, line.split(' ')).env("REDLOCK_RUN_URL", server.url()).finish()
        };
        let (old, new): (&Path, &Path) = (&old.program, program().as_ref());
        for (first, second) in [(old, new), (new, old)] {
            for (program, hours, expected) in [(first, 2, 2), (second, 1, 2), (second, 3, 3)] {
                run(program, &format!("pause --for {hours}h job")).any_output().expect_status(0);
                let minutes = server.redis.pttl(KEY) / 60_000;
                assert!((expected * 60 - 2..=expected * 60).contains(&minutes), "{minutes}");
            }
            run(first, "resume job").stderr_contains("resumed").expect_status(0);
            assert!(!server.redis.exists(KEY));
        }
        run(old, "pause --for 2d --note audit job").any_output().expect_status(0);
        run(new, "pause --note deploy job").stderr_contains("(audit)").expect_status(0);
        run(old, "resume job").stderr_contains("(audit)").expect_status(0);
    }
}

#[test]
#[ignore = "make compat"]
fn an_old_release_frees_a_slot_of_acquire_by_its_name_and_lifts_a_pause_that_has_a_mark() {
    for old in with_pause() {
        let server = Server::start();
        let run = |args: &[&str]| {
            Run::of(&old.program, args).env("REDLOCK_RUN_URL", server.url()).finish()
        };
        let _first = holding(&server, &[]);
        let token = Run::on(&server, ["acquire", "--ttl", "1m", "--slots", "2", KEY])
            .finish()
            .any_output()
            .stdout_text();
        run(&["release", "--token", token.trim(), "job:slot:2"]).expect_status(0);
        let mut pause = Run::on(&server, ["pause", KEY, "child"]).spawn();
        pause.wait_for_stderr("waiting for job");
        pause.lose_host();
        assert!(server.redis.get("child").is_some_and(|value| value.contains('>')));
        run(&["resume", "child"]).stderr_contains("resumed").expect_status(0);
        assert!(!server.redis.exists("child"));
    }
}

#[test]
#[ignore = "make compat"]
fn status_stop_release_and_nested_runs_of_1_1_0_work_with_a_lock_that_is_kept_alive() {
    for old in since_1_1_0() {
        let server = Server::start();
        let run = |args: &[&str]| {
            Run::of(&old.program, args)
                .env("REDLOCK_RUN_URL", server.url())
                .env("REDLOCK_RUN_TTL", "3s")
        };
        let acquire = Run::on(
            &server,
            ["acquire", "--keep-alive", "--ttl", "1h", "--note", "pipeline 7", KEY],
        );
        let lock = KeptAlive::by(acquire.env("REDLOCK_RUN_TTL", "3s"), &server, KEY);
        let step =
            |script| run(&["-n", "-k", KEY, "-c", script]).env("REDLOCK_RUN_HELD", &lock.token);
        run(&["status", KEY])
            .finish()
            .stdout_contains("redlock-run acquire), pipeline 7")
            .expect_status(0);
        run(&["-n", "-k", KEY, "true"]).finish().stderr_contains("held by").expect_status(75);

        let mut stopped = step(SLEEPS).spawn();
        stopped.job();
        run(&["stop", KEY]).finish().any_output().expect_status(0);
        stopped.finish().any_output().expect_signal(SIGTERM);
        stays("the lock is kept alive", Duration::from_secs(4), || server.redis.exists(KEY));
        step("sleep 2; echo ran").finish().stdout("ran\n").expect_status(0);

        run(&["release", "--token", &lock.token, KEY]).finish().expect_status(0);
        wait_until("the background process has ended", SOON, || lock.process.is_dead());
        assert!(!server.redis.exists(KEY));
    }
}

#[test]
#[ignore = "make compat"]
fn old_and_new_waiters_keep_their_order() {
    for old in since_1_1_0() {
        let server = Server::start();
        let waiters = Waiters::on(&server);
        let holder = waiters.holding(&[]);
        // Each version hands the lock over to its own kind and to the other.
        let runs = ["old1", "new2", "new3", "old4", "old5", "new6", "old7", "new8"].map(|name| {
            let program = if name.starts_with("old") { &*old.program } else { program().as_ref() };
            let job = format!("printf '{name} ' >>served; sleep 0.2");
            waiters.enter(waiters.command_of(program, &["-q", "-k", KEY, "--", "sh", "-c", &job]))
        });
        waiters.hand_over(holder, "old1 new2 new3 old4 old5 new6 old7 new8", SOON);
        all_succeed(runs);
    }
}

#[test]
#[ignore = "make compat"]
fn a_lock_delay_protects_an_old_holder_and_keeps_old_runs_out() {
    for old in since_1_1_0() {
        let server = Server::start();
        let waiters = Waiters::on(&server);
        let run = |args: &[&str]| waiters.command_of(&old.program, args);
        let mut holder = run(&["--ttl", "6s", "-k", KEY, "--", "sh", "-c", SLEEPS]).spawn();
        holder.job();
        let mut waiter = waiters.wait("waiter", &[], ":");
        wait_until("the new run waits", SOON, || server.redis.calls("blpop") > 0);
        holder.signal(SIGSTOP);
        server.redis.send(&["FLUSHALL"]);
        wait_until("the lock is delayed", SOON, || server.redis.exists(KEY));
        run(&["-n", "-k", KEY, "--", "true"]).finish().any_output().expect_status(75);
        run(&["status", KEY]).finish().stdout_contains("held").expect_status(0);
        holder.signal(SIGCONT);
        holder.finish().any_output().expect_status(79);
        // Since 1.2.0, which has also added `--dry-run`, the holder's release ends the delay.
        if run(&["--help"]).finish().stdout_text().contains("--dry-run") {
            waiter.finish().any_output().expect_status(0);
        } else {
            assert_eq!(waiters.served(), "");
            waiter.signal(SIGTERM);
            waiter.finish().any_output().expect_signal(SIGTERM);
        }
    }
}

#[test]
#[ignore = "make compat"]
fn a_lock_delay_protects_a_step_of_1_2_0_until_its_release() {
    for old in with_option("--dry-run") {
        let server = Server::start();
        let waiters = Waiters::on(&server);
        let run = |args: &[&str]| waiters.command_of(&old.program, args);
        let token = run(&["acquire", "--ttl", "1h", KEY]).finish().stdout_text();
        let mut step = run(&["--token", token.trim(), "-k", KEY, "-c", SLEEPS]).spawn();
        step.job();
        let mut waiter = waiters.wait("waiter", &[], ":");
        wait_until("the new run waits", SOON, || server.redis.calls("blpop") > 0);
        server.redis.send(&["FLUSHALL"]);
        waiter.wait_for_stderr("keeping it blocked");
        step.finish().any_output().expect_status(79);
        run(&["status", KEY]).finish().stdout_contains("held by a lock delay").expect_status(0);
        run(&["release", "--token", token.trim(), KEY]).finish().any_output().expect_status(79);
        assert!(!server.redis.get(KEY).is_some_and(|value| value.contains("delay_for")));
        waiter.finish().any_output().expect_status(0);
    }
}

/// People may convert during a build, so a changed key would run a job twice during an upgrade.
#[test]
#[ignore = "make compat"]
fn a_conversion_with_prefix_prints_the_lines_of_each_release() {
    let (dir, mut rng) = (JobDir::new(), Rng::new(1, 0));
    let random: String =
        (0..2000).map(|_| format!("@daily {}", random_command(&mut rng)) + "\n").collect();
    dir.script("crontab", &(random + include_str!("../fixtures/crontab")));
    for old in releases() {
        if !Run::of(&old.program, ["--help"]).finish().stdout_text().contains("convert-crontab") {
            continue;
        }
        for format in [None, Some("--system")] {
            let args =
                ["convert-crontab", "--prefix", "shop-", "crontab"].into_iter().chain(format);
            let convert =
                |program: &Path| Run::of(program, args.clone()).in_dir(dir.path()).finish();
            let lines = convert(&old.program).stdout_text();
            assert!(lines.matches(" --key shop-").count() > 100, "{lines}");
            convert(program().as_ref())
                .stdout(lines)
                .stderr_contains("only one host")
                .expect_status(1);
        }
    }
}
