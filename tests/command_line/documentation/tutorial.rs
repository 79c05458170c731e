//! Types the tutorial into two real terminals, and compares what they show with the page.

use super::shape::shape;
use super::{blocks, page};
use crate::support::bash::Bash;
use crate::support::jobs::zone_at_three;
use crate::support::wait::SOON;
use crate::support::{JobDir, Server, wait_until};

/// The control sequence that erases the rest of a line. It ends a line that is going to be rewritten.
const ERASE: &str = "\x1b[K";

/// One of the reader's terminals.
struct Terminal {
    bash: Bash,
    is_at_prompt: bool,
    /// Output of the job that came before a message which the page shows first.
    early_line: Option<String>,
}

impl Terminal {
    fn open(server: &Server, dir: &JobDir, zone: &str) -> Self {
        let mut bash = Bash::start_in(server, dir.path());
        // In this zone it is 03:00, so no day ends during the test.
        bash.run(&format!("export NO_COLOR=1 TZ={zone}"));
        // Only redlock-run learns of the terminal's abilities, so that the prompt stays plain text.
        bash.run("alias redlock-run='TERM=xterm redlock-run'");
        Self { bash, is_at_prompt: true, early_line: None }
    }

    /// Waits until the last command has finished. It must have printed no more than the page shows.
    fn finish_command(&mut self) {
        if !self.is_at_prompt {
            assert_eq!(
                self.bash.next_prompt().trim(),
                "",
                "the tutorial does not show this output"
            );
        }
        self.is_at_prompt = true;
    }

    fn type_command(&mut self, command: &str) {
        self.finish_command();
        self.bash.type_line(command);
        self.is_at_prompt = false;
    }

    /// Reads up to `end`, and returns what the terminal then shows in that line.
    fn read_line(&mut self, end: &str) -> String {
        let text = self.bash.pty.read_until(end).replace("\x1b[?7l", "").replace("\x1b[?7h", "");
        text.trim_end_matches(ERASE).rsplit(ERASE).next().unwrap_or_default().into()
    }

    /// Reads the next line of output, which must be like `shown`.
    fn expect_line(&mut self, shown: &str) -> String {
        let end = if shown.contains(", waited ") { ERASE } else { "\n" };
        let mut line = self.early_line.take().unwrap_or_else(|| self.read_line(end));
        // A thread of its own writes the messages, so the job can overtake the message about its
        // start.
        if shown.starts_with("redlock-run: running ") && !line.starts_with("redlock-run: ") {
            self.early_line = Some(std::mem::replace(&mut line, self.read_line(end)));
        }
        // Some versions of bash name the command after the signal.
        let is_from_bash = matches!(shown, "Killed" | "Terminated") && line.starts_with(shown);
        assert!(
            is_from_bash || shape(&line) == shape(shown),
            "the tutorial shows\n{shown}\nfor\n{line}"
        );
        line
    }
}

fn pid_in(line: &str) -> Option<String> {
    Some(line.split_once("(pid ")?.1.chars().take_while(char::is_ascii_digit).collect())
}

#[test]
fn the_tutorial_shows_the_real_output() {
    let (server, dir, zone) = (Server::start(), JobDir::new(), zone_at_three());
    let mut terminals = [(); 2].map(|()| Terminal::open(&server, &dir, &zone));
    // The last pid that the page has shown, and the real one in its place.
    let mut pids = None;
    let mut compared = 0;
    for (_, block) in
        blocks(&page("docs/guide/getting-started.md")).iter().filter(|(kind, _)| kind == "console")
    {
        let (label, lines) = block.split_once('\n').expect("a label");
        let number =
            label.strip_prefix("# terminal ").and_then(|number| number.parse::<usize>().ok());
        let terminal = &mut terminals[number.expect("the number of a terminal") - 1];
        for line in lines.lines() {
            if let Some(pid) = line.strip_prefix("$ kill -9 ") {
                let (shown, real) = pids.take().expect("a pid in the output before");
                assert_eq!(shown, pid);
                terminal.type_command(&format!("kill -9 {real}"));
                wait_until("the guard has released the lock", SOON, || {
                    !server.redis.exists("demo")
                });
            } else if let Some(command) = line.strip_prefix("$ ") {
                // A job's last output comes before its release, and a reader is slower than that
                // release.
                if command.ends_with("./work.sh") || command.contains("--schedule") {
                    let is_free = || !server.redis.exists("demo") && !server.redis.exists("daily");
                    wait_until("the last run has released its lock", SOON, is_free);
                }
                // With the zone only in `TZ`, a late run rightly warns if it happens to start at
                // midnight in UTC or in the host's zone.
                let schedule = format!("--schedule 'CRON_TZ={zone} @daily'");
                terminal.type_command(&command.replace("--schedule @daily", &schedule));
            } else {
                if line == "^C" {
                    terminal.bash.pty.write("\x03");
                }
                let real = terminal.expect_line(line);
                pids = pid_in(line).zip(pid_in(&real)).or(pids);
                compared += 1;
            }
        }
    }
    for terminal in &mut terminals {
        terminal.finish_command();
    }
    assert!(compared > 30, "only {compared} lines were compared");
}
