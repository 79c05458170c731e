//! What guesses at a mistake must not reject what is correct, warn of it, or show a secret.

use std::fs;

use crate::support::certificates::Certificates;
use crate::support::jobs::{KEY, sh};
use crate::support::{Run, Server, skip};

#[test]
fn only_a_sure_redirection_of_bash_gets_a_warning() {
    if !fs::canonicalize("/bin/sh").is_ok_and(|shell| shell.ends_with("dash")) {
        return skip("/bin/sh is not dash");
    }
    let server = Server::start();
    let run = |code| Run::on(&server, ["-q", "-k", KEY, "-c", code]).finish();
    for code in [
        r#"x="$(echo hi | sed "s/.*/<&>/")""#,
        "cat >/dev/null <<END\n&>\nEND",
        "x=${y:-&>}",
        "true;# &>",
    ] {
        run(code).stderr("").expect_status(0);
    }
    run(r#": "$(echo hi)" &>/dev/null; wait"#).stderr_contains("is dash").expect_status(0);
}

#[test]
fn a_remark_in_a_pem_file_may_name_the_markers() {
    let Some(files) = Certificates::make() else { return };
    let (server, url) = files.server("ecdsa", &["--tls-auth-clients", "yes"]);
    let read = |name| fs::read_to_string(files.file(name)).expect("a file");
    for indent in ["", "  "] {
        // With an indent, only the second certificate of the bundle needs the repair.
        for (name, label, first, file) in [
            ("ca", "CERTIFICATE", read("itself.crt"), "ca.crt"),
            ("cert", "CERTIFICATE", String::new(), "rsa.crt"),
            ("key", "PRIVATE KEY", String::new(), "rsa.key"),
        ] {
            let remark = format!("; from -----BEGIN {label}----- to -----END {label}-----\n");
            let text = format!(
                "{remark}{first}{indent}{}",
                read(file).replace('\n', &format!("\n{indent}"))
            );
            fs::write(server.dir().join(name), text).expect("a file");
        }
        let options =
            ["-n", "--url", &url, "--cacert", "ca", "--cert", "cert", "--cert-key", "key"];
        sh(&server, &options, "echo ran")
            .in_dir(server.dir())
            .finish()
            .stdout("ran\n")
            .expect_status(0);
    }
}

#[test]
fn a_url_may_name_a_family_of_addresses() {
    let server = Server::start_on_port(&[]);
    for family in [0, 4, 6] {
        let url = format!("{}?family={family}", server.tcp_url());
        sh(&server, &["--url", &url], "echo ran").finish().stdout("ran\n").expect_status(0);
    }
}

#[test]
fn the_name_of_a_missing_password_file_is_shown_only_if_its_first_directory_exists() {
    let server = Server::start();
    fs::create_dir(server.dir().join("secrets")).expect("a directory");
    fs::write(server.dir().join("file"), "").expect("a file");
    let run = |options: &[&str]| sh(&server, options, "true").in_dir(server.dir()).finish();
    let long = "S3cret".repeat(50);
    for password in
        ["ab/S3cretPw+x==", "/S3cretPw", "/S3cret/Pw", "S3cretPw/", "file/S3cretPw", &long]
    {
        let outcome = run(&["--password-file", password]);
        outcome.check(!outcome.stderr_text().contains("S3cret"), "no password");
        outcome.stderr_contains("--password-file").expect_status(78);
    }
    for path in ["secrets/redis", "secrets/not-mounted/redis", "/etc/not-mounted/redis"] {
        run(&["--password-file", path]).stderr_contains(&format!("'{path}'")).expect_status(78);
    }
}

#[test]
fn a_pem_file_in_base64_is_not_shown_if_it_is_given_as_a_name() {
    let server = Server::start();
    let url = "rediss://127.0.0.1:1";
    let outcome =
        sh(&server, &["--url", url, "--cacert", "LS0tLS1CRUdJTiBS3cret"], "true").finish();
    outcome.check(!outcome.stderr_text().contains("S3cret"), "no content");
    outcome.stderr_contains("the contents of a PEM file").expect_status(78);
}
