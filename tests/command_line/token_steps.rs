//! A step with `--token` is judged by its token before anything else.

use crate::support::{Run, Server};

fn run(servers: &[Server], line: &str) -> Run {
    let urls: Vec<_> = servers.iter().map(Server::url).collect();
    Run::without_url(line.split(' ')).env("REDLOCK_RUN_URL", urls.join(" "))
}

/// Returns the token.
fn acquire(servers: &[Server], arguments: &str) -> String {
    run(servers, &format!("acquire -n --ttl 1h {arguments}"))
        .finish()
        .stdout_text()
        .trim()
        .to_owned()
}

#[test]
fn a_step_finds_the_slot_that_was_acquired_together_with_other_locks() {
    let servers = [Server::start()];
    let token = acquire(&servers, "db device:slot:2");
    let step = |key| {
        run(&servers, &format!("--token {token} -k {key} -c echo\t[$REDLOCK_RUN_SLOT]")).finish()
    };
    step("device").stdout("[2]\n").expect_status(0);
    step("db").stdout("[]\n").expect_status(0);
    run(&servers, &format!("release --token {token} db")).finish().expect_status(0);
    run(&servers, &format!("release --token {token} device:slot:2")).finish().expect_status(0);
    assert!(!servers[0].redis.exists("db") && !servers[0].redis.exists("device:slot:2"));
    step("device").stderr_contains("not held with this token").expect_status(79);
}

#[test]
fn a_token_for_slots_with_different_numbers_says_how_a_step_names_its_slot() {
    let servers = [Server::start()];
    let token = acquire(&servers, "phone:slot:2 tablet:slot:3");
    let step = || run(&servers, &format!("--token {token} -k tablet printenv REDLOCK_RUN_SLOT"));
    step().finish().stderr_contains("set REDLOCK_RUN_SLOT=N").expect_status(79);
    step().env("REDLOCK_RUN_SLOT", "3").finish().stdout("3\n").expect_status(0);
}

#[test]
fn a_step_without_its_lock_fails_even_if_it_would_have_nothing_to_do() {
    for count in [1, 3] {
        let servers: Vec<_> = (0..count).map(|_| Server::start()).collect();
        for (key, option) in
            [("a", "--newest 100"), ("b", "--once-per 1h"), ("c", "--schedule @yearly")]
        {
            let token = acquire(&servers, key);
            run(&servers, &format!("release --token {token} {key}")).finish().expect_status(0);
            let other = format!("-q {} -k {key} true", option.replace("100", "101"));
            run(&servers, &other).finish().expect_status(0);
            let step =
                || run(&servers, &format!("--token {token} {option} -k {key} true")).finish();
            step().stderr_contains("not held with this token").expect_status(79);
            acquire(&servers, key);
            step().stderr_contains("not held with this token").expect_status(79);
        }
    }
}

#[test]
fn an_outdated_step_is_skipped_only_while_a_majority_has_its_token() {
    let servers = [(); 3].map(|()| Server::start());
    let token = acquire(&servers, "--newest 101 job");
    let step = || run(&servers, &format!("--token {token} --newest 100 -k job echo ran")).finish();
    for server in &servers[1..] {
        step().stderr_contains("nothing to do").expect_status(0);
        server.redis.send(&["DEL", "job"]);
    }
    step().stderr_contains("not held with this token").expect_status(79);
}

/// The guide offers this as the way to hold a lock for longer than `acquire` has asked for.
#[test]
fn a_step_with_a_longer_ttl_extends_the_lock() {
    let servers = [Server::start()];
    for (key, options) in [("plain", ""), ("renewed", "--keep-alive ")] {
        let token = acquire(&servers, &format!("{options}{key}"));
        run(&servers, &format!("--token {token} --ttl 2h -k {key} true")).finish().expect_status(0);
        assert!(servers[0].redis.pttl(key) > 119 * 60_000);
        run(&servers, &format!("release --token {token} {key}")).finish().expect_status(0);
    }
}

#[test]
fn inside_a_step_the_variable_still_works_as_the_token() {
    for count in [1, 3] {
        let servers: Vec<_> = (0..count).map(|_| Server::start()).collect();
        let [a, b] = ["a", "b"].map(|key| acquire(&servers, key));
        let in_a = format!("--token {a} -k a");
        let in_both = format!("{in_a} redlock-run --token {b} -k b");
        let inside = |step: &str, subcommand: &str, rest: &str| {
            let script = format!("redlock-run {subcommand} --token \"$REDLOCK_RUN_HELD\" {rest}");
            run(&servers, &format!("{step} -c {}", script.replace(' ', "\t"))).finish()
        };
        for (step, key) in [(&in_a, "a"), (&in_both, "a"), (&in_both, "b")] {
            inside(step, "", &format!("-k {key} echo ran")).stdout("ran\n").expect_status(0);
        }
        for rest in ["-k b echo ran", "-k free echo ran"] {
            inside(&in_a, "", rest).stderr_contains("not held with this token").expect_status(79);
        }
        inside("-k c", "", "-k c true").stderr_contains("not a token").expect_status(64);
        inside(&in_both, "release", "a").stderr_contains("several tokens").expect_status(64);
        inside(&in_a, "release", "a").expect_status(0);
        run(&servers, "-n -k a true").finish().expect_status(0);
    }
}
