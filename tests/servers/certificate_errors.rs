//! A certificate error names its cause, and the remedy in its hint works.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::support::certificates::Certificates;
use crate::support::{Outcome, Run, container, skip, tools};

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

/// The server's own certificate is valid.
const EXPIRED_INTERMEDIATE: &str = "leaf middle /CN=middle P-256 DNS:middle TRUE -days -1
mv ca.crt root.crt; cp middle.crt ca.crt; cp middle.key ca.key
leaf server /CN=redis P-256 IP:127.0.0.1 FALSE
cat middle.crt >>server.crt; mv root.crt ca.crt";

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
        ("leaf server /CN=redis P-256 email:a@b,URI:c:d,DNS:other FALSE", 77, "is for other, not"),
        ("leaf server /CN=redis P-256 email:a@b FALSE", 77, "names no host"),
        (EXPIRED_INTERMEDIATE, 77, "or one in its chain, has expired"),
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
fn the_hint_decodes_a_read_only_key_for_a_user_other_than_root() {
    let Some(files) = certificates_after("base64 client.key >FILE; chmod 400 FILE") else { return };
    let refusal = run_with(&files, "FILE").stderr_text();
    let command = refusal.split_once("decode it: ").expect("a hint").1;
    // Without its capabilities, root is bound by a file's mode as any owner is.
    let mut words = vec!["setpriv", "--bounding-set=-all", "--inh-caps=-all", "sh", "-c", command];
    if !nix::unistd::geteuid().is_root() {
        words.drain(..3);
    } else if tools::find("setpriv").is_none() {
        return;
    }
    Run::of(words[0], &words[1..]).in_dir(Path::new(&files.file(""))).finish().expect_status(0);
    let mode = fs::metadata(files.file("COPY")).expect("the copy").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    run_with(&files, "COPY").stdout("ran\n").expect_status(0);
}

#[test]
fn an_untrusted_authority_of_version_1_is_accepted_once_it_is_passed_as_the_hint_says() {
    let Some(files) = certificates_after(
        "mv ca.crt other.crt
        openssl req -new -key ca.key -subj /CN=old | openssl x509 -req -signkey ca.key -out ca.crt
        leaf server /CN=redis P-256 IP:127.0.0.1 FALSE
        cat ca.crt >>server.crt",
    ) else {
        return;
    };
    if shell(&files, "openssl x509 -text -in ca.crt | grep 'Version: 1'").finish().code() != Some(0)
    {
        return skip("this openssl makes no certificate of version 1");
    }
    let (_server, url) = files.server("server", &[]);
    let trusting =
        |file| shell(&files, &format!("redlock-run -u {url} --cacert {file} -k job true"));
    let refusal = trusting("other.crt").finish().stderr_contains("or one in its chain, is X.509");
    refusal.stderr_contains("authority's certificate, pass it with --cacert").expect_status(77);
    trusting("ca.crt").finish().expect_status(0);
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
