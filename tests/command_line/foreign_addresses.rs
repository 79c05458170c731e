//! Addresses and certificates as other clients and tools write them.

use std::fs;

use crate::support::certificates::Certificates;
use crate::support::jobs::sh;
use crate::support::sentinels::{MASTER, SentinelGroup};
use crate::support::{Run, Server};

#[test]
fn a_list_or_a_sentinel_url_is_answered_with_the_corrected_options() {
    for (url, hint) in [
        ("127.0.0.1:1,127.0.0.1:2", "write --url 127.0.0.1:1 --url 127.0.0.1:2, "),
        ("127.0.0.1:1,127.0.0.1:2", "for Sentinels add --sentinel MASTER"),
        ("127.0.0.1:1;127.0.0.1:2", "write --url 127.0.0.1:1 --url 127.0.0.1:2, "),
        (
            "redis://:S3cret@127.0.0.1:1;redis://:S3cret@127.0.0.1:2",
            "write --url redis://:PASSWORD@127.0.0.1:1 --url redis://:PASSWORD@127.0.0.1:2, ",
        ),
        (
            "rediss://127.0.0.1:1,127.0.0.1:2/3",
            "--url rediss://127.0.0.1:1/3 --url rediss://127.0.0.1:2/3, ",
        ),
        (
            "redis+sentinel://:S3cret@127.0.0.1:1,127.0.0.2/mymaster/0",
            "write --url 127.0.0.1:1 --url 127.0.0.2:26379 --sentinel mymaster; give the master's password",
        ),
        (
            "redis-sentinel://127.0.0.1:1/3#mymaster",
            "write --url 127.0.0.1:1 --sentinel redis://mymaster/3\n",
        ),
        ("sentinel://:S3cret@127.0.0.1:1;sentinel://:S3cret@127.0.0.1:2", "--sentinel MASTER"),
        ("redis+sentinel://127.0.0.1:1/mymaster?password=a@S3cret", "--sentinel MASTER"),
        // These commas are part of a password.
        ("redis://S3cret:1,S3cret,x@127.0.0.1:port", "for example: redis://:PASSWORD@host"),
    ] {
        let outcome =
            Run::without_url(["--url", url, "-n", "--key", "job", "echo", "ran"]).finish();
        outcome.check(!outcome.stderr_text().contains("S3cret"), "no password");
        outcome.stderr_contains(hint).expect_status(64);
    }
}

#[test]
fn a_parameter_is_accepted_if_it_asks_for_what_is_done_anyway() {
    let Some(files) = Certificates::make() else {
        return;
    };
    let ((_tls_server, secure), server) = (files.server("ecdsa", &[]), Server::start_on_port(&[]));
    let plain = server.tcp_url();
    let run = |url: &str, query: &str| {
        let run = Run::without_url(["--key", "job", "echo", "ran"])
            .env("REDIS_URL", format!("{url}{query}"));
        run.env("REDLOCK_RUN_CACERT", files.file("ca.crt")).finish()
    };
    for (url, query) in [
        (&secure, "?ssl_cert_reqs=required"),
        (&secure, "?ssl_cert_reqs=CERT_REQUIRED&ssl_check_hostname=True&ssl=true"),
        (&plain, "?family=0&ssl=false"),
    ] {
        run(url, query).stdout("ran\n").expect_status(0);
    }
    for (url, query, hint) in [
        (&plain, "?ssl=true", "write rediss://"),
        (&plain, "?ssl_cert_reqs=required", "write rediss://"),
        (&secure, "?ssl=false", "write redis://"),
        (&secure, "?ssl_cert_reqs=none", "--cacert FILE"),
        (&secure, "?skip_verify=true", "--cacert FILE"),
        (&secure, "#insecure", "--cacert FILE"),
        (&secure, "?ssl_ca_certs=/etc/ca.pem", "--cacert FILE"),
        (&plain, "?family=5", "unknown parameter 'family'"),
    ] {
        run(url, query).stderr_contains(hint).expect_status(78);
    }
}

#[test]
fn pem_files_may_be_indented_or_joined() {
    let Some(files) = Certificates::make() else { return };
    let (server, url) = files.server("ecdsa", &["--tls-auth-clients", "yes"]);
    let read = |name| fs::read_to_string(files.file(name)).expect("a file");
    let (authority, cert, key) =
        (files.file("saved-ca"), files.file("saved-cert"), files.file("saved-key"));
    for indent in ["    ", "\t", "\u{a0}", "\u{feff}"] {
        let indented =
            |name| indent.to_owned() + &read(name).replace('\n', &format!(" \r\n{indent}"));
        fs::write(&authority, read("itself.crt") + &indented("ca.crt")).expect("a file");
        fs::write(&cert, indented("rsa.crt")).expect("a file");
        fs::write(&key, indented("rsa.key")).expect("a file");
        let options = ["--url", &url, "--cacert", &authority, "--cert", &cert, "--cert-key", &key];
        sh(&server, &options, "echo ran").finish().stdout("ran\n").expect_status(0);
    }
}

#[test]
fn an_encrypted_private_key_is_called_encrypted() {
    let Some(files) = Certificates::make() else { return };
    let (server, url) = files.server("ecdsa", &[]);
    let [authority, cert, plain, key] =
        ["ca.crt", "ecdsa.crt", "ecdsa.key", "encrypted"].map(|name| files.file(name));
    // `pkey` writes PKCS #8, and `ec` the older format.
    for format in ["pkey", "ec"] {
        let encrypt = [format, "-aes128", "-passout", "pass:phrase", "-in", &plain, "-out", &key];
        Run::of("openssl", encrypt).finish().any_output().expect_status(0);
        let options = ["--url", &url, "--cacert", &authority, "--cert", &cert, "--cert-key", &key];
        let outcome = sh(&server, &options, "echo ran").finish();
        outcome
            .stderr_contains("the private key is encrypted")
            .stderr_contains("openssl pkey")
            .expect_status(78);
    }
}

#[test]
fn a_client_certificate_of_version_1_is_named_as_the_cause() {
    let Some(files) = Certificates::make() else { return };
    let (server, url) = files.server("ecdsa", &[]);
    let [authority, request, key, cert] =
        ["ca.crt", "ecdsa.csr", "ecdsa.key", "v1.crt"].map(|name| files.file(name));
    let sign = ["x509", "-req", "-in", &request, "-signkey", &key, "-text", "-out", &cert];
    Run::of("openssl", sign).finish().any_output().expect_status(0);
    if !std::fs::read_to_string(&cert).expect("a certificate").contains("Version: 1 ") {
        return crate::support::skip("this openssl writes no certificates of version 1");
    }
    let options = ["--url", &url, "--cacert", &authority, "--cert", &cert, "--cert-key", &key];
    let outcome = sh(&server, &options, "echo ran").finish();
    outcome
        .stderr_contains("client certificate is X.509 version 1")
        .stderr_contains("-extfile")
        .expect_status(78);
}

#[test]
fn a_sentinel_in_the_place_of_a_master_is_named_and_so_is_the_reverse() {
    let group = SentinelGroup::start(0, None, None);
    let urls = group.urls();
    let sentinel = urls.split(' ').next().expect("a Sentinel");
    let (with_database, master) = (format!("{sentinel}/3"), group.servers[0].tcp_url());
    for (options, hint) in [
        (&["--url", sentinel][..], "is a Sentinel, add --sentinel MASTER"),
        (&["--url", &with_database], "is a Sentinel, add --sentinel MASTER"),
        (&["--url", &with_database, "--sentinel", MASTER], "write --sentinel redis://MASTER/3"),
        (&["--url", &master, "--sentinel", MASTER], "this server is not a Sentinel"),
    ] {
        for line in [&["--key", "job", "true"][..], &["status"]] {
            let outcome = Run::without_url([options, line].concat()).finish();
            // Only `status` finds out for certain, and then states it as a fact.
            let text = outcome.stderr_text().replace("Sentinel: add", "Sentinel, add");
            outcome.check(text.contains(hint), hint);
            outcome.any_output().expect_status(77);
        }
    }
    let checked = Run::without_url(["check", "--url", sentinel]).finish();
    checked.stdout_contains("this server is a Sentinel, which holds no locks").expect_status(77);
    let corrected =
        ["--url", sentinel, "--sentinel", &format!("redis://{MASTER}/3"), "--key", "job", "true"];
    Run::without_url(corrected).finish().expect_status(0);
}

#[test]
fn the_scheme_of_a_url_ignores_case() {
    let servers = [(); 2].map(|()| Server::start_on_port(&[]));
    let run =
        |urls: &str| Run::without_url(["-n", "-u", urls, "-k", "job", "echo", "ran"]).finish();
    let (tcp, unix) = (
        servers[0].tcp_url().replace("redis:", "REDIS:"),
        servers[1].url().replace("unix:", "Unix:"),
    );
    for urls in [&tcp, &unix, &format!("{tcp},{unix}")] {
        run(urls).stdout("ran\n").expect_status(0);
    }
    run("REDISS+SENTINEL://127.0.0.1:1/main")
        .stderr_contains("--url rediss://127.0.0.1:1 --sentinel main")
        .expect_status(64);
}
