//! The hints for a config file or password file that cannot be read.

use std::path::Path;

use crate::support::job_dir::chmod;
use crate::support::{JobDir, Outcome, Run, Server, tools};

const PASSWORD: &str = "S3cret";

const PERMISSION_HINT: &str = "run as a user who can read the file, or grant access through a \
                               group; do not make a password world-readable";

/// The ids of the user who owns the files, and of a colleague.
const OWNER: u32 = 64_001;
const COLLEAGUE: u32 = 64_002;

/// A file that can hold the password.
#[derive(Clone, Copy)]
enum SecretFile {
    Config,
    Password,
}

impl SecretFile {
    fn contents(self, server: &Server) -> String {
        match self {
            Self::Config => {
                format!("REDLOCK_RUN_URL={}\nREDLOCK_RUN_PASSWORD={PASSWORD}\n", server.tcp_url())
            }
            Self::Password => format!("{PASSWORD}\n"),
        }
    }

    /// Runs `status` with `path` as this file. `launcher` is a command that can switch users.
    fn status(self, server: &Server, path: &Path, launcher: &str) -> Outcome {
        let command = match self {
            Self::Config => "REDLOCK_RUN_CONFIG=\"$1\" redlock-run status",
            Self::Password => "redlock-run status --url \"$2\" --password-file \"$1\"",
        };
        let (line, path) = (format!("{launcher} env {command}"), path.display().to_string());
        Run::of("sh", ["-c", &line, "sh", &path, &server.tcp_url()]).finish()
    }

    #[track_caller]
    fn assert_refused(self, outcome: Outcome, path: &Path, reason: &str, hint: &str) {
        let subject = match self {
            Self::Config => format!("cannot read the config file {}", path.display()),
            Self::Password => format!("--password-file '{}'", path.display()),
        };
        let message = format!("redlock-run: {subject}: {reason}\nredlock-run:   hint: {hint}\n");
        outcome.stderr(message).expect_status(78);
    }
}

fn secured_server() -> Server {
    Server::start_on_port_with_password(&["--requirepass", PASSWORD], Some(PASSWORD))
}

/// Checks the hint that the colleague gets, and follows both of its suggestions.
fn follow_the_permission_hint(file: SecretFile) {
    if !tools::root() || tools::find("setpriv").is_none() {
        return;
    }
    let (server, dir) = (secured_server(), JobDir::new());
    let path = dir.path().join("secret");
    dir.script("secret", &file.contents(&server));
    std::os::unix::fs::chown(&path, Some(OWNER), Some(OWNER)).expect("chown to succeed");
    chmod(&path, 0o640);
    chmod(dir.path(), 0o755);
    let status_as = |user: u32, group: u32| {
        let launcher = format!("setpriv --reuid={user} --regid={user} --groups={group}");
        file.status(&server, &path, &launcher)
    };

    let refusal = status_as(COLLEAGUE, COLLEAGUE);
    file.assert_refused(refusal, &path, "permission denied", PERMISSION_HINT);
    status_as(OWNER, OWNER).expect_status(0);
    status_as(COLLEAGUE, OWNER).expect_status(0);
}

#[test]
fn a_user_who_may_not_read_the_config_file_is_told_to_keep_it_private() {
    follow_the_permission_hint(SecretFile::Config);
}

#[test]
fn a_user_who_may_not_read_the_password_file_is_told_to_keep_it_private() {
    follow_the_permission_hint(SecretFile::Password);
}

#[test]
fn other_read_errors_do_not_get_the_permission_hint() {
    let (server, dir) = (secured_server(), JobDir::new());
    for (file, hint) in [
        (
            SecretFile::Config,
            "make it readable, or set the Redis URL with --url or REDLOCK_RUN_URL",
        ),
        (SecretFile::Password, "it must be a readable file that holds the password"),
    ] {
        for (path, reason) in [
            (&*dir.path().join("missing"), "no such file or directory"),
            (dir.path(), "is a directory"),
            (Path::new("/dev/zero"), "too long"),
        ] {
            file.assert_refused(file.status(&server, path, ""), path, reason, hint);
        }
    }
}
