//! Runs every command in the documentation, and checks that links work and the reference is
//! complete.

mod acknowledgement;
mod branches;
mod crontabs;
pub(crate) mod deployments;
mod long_locks;
mod members;
mod messages;
mod mishaps;
mod moving;
mod new_ca;
mod new_password;
mod procedures;
mod recipes;
mod replicated_tls;
mod secure_setup;
mod self_checks;
mod server_hints;
mod shape;
mod steps;
mod tutorial;

use std::fs;
use std::path::{Path, PathBuf};

use redlock_run::escape::shell_word;

use crate::support::flavour::Flavour;
use crate::support::jobs::{write_executable, zone_at_three};
use crate::support::sentinels::SentinelGroup;
use crate::support::{JobDir, Outcome, Run, Server, tools};

const HOME: &str = env!("CARGO_MANIFEST_DIR");

/// Other programs that the commands call. Each is replaced by a stub that logs the call.
const STUBS: [&str; 25] = [
    "bin/redis-server",
    "bin/chgrp",
    "bin/chmod",
    "reindex",
    "send-alert",
    "bin/backup",
    "bin/celery",
    "bin/report",
    "bin/bill",
    "bin/curl",
    "bin/logrotate",
    "bin/systemctl",
    "bin/apt",
    "bin/cargo",
    "bin/tee",
    "deploy.sh",
    "test.sh",
    "backup.sh",
    "sync",
    "migrate",
    "import",
    "collect",
    "load",
    "restart-worker",
    "start",
];

/// Stand-ins for programs that may not be installed, and that must run a command or print
/// something.
const STAND_INS: [(&str, &str); 6] = [
    ("crontab", "if [ \"$1\" = -l ]; then cat crontab; else cp \"$1\" crontab; fi"),
    ("docker", "[ \"$1\" = exec ] || exit 0; shift 2; exec \"$@\""),
    ("git", "echo 1798125124"),
    ("sudo", "exec \"$@\""),
    ("chronic", "shift; output=$(\"$@\" 2>&1) || { code=$?; echo \"$output\"; exit $code; }"),
    ("systemd-cat", "shift 2; exec \"$@\""),
];

/// A fenced code block: its language and its text.
type Block = (String, String);

fn blocks(text: &str) -> Vec<Block> {
    let fenced = text.split("```").skip(1).step_by(2);
    fenced
        .filter_map(|block| block.split_once('\n'))
        .map(|(kind, lines)| (kind.into(), lines.into()))
        .collect()
}

fn page(path: &str) -> String {
    fs::read_to_string(Path::new(HOME).join(path)).expect("a page")
}

/// The text below `heading`, up to the next heading of any level.
pub(crate) fn section(path: &str, heading: &str) -> String {
    let text = page(path);
    let (_, below) =
        text.split_once(&format!("# {heading}\n")).unwrap_or_else(|| panic!("{path}: {heading}"));
    below.split("\n##").next().unwrap_or_default().into()
}

/// The text of each code block below `heading`.
pub(crate) fn code_below(page: &str, heading: &str) -> Vec<String> {
    blocks(&section(page, heading)).into_iter().map(|(_, lines)| lines).collect()
}

/// The first inline code below `heading` that begins with `start`.
#[track_caller]
pub(crate) fn inline_code(page: &str, heading: &str, start: &str) -> String {
    steps::command_in(&section(page, heading), start).to_owned()
}

/// The sections whose code blocks need more than a fresh Redis. The submodules run them.
const PROCEDURES: [(&str, &str); 18] = [
    ("docs/redis/restart-and-move.md", "Restart Redis"),
    ("docs/redis/restart-and-move.md", "Move to another Redis"),
    ("docs/redis/restart-and-move.md", "If the URL stays the same"),
    ("docs/redis/restart-and-move.md", "If the URL changes"),
    ("docs/redis/restart-and-move.md", "If the new server cannot copy the old one"),
    ("docs/redis/tls-and-acl.md", "A complete setup"),
    ("docs/redis/rotation.md", "Log in with short-lived tokens"),
    ("docs/guide/cron.md", "Convert a crontab"),
    ("docs/guide/cron.md", "Install it on each host"),
    ("docs/guide/cron.md", "Add the alert"),
    ("docs/guide/cron.md", "Run a job again"),
    ("docs/guide/deployments.md", "Keep cron jobs out of a deployment"),
    ("docs/reference/schedules.md", "Name every job in the alert"),
    ("docs/reference/schedules.md", "Add or change a rare job"),
    ("docs/redis/high-availability.md", "Several independent servers (Redlock)"),
    ("docs/guide/recipes.md", "Run on the last day of the month"),
    ("docs/guide/recipes.md", "Report a failure in a pipeline"),
    ("docs/reference/commands.md", "Pause a daemon"),
];

/// The path and text of each documentation page.
fn pages() -> Vec<(PathBuf, String)> {
    let others = ["README.md", "CONTRIBUTING.md", "examples/README.md"]
        .map(|file| Path::new(HOME).join(file));
    let pages = pages_below(&Path::new(HOME).join("docs")).into_iter().chain(others);
    pages.map(|path| (path.clone(), fs::read_to_string(path).expect("a page"))).collect()
}

/// The Markdown files in `folder`, at any depth.
pub(crate) fn pages_below(folder: &Path) -> Vec<PathBuf> {
    let entries =
        fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("a file").path());
    let files =
        entries.flat_map(|path| if path.is_dir() { pages_below(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

/// The environment in which a reader pastes commands: stub programs and a Redis.
struct Reader {
    dir: JobDir,
    server: Server,
    zone: String,
}

impl Reader {
    fn new() -> Self {
        let (dir, server) = (JobDir::new(), Server::start_on_port(&[]));
        fs::create_dir(dir.path().join("bin")).expect("a directory");
        let put = |name: &str, text: &str| write_executable(&dir.path().join(name), text, 0o755);
        for job in STUBS {
            put(job, &format!("#!/bin/sh\necho {job} >>{}/called\n", dir.path().display()));
        }
        for (name, script) in STAND_INS {
            put(&format!("bin/{name}"), &format!("#!/bin/sh\n{script}\n"));
        }
        // A dry run: it only checks that the targets exist.
        let checkout = shell_word(HOME.as_bytes());
        put(
            "bin/make",
            &format!("#!/bin/sh\nexec /usr/bin/make -n -C {checkout} \"$@\" >/dev/null\n"),
        );
        put(
            "bin/redis-cli",
            &format!(
                "#!/bin/sh\nexec /usr/bin/redis-cli -s {} \"$@\"\n",
                server.socket().display()
            ),
        );
        // A job that has run before.
        server.redis.send(&["SET", "prod-cron-web:fence", "1798226275225092", "EX", "600"]);
        std::os::unix::fs::symlink("/bin/sleep", dir.path().join("bin/nap")).expect("a link");
        Self { dir, server, zone: zone_at_three() }
    }

    /// Adds or replaces the program `name`.
    fn put(&self, name: &str, script: &str) {
        write_executable(&self.dir.path().join(name), &format!("#!/bin/sh\n{script}\n"), 0o755);
    }

    fn run(&self, lines: &str) -> Outcome {
        self.shell(lines).finish()
    }

    fn shell(&self, lines: &str) -> Run {
        let url = self.server.tcp_url();
        let mut lines =
            lines.replace("sleep 600", "nap 600").replace("pgrep -x sleep", "pgrep -x nap");
        lines = lines.replace("--splay 30s", "--splay 1s").replace("/srv/shop/backup", "backup");
        lines = lines.replace(
            "export REDLOCK_RUN_URL=redis://redis.example.com:6379",
            "export REDLOCK_RUN_URL=$URL",
        );
        for name in ["redis1", "redis2", "redis3"] {
            // There is only one server, so it replaces all three addresses.
            lines = lines.replace(
                &format!("--url {name} "),
                if name == "redis1" { "--url $URL " } else { "" },
            );
        }
        let run = Run::of(
            "bash",
            ["-c", &format!("PATH={}/bin:$PATH\n{lines}", self.dir.path().display())],
        );
        run.env("REDLOCK_RUN_URL", &url)
            .env("URL", &url)
            .env("TZ", &self.zone)
            .env("HOME", self.dir.path())
            .in_dir(self.dir.path())
    }

    /// Returns and clears the log of stub calls.
    fn calls(&self) -> Vec<String> {
        let file = self.dir.path().join("called");
        let called = fs::read_to_string(&file).unwrap_or_default();
        let _ = fs::remove_file(file);
        called.lines().map(|line| line.trim_start_matches("bin/").to_owned()).collect()
    }
}

#[test]
fn every_command_works_when_pasted() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let procedures: Vec<Block> =
        PROCEDURES.iter().flat_map(|(path, heading)| blocks(&section(path, heading))).collect();
    for (file, text) in pages() {
        for (kind, lines) in blocks(&text).into_iter().filter(|block| !procedures.contains(block)) {
            // `tutorial` and `messages` check these blocks.
            if lines.starts_with("# terminal ")
                || (kind == "text" && file.ends_with("exit-codes.md"))
            {
                continue;
            }
            let reader = Reader::new();
            match kind.as_str() {
                "sh" => check_shell_block(&reader, &lines),
                "crontab" => lines.lines().filter(|line| line.contains('*')).for_each(|entry| {
                    check_crontab_entry(&reader, entry);
                }),
                // `secure_setup` checks these, which need a server with TLS.
                "ini" if file.ends_with("tls-and-acl.md") => {}
                "ini" => check_settings_block(&reader, &lines),
                "console" => check_console_block(&reader, &lines),
                "json" => assert!(lines.parse::<serde_json::Value>().is_ok(), "{lines}"),
                "yaml" => check_yaml_excerpt(&lines),
                // `real_programs::beat` gives these settings to Django.
                "python" if file.ends_with("daemons.md") => {}
                "python" => check_python_block(&reader, &lines),
                "" => {
                    for line in lines.lines().filter(|line| line.starts_with("ACL ")) {
                        if line.contains("%R~")
                            && !Flavour::Redis7.needed_to("have a user who only reads")
                        {
                            continue;
                        }
                        reader.server.redis.send(&line.split_whitespace().collect::<Vec<_>>());
                    }
                }
                other => panic!("{}: no check for code blocks of type {other}", file.display()),
            }
        }
    }
}

fn check_console_block(reader: &Reader, lines: &str) {
    for command in lines.lines().filter_map(|line| line.strip_prefix("$ ")) {
        let outcome = reader.run(command);
        let expected: &[i32] = if lines.contains("its time limit") { &[124] } else { &[0, 1] };
        outcome.check(
            outcome.code().is_some_and(|code| expected.contains(&code)),
            "a command that works",
        );
        let _ = outcome.any_output();
    }
}

/// The excerpt must be a part of an example that `use_cases` runs, without its comments.
fn check_yaml_excerpt(lines: &str) {
    let files = ["github/several-steps.yml", "docker/compose.yml"];
    let examples = files.map(|file| page(&format!("examples/{file}"))).concat();
    let code: Vec<&str> =
        examples.lines().filter(|line| !line.trim_start().starts_with('#')).collect();
    assert!(code.join("\n").contains(lines.trim_end()), "{lines}");
}

fn check_python_block(reader: &Reader, lines: &str) {
    if tools::find("python3").is_some() {
        reader.dir.script("block.py", lines);
        reader.run("python3 block.py").stdout("working under the lock\n").expect_status(0);
    }
}

fn check_shell_block(reader: &Reader, lines: &str) {
    if lines.contains("pgrep") && tools::find("pgrep").is_none() {
        return;
    }
    let outcome = reader.run(lines);
    // pgrep(1) must find nothing, so it exits 1.
    let status = i32::from(lines.contains("pgrep"));
    if lines.contains("ran, once") {
        outcome.check(outcome.stdout_text() == "ran\n", "one run");
    }
    outcome.any_output().expect_status(status);
}

/// Runs a crontab entry twice, as two hosts would. With `--schedule` the job must run once. There
/// must be no output, because cron would mail it.
fn check_crontab_entry(reader: &Reader, entry: &str) {
    let command = entry.split_whitespace().skip(5).collect::<Vec<_>>().join(" ");
    if !command.contains("--schedule") {
        // A monitoring entry: it needs successful scheduled runs to report on.
        reader.dir.script("crontab", entry);
        let runs = "for key in nightly report; do redlock-run --schedule '0 3 * * *' --key $key -- true; done";
        reader.run(runs).any_output().expect_status(0);
    }
    for _ in 0..2 {
        reader.run(&command).expect_status(0);
    }
    let calls = reader.calls();
    assert_eq!(
        calls.len(),
        if command.contains("--schedule") { 1 } else { 2 },
        "{command}: {calls:?}"
    );
    assert!(command.contains(&calls[0]), "{command}: {calls:?}");
}

fn check_settings_block(reader: &Reader, lines: &str) {
    let mut settings =
        lines.replace("redis.example.com:6379", &format!("127.0.0.1:{}", reader.server.port()));
    let watched = lines.contains("SENTINEL=").then(|| SentinelGroup::start(0, None, None));
    for (pod, sentinel) in watched.iter().flat_map(|it| &it.sentinels).enumerate() {
        settings =
            settings.replace(&format!("redis-node-{pod}.redis-headless"), &sentinel.address());
    }
    reader.dir.script("settings", &settings);
    let run = Run::without_url(["--key", "job", "echo", "ran"]);
    let run = run.env("REDLOCK_RUN_CONFIG", reader.dir.path().join("settings"));
    run.finish().stdout("ran\n").expect_status(0);
}

/// The anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase().replace(' ', "-");
    kept.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
}

#[test]
fn no_relative_link_is_broken() {
    let others = ["ARCHITECTURE.md", "CHANGELOG.md"].map(|file| Path::new(HOME).join(file));
    links_lead_somewhere(pages().into_iter().map(|(file, _)| file).chain(others));
}

pub(crate) fn links_lead_somewhere(pages: impl IntoIterator<Item = PathBuf>) {
    for file in pages {
        let text = fs::read_to_string(&file).expect("a page");
        let links =
            text.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(link, _)| link);
        for link in links.filter(|link| !link.starts_with("https://")) {
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { file.clone() } else { file.with_file_name(path) };
            assert!(target.exists(), "{}: {link}", file.display());
            if !heading.is_empty() {
                let target = fs::read_to_string(&target).expect("a page");
                let mut headings = target.lines().filter_map(|line| line.strip_prefix('#'));
                let found = headings.any(|line| anchor(line.trim_start_matches('#')) == heading);
                assert!(found, "{}: {link}", file.display());
            }
        }
    }
}

/// The reference must cover the options in `--help`, the variables in the manual page, and the exit
/// codes.
#[test]
fn every_option_variable_and_status_is_documented() {
    let printed = |args: &[&str]| {
        let outcome = Run::without_url(args).finish();
        let text = outcome.stdout_text();
        let _ = outcome.any_output();
        text
    };
    let options = page("docs/reference/commands.md") + &page("docs/reference/configuration.md");
    // Strip the roff font escapes.
    let manual = ["\\fR", "\\fB", "\\fI"]
        .iter()
        .fold(printed(&["man"]), |text, font| text.replace(font, " "));
    let (help, manual) = (printed(&["--help"]), manual.replace('\\', ""));
    let is_word_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let words = |text: &str| -> Vec<String> {
        text.split(|c| !is_word_char(c)).map(|word| word.trim_end_matches('_').to_owned()).collect()
    };
    let known = words(&options);
    let defined = help.lines().map(str::trim_start).filter(|line| line.starts_with('-'));
    let named = defined
        .flat_map(|line| words(line).into_iter().filter(|word| word.starts_with("--")).take(1));
    let variables = words(&manual).into_iter().filter(|word| word.starts_with("REDLOCK_RUN_"));
    let all: Vec<String> =
        named.filter(|word| word != "--help" && word != "--version").chain(variables).collect();
    assert!(all.len() > 40, "{all:?}");
    for word in all {
        assert!(
            known.contains(&word),
            "neither docs/reference/commands.md nor docs/reference/configuration.md explains {word}"
        );
    }
    let exit_codes = page("docs/reference/exit-codes.md");
    for status in [64, 69, 70, 71, 75, 76, 77, 78, 79, 124, 126, 127] {
        assert!(exit_codes.contains(&format!("\n| {status} |")), "{status}");
    }
}

#[test]
fn the_index_links_to_every_page() {
    let (docs, index) = (Path::new(HOME).join("docs"), page("docs/README.md"));
    for file in pages_below(&docs) {
        let name = file.strip_prefix(&docs).expect("a page below docs/").to_string_lossy();
        assert!(name == "README.md" || index.contains(&format!("({name})")), "{name}");
    }
}

#[test]
fn every_member_of_the_json_and_every_metric_is_documented() {
    let server = Server::start();
    let script = "export REDLOCK_RUN_NOTE=note
        redlock-run -k a --time-limit 10ms --schedule @daily -- nice sleep 9
        redlock-run -k b --slots 2 -c 'kill -9 $$'
        redlock-run -k a -c 'redlock-run status --json --failed; redlock-run status --json --history; redlock-run status --metrics'
        redlock-run check --json";
    let printed =
        Run::of("sh", ["-c", script]).env("REDLOCK_RUN_URL", server.url()).finish().stdout_text();
    let (objects, metrics): (Vec<&str>, Vec<&str>) =
        printed.lines().partition(|line| line.starts_with('{'));
    let mut objects: Vec<serde_json::Value> =
        objects.iter().map(|line| line.parse().expect("JSON")).collect();
    let is_in = |path: &str, name: &str| page(path).contains(&format!("`{name}`"));
    assert!(objects.len() > 5 && metrics.len() > 20, "{printed}");
    while let Some(object) = objects.pop() {
        for (name, value) in object.as_object().into_iter().flatten() {
            assert!(
                is_in("docs/reference/status.md", name),
                "docs/reference/status.md lacks {name}"
            );
            objects.push(value.clone());
        }
    }
    for name in
        metrics.iter().filter_map(|line| line.strip_prefix("redlock_run_")?.split('{').next())
    {
        assert!(is_in("docs/reference/status.md", name), "docs/reference/status.md lacks {name}");
    }
}
