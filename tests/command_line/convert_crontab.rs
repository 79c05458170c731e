//! `convert-crontab` with real shells and a real Redis. The tables of its rules are in
//! `src/crontab/`, and `cron` has a test with a real cron.

use std::path::Path;

use super::documentation::section;
use crate::support::jobs::{holding, write_executable};
use crate::support::pty::Pty;
use crate::support::rng::Rng;
use crate::support::run::path_with_the_program;
use crate::support::{JobDir, Outcome, Run, Server, program, trials};

const CRONTAB: &str = include_str!("../fixtures/crontab");
const CONVERT: [&str; 3] = ["convert-crontab", "--name", "shop"];

fn convert(crontab: impl AsRef<[u8]>) -> Outcome {
    let dir = JobDir::new();
    std::fs::write(dir.path().join("crontab"), crontab).expect("a file");
    let run = Run::without_url(CONVERT.iter().chain(&["crontab"])).in_dir(dir.path());
    // No setting is read.
    run.env("REDLOCK_RUN_URL", "no://url").env("REDLOCK_RUN_CONFIG", "/").finish()
}

/// The command of a job as cron gives it to the shell.
fn command_of(line: &str) -> String {
    let fields = if line.starts_with('@') { 1 } else { 5 };
    let command = (0..fields).fold(line, |rest, _| rest.split_once([' ', '\t']).expect(line).1);
    command.replace(r"\%", "%")
}

/// Starts the job of `line` on a host that shares no files. Returns what the job has written to its
/// output and to files.
fn written_by(shell: &str, line: &str, server: &Server) -> String {
    let host = JobDir::new();
    let script = r#"mkdir app && "$@" && find . -type f -print -exec cat {} \;"#;
    let run =
        Run::of("sh", ["-c", script, "sh", shell, "-c", &command_of(line)]).in_dir(host.path());
    let outcome = run.env("REDLOCK_RUN_URL", server.url()).env("HOME", "/home/shop").finish();
    let written = outcome.stdout_text();
    outcome.any_output().expect_status(0);
    written
}

#[test]
fn each_converted_job_writes_what_it_wrote_before_and_on_only_one_of_two_hosts() {
    let (server, outcome) = (Server::start(), convert(CRONTAB));
    let converted = outcome.stdout_text();
    outcome
        .stdout(&converted)
        .stderr_contains("9 jobs will now run on only one host")
        .expect_status(1);
    assert_eq!(converted.lines().count(), CRONTAB.lines().count());
    let mut shell = "/bin/sh";
    for (old, new) in CRONTAB.lines().zip(converted.lines()) {
        shell = old.strip_prefix("SHELL=").unwrap_or(shell);
        if old.contains("LEAVE") || old.starts_with(|c: char| c == '#' || c.is_uppercase()) {
            assert_eq!(new, old);
            continue;
        }
        let before = written_by(shell, old, &server);
        let mut after = std::thread::scope(|scope| {
            let hosts = [(); 2].map(|()| scope.spawn(|| written_by(shell, new, &server)));
            hosts.map(|host| host.join().expect("a host"))
        });
        after.sort();
        assert!(!before.is_empty(), "{old}");
        assert_eq!(after, [String::new(), before], "{new}");
    }
    assert_eq!(convert(&converted).stdout_text(), converted);
}

/// A stand-in for redlock-run shows what arrives. Whatever it does not get must be a comment, so the
/// shell must do the same with and without that text. `SEED` and `REDLOCK_TRIALS` draw other
/// commands.
#[test]
fn random_commands_arrive_unchanged_and_are_converted_only_once() {
    #[rustfmt::skip]
    const PIECES: [&str; 30] = [
        "'", "'", "\"", "\"", "\\", r"\\", r"\%", " ", " ", "\t", "#", " #", "x", "ä", "=", "$x", "'#'",
        "; show ", ";", " && show ", " || show ", " | show ", " 2>&1 ", "$(show ", ")", "`show #`", "${x- #}",
        r#""$(show " #")""#, r"'\''", "~",
    ];
    let seed = program::number("SEED").expect("a number").unwrap_or(1);
    let mut rng = Rng::new(seed, 0);
    let mut random_line = |_| {
        let pieces = (0..rng.number(1..9)).map(|_| rng.one_of(&PIECES));
        ["@daily show ", &pieces.collect::<String>(), "\n"].concat()
    };
    let crontab: String = (0..trials(200)).map(&mut random_line).collect();
    let converted = convert(&crontab).stdout_text();
    assert_eq!(convert(&converted).stdout_text(), converted, "SEED={seed}");
    assert!(converted.matches(" -c '").count() > crontab.lines().count() / 2, "{converted}");

    let dir = JobDir::new();
    write_executable(&dir.path().join("show"), "#!/bin/sh\nprintf '[%s]' \"$@\"\n", 0o755);
    let stand_in = "#!/bin/sh\nshift 5\nprintf %s \"$*\"\n";
    write_executable(&dir.path().join("redlock-run"), stand_in, 0o755);
    // What BusyBox, cronie and Debian's cron do with backslashes.
    let crons: [fn(&str) -> String; 3] = [
        str::to_owned,
        |text| text.replace(r"\%", "%"),
        |text| text.replace(r"\%", "%").replace(r"\\", r"\"),
    ];
    for (old, new) in crontab.lines().zip(converted.lines()).filter(|(old, new)| old != new) {
        let (cron, shell) = (rng.one_of(&crons), rng.one_of(&["/bin/sh", "/bin/bash"]));
        let [old, new] = [old, new].map(|line| cron(&line["@daily ".len()..]));
        let arrived = output_of(shell, &new, dir.path());
        let is_cut = old
            .strip_prefix(&arrived)
            .is_some_and(|rest| rest.trim().is_empty() || rest.trim().starts_with('#'));
        assert!(is_cut || new.contains(" -- show"), "SEED={seed}: {old} arrives as {arrived}");
        let [before, after] = [&old, &arrived].map(|code| output_of(shell, code, dir.path()));
        assert_eq!(after, before, "SEED={seed}: {shell}: {old}");
    }
}

fn output_of(shell: &str, code: &str, dir: &Path) -> String {
    let mut shell = std::process::Command::new(shell);
    let output = shell.args(["-c", code]).env_clear().env("PATH", dir).current_dir(dir).output();
    String::from_utf8_lossy(&output.expect("a shell").stdout).into_owned()
}

#[test]
fn each_cause_has_one_message_without_arguments() {
    let crontab = format!(
        "PATH={}\n{}@daily app cat secret\n@reboot secret\nPATH=/nowhere\n@daily /bin/a secret\n@reboot secret\n",
        path_with_the_program(),
        "@daily echo secret | cat\n".repeat(30),
    );
    let messages = convert(crontab).stderr_text();
    let facts: Vec<&str> = messages.lines().filter(|line| !line.contains("hint:")).collect();
    let expected = [
        "lines 33, 36: not converted, because @reboot",
        "lines 2-31: a failure in front of the |",
        "lines 3-31: another line probably has the same job",
        "line 32: on this host, the command's first word was not found",
        "line 35: on this host, redlock-run is not in",
        "32 jobs will now run on only one host (lines 2-32, 35)",
    ];
    assert!(facts.len() == expected.len() && !messages.contains("secret"), "{messages}");
    assert!(facts.iter().zip(expected).all(|(fact, part)| fact.contains(part)), "{messages}");
    assert!(messages.contains("a --time-limit") && messages.contains("with -n"), "{messages}");
    convert("@daily app a | b").any_output().expect_status(0);
    let cronic = convert("@daily cronic a").stdout_contains("-- cronic a");
    cronic.stderr_contains("move cronic in front").expect_status(0);
    assert!(!convert("@daily set -o pipefail; a | b").stderr_text().contains("as ok"));
    convert("")
        .stderr_contains("contains no job")
        .stderr_contains("hint: do not install the result")
        .expect_status(0);
}

#[test]
fn a_file_from_windows_gives_the_result_of_a_clean_one() {
    let clean = convert(CRONTAB).stdout_text();
    let windows = format!("\u{feff}{}", CRONTAB.trim_end().replace('\n', "\r\n"));
    let utf_16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(convert(windows).stdout_text(), clean);
    assert_eq!(convert(utf_16).stdout_text(), clean);
    convert(b"# caf\xe9").stdout(b"# caf\xe9\n").stderr_contains("no job").expect_status(0);
}

#[test]
fn bad_input_gets_one_message_and_no_output() {
    for (line, message, code) in [
        ("redlock-run convert-crontab", "e.g. --name shop", 64),
        ("redlock-run convert-crontab --name ''", "must not be empty", 64),
        ("$convert --prefix shop-", "cannot be combined", 64),
        ("$convert --time-limit 0", "more than 0", 64),
        ("redlock-run convert-crontab --prefix ''", "must not be empty", 64),
        ("redlock-run convert-crontab --prefix 5%", "must not contain %", 64),
        ("$convert --key job", "--key", 64),
        ("echo '@daily root a' | $convert", "add --system", 64),
        ("$convert /no/file", "no such file", 78),
        ("$convert /", "is a directory", 78),
        ("$convert /dev/zero", "larger than 4 MiB", 78),
        ("yes 2>/dev/null | $convert -", "larger than 4 MiB", 78),
        (r"printf '@\0d\0' | $convert", "NUL bytes", 78),
        ("echo '@daily a' | $convert >/dev/full", "cannot write to standard output", 71),
    ] {
        let run = Run::of("sh", ["-c", line])
            .env("convert", format!("redlock-run {}", CONVERT.join(" ")));
        let outcome = run.finish();
        outcome.check(outcome.stderr_text().lines().count() <= 2, "a message and its hint");
        outcome.stderr_contains(message).expect_status(code);
    }
}

#[test]
fn on_a_terminal_it_says_how_to_call_it() {
    let mut terminal = Pty::spawn(Run::without_url(CONVERT).into_command());
    terminal.read_until("crontab -l | redlock-run convert-crontab");
    assert_eq!(terminal.wait().code(), Some(64));
}

#[test]
fn remarks_name_their_lines_and_leave_the_exit_code_alone() {
    let crontab = "@daily flock /a b\n@daily df\n#Ansible: c\n@daily flock -n /a c\n@reboot d # redlock-run: ignore";
    convert(crontab)
        .stdout_contains("\n@reboot d #")
        .stderr_contains("lines 1, 4: these jobs share a flock file")
        .stderr_contains("line 2: the job looks host-specific")
        .stderr_contains("line 4: Ansible will restore the old line")
        .expect_status(0);
}

#[test]
fn remarks_name_the_slips_of_an_edit() {
    let wrapped = convert("@daily a").stdout_text();
    let in_shell = convert("@daily b >log").stdout_text().replace("--key", "--ttl 10m --key");
    for (remark, slip, right) in [
        (
            "is not a valid ignore comment",
            "@daily a # redlock-run ignore",
            "@daily a # ignore its errors",
        ),
        (
            "is not a valid ignore comment",
            "# Redlock: Ignore\n@daily a",
            "@daily b # redlock-run: ignore\n@daily a",
        ),
        ("run twice", &format!("{wrapped}@daily a"), &format!("{wrapped}@hourly a")),
        ("same command", &format!("{wrapped}@hourly a # moved"), &format!("{wrapped}@hourly a b")),
        ("same command", &format!("@hourly b >log\n{in_shell}"), "@hourly b >log\n@daily b >log"),
        ("run twice", "@daily a\n@daily a", "@daily a\n@daily a b"),
        ("the ||", "@daily a || echo failed", "@daily cd b || exit; a"),
        (
            "is not a valid ignore comment",
            "## redlock-run: ignore\n@daily a",
            "#@daily b # redlock-run: ignore\n@daily a",
        ),
        ("the ||", "@daily a || b", "@daily a || { b; exit 1; }"),
        ("the ||", "@daily a || true", "@daily a || exit 1"),
    ] {
        convert(slip).stdout_contains("--key").stderr_contains(remark).expect_status(0);
        assert!(!convert(right).stderr_text().contains(remark), "{right}");
    }
}

#[test]
fn a_false_leading_condition_is_a_failure_until_the_hint_is_followed() {
    let line = r"@daily expr 4 \% 2 >/dev/null && echo report";
    let outcome = convert(line);
    let (converted, remarks) = (outcome.stdout_text(), outcome.stderr_text());
    outcome
        .stdout_contains(r" -c 'expr 4 \% 2 >/dev/null && echo report'")
        .stderr_contains("line 1: a false condition in front of the && is recorded as a failure")
        .expect_status(0);
    let remedy = remarks.split('\'').find(|code| code.starts_with("||")).expect("a hint");
    let corrected = converted.replace("&&", remedy);
    for (line, output, code) in [
        (&converted, "", 1),
        (&corrected, "", 0),
        (&corrected.replace("expr 4", "expr 5"), "report\n", 0),
    ] {
        let server = Server::start();
        let run = Run::of("sh", ["-c", &command_of(line)]).env("REDLOCK_RUN_URL", server.url());
        let outcome = run.finish();
        assert_eq!(outcome.stdout_text(), output, "{line}");
        outcome.any_output().expect_status(code);
        Run::on(&server, ["status", "--failed"]).finish().any_output().expect_status(code);
    }
}

/// Otherwise `&& crontab a` would install the file that the shell has emptied.
#[test]
fn it_fails_if_the_output_is_the_input_file() {
    let dir = JobDir::new();
    let run = |files| {
        let line = format!("echo '@daily b' >a; redlock-run {} {files}", CONVERT.join(" "));
        Run::of("sh", ["-c", &line]).in_dir(dir.path()).finish()
    };
    for files in ["a >a", "<a >./a", "- <a >>a"] {
        run(files).stderr_contains("the input and output are the same file").expect_status(64);
    }
    for files in ["a >b", "</dev/null >/dev/null"] {
        run(files).any_output().expect_status(0);
    }
}

#[test]
fn a_new_line_has_the_time_limit_and_its_messages_name_the_lock() {
    let run = Run::without_url(CONVERT.iter().chain(&["--time-limit", "50 ms"]));
    let line = run.stdin_bytes(b"@daily cd / && nice tail -f /dev/null").finish().stdout_text();
    assert!(line.contains(" --time-limit 50ms --key shop-tail-"), "{line}");
    let key = line.split(' ').find(|word| word.starts_with("shop-")).expect("a key");
    let job = format!("the job for lock '{key}'");
    let mut server = Server::start();
    let url = server.url();
    let start = |options: &str| {
        let command = command_of(&line).replace("--key", &format!("{options} --key"));
        Run::of("sh", ["-c", &command]).env("REDLOCK_RUN_URL", &url).finish()
    };
    start("").stderr_contains(&format!("{job} (pid ")).expect_status(124);
    start("-v").stderr_contains(&format!("{job} was run by")).expect_status(75);
    server.kill();
    start("-n").stderr_contains(&format!("{job} was not run")).expect_status(69);
}

#[test]
fn a_line_that_follows_the_remark_on_flock_runs_on_only_one_host() {
    const REMARK: &str = "give it a longer interval";
    let waits = convert("* * * * * flock lock echo ran\n");
    waits.check(!waits.stderr_text().contains(REMARK), "no remark");
    let outcome = convert("* * * * * flock -n lock echo ran\n");
    let line = outcome.stdout_text().replace("* * * * *", "0 3 * * *");
    outcome.any_output().stderr_contains(REMARK).expect_status(0);
    super::check_crontab::check(&line).expect_status(0);

    let server = Server::start();
    for (host, output) in [(JobDir::new(), "ran\n"), (JobDir::new(), "")] {
        let run = Run::of("sh", ["-c", &command_of(&line)]).in_dir(host.path());
        let outcome = run.env("REDLOCK_RUN_URL", server.url()).finish();
        outcome.any_output().stdout(output).expect_status(0);
    }
}

#[test]
fn a_job_that_follows_the_hint_on_a_shared_flock_file_raises_the_alert_if_it_is_skipped() {
    let outcome =
        convert("0 3 * * * flock -n /db echo backup\n0 4 * * * flock -n /db echo report\n");
    let (converted, remarks) = (outcome.stdout_text(), outcome.stderr_text());
    outcome.any_output().expect_status(0);
    let advice_after = |words: &str| {
        let (_, rest) = remarks.split_once(words).expect(words);
        rest.split([',', '\n']).next().expect("the advice")
    };
    let options = advice_after("flock's -n becomes ");
    let nested =
        advice_after("flock FILE with ").replace("--key NAME", &format!("{options} --key job"));
    let crontab = converted.replace("flock -n /db", &nested);
    super::check_crontab::check(&crontab).expect_status(0);

    let server = Server::start();
    let start = |job: &str| {
        let line = crontab.lines().find(|line| line.contains(job)).expect(job);
        Run::of("sh", ["-c", &command_of(line)]).env("REDLOCK_RUN_URL", server.url()).finish()
    };
    let alert = || Run::on(&server, ["status", "--failed", "--overdue", "shop-*"]).finish();
    start("echo report").any_output().stdout("report\n").expect_status(0);
    alert().expect_status(0);

    let _holder = holding(&server, &[]);
    let skipped = start("echo backup");
    alert().stdout_contains("shop-").stdout_contains("exit 1").expect_status(1);
    skipped.stdout("").stderr_contains("lock 'job' is held").expect_status(1);
}

/// flock(1) runs the string of `-c` with the crontab's `SHELL`. In dash, `[[` fails, so this job
/// would exit with code 0 before it has done anything.
#[test]
fn a_job_that_needs_bash_still_runs_after_its_shared_flock_file_is_replaced() {
    let job = "flock -n /db -c '[[ -e app ]] || exit 0; echo ran'";
    let outcome = convert(format!("SHELL=/bin/bash\n0 3 * * * {job}\n0 4 * * * {job}\n"));
    let (converted, remarks) = (outcome.stdout_text(), outcome.stderr_text());
    outcome.any_output().expect_status(0);
    let manual = section("docs/reference/check-crontab.md", "Replace a shared flock file");

    for advice in [remarks, manual.replace('\n', " ")] {
        // Without advice on bash, a reader keeps flock's -c.
        let shell = advice.split_once("needs bash, write ").map_or("-c", |(_, rest)| {
            rest.trim_start_matches('`').split(['`', '\n']).next().expect("the advice")
        });
        let nested = format!("redlock-run -n -E 1 --key db {shell}");
        let crontab = converted.replace("flock -n /db -c", &nested);
        super::check_crontab::check(&crontab).expect_status(0);
        let line = crontab.lines().nth(1).expect("a job");
        assert_eq!(written_by("/bin/bash", line, &Server::start()), "ran\n", "{line}");
    }
}

#[test]
fn a_configuration_agent_is_converted_with_a_remark_whose_hint_keeps_it_on_every_host() {
    let old = "0 * * * * puppet agent --onetime";
    let outcome = convert(old);
    let remarks = outcome.stderr_text();
    outcome.stdout_contains("--key shop-puppet-").stderr_contains("host-specific").expect_status(0);
    let (_, hint) = remarks.split_once("end its old line with ").expect("the hint");
    let marked = format!("{old} {}\n", hint.split('\'').nth(1).expect("the mark"));
    convert(&marked).stdout(&marked).stderr("redlock-run: no job was converted\n").expect_status(0);
}
