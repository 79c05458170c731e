//! Settings as people copy them from a provider or a Compose file, in each place that can have them.

use crate::support::dns::with_slow_name;
use crate::support::jobs::KEY;
use crate::support::{JobDir, Run, Server};

const JOB: [&str; 5] = ["-n", "--key", KEY, "echo", "ran"];

/// Where a run gets its URL from.
#[derive(Clone, Copy)]
enum Source {
    Option,
    Variable(&'static str),
    ConfigFile,
}

const SOURCES: [Source; 4] = [
    Source::Option,
    Source::Variable("REDLOCK_RUN_URL"),
    Source::Variable("REDIS_URL"),
    Source::ConfigFile,
];

impl Source {
    fn run(self, dir: &JobDir, url: &str, args: &[&str]) -> Run {
        match self {
            Self::Option => Run::without_url([&["--url", url], args].concat()),
            Self::Variable(name) => Run::without_url(args).env(name, url),
            Self::ConfigFile => with_config_file(dir, &format!("REDLOCK_RUN_URL={url}\n"), args),
        }
    }
}

fn with_config_file(dir: &JobDir, text: &str, args: &[&str]) -> Run {
    dir.script("config", text);
    Run::without_url(args).env("REDLOCK_RUN_CONFIG", dir.path().join("config"))
}

/// The private network keeps the words of these lines from any real name server.
#[test]
fn a_command_line_in_the_place_of_the_url_is_refused_without_showing_its_password() {
    with_slow_name(|| {
        let dir = JobDir::new();
        let assert_refused = |run: Run, status| {
            let outcome = run.finish();
            let text = outcome.stderr_text();
            outcome.check(!text.contains("S3c") && !text.contains("r3t"), "no password");
            outcome.stderr_contains("hint: give only the URL").expect_status(status);
        };
        for line in [
            "redis-cli -u redis://default:S3cr3t@redis.test:6379",
            " \"redis-cli --tls -u redis://default:S3cr3t@redis.test:6379\" ",
            "redis-cli -u 'redis://default:S3cr3t@redis.test:6379'",
            "redis-cli -u redis://redis.test:6379 -a S3c@r3t",
            "redis-cli -h redis.test -p 6379 -a S3cr3t",
            "redis-cli -h redis.test -a S3c,r3t",
            "/usr/bin/valkey-cli -h redis.test -a S3cr3t",
            "REDISCLI_AUTH=S3cr3t redis-cli -h redis.test",
            "$ redli --tls -h redis.test -a S3c@r3t",
            "redis://redis.test -a S3cr3t",
        ] {
            for source in SOURCES {
                let status = if matches!(source, Source::Option) { 64 } else { 78 };
                assert_refused(source.run(&dir, line, &JOB), status);
                assert_refused(source.run(&dir, line, &["check"]), status);
            }
        }
        // Without quotes, the `-u` of redis-cli is read as our own option.
        let unquoted = ["--url", "redis-cli", "-u", "redis://default:S3cr3t@redis.test"];
        assert_refused(Run::without_url(unquoted.iter().chain(&JOB)), 64);
    });
}

#[test]
fn a_password_or_a_socket_path_may_look_like_a_command_line() {
    let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
    server.redis.send(&["ACL", "SETUSER", "default", "resetpass", ">my redis-cli -u"]);
    let link = server.dir().join("a -b.sock");
    std::os::unix::fs::symlink(server.socket(), &link).expect("a link");
    for url in [
        format!("redis://:my redis-cli -u@127.0.0.1:{}", server.port()),
        format!("{}?password=my redis-cli -u", server.tcp_url()),
        link.display().to_string(),
    ] {
        let run = Source::Option.run(&dir, &url, &JOB).env("REDISCLI_AUTH", "my redis-cli -u");
        run.finish().stdout("ran\n").expect_status(0);
    }
}

#[test]
fn only_the_default_user_needs_no_password() {
    let (server, dir) = (Server::start_on_port(&[]), JobDir::new());
    let url = |login| format!("redis://{login}@127.0.0.1:{}", server.port());
    for source in SOURCES {
        for login in ["default:", "default", ":"] {
            source.run(&dir, &url(login), &JOB).finish().stdout("ran\n").expect_status(0);
        }
        let outcome = source.run(&dir, &url("jobs:"), &JOB).finish();
        outcome.stderr_contains("a Redis user was given without a password").expect_status(78);
    }
    let text = format!("REDLOCK_RUN_URL={}\nREDLOCK_RUN_USER=default\n", server.url());
    let by_option = Run::on(&server, ["--user", "default"].iter().chain(&JOB));
    for run in [with_config_file(&dir, &text, &JOB), by_option] {
        run.finish().stdout("ran\n").expect_status(0);
    }

    server.redis.send(&["CONFIG", "SET", "requirepass", "S3cr3t"]);
    let run = || Source::Option.run(&dir, &url("default:"), &JOB);
    run().finish().stderr_contains("password").expect_status(77);
    run().env("REDLOCK_RUN_PASSWORD", "S3cr3t").finish().stdout("ran\n").expect_status(0);
}

#[test]
fn a_tls_setting_without_tls_is_reported_by_check_and_a_dry_run_but_not_by_a_run() {
    let (server, dir) = (Server::start_on_port(&["--appendonly", "yes"]), JobDir::new());
    let url = server.tcp_url();
    let dry_run = [&["--dry-run"], &JOB[..]].concat();
    let assert_reported = |place: &str, run: &dyn Fn(&[&str]) -> Run| {
        let warning = format!("{place} is ignored, because no address uses TLS");
        run(&JOB).finish().stdout("ran\n").stderr("").expect_status(0);
        for (args, status) in [(&["check"][..], 1), (&dry_run, 0)] {
            let outcome = run(args).finish().stdout_contains(&warning);
            outcome.stdout_contains("write rediss://").expect_status(status);
        }
    };
    let names =
        ["REDLOCK_RUN_CACERT", "REDLOCK_RUN_CERT", "REDLOCK_RUN_CERT_KEY", "REDLOCK_RUN_SNI"];
    for (name, source) in names.into_iter().zip(SOURCES) {
        assert_reported(name, &|args| source.run(&dir, &url, args).env(name, "unused"));
        let text = format!("REDLOCK_RUN_URL={url}\n{name}=unused\n");
        assert_reported(&format!("line 2: {name}"), &|args| with_config_file(&dir, &text, args));
    }
    let with_empty_value = Run::on(&server, ["check"]).env("REDLOCK_RUN_CACERT", "''");
    with_empty_value.finish().any_output().expect_status(0);
}
