//! Input without an end, or of absurd size, never costs much time or memory.

use crate::support::jobs::write_executable;
use crate::support::{Outcome, Run, Server};

/// Runs a shell command with at most 2 GB of memory and 10 s of CPU time, so that a regression
/// harms no other test.
fn limited(server: &Server, line: &str) -> Outcome {
    let script = format!("ulimit -v 2000000; ulimit -t 10; export TZDIR=$PWD; {line}");
    Run::of("sh", ["-c", &script])
        .env("REDLOCK_RUN_URL", server.url())
        .in_dir(server.dir())
        .finish()
}

#[test]
fn a_time_zone_that_is_a_device_a_pipe_or_a_huge_file_is_not_read() {
    let server = Server::start();
    limited(&server, "mkfifo pipe && truncate -s 1T huge && redlock-run pause paused")
        .any_output()
        .expect_status(0);
    for zone in ["pipe", "PIPE", "/dev/zero", ":/dev/zero", "../../../dev/zero", "$PWD/huge"] {
        for line in [
            format!("TZ={zone} timeout 10 redlock-run --schedule @daily -k job true"),
            format!("timeout 10 redlock-run --schedule \"CRON_TZ={zone} @daily\" -k job true"),
        ] {
            limited(&server, &line).stderr_contains("unknown time zone").expect_status(78);
        }
        // This message shows the local time at which the pause ends.
        let line = format!("TZ={zone} timeout -s KILL 10 redlock-run -n -k paused true");
        limited(&server, &line).stderr_contains(" until ").expect_status(75);
    }
}

/// Each remembered line costs a copy of the file's path. A long path and a low limit stand in for
/// the largest possible file, which an unoptimised build takes too long to parse.
#[test]
fn a_million_malformed_config_lines_need_little_memory_and_check_names_the_first() {
    let server = Server::start();
    let file = server.dir().join("./".repeat(100) + "config");
    let text = format!("REDLOCK_RUN_URL={}\n{}", server.url(), "-=\n".repeat(1_000_000));
    std::fs::write(&file, text).expect("a file");
    let call = |args: &str| {
        let script = format!("ulimit -c 0; ulimit -v 262144; exec redlock-run {args}");
        let run = Run::of("sh", ["-c", &script]).env("REDLOCK_RUN_CONFIG", &file);
        // glibc would reserve 64 MiB of address space for each thread.
        run.env("MALLOC_ARENA_MAX", "1").finish()
    };
    call("-k job echo ran").stdout("ran\n").expect_status(0);

    let checked = call("check");
    checked.check(checked.stdout_text().matches(" is ignored").count() == 20, "20 warnings");
    checked.stdout_contains("line 2 is").stdout_contains("line 21 is").expect_status(1);
}

/// Quadratic time would be five billion steps here.
#[test]
fn a_long_pattern_takes_linear_time() {
    let server = Server::start();
    limited(&server, "redlock-run -k job true").expect_status(0);
    let run = |subcommand: &str, pattern: String| {
        std::fs::write(server.dir().join("pattern"), pattern).expect("a file");
        limited(&server, &format!("redlock-run {subcommand} \"$(cat pattern)\""))
    };
    for unclosed in ["[", "[[:", "[\\]", "[a-"] {
        let pattern = unclosed.repeat(100_000 / unclosed.len()) + "*";
        run("pause", pattern).stderr_contains("no lock matches").expect_status(64);
    }
    for pattern in ["*".repeat(100_000) + "b", format!("j[{}o]*", "x".repeat(100_000))] {
        run("status", pattern).stdout_contains("job\tfree\tok").expect_status(0);
    }
    let longest = "k".repeat(1024);
    let line = format!("redlock-run -k {longest} true && redlock-run status '{longest}*'");
    limited(&server, &line).stdout_contains("\tfree\tok").expect_status(0);
}

#[test]
fn an_endless_list_of_addresses_is_refused() {
    let server = Server::start();
    let text = format!("REDLOCK_RUN_URL=/no/such/socket{}\n", " a".repeat(500_000));
    std::fs::write(server.dir().join("config"), text).expect("a file");
    let outcome = limited(&server, "REDLOCK_RUN_URL= REDLOCK_RUN_CONFIG=config redlock-run status");
    outcome.stderr_contains("too long for a list of addresses").expect_status(78);
}

#[test]
fn check_reads_only_the_beginning_of_what_another_copy_prints_as_its_version() {
    let server = Server::start();
    let script =
        "#!/bin/sh\necho redlock-run 0.0.1; head -c 1000000 /dev/zero && touch all-was-read\n";
    write_executable(&server.dir().join("redlock-run"), script, 0o755);
    let outcome = limited(&server, "PATH=$PATH:$PWD redlock-run check");
    outcome.stdout_contains("is version 0.0.1").expect_status(1);
    assert!(!server.dir().join("all-was-read").exists());
}
