//! A real cron(8) with two users as two hosts. `REDLOCK_TRIALS=3` waits for three minutes instead
//! of one.
//!
//! The trial with three hosts takes ten minutes, and runs only if `REDLOCK_CRON_OLD` names the
//! release c2c459a, as in `REDLOCK_CRON_OLD=$PWD/target/releases/c2c459a/redlock-run cargo test
//! --test tests -- cron::` after `make compat`.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use nix::sys::signal::Signal::SIGKILL;

use crate::support::job_dir::chmod;
use crate::support::jobs::write_executable;
use crate::support::wait::stays;
use crate::support::{JobDir, Run, Server, container, downloads, tools, trials, wait_until};

/// Starts cron in isolation: with no other crontabs, and with a sendmail that saves mails to a
/// file.
const ISOLATED_CRON: &str = r#"
mount -t tmpfs none /var/spool && mount -t tmpfs none /run && mount -t tmpfs none /usr/sbin || exit
if [ -d /etc/cron.d ]; then mount -t tmpfs none /etc/cron.d || exit; fi
if [ -e /etc/crontab ]; then mount --bind /dev/null /etc/crontab || exit; fi
mkdir -p /var/spool/cron/crontabs
cp "$1/sendmail" /usr/sbin/
for user in ${USERS:-daemon bin}; do
    cp "$1/$HOST$user" /var/spool/cron/crontabs/$user
    chown "$user" "/var/spool/cron/crontabs/$user"
    chmod 600 "/var/spool/cron/crontabs/$user"
done
if [ "$INSTALL" ]; then sh -ec "$INSTALL" || exit; fi
if [ "$HOST" ]; then hostname "$HOST" || exit; fi
exec "$2" -f
"#;

#[test]
fn the_same_line_on_two_hosts_runs_once_a_minute_and_sends_no_mail() {
    if !tools::root() || !container::possible() {
        return;
    }
    let Some(cron) = downloads::cron() else { return };
    let server = Server::start_on_port(&[]);
    let job_dir = JobDir::new();
    chmod(job_dir.path(), 0o777);
    let (program, dir) = (crate::support::scratch::program(), job_dir.path().display());
    write_executable(
        &job_dir.path().join("report"),
        &format!("#!/bin/sh\necho ran >>{dir}/runs\n"),
        0o755,
    );
    write_executable(
        &job_dir.path().join("sendmail"),
        &format!("#!/bin/sh\ncat >>{dir}/mails\n"),
        0o755,
    );
    let settings = format!("REDLOCK_RUN_CONFIG=/dev/null\nREDLOCK_RUN_URL={}\n", server.tcp_url());
    let line = format!("{program} --schedule '* * * * *' --key report -- {dir}/report");
    job_dir.script("daemon", &format!("{settings}* * * * * {line}\n"));
    // This host's clock is 2 s late. Its second job prints output, which proves that mails are
    // captured.
    job_dir
        .script("bin", &format!("{settings}* * * * * sleep 2; {line}\n* * * * * echo 'a word'\n"));
    let args = ["--mount", "--pid", "--fork", "--kill-child", "sh", "-c", ISOLATED_CRON, "sh"];
    let run =
        Run::of("unshare", args.map(Into::into).into_iter().chain([job_dir.path().into(), cron]));
    let mut cron = run.in_dir(job_dir.path()).spawn();
    let lines = |name: &str, with: &str| {
        let text = fs::read_to_string(job_dir.path().join(name)).unwrap_or_default();
        text.lines().filter(|line| line.contains(with)).count()
    };
    for minute in 1..=trials(1).min(3) as usize {
        wait_until("cron has sent this minute's mail", Duration::from_secs(70), || {
            assert!(cron.status().is_none(), "{}", cron.stderr_so_far());
            lines("mails", "Subject:") >= minute
        });
        // The late host starts its run within this time.
        stays("only one run per minute", Duration::from_secs(5), || lines("runs", "ran") <= minute);
        assert_eq!(lines("runs", "ran"), minute);
        let mails = job_dir.read("mails");
        assert!(
            mails.matches("Subject:").count() == minute && !mails.contains("redlock-run"),
            "{mails}"
        );
    }
}

#[test]
fn a_converted_user_crontab_and_a_converted_file_in_cron_d_write_what_the_old_lines_write() {
    const INSTALL: &str = "cp system /etc/cron.d/old
        redlock-run convert-crontab --prefix system- /etc/cron.d/old | sed s/=old/=system/ >/etc/cron.d/new
        rm /etc/cron.d/old
        chmod 644 /etc/cron.d/new
        redlock-run convert-crontab --prefix user- <bin | sed s/=old/=user/ >/var/spool/cron/crontabs/bin";
    if !tools::root() || !container::possible() {
        return;
    }
    if !std::path::Path::new("/etc/cron.d").is_dir() {
        return crate::support::skip("there is no /etc/cron.d");
    }
    let Some(cron) = downloads::cron() else { return };
    let (server, job_dir) = (Server::start_on_port(&[]), JobDir::new());
    chmod(job_dir.path(), 0o777);
    let settings = format!(
        "PATH={}\nREDLOCK_RUN_CONFIG=/dev/null\nREDLOCK_RUN_URL={}\nDIR={}\nNAME=old\n",
        std::path::Path::new(crate::support::scratch::program())
            .with_file_name(":/usr/bin:/bin")
            .display(),
        server.tcp_url(),
        job_dir.path().display()
    );
    let command =
        r#"cd $DIR && printf '\%s,' "it's" 'a\\b  c' | tr a-z A-Z >$NAME.out # that's all"#;
    for (file, user) in [("daemon", ""), ("bin", ""), ("system", "daemon ")] {
        job_dir.script(file, &format!("{settings}* * * * * {user}{command}\n"));
    }
    job_dir.script("sendmail", "");
    let args = ["--mount", "--pid", "--fork", "--kill-child", "sh", "-c", ISOLATED_CRON, "sh"];
    let run =
        Run::of("unshare", args.map(Into::into).into_iter().chain([job_dir.path().into(), cron]));
    let mut cron = run.env("INSTALL", INSTALL).in_dir(job_dir.path()).spawn();
    wait_until("all jobs have ended", Duration::from_secs(75), || {
        assert!(cron.status().is_none(), "{}", cron.stderr_so_far());
        let records: Vec<String> = server.redis.query(&["KEYS", "*-printf-*:last"]);
        records.len() == 2 && job_dir.has("old.out") && !job_dir.read("old.out").is_empty()
    });
    assert_eq!(
        ["old.out", "user.out", "system.out"].map(|file| job_dir.read(file)),
        [r"IT'S,A\B  C,"; 3]
    );
}

#[test]
fn three_hosts_complete_one_run_a_tick_though_one_is_old_and_one_dies_under_its_job() {
    const MINUTES: usize = 10;
    let Some(release) = std::env::var_os("REDLOCK_CRON_OLD") else {
        return crate::support::skip("it takes ten minutes: see tests/command_line/cron.rs");
    };
    if !tools::root() || !container::possible() {
        return;
    }
    let Some(cron) = downloads::cron() else { return };
    let (server, job_dir) = (Server::start_on_port(&[]), JobDir::new());
    chmod(job_dir.path(), 0o777);
    let (program, dir) = (crate::support::scratch::program(), job_dir.path().display());
    fs::copy(release, job_dir.path().join("release")).expect("the release");
    let log = |what: &str| format!("echo {what} $(uname -n) $minute >>{dir}/log");
    let report = format!(
        "#!/bin/sh\nminute=$(($(date +%s) / 60))\n{}\nsleep 5\n{}\n",
        log("began"),
        log("ended")
    );
    write_executable(&job_dir.path().join("report"), &report, 0o755);
    write_executable(
        &job_dir.path().join("sendmail"),
        &format!("#!/bin/sh\ncat >>{dir}/mails\n"),
        0o755,
    );
    let job = format!("--key report -- {dir}/report");
    let new = format!("{program} --schedule '* * * * *' {job}");
    // The old host is the first in odd minutes, and the last in even ones.
    let new = format!("0-58/2 * * * * {new}\n1-59/2 * * * * sleep 4; {new}\n");
    let old = format!("* * * * * sleep 2; {dir}/release --once-per 1m {job}\n");
    let hosts = [("one", &new), ("two", &new), ("old", &old)].map(|(host, lines)| {
        let settings =
            format!("REDLOCK_RUN_CONFIG=/dev/null\nREDLOCK_RUN_URL={}\n", server.tcp_url());
        job_dir.script(&format!("{host}daemon"), &(settings + lines));
        let args = [
            "--mount",
            "--uts",
            "--pid",
            "--fork",
            "--kill-child",
            "sh",
            "-c",
            ISOLATED_CRON,
            "sh",
        ];
        let run = Run::of(
            "unshare",
            args.map(Into::into).into_iter().chain([job_dir.path().into(), cron.clone()]),
        );
        (host, run.env("HOST", host).env("USERS", "daemon").in_dir(job_dir.path()).spawn())
    });
    // The host and the minute of each such line in the log.
    let logged = |what: &str| -> Vec<(String, u64)> {
        let text = fs::read_to_string(job_dir.path().join("log")).unwrap_or_default();
        let found = text.lines().filter_map(|line| line.strip_prefix(what)?.trim().split_once(' '));
        found.map(|(host, minute)| (host.to_owned(), minute.parse().expect("a minute"))).collect()
    };
    let runs_on_a_new_host =
        || logged("began").get(2..).and_then(<[_]>::last).is_some_and(|(host, _)| host != "old");
    wait_until(
        "a new host runs the third or fourth tick",
        Duration::from_secs(320),
        runs_on_a_new_host,
    );
    let (victim, _) = logged("began").pop().expect("a run");
    stays("the job runs", Duration::from_secs(1), || server.redis.exists("report"));
    hosts.iter().find(|(host, _)| *host == victim).expect("a host").1.signal(SIGKILL);
    wait_until("all ticks are done", Duration::from_secs(600), || logged("ended").len() >= MINUTES);
    stays("the last tick is not repeated", Duration::from_secs(10), || {
        logged("began").len() == MINUTES + 1
    });

    let history = Run::of(program, ["status", "--url", &server.url(), "--history", "report"])
        .finish()
        .stdout_text();
    println!("{}\n{history}", job_dir.read("log"));
    let (winners, minutes): (BTreeSet<String>, Vec<u64>) = logged("ended").into_iter().unzip();
    assert_eq!(
        minutes,
        (minutes[0]..).take(MINUTES).collect::<Vec<_>>(),
        "one completed run a tick"
    );
    assert!(winners.contains("old") && winners.len() > 1, "{winners:?}");
    let unfinished: Vec<&str> = history.lines().filter(|line| line.contains("no end")).collect();
    assert!(unfinished.len() == 1 && unfinished[0].contains(&victim), "{history}");
    assert!(!job_dir.has("mails"), "{}", job_dir.read("mails"));
}
