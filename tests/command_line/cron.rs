//! A real cron(8) with two users as two hosts. `REDLOCK_TRIALS=3` waits for three minutes instead
//! of one.

use std::fs;
use std::time::Duration;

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
for user in daemon bin; do
    cp "$1/$user" /var/spool/cron/crontabs/$user
    chown "$user" "/var/spool/cron/crontabs/$user"
    chmod 600 "/var/spool/cron/crontabs/$user"
done
if [ "$INSTALL" ]; then sh -ec "$INSTALL" || exit; fi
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
