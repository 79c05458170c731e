//! A certificate error names its cause, and the remedy in its hint works.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::support::certificates::Certificates;
use crate::support::{Outcome, Run, container};

/// `make NAME SUBJECT CURVE OPTION…` writes a self-signed certificate. `leaf` writes one that the CA
/// has signed, and takes the host and the CA flag before its options.
const FUNCTIONS: &str = r#"set -e
make() {
    name=$1 subject=$2 curve=$3
    shift 3
    openssl req -x509 -newkey ec -pkeyopt "ec_paramgen_curve:$curve" -nodes -keyout "$name.key" -out "$name.crt" \
        -subj "$subject" "$@"
}
leaf() {
    name=$1 subject=$2 curve=$3 host=$4 is_ca=$5
    shift 5
    printf '%s\n' "subjectAltName=$host" "basicConstraints=CA:$is_ca" >extensions
    openssl req -new -newkey ec -pkeyopt "ec_paramgen_curve:$curve" -nodes -keyout "$name.key" -subj "$subject" |
        openssl x509 -req -CA ca.crt -CAkey ca.key -CAcreateserial -out "$name.crt" -extfile extensions "$@"
}
make ca /O=Acme/CN=CA P-256
leaf server /CN=redis P-256 IP:127.0.0.1 FALSE
leaf client /CN=client P-256 DNS:client FALSE
"#;

fn shell(files: &Certificates, script: &str) -> Run {
    Run::of("sh", ["-c", script]).in_dir(Path::new(&files.file("")))
}

/// Makes valid certificates, and then runs the shell code `change`.
fn certificates_after(change: &str) -> Option<Certificates> {
    let files = Certificates::make()?;
    shell(&files, &format!("{FUNCTIONS}{change}")).finish().any_output().expect_status(0);
    Some(files)
}

fn run_with(files: &Certificates, client_key: &str) -> Outcome {
    let (_server, url) = files.server("server", &[]);
    let options = format!("--url {url} --cacert ca.crt --cert client.crt --cert-key {client_key}");
    shell(files, &format!("redlock-run {options} -n -k job echo ran")).finish()
}

#[test]
fn each_unusable_certificate_gets_its_cause() {
    for (change, status, cause) in [
        ("make ca /O=Acme/CN=CA P-256", 77, "does not match the trusted authority of that name"),
        ("leaf server /CN=redis P-256 IP:127.0.0.1 TRUE", 77, "as an authority (CA:TRUE)"),
        ("leaf server /CN=redis P-256 DNS:127.0.0.1 FALSE", 77, "lists 127.0.0.1 as a DNS name"),
        ("leaf server /CN=redis P-256 IP:127.0.0.2 FALSE", 77, "127.0.0.2, not for 127.0.0.1"),
        ("leaf server /CN=redis P-256 IP:127.0.0.1 FALSE -sha512", 77, "an unsupported algorithm"),
        (
            "make ca /CN=CA P-521; leaf server /CN=redis P-256 IP:127.0.0.1 FALSE",
            77,
            "an unsupported algorithm",
        ),
        // A subject that is only a part of the issuer does not make a certificate self-signed.
        ("leaf server /O=Acme P-256 DNS:other FALSE", 77, "is for other, not for"),
        ("leaf server /CN=CA P-256 DNS:other FALSE", 77, "is for other, not for"),
        ("make server /CN=redis P-256", 77, "is self-signed"),
        ("leaf client /CN=client P-521 DNS:client FALSE", 78, "unsupported private key"),
        (
            "openssl ec -in client.key -no_public -out key; mv key client.key",
            78,
            "unsupported private key",
        ),
    ] {
        let Some(files) = certificates_after(change) else { return };
        println!("{change}");
        run_with(&files, "client.key").stderr_contains(cause).expect_status(status);
    }
}

#[test]
fn a_private_key_stays_private_when_it_is_decoded_as_the_hint_says() {
    let Some(files) = certificates_after("base64 client.key >FILE; chmod 640 FILE") else { return };
    let refusal = run_with(&files, "FILE").stderr_text();
    let command = refusal.split_once("decode it: ").expect("a hint").1;
    shell(&files, &format!("umask 022; {command}")).finish().expect_status(0);
    let mode = fs::metadata(files.file("COPY")).expect("the copy").permissions().mode();
    assert_eq!(mode & 0o777, 0o640);
    run_with(&files, "COPY").stdout("ran\n").expect_status(0);
}

#[test]
fn the_ca_bundle_is_found_where_fedora_keeps_it() {
    let Some(files) = Certificates::make() else { return };
    if !container::possible() {
        return;
    }
    let (server, url) = files.server("ecdsa", &[]);
    // The command has its own mount namespace.
    let script = r#"mount -t tmpfs none /etc && mkdir -p "$1" && cp "$2" "$1/tls-ca-bundle.pem" &&
        redlock-run --url "$3" -n -k job echo ran"#;
    let (dir, authority) = ("/etc/pki/ca-trust/extracted/pem", files.file("ca.crt"));
    let run = container::init(&server, &["sh", "-c", script, "sh", dir, &authority, &url]);
    run.finish().stdout("ran\n").expect_status(0);
}
