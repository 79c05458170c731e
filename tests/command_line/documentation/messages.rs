//! Provokes each error that the troubleshooting page quotes, so that a search for a real message
//! finds the page.

use super::shape::shape;
use super::{Reader, blocks, page};
use crate::support::tools;

const MISTAKES: &str = r#"exec 2>&1
    other='env -u REDLOCK_RUN_HELD'
    mkfifo held done
    redlock-run -k job -c 'echo >held; read -r _ <done' &
    read -r _ <held
    redlock-run -n -k job backup
    redlock-run --wait 1s -k job backup
    echo >done; wait
    redlock-run -k job $other redlock-run -k job backup
    redlock-run pause --note 'database migration' job; redlock-run -n -k job backup; redlock-run resume job
    # The job waits for the message, because its end would cancel the look-up of the key.
    redlock-run -k job -c 'trap "" TERM; redis-cli DEL job; until [ -s lost ]; do sleep 0.05; done' 2>lost; cat lost
    redlock-run -k job backupp
    redlock-run --schedule @daily -k job report; redlock-run --schedule @daily -k job backup
    redis-cli RPUSH job data; redlock-run -k job backup
    redis-cli ACL SETUSER jobs on '>secret' '~jobs:*' +@all
    redlock-run -n --url "${URL/:\/\//://jobs:wrong@}" -k job backup
    redlock-run -n --url "${URL/:\/\//://jobs:secret@}" -k job backup
    redis-cli CONFIG SET requirepass secret; redlock-run -n -k job backup"#;

#[test]
fn the_reference_quotes_real_messages() {
    if tools::find("redis-cli").is_none() {
        return;
    }
    let mut reader = Reader::new();
    let mut printed = reader.run(MISTAKES).any_output().stdout_text();
    reader.server.kill();
    printed += &reader.run("redlock-run -n -k job backup").any_output().stderr_text();
    let real: Vec<String> = printed.lines().map(shape).collect();
    let blocks = blocks(&page("docs/reference/exit-codes.md"));
    let quoted: Vec<&str> = blocks
        .iter()
        .filter(|(kind, _)| kind == "text")
        .flat_map(|(_, lines)| lines.lines())
        .collect();
    assert!(quoted.len() > 10, "{quoted:?}");
    for message in quoted {
        assert!(real.contains(&shape(message)), "{message}\nis not among\n{printed}");
    }
}
