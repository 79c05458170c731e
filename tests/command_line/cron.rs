//! A real cron(8) with two users as two hosts. `REDLOCK_TRIALS=3` waits for three minutes instead
//! of one.

use std::fs;
use std::path::Path;
use std::time::Duration;

use redlock_run::escape::single_quoted;

use crate::support::job_dir::chmod;
use crate::support::jobs::write_executable;
use crate::support::wait::stays;
use crate::support::{
    JobDir, Run, Running, Server, container, downloads, tools, trials, wait_until,
};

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

/// Starts [`ISOLATED_CRON`], after the shell code `install`.
fn start_cron(cron: &Path, job_dir: &JobDir, install: &str) -> Running {
    let args = ["--mount", "--pid", "--fork", "--kill-child", "sh", "-c", ISOLATED_CRON, "sh"];
    let run = Run::of("unshare", args.map(Path::new).into_iter().chain([job_dir.path(), cron]));
    run.env("INSTALL", install).in_dir(job_dir.path()).spawn()
}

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
    let mut cron = start_cron(&cron, &job_dir, "");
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
    if !Path::new("/etc/cron.d").is_dir() {
        return crate::support::skip("there is no /etc/cron.d");
    }
    let Some(cron) = downloads::cron() else { return };
    let (server, job_dir) = (Server::start_on_port(&[]), JobDir::new());
    chmod(job_dir.path(), 0o777);
    let settings = format!(
        "PATH={}\nREDLOCK_RUN_CONFIG=/dev/null\nREDLOCK_RUN_URL={}\nDIR={}\nNAME=old\n",
        Path::new(crate::support::scratch::program()).with_file_name(":/usr/bin:/bin").display(),
        server.tcp_url(),
        job_dir.path().display()
    );
    let command =
        r#"cd $DIR && printf '\%s,' "it's" 'a\\b  c' | tr a-z A-Z >$NAME.out # that's all"#;
    for (file, user) in [("daemon", ""), ("bin", ""), ("system", "daemon ")] {
        job_dir.script(file, &format!("{settings}* * * * * {user}{command}\n"));
    }
    job_dir.script("sendmail", "");
    let mut cron = start_cron(&cron, &job_dir, INSTALL);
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

/// Writes what a job gets into a file that is named after its key. Some variables differ for each run.
const RECORDER: &str = r#"#!/bin/sh
{
    printf '[%s]\n' "$@" "$(pwd)" "$(cat)"
    env | grep -Ev '^(REDLOCK_RUN_(TOKEN|FENCING_TOKEN|HELD)|USER)=' | sort
} >"$DIR/$REDLOCK_RUN_KEY"
"#;

/// The last job has the form in which whenever 1.0.0 writes `examples/cron/schedule.rb`.
const RECORDED_JOBS: &str = r#"
 QUOTED = " a $b "
LOGNAME=other
* * * * * redlock-run --schedule @yearly --key plain -- record 'a\\b' 5\% "$QUOTED"
* * * * * cd / && redlock-run --once-per 1d --splay 1s -k marked record # redlock-run: ignore
SHELL=/bin/bash
HOME=/tmp
* * * * * redlock-run --schedule @yearly --splay 1s --key bash -- record {a,b} "$0"
* * * * * /bin/bash -l -c 'cd /usr && RAILS_ENV=production $DIR/redlock-run --schedule '\''0 0 1 1 *'\'' --key whenever -- $DIR/record rake db:backup --silent'
LATER=1
"#;

#[test]
fn a_rerun_gives_a_job_what_cron_gives_it() {
    const JOBS: [(&str, &str); 6] = [
        ("bin", "plain"),
        ("bin", "marked"),
        ("bin", "bash"),
        ("bin", "whenever"),
        ("daemon", "in-cron-d"),
        ("nobody", "homeless"),
    ];
    if !tools::root() || !container::possible() {
        return;
    }
    if !["/etc/cron.d", "/etc/environment"].iter().all(|path| Path::new(path).exists()) {
        return crate::support::skip("there is no /etc/cron.d or no /etc/environment");
    }
    let Some(cron) = downloads::cron() else { return };
    let (server, job_dir) = (Server::start_on_port(&[]), JobDir::new());
    chmod(job_dir.path(), 0o777);
    let (dir, url) = (job_dir.path().display(), server.tcp_url());
    let settings = format!("PATH={dir}:/usr/bin:/bin\nREDLOCK_RUN_CONFIG=/dev/null\nDIR={dir}\n");
    let job =
        |user, key| format!("* * * * * {user} redlock-run --schedule @yearly -k {key} record\n");
    job_dir.script("bin", &format!("{settings}{RECORDED_JOBS}"));
    job_dir.script(
        "system",
        &[settings, job("daemon", "in-cron-d"), job("nobody", "homeless")].concat(),
    );
    job_dir
        .script("environment", &format!("export REDLOCK_RUN_URL=\"{url}\"\nSHELL=/no\nHOME=/no\n"));
    job_dir.script("daemon", "");
    job_dir.script("sendmail", "");
    write_executable(&job_dir.path().join("record"), RECORDER, 0o755);
    let package = single_quoted(downloads::home("cron").as_os_str().as_encoded_bytes());
    let install = format!(
        "package={}; ln -s $(command -v redlock-run) .; cp \"$package/usr/bin/crontab\" .; chmod 755 crontab
        cp -r /etc/pam.d .; cp \"$package/etc/pam.d/cron\" pam.d; mount --bind pam.d /etc/pam.d
        mount --bind environment /etc/environment
        mount -t tmpfs none /etc/default; echo LANG=C.UTF-8 >/etc/default/locale
        install -m 644 system /etc/cron.d/shop",
        String::from_utf8_lossy(&package)
    );
    let mut cron = start_cron(&cron, &job_dir, &install);
    wait_until("all jobs have ended", Duration::from_secs(75), || {
        assert!(cron.status().is_none(), "{}", cron.stderr_so_far());
        server.redis.query::<Vec<String>>(&["KEYS", "*:last"]).len() == JOBS.len()
    });
    for (user, key) in JOBS {
        let under_cron = job_dir.read(key);
        assert!(under_cron.contains("\nLANG=C.UTF-8\n"), "{under_cron}");
        fs::remove_file(job_dir.path().join(key)).expect("a file");
        let line =
            format!("nsenter -m -t {} setpriv --reuid {user} redlock-run rerun {key}", cron.pid());
        let rerun = Run::of("sh", ["-c", &line]).env("PATH", format!("{dir}:/usr/bin:/bin"));
        rerun.stdin_bytes(b"typed").finish().stderr_contains("running line").expect_status(0);
        assert_eq!(job_dir.read(key), under_cron);
    }
}

/// The name of a system crontab, the code that changes it as `$f`, and what `rerun` says about it.
/// Only the files with "running" are used.
const SYSTEM_FILES: [(&str, &str, &str); 10] = [
    ("plain", ":", "running"),
    ("linked", "mv $f .; ln -s $PWD/linked $f", "running"),
    ("owner", "chown bin $f", "it is not owned by root"),
    ("target", "mv $f .; chown bin target; ln -s $PWD/target $f", "it is not owned by root"),
    ("link", "mv $f .; ln -s $PWD/link $f; chown -h bin $f", "the symlink is not owned by root"),
    ("group", "chmod 664 $f", "it is group- or world-writable"),
    ("others", "chmod 646 $f", "it is group- or world-writable"),
    ("open", "mv $f .; chmod 666 open; ln -s $PWD/open $f", "it is group- or world-writable"),
    ("crontab", "mv $f /etc; chmod 664 /etc/crontab", "it is group- or world-writable"),
    ("readable", "chgrp bin $f; chmod 640 $f", "running"),
];

#[test]
fn a_rerun_uses_the_system_crontabs_that_cron_uses() {
    if !tools::root() || !container::possible() {
        return;
    }
    let Some(cron) = downloads::cron() else { return };
    let (server, job_dir) = (Server::start_on_port(&[]), JobDir::new());
    let (program, dir) = (crate::support::scratch::program(), job_dir.path().display());
    let settings = format!("REDLOCK_RUN_CONFIG=/dev/null\nREDLOCK_RUN_URL={}\n", server.tcp_url());
    for file in ["daemon", "bin", "sendmail"] {
        job_dir.script(file, "");
    }
    let files = SYSTEM_FILES.map(|(name, change, _)| {
        let job =
            format!("{program} --schedule @yearly -k {name} -c 'echo ran >>{dir}/{name}.out'");
        job_dir.script(name, &format!("{settings}* * * * * root {job}\n"));
        format!("f=/etc/cron.d/{name}; mv {name} $f; chmod 644 $f; {change}\n")
    });
    let own_etc = "mkdir -p etc/cron.d etc/pam.d; cp /etc/passwd /etc/group etc
        printf '%s required pam_permit.so\\n' auth account session >etc/pam.d/cron
        mount --bind etc /etc";
    let mut cron = start_cron(&cron, &job_dir, &format!("{own_etc}\n{}", files.concat()));
    let used = SYSTEM_FILES.iter().filter(|(.., said)| *said == "running").count();
    let ended = || server.redis.query::<Vec<String>>(&["KEYS", "*:last"]).len();
    wait_until("all jobs have ended", Duration::from_secs(75), || {
        assert!(cron.status().is_none(), "{}", cron.stderr_so_far());
        ended() >= used
    });
    stays("cron runs no other job", Duration::from_secs(1), || ended() == used);
    for (name, _, said) in SYSTEM_FILES {
        let args = ["-m", "-t", &cron.pid().to_string(), program, "rerun", name];
        let (outcome, output) = (Run::of("nsenter", args).finish(), format!("{name}.out"));
        if said == "running" {
            outcome.stderr_contains(said).expect_status(0);
            assert_eq!(job_dir.read(&output), "ran\nran", "{name}");
        } else {
            let message = format!("/{name} was not read: cron ignores it because {said}");
            outcome.stderr_contains(&message).expect_status(78);
            assert!(!job_dir.has(&output), "{name}");
        }
    }
}
