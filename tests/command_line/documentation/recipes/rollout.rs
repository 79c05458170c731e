//! The recipe for a rolling restart keeps its slot until the worker responds.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};

use super::{Reader, WORKS, let_finish, recipe, starts, wait_for_a_waiter, working};
use crate::support::wait::{SOON, wait_for};
use crate::support::{Run, skip, tools, wait_until};

const HEADING: &str = "Restart a fleet, two hosts at a time";

fn is_a_slot_held(reader: &Reader) -> bool {
    ["restart", "restart:slot:2"].iter().any(|slot| reader.server.redis.exists(slot))
}

/// Returns a reader who has the real curl, or reports the test as skipped.
fn reader_with_curl() -> Option<Reader> {
    let probe = Run::of(tools::find("curl")?, ["--retry-all-errors", "--version"]).finish();
    if probe.code() != Some(0) {
        skip("curl is older than 7.71");
        return None;
    }
    let reader = Reader::new();
    std::fs::remove_file(reader.dir.path().join("bin/curl")).expect("the stub");
    Some(reader)
}

fn respond(mut client: &TcpStream, status: &str) {
    let mut request = BufReader::new(client).lines().map_while(Result::ok);
    request.find(String::is_empty).expect("a whole request");
    let response = format!("HTTP/1.0 {status}\r\n\r\npage\n");
    client.write_all(response.as_bytes()).expect("a connection");
}

#[test]
fn the_third_host_restarts_only_when_another_answers_again() {
    let (reader, lines) = (Reader::new(), recipe(HEADING));
    reader.put("bin/curl", WORKS);
    let [first, second] = [(); 2].map(|()| working(&reader, &lines));
    let third = reader.shell(&lines).spawn();
    wait_for_a_waiter(&reader, "restart");
    assert_eq!(reader.calls(), ["systemctl"; 2]);
    let_finish(&reader, [first, second, third]);
    assert_eq!(reader.calls(), ["systemctl"]);
}

/// A port that Docker publishes accepts and closes connections until the worker listens.
#[test]
fn the_slot_stays_held_while_the_port_accepts_and_closes() {
    let Some(reader) = reader_with_curl() else { return };
    let port = TcpListener::bind("127.0.0.1:0").expect("a free port");
    port.set_nonblocking(true).expect("a socket");
    let lines = recipe(HEADING);
    let (before, after) = lines.split_once("localhost:8080").expect("the worker's address");
    let address = port.local_addr().expect("an address");
    let mut run = reader.shell(&format!("{before}{address}{after}")).spawn();
    let mut accept = || {
        let (client, _) = wait_for("curl connects", SOON, || {
            assert!(run.status().is_none(), "the run exited before the worker was ready");
            port.accept().ok()
        });
        assert!(is_a_slot_held(&reader));
        client
    };
    drop(accept());
    respond(&accept(), "404 Not Found");
    respond(&accept(), "200 OK");
    run.finish().stdout("").any_output().expect_status(0);
    assert!(!is_a_slot_held(&reader));
    assert_eq!(reader.calls(), ["systemctl"]);
}

/// A curl older than 7.71 fails at once, because it does not know `--retry-all-errors`.
#[test]
fn a_failed_host_keeps_its_slot_for_a_delay_and_then_reports_the_failure() {
    for failing in ["bin/systemctl", "bin/curl"] {
        let reader = Reader::new();
        reader.put(failing, "exit 2");
        reader.put("bin/sleep", &format!("echo \"$@\"; {}", WORKS.replace("sleep", "nap")));
        let mut run = reader.shell(&recipe(HEADING)).spawn();
        wait_until("the delay begins", SOON, || starts(&reader) == 1 || run.status().is_some());
        assert!(is_a_slot_held(&reader), "the slot was free after {failing} failed");
        reader.dir.script("ends", "");
        run.finish().stdout("30\n").expect_status(1);
        let history = reader.run("redlock-run status --history restart");
        history.stdout_contains("exit 1").expect_status(0);
    }
}
