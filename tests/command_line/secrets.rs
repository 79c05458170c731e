//! No message repeats an argument of the user's command, the password of a URL, or a private key.

use crate::support::pty::Pty;
use crate::support::{JobDir, Outcome, Run, Server};

const SECRET: &str = "S3cret";

/// Runs `line` in a shell, and asserts that neither stream shows the secret.
#[track_caller]
fn run(server: &Server, line: &str) -> Outcome {
    let shell = Run::of("sh", ["-c", &format!("redlock-run {line}")]);
    let outcome = shell.env("REDLOCK_RUN_URL", server.url()).finish();
    outcome.check(!(outcome.stdout_text() + &outcome.stderr_text()).contains(SECRET), "no secret");
    outcome.any_output()
}

#[test]
fn no_message_repeats_an_argument_of_the_command() {
    let server = Server::start();
    for (line, shown, status) in [
        ("-n /var/lock/db.lock echo -uroot -pS3cret db", "--key /var/lock/db.lock -- echo …\n", 64),
        ("-n /var/lock/db.lock -c 'dump -pS3cret db'", "--key /var/lock/db.lock -c '…'\n", 64),
        ("-n /var/lock/db.lock 'dump -pS3cret db'", "-- COMMAND …\n", 64),
        ("-n /var/lock/db.lock PW=S3cret dump", "-- COMMAND …\n", 64),
        ("./not-installed S3cret", "-- COMMAND …\n", 64),
        ("not-installed -- S3cret", "-- COMMAND …\n", 64),
        ("-c 'dump -pS3cret' /var/lock/db.lock true", "missing --key", 64),
        ("'dump -pS3cret' --key db", "'dump …' was read as the command", 64),
        ("PW=S3cret dump --key db", "'PW=…' was read as the command", 64),
        ("--key db -- 'dump -pS3cret db'", "'dump …': command not found", 127),
        ("--key db --schedule '0 3 * * * dump -pS3cret' true", "five fields, got 7", 64),
        ("--key db --schedule '@daily dump -pS3cret' true", "five fields, got 3", 64),
        ("--key db --schedule '@daily dump -u root -pS3cret' true", "--schedule: ", 64),
        ("--key db --schedule '@every 1h dump -pS3cret' true", "--schedule: ", 64),
    ] {
        run(&server, line).stderr_contains(shown).expect_status(status);
    }
}

#[test]
fn a_url_in_the_place_of_a_command_or_a_value_is_shown_without_its_password() {
    let server = Server::start();
    // A long password must not escape by pushing the `@` past the end of a shortened message.
    for password in [SECRET.to_owned(), format!("{SECRET}/#{}", "x".repeat(300))] {
        for (line, shown, status) in [
            ("URL -k a true", "pass its address with --url", 64),
            ("URL status", "pass its address with --url", 64),
            ("-k a URL true", "pass its address with --url", 127),
            ("stop job URL", "'redis://u:…@127.0.0.1:1'", 64),
            ("-k a --ttl URL true", "'redis://u:…@127.0.0.1:1'", 64),
            ("-k a --password-file URL true", "the name is not shown", 78),
            ("stop URL", "pass its address with --url", 1),
            ("forget URL", "pass its address with --url", 1),
        ] {
            let line = line.replace("URL", &format!("'redis://u:{password}@127.0.0.1:1'"));
            run(&server, &line).stderr_contains(shown).expect_status(status);
        }
    }
}

#[test]
fn a_private_key_in_the_place_of_its_file_name_is_not_shown() {
    let server = Server::start();
    let line = "--url rediss://127.0.0.1:1 --cert client.crt --cert-key='-----BEGIN PRIVATE KEY-----\nS3cret' -k a true";
    run(&server, line).stderr_contains("the contents of a PEM file").expect_status(78);
}

#[test]
fn a_lock_that_is_named_like_a_url_works_and_messages_hide_its_password() {
    let server = Server::start();
    let name = "redis://u:S3cret@127.0.0.1:1";
    run(&server, &format!("check {name}"))
        .stderr_contains("pass its address with --url")
        .expect_status(64);
    run(&server, &format!("-k {name} true")).stderr("").expect_status(0);
    run(&server, &format!("acquire --ttl 1m {name}")).stderr("").expect_status(0);
    run(&server, &format!("-k {name} -w 10ms true"))
        .stderr_contains("'redis://u:…@127.0.0.1:1'")
        .expect_status(75);
    run(&server, &format!("pause -w 1500ms {name}"))
        .stderr_contains("redis://u:…@")
        .expect_status(75);
    run(&server, &format!("check {name}"))
        .stdout_contains("a lock was taken")
        .stderr("")
        .expect_status(1);
    server.redis.send(&["ACL", "SETUSER", "default", "resetkeys"]);
    run(&server, &format!("-k {name} true")).stderr_contains("ACL SETUSER").expect_status(77);
}

#[test]
fn status_repeats_a_url_with_a_password_only_if_a_lock_has_that_name() {
    let server = Server::start();
    let name = "redis://u:S3cret@127.0.0.1:1";
    for options in ["", "--json", "--metrics", "--max-age 1h", "job"] {
        run(&server, &format!("status {options} {name}"))
            .stderr_contains("pass its address with --url")
            .expect_status(64);
    }
    let harmless =
        run(&server, "status redis://127.0.0.1:1").stdout("redis://127.0.0.1:1\tfree\t-\n");
    harmless.stderr_contains("pass its address with --url").expect_status(1);
    run(&server, &format!("-k {name} true")).stderr("").expect_status(0);
    Run::on(&server, ["status", name])
        .finish()
        .stdout_contains(&format!("{name}\tfree\tok"))
        .expect_status(1);
    let json = Run::on(&server, ["status", "--json", name]).finish();
    json.stdout_contains(&format!("\"{name}\"")).expect_status(1);
}

/// A scheduled command that cannot be started leaves a record, and `status` shows that to others.
#[test]
fn no_argument_of_a_missing_command_is_stored() {
    let server = Server::start();
    for command in
        ["'dump -pS3cret'", "'dump -p/S3cret'", "PW=S3cret dump", "redis://u:S3cret@127.0.0.1:1"]
    {
        run(&server, &format!("--schedule @daily -k job -- {command}")).expect_status(127);
        run(&server, "status --json job").expect_status(1);
        server.redis.send(&["FLUSHALL"]);
    }
}

#[test]
fn a_space_in_the_name_of_a_folder_is_not_taken_for_an_argument() {
    let (server, dir) = (Server::start(), JobDir::new());
    let folder = dir.path().join("my app");
    std::fs::create_dir(&folder).expect("a folder");
    run(&server, &format!("--schedule @daily -k job -- '{}/dump -pS3cret'", folder.display()))
        .stderr_contains("my app/dump …': command not found")
        .expect_status(127);
    run(&server, "status --json job").stdout_contains(r#""dump""#).expect_status(1);
}

#[test]
fn pause_and_acquire_refuse_a_url_with_a_password_as_a_new_name() {
    let server = Server::start();
    for subcommand in ["pause", "acquire -n --ttl 1m", "pause --url /no/such/socket --wait 1s"] {
        let outcome = run(&server, &format!("{subcommand} redis://u:S3cret@127.0.0.1:1 job"));
        outcome.stderr_contains("pass its address with --url").expect_status(64);
        assert_eq!(server.redis.query::<u64>(&["DBSIZE"]), 0);
    }
}

#[test]
fn pause_warns_of_a_url_without_a_password_only_on_a_terminal_and_before_it_waits() {
    let server = Server::start();
    let name = "redis://127.0.0.1:1";
    run(&server, &format!("acquire --ttl 1m {name}")).stderr("").expect_status(0);
    let in_a_script = run(&server, &format!("pause --wait 0 {name}"));
    in_a_script.check(!in_a_script.stderr_text().contains("--url"), "no warning");
    in_a_script.expect_status(75);
    Pty::spawn(Run::on(&server, ["pause", name]).into_command())
        .read_until("pass its address with --url");
}

#[test]
fn a_password_in_the_place_of_a_user_or_a_file_is_not_shown() {
    let server = Server::start_with_password("right");
    let file = server.dir().join("password");
    std::fs::write(&file, "right").expect("a file");
    for user in ["jobs:S3cret", "'jobs S3cret'"] {
        for action in ["-n -k a true", "status", "check"] {
            run(&server, &format!("--user {user} --password-file {} {action}", file.display()))
                .expect_status(77);
        }
    }
    run(&server, "--password-file S3cret -k a true")
        .stderr_contains("no such file")
        .expect_status(78);
    server.redis.send(&["ACL", "SETUSER", "team:jobs", "on", ">right", "~*", "+@all"]);
    run(&server, &format!("--user team:jobs --password-file {} -k a true", file.display()))
        .expect_status(0);
}

#[test]
fn a_password_on_the_line_of_another_setting_is_not_shown() {
    let server = Server::start_with_password("right");
    let file = server.dir().join("config");
    let line = ["-n", "-k", "a", "true"];
    for name in ["URL", "USER", "CACERT", "SNI", "SENTINEL"] {
        for between in [" ", "; export ", ""] {
            let second = format!("/x{between}REDLOCK_RUN_PASSWORD={SECRET}");
            let text = format!("REDLOCK_RUN_URL={}\nREDLOCK_RUN_{name}={second}\n", server.url());
            std::fs::write(&file, text).expect("a file");
            let outcome = Run::without_url(line).env("REDLOCK_RUN_CONFIG", &file).finish();
            outcome.check(!outcome.stderr_text().contains(SECRET), "no secret");
            let cause =
                format!("line 2: REDLOCK_RUN_{name} and REDLOCK_RUN_PASSWORD are on one line");
            outcome.stderr_contains(&cause).expect_status(78);
        }
    }
    // A crontab and `docker run --env-file` read such a line as one variable.
    let url = format!("{} REDLOCK_RUN_PASSWORD={SECRET}", server.socket().display());
    let outcome = Run::without_url(line).env("REDLOCK_RUN_URL", url).finish();
    outcome.stderr_contains(" REDLOCK_RUN_PASSWORD=…: no such socket;").expect_status(69);
}

#[test]
fn a_hint_that_repeats_the_options_hides_their_secrets() {
    let server = Server::start();
    let harmless =
        "--user bob -nu a:1,b:2 -u 'redis://[::1]:1/2' --password-file /dev/null --note menu";
    for (options, shown) in [
        ("--user bob:S3cret", "--user 'bob:…'"),
        ("--user=bob:S3cret -n", "'--user=bob:…' -n"),
        ("-u bob:S3cret", "-u '…'"),
        ("-nubob:S3cret@host", "'-nu…'"),
        ("--url redis://bob:S3cret@host", "--url 'redis://bob:…@host'"),
        ("--sentinel :S3cret@master", "--sentinel '…'"),
        ("--password-file S3cret", "--password-file '…'"),
        ("--token S3cret", "--token '…'"),
        (harmless, harmless),
    ] {
        run(&server, &format!("{options} ./x.lock true"))
            .stderr_contains(&format!("redlock-run {shown} --key ./x.lock -- true\n"))
            .expect_status(64);
    }
}
