//! Tab completion in bash, zsh, fish, elvish and PowerShell.

use std::fmt::Write as _;
use std::time::Duration;

use crate::support::jobs::write_executable;
use crate::support::pty::Pty;
use crate::support::run::path_with_the_program;
use crate::support::wait::SOON;
use crate::support::{JobDir, Run, Server, tools, wait_until};

/// A shell with the completion that `redlock-run completions SHELL` prints.
fn shell(name: &str, dir: &JobDir) -> Option<Pty> {
    tools::find(name)?;
    let (args, set_up): (&[&str], _) = match name {
        "bash" => (&["--norc", "--noprofile", "-i"], "source <(redlock-run completions bash)"),
        "zsh" => (
            &["-f", "-i"],
            "autoload -U compinit; compinit -D -u; source <(redlock-run completions zsh)",
        ),
        _ => (
            &["--no-config", "-i"],
            "function fish_prompt; echo -n 'ready> '; end; redlock-run completions fish | source",
        ),
    };
    let run = in_nest(Run::of(name, args), dir).env("PS1", PROMPT).env("TERM", "dumb");
    let mut pty = Pty::spawn(run.into_command());
    pty.write(&format!("{set_up}; echo set''up\n"));
    pty.read_until("setup");
    Some(pty)
}

/// A directory with a file and a command.
fn dir() -> JobDir {
    let dir = JobDir::new();
    dir.script("an-argument", "");
    let folder = dir.path().join("bin");
    std::fs::create_dir(&folder).expect("a directory");
    write_executable(&folder.join("my-own-command"), "#!/bin/sh\n", 0o755);
    dir
}

/// Makes `run` start in `dir`, with that directory's command in PATH.
fn in_nest(run: Run, dir: &JobDir) -> Run {
    let path = format!("{}:{}", dir.path().join("bin").display(), path_with_the_program());
    run.env("PATH", path).env("HOME", dir.path()).in_dir(dir.path())
}

/// The prompt of bash, zsh and fish.
const PROMPT: &str = "ready> ";

/// A typed line, and what Tab completes its last word to.
const LINES: [(&str, &str); 12] = [
    ("redlock-run --once", "--once-per"),
    ("redlock-run --on-lost wa", "warn"),
    ("redlock-run --signal US", "USR"),
    ("redlock-run comp", "completions"),
    ("redlock-run completions ba", "bash"),
    ("redlock-run release --fo", "--force"),
    ("redlock-run acquire --kee", "--keep-alive"),
    ("redlock-run acquire --pi", "--pid"),
    ("redlock-run --signal-m", "--signal-main"),
    ("redlock-run --tok", "--token"),
    ("redlock-run --key x -- my-own-co", "my-own-command"),
    ("redlock-run --key a:b cat an-arg", "an-argument"),
];

#[test]
fn tab_completes_options_values_verbs_and_the_command() {
    for name in ["bash", "zsh", "fish"] {
        let dir = dir();
        let Some(mut pty) = shell(name, &dir) else { continue };
        for (typed, completed) in LINES {
            // Input sent before the prompt bypasses the line editor.
            pty.read_until(PROMPT);
            pty.write(typed);
            let word = typed.rsplit(' ').next().expect("a word");
            pty.read_until(word);
            pty.write("\t");
            pty.read_until(completed.strip_prefix(word).expect("the typed word as prefix"));
            // ^U clears the line; Enter gives a new prompt.
            pty.write("\x15\n");
        }
    }
}

#[test]
fn tab_completes_lock_names() {
    let server = Server::start();
    for key in ["nightly", "db:vacuum:1", "$(touch$IFS$9here)", "two words"] {
        Run::on(&server, ["--key", key, "--", "true"]).finish().expect_status(0);
    }
    for name in ["bash", "zsh", "fish"] {
        let dir = dir();
        let Some(mut pty) = shell(name, &dir) else { continue };
        pty.write(&format!("export REDLOCK_RUN_URL={}; echo na''med\n", server.url()));
        pty.read_until("named");
        for (typed, rest) in [
            ("redlock-run stop nig", "htly"),
            ("redlock-run --key nigh", "tly"),
            ("redlock-run status db:va", "cuum:1"),
            ("redlock-run release db", ":vacuum:1"),
        ] {
            pty.read_until(PROMPT);
            pty.write(typed);
            pty.read_until(typed.rsplit(' ').next().expect("a word"));
            pty.write("\t");
            pty.read_until(rest);
            pty.write("\x15\n");
        }
        pty.read_until(PROMPT);
        pty.write("redlock-run stop \t\t");
        pty.read_until("vacuum");
        assert!(!dir.path().join("here").exists(), "{name} executed a lock name as shell code");
    }
}

#[test]
fn the_verbs_that_steer_a_fleet_complete_their_options_and_locks() {
    let server = Server::start();
    Run::on(&server, ["--key", "nightly", "true"]).finish().expect_status(0);
    Run::on(&server, ["complete", "pause", "--f"])
        .finish()
        .stdout_contains("--for\t")
        .expect_status(0);
    for verb in ["pause", "resume", "forget"] {
        Run::on(&server, ["complete", ""])
            .finish()
            .stdout_contains(&format!("\n{verb}\t"))
            .expect_status(0);
        Run::on(&server, ["complete", verb, "other", "ni"])
            .finish()
            .stdout("nightly\n")
            .expect_status(0);
    }
}

/// Completion must give up quickly, because a user is waiting at the keyboard.
#[test]
fn completion_prints_nothing_when_redis_is_unreachable() {
    let server = Server::start();
    server.pause();
    let complete = ["complete", "stop", ""];
    Run::on(&server, complete).finish().within(Duration::from_secs(2)).expect_status(0);
    server.resume();
    Run::without_url(complete).env("REDLOCK_RUN_URL", "127.0.0.1:1").finish().expect_status(0);
}

/// Asserts that `answers` has one line for each of [`LINES`], containing the expected completion.
#[track_caller]
fn assert_completions(answers: &str) {
    assert_eq!(answers.lines().count(), LINES.len(), "{answers}");
    for ((typed, completed), answer) in LINES.iter().zip(answers.lines()) {
        let mut words = answer.split(' ').map(|word| word.trim_start_matches("./"));
        assert!(words.any(|word| word.starts_with(completed)), "{typed}: {answer}");
    }
}

/// Calls `TabExpansion2` directly, because PowerShell's line editor needs a terminal that answers
/// queries.
#[test]
fn powershell_gets_the_same_completions() {
    if tools::find("pwsh").is_none() {
        return;
    }
    let dir = dir();
    let mut script =
        "redlock-run completions powershell | Out-String | Invoke-Expression\n".to_owned();
    for (typed, _) in LINES {
        let at = typed.len();
        let _ = writeln!(
            script,
            "\"$((TabExpansion2 '{typed}' {at}).CompletionMatches.CompletionText)\""
        );
    }
    let outcome = in_nest(Run::of("pwsh", ["-NoProfile", "-Command", &script]), &dir).finish();
    assert_completions(&outcome.stdout_text());
    outcome.any_output().expect_status(0);
}

/// Calls the completer directly, because Elvish redraws the typed line in fragments.
#[test]
fn elvish_gets_the_same_completions() {
    if tools::find("elvish").is_none() {
        return;
    }
    let dir = dir();
    let mut script = "eval (redlock-run completions elvish | slurp)\nfn answers {\n".to_owned();
    for (typed, _) in LINES {
        let function = "$edit:completion:arg-completer[redlock-run]";
        let word = "{|c| if (eq (kind-of $c) string) { put $c } else { put $c[stem] } }";
        let _ = writeln!(script, "echo ({function} {typed} | each {word})");
    }
    script += "}\nanswers >answers\necho >done\n";
    dir.script("questions", &script);
    let mut pty = Pty::spawn(in_nest(Run::of("elvish", ["-norc"]), &dir).into_command());
    pty.write("eval (slurp <questions)\n");
    wait_until("elvish has written the completions", SOON, || dir.has("done"));
    assert_completions(&dir.read("answers"));
}

#[test]
fn an_unknown_shell_exits_64() {
    Run::without_url(["completions", "tcsh"]).finish().stderr_contains("tcsh").expect_status(64);
}
