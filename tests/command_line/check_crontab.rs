//! `check-crontab` beside the converter and beside real runs. The tables of its rules are in
//! `src/subcommands/crontab/check/`.

use std::collections::BTreeSet;

use crate::support::pty::Pty;
use crate::support::rng::Rng;
use crate::support::{JobDir, Outcome, Run, Server, program, trials};

const RIGHT: &str = "@daily redlock-run --schedule @daily --key a -- backup\n";

/// All settings are invalid, because none may be read.
fn on_file(args: &[&str], crontab: impl AsRef<[u8]>) -> Outcome {
    let dir = JobDir::new();
    std::fs::write(dir.path().join("crontab"), crontab).expect("a file");
    let run = Run::without_url(args.iter().chain(&["crontab"])).in_dir(dir.path());
    let settings =
        ["REDLOCK_RUN_CONFIG", "REDLOCK_RUN_TTL", "REDLOCK_RUN_WAIT", "REDLOCK_RUN_URL", "TZ"];
    settings.iter().fold(run, |run, name| run.env(name, "no://thing")).finish()
}

pub(super) fn check(crontab: impl AsRef<[u8]>) -> Outcome {
    on_file(&["check-crontab"], crontab)
}

fn reported_lines(crontab: &str) -> BTreeSet<usize> {
    let text = check(crontab).stdout_text();
    text.lines()
        .filter_map(|line| line.strip_prefix("line ")?.split(':').next()?.parse().ok())
        .collect()
}

#[test]
fn findings_go_to_standard_output_and_only_a_terminal_hears_of_success() {
    check(RIGHT).expect_status(0);
    check(format!("{RIGHT}# redlock-run: ignore\n@daily a")).expect_status(0);
    check(format!("{RIGHT}@daily a")).stdout_contains("line 2: the job does not").expect_status(1);
    check("# nothing\nA=1\n").stdout_contains("no job").expect_status(1);
    on_file(&["check-crontab", "--system"], RIGHT).stdout_contains("user column").expect_status(1);

    let line = format!("echo '{RIGHT}' | redlock-run check-crontab");
    let mut terminal = Pty::spawn(Run::of("sh", ["-c", &line]).into_command());
    terminal.read_until("ok: 1 job checked, 0 ignored");
    assert_eq!(terminal.wait().code(), Some(0));
}

#[test]
fn the_converter_repairs_a_file_that_cron_would_misread() {
    let clean = RIGHT.replacen("redlock-run", "app redlock-run", 1);
    let utf_16 = format!("\u{feff}{clean}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (saved, flaw) in [
        (clean.replace('\n', "\r\n").into_bytes(), "carriage return"),
        (format!("\u{feff}{clean}").into_bytes(), "byte order mark"),
        (utf_16, "byte order mark"),
        (clean.trim_end().into(), "no newline"),
    ] {
        let outcome = on_file(&["check-crontab", "--system"], &saved);
        outcome.stdout_contains(flaw).stdout_contains("convert-crontab").expect_status(1);
        let repaired = on_file(&["convert-crontab", "--name", "a", "--system"], saved).stdout;
        on_file(&["check-crontab", "--system"], repaired).expect_status(0);
    }
}

#[test]
fn a_variable_of_a_system_crontab_must_end_at_its_closing_quote() {
    let job = RIGHT.replacen("redlock-run", "app redlock-run", 1);
    let as_system =
        |line| on_file(&["check-crontab", "--system"], format!("{line}\n{job}{line}\n"));
    for line in
        [r#"A="s3cret" # note"#, r#"MAILTO="a@x","b@x""#, "'A' = 'b'c", r"A='b\'c'", "A='b", "A='"]
    {
        let outcome = as_system(line);
        outcome.check(!outcome.stdout_text().contains("s3cret"), "no value");
        outcome
            .stdout_contains("line 1: the value does not end at its closing quote")
            .stdout_contains("line 3: the value")
            .expect_status(1);
        check(format!("{line}\n{RIGHT}")).expect_status(0);
    }
    for line in ["A='b # c' \t", r#"A="it's""#, "A=''", "A=b='c' d", "#A='b' c"] {
        as_system(line).expect_status(0);
    }
}

#[test]
fn only_a_terminal_hears_of_lines_that_only_debians_cron_refuses() {
    let job = |key, length| {
        let command = format!("redlock-run --schedule @daily --key {key} -- ");
        format!("@daily {command:x<length$}")
    };
    let crontab = format!("MAILTO=\nA=\"\"\n{}\n{}", job("a", 998), job("b", 999));
    check(&crontab).expect_status(0);
    let line = format!("echo '{crontab}' | redlock-run check-crontab; echo code $?");
    let shown = Pty::spawn(Run::of("sh", ["-c", &line]).into_command()).read_until("code 0");
    let remarks: Vec<_> =
        shown.lines().filter_map(|line| Some(line.split_once(": Debian's cron")?.0)).collect();
    assert_eq!(remarks, ["line 1", "line 4"]);
}

#[test]
fn a_file_of_too_many_or_too_long_lines_is_refused_before_it_fills_the_memory() {
    let dir = JobDir::new();
    for subcommand in ["check-crontab", "convert-crontab --name a"] {
        let run = |input| {
            let line =
                format!("({input}) 2>/dev/null >f; ulimit -v 400000; redlock-run {subcommand} f");
            Run::of("sh", ["-c", &line]).in_dir(dir.path()).finish()
        };
        for input in ["seq 600000", "seq 100001", r"seq 100001 | tr '\n' '\r'"] {
            run(input).stderr_contains("more than 100,000 lines").expect_status(78);
        }
        let one_line = r"yes 'a;' | head -n 2000000 | tr -d '\n' | sed 's/^/@daily /'";
        run(one_line).stderr_contains("longer than 128 KiB").expect_status(78);
        run("seq 100000").any_output().expect_status(1);
    }
}

/// The mark of a deleted job passes to the next line, and the count shows that.
#[test]
fn the_count_names_the_ignored_lines() {
    let mark = "# redlock-run: ignore";
    let line = format!("echo '{mark}\n{RIGHT}{RIGHT}@daily a {mark}' | redlock-run check-crontab");
    let mut terminal = Pty::spawn(Run::of("sh", ["-c", &line]).into_command());
    terminal.read_until("ok: 1 job checked, 2 ignored (lines 2, 4)");
    terminal.read_until("line 2: the ignore comment does not unwrap a job");
    assert_eq!(terminal.wait().code(), Some(0));
}

/// The job may have such an option itself, so this is no finding.
#[test]
fn only_a_terminal_hears_of_an_option_that_goes_to_the_job() {
    let jobs = [
        "-- b --time-limit 1h",
        "-c b --ttl 1m",
        "-- redlock-run --ttl 1m -k c d",
        "b --ttl=s3cret",
    ];
    let crontab = jobs.map(|job| format!("@daily redlock-run -n -E 0 -k a {job}")).join("\n");
    check(&crontab).expect_status(0);
    let line = format!("echo '{crontab}' | redlock-run check-crontab; echo code $?");
    let shown = Pty::spawn(Run::of("sh", ["-c", &line]).into_command()).read_until("code 0");
    let remarks: Vec<_> = shown
        .lines()
        .filter_map(|line| Some(line.split_once(" comes after the program name")?.0))
        .collect();
    assert_eq!(remarks, ["line 1: --time-limit", "line 4: --ttl"]);
    assert!(!shown.contains("s3cret"), "{shown}");
}

#[test]
fn bad_input_gets_one_message() {
    for (line, message, code) in [
        ("echo '@daily www-data a' | redlock-run check-crontab", "add --system", 64),
        ("redlock-run check-crontab /no/file", "crontab -l | redlock-run check-crontab", 78),
        ("yes 2>/dev/null | redlock-run check-crontab", "larger than 4 MiB", 78),
        ("echo '@daily a' | redlock-run check-crontab >/dev/full", "cannot write", 71),
    ] {
        let outcome = Run::of("sh", ["-c", line]).finish();
        outcome.check(outcome.stderr_text().lines().count() <= 2, "a message and its hint");
        outcome.stderr_contains(message).expect_status(code);
    }
}

/// Each option of a run gets a bad value, so that a new option cannot be forgotten in the check. The
/// finding lacks only that value, which may be a word of the job.
#[test]
fn it_refuses_the_options_that_a_run_refuses_and_with_the_same_words() {
    const DEPEND_ON_THE_HOST: [&str; 2] = ["password-file", "user"];
    const BAD_VALUE: &str = "redis://a:b/c";
    const TAKE_ANY_TEXT: [&str; 2] = ["key", "note"];
    let command = redlock_run::cli::run_clap_command();
    let bad_values = command
        .get_arguments()
        .filter(|option| option.get_action().takes_values())
        .filter_map(clap::Arg::get_long)
        .filter(|long| !DEPEND_ON_THE_HOST.contains(long) && !TAKE_ANY_TEXT.contains(long))
        .map(|long| format!("-k a --{long} {BAD_VALUE}"));
    let others = [
        "-k ' a'",
        "-key a",
        "-k a -q -v",
        "-k a -n -w 1",
        "-k a --standby -n",
        "-k a -s -x",
        "-k a --splay 1",
        "-k a --once-per 1m --splay 1m",
        "-k a --schedule '0 0 31 2 *'",
    ];
    let server = Server::start();
    for options in bad_values.chain(others.map(String::from)) {
        let line = format!("redlock-run --url '{}' {options} -- true", server.url());
        let error = Run::of("sh", ["-c", &line]).finish().stderr_text();
        let fact =
            error.lines().next().and_then(|it| it.strip_prefix("redlock-run: ")).expect(&line);
        let values = [BAD_VALUE, " a", "0 0 31 2 *"];
        let fact =
            values.iter().fold(fact.to_owned(), |fact, it| fact.replace(&format!(" '{it}'"), ""));
        let outcome = check(format!("@daily {line}"));
        let text = outcome.stdout_text().replace(" '?'", "");
        outcome.check(outcome.code() == Some(1) && text.contains(&fact), &fact);
    }
    check("@daily redlock-run -k a:fence b").stdout_contains("end in ':fence'").expect_status(1);
}

/// For each time field, groups of spellings. Two spellings have the same ticks only within a group.
const SPELLINGS: [&[&[&str]]; 5] = [
    &[&["*", "0-59"], &["*/20", "0,20,40"], &["5", "05"]],
    &[&["*", "*/1"], &["3"], &["1-3", "3,2,1"]],
    &[&["*", "*/1"], &["1,15", "1-15/14"], &["28"]],
    &[&["*", "1-12"], &["feb", "2"], &["*/6", "1,7"]],
    &[&["*"], &["0", "7", "sun"], &["1-5", "mon-fri"]],
];

fn random_group(rng: &mut Rng, field: usize) -> &'static [&'static str] {
    rng.one_of(SPELLINGS[field])
}

pub(super) fn random_command(rng: &mut Rng) -> String {
    #[rustfmt::skip]
    const PIECES: [&str; 30] = [
        "'", "\"", r"\\", r"\%", " ", " # ", "a", "ä", "A=1 ", "$x", "; b", " && cd c", " || d", " | e", " 2>&1 ",
        " >f ", " >>g ", " &>h ", "$(i)", "`j`", r"'\''", " --dry-run", " -- ", "nice ", "php k.php ",
        "sh -c 'l &' ", " 'ssh' ", "(m)", " &", "/n/o ",
    ];
    (0..rng.number(1..7)).map(|_| rng.one_of(&PIECES)).collect()
}

/// `SEED` and `REDLOCK_TRIALS` draw other lines.
#[test]
fn it_accepts_each_converted_line_until_an_edit_changes_its_ticks() {
    let seed = program::number("SEED").expect("a number").unwrap_or(1);
    let mut rng = Rng::new(seed, 0);
    for shell in ["SHELL=/bin/sh", "SHELL=/bin/bash"] {
        let groups: Vec<[_; 5]> = (0..trials(200))
            .map(|_| std::array::from_fn(|field| random_group(&mut rng, field)))
            .collect();
        let old = groups.iter().map(|groups| {
            let times = groups.map(|group| rng.one_of(group)).join(" ");
            format!("{times}\t{}", random_command(&mut rng))
        });
        let old = format!("{shell}\n{}", old.collect::<Vec<_>>().join("\n"));
        let new = on_file(&["convert-crontab", "--name", "shop", "--time-limit", "1h"], old)
            .stdout_text();
        let (wrapped, groups): (Vec<_>, Vec<_>) = new
            .lines()
            .skip(1)
            .zip(groups)
            .filter(|(line, _)| line.contains("redlock-run"))
            .unzip();
        check(wrapped.join("\n")).expect_status(0);

        let (mut edited, mut moved) = (Vec::new(), BTreeSet::new());
        for (line, before) in wrapped.iter().zip(groups) {
            let (mut after, field) = (before, rng.one_of(&[0, 1, 2, 3, 4]));
            after[field] = random_group(&mut rng, field);
            let (_, command) = line.split_once('\t').expect("a command");
            edited.push(format!("{} {command}", after.map(|group| rng.one_of(group)).join(" ")));
            moved.extend((after != before).then_some(edited.len()));
        }
        assert!(!moved.is_empty() && moved.len() < edited.len(), "SEED={seed}");
        assert_eq!(reported_lines(&edited.join("\n")), moved, "SEED={seed}");
    }
}
