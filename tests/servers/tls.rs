//! `rediss://`: locking over TLS, and certificate errors.

use std::net::TcpListener;
use std::time::Duration;

use crate::support::certificates::Certificates;
use crate::support::cluster::Cluster;
use crate::support::dns::with_hosts;
use crate::support::jobs::{KEY, SLEEPS, assert_life_cycle, sh};
use crate::support::server::{free_port, has};
use crate::support::wait::{SOON, stays};
use crate::support::{Run, Server, wait_until};

#[test]
fn locking_works_over_tls() {
    let Some(files) = Certificates::make() else { return };
    let authority = files.file("ca.crt");
    for (name, args) in [("ecdsa", &[][..]), ("rsa", &[]), ("rsa", &["--tls-protocols", "TLSv1.2"])]
    {
        let (server, url) = files.server(name, args);
        assert_life_cycle(&server, |options, script| {
            sh(&server, &[&["--url", &url, "--cacert", &authority], options].concat(), script)
        });
    }
}

#[test]
fn a_certificate_file_may_have_a_bom_and_crlf_line_endings() {
    let Some(files) = Certificates::make() else {
        return;
    };
    let (server, url) = files.server("ecdsa", &[]);
    let authority = std::fs::read_to_string(files.file("ca.crt")).expect("a file");
    let saved = server.dir().join("ca.crt");
    std::fs::write(&saved, format!("\u{feff}{}", authority.replace('\n', "\r\n"))).expect("a file");
    let options = ["--url", &url, "--cacert", saved.to_str().expect("a path")];
    sh(&server, &options, "echo ran").finish().stdout("ran\n").expect_status(0);
}

#[test]
fn pem_files_work_after_their_line_ends_have_become_spaces_or_escapes() {
    let Some(files) = Certificates::make() else {
        return;
    };
    let (server, url) = files.server("ecdsa", &["--tls-auth-clients", "yes"]);
    let read = |name| std::fs::read_to_string(files.file(name)).expect("a file");
    let run = |authorities: &str, line_end: &str| {
        for (name, text) in
            [("ca", authorities), ("cert", &read("rsa.crt")), ("key", &read("rsa.key"))]
        {
            std::fs::write(server.dir().join(name), text.replace('\n', line_end)).expect("a file");
        }
        let options =
            ["-n", "--url", &url, "--cacert", "ca", "--cert", "cert", "--cert-key", "key"];
        sh(&server, &options, "echo ran").in_dir(server.dir()).finish()
    };
    for line_end in [" ", "\\n", "\\r\\n", ""] {
        run(&(read("itself.crt") + &read("ca.crt")), line_end).stdout("ran\n").expect_status(0);
    }
    let commented_out = format!("{}# {}", read("itself.crt"), read("ca.crt").replace('\n', " "));
    run(&commented_out, "\n").stderr_contains("unknown authority").expect_status(77);
}

#[test]
fn a_certificate_in_another_form_gets_the_name_of_that_form() {
    let Some(files) = Certificates::make() else {
        return;
    };
    let (server, url) = files.server("ecdsa", &[]);
    for (command, form) in [
        (
            "openssl x509 -trustout -addtrust serverAuth -in $CA",
            "TRUSTED CERTIFICATE format; convert it: openssl x509",
        ),
        ("openssl x509 -outform der -in $CA", "binary (DER"),
        ("openssl crl2pkcs7 -nocrl -certfile $CA", "PKCS #7"),
        ("openssl x509 -pubkey -noout -in $CA", "'PUBLIC KEY'"),
        ("base64 $CA", "base64 -d"),
        ("head -n 3 $CA", "is truncated"),
    ] {
        let convert =
            Run::of("sh", ["-c", &format!("{command} >other")]).env("CA", files.file("ca.crt"));
        convert.in_dir(server.dir()).finish().expect_status(0);
        let run =
            sh(&server, &["--url", &url, "--cacert", "other"], "echo ran").in_dir(server.dir());
        run.finish().stderr_contains(form).expect_status(78);
    }
}

#[test]
fn the_key_of_another_certificate_is_named_as_such() {
    let Some(files) = Certificates::make() else { return };
    let (server, url) = files.server("ecdsa", &[]);
    for key in ["elsewhere.key", "rsa.key"] {
        let [ca, cert, key] = ["ca.crt", "ecdsa.crt", key].map(|name| files.file(name));
        let outcome = sh(
            &server,
            &["--url", &url, "--cacert", &ca, "--cert", &cert, "--cert-key", &key],
            "echo ran",
        )
        .finish();
        outcome
            .stderr_contains("the private key does not match the client certificate")
            .expect_status(78);
    }
}

/// The TLS send buffer holds 64 KiB. A waiter names all slots in one request, which is about 100 KB
/// here.
#[test]
fn a_request_may_exceed_the_tls_buffer() {
    let Some(files) = Certificates::make() else { return };
    let (server, url) = files.server("ecdsa", &[]);
    let key = "k".repeat(1000);
    let slot = |number| if number == 1 { key.clone() } else { format!("{key}:slot:{number}") };
    for number in 1..=100 {
        server.redis.send(&["SET", &slot(number), "{\"token\":\"another's\"}", "PX", "600000"]);
    }
    let options = [
        "--url",
        &url,
        "--cacert",
        &files.file("ca.crt"),
        "--slots",
        "100",
        "--key",
        &key,
        "--",
        "echo",
        "mine",
    ];
    let mut waiter = Run::without_url(options).spawn();
    wait_until("the waiter is blocked", SOON, || server.waiters() == 1);
    server.redis.send(&["DEL", &slot(50)]);
    server.redis.send(&["RPUSH", &format!("{}:wake", slot(50)), "1"]);
    waiter.finish().stdout("mine\n").expect_status(0);
}

/// Like redis-cli, accept a self-signed certificate, even one without a host name.
#[test]
fn the_servers_own_certificate_can_be_given_as_the_authority() {
    let Some(files) = Certificates::make() else {
        return;
    };
    let (server, url) = files.server("itself", &[]);
    let options = ["--url", &url, "--cacert", &files.file("itself.crt")];
    sh(&server, &options, "echo ran").finish().stdout("ran\n").expect_status(0);
}

#[test]
fn a_self_signed_certificate_gets_a_hint_to_use_cacert() {
    let Some(files) = Certificates::make() else { return };
    for name in ["itself", "plain"] {
        let (server, url) = files.server(name, &[]);
        let run = |authority: &str| {
            sh(&server, &["--url", &url, "--cacert", &files.file(authority)], "echo ran").finish()
        };
        run("ca.crt")
            .stderr_contains("its certificate is self-signed")
            .stderr_contains("hint: copy it from the server, and pass it with --cacert FILE")
            .expect_status(77);
        run(&format!("{name}.crt")).stdout("ran\n").expect_status(0);
    }
}

#[test]
fn mutual_tls_needs_a_trusted_client_certificate() {
    let Some(files) = Certificates::make() else { return };
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let (server, url) =
            files.server("ecdsa", &["--tls-auth-clients", "yes", "--tls-protocols", protocol]);
        let run = |options: &[&str]| {
            sh(&server, &[&["-w", "30s", "--url", &url], options].concat(), "echo ran")
                .env("REDLOCK_RUN_CACERT", files.file("ca.crt"))
                .finish()
        };
        run(&[]).stderr_contains("the server requires a client certificate").expect_status(77);
        let client_cert = ["--cert", &files.file("rsa.crt"), "--cert-key", &files.file("rsa.key")];
        run(&client_cert).stdout("ran\n").expect_status(0);
        let client_cert =
            ["--cert", &files.file("itself.crt"), "--cert-key", &files.file("itself.key")];
        run(&client_cert)
            .stderr_contains("the server rejected the TLS connection")
            .expect_status(77);
        assert!(!server.redis.exists(KEY));
    }
}

/// These errors are permanent, so the run must fail at once instead of waiting as it does in an
/// outage.
#[test]
fn each_certificate_error_has_its_own_message() {
    let Some(files) = Certificates::make() else {
        return;
    };
    for (name, authority, message) in [
        ("ecdsa", "itself", "signed by an unknown authority"),
        ("elsewhere", "ca", "is for redis.example, not for 127.0.0.1"),
        ("expired", "ca", "its certificate, or one in its chain, has expired"),
    ] {
        let (server, url) = files.server(name, &[]);
        let authority = files.file(&format!("{authority}.crt"));
        let options = ["-w", "30s", "--url", &url, "--cacert", &authority];
        let outcome = sh(&server, &options, "echo ran").finish();
        outcome.within(Duration::from_secs(5)).stderr_contains(message).expect_status(77);
    }
    let (server, url) = files.server("elsewhere", &[]);
    let options = ["--url", &url, "--cacert", &files.file("ca.crt"), "--sni", "redis.example"];
    sh(&server, &options, "echo ran").finish().stdout("ran\n").expect_status(0);
}

#[test]
fn tls_on_one_side_only_gets_a_hint_with_the_right_scheme() {
    let Some(files) = Certificates::make() else {
        return;
    };
    let (server, url) = files.server("ecdsa", &[]);
    let plain = url.replace("rediss", "redis");
    let outcome = sh(&server, &["-n", "--url", &plain], "echo ran").finish();
    outcome.stderr_contains("write rediss:// instead of redis://").expect_status(69);

    let server = Server::start_on_port(&[]);
    let url = server.tcp_url().replace("redis", "rediss");
    let options =
        ["-n", "--command-timeout", "500ms", "--url", &url, "--cacert", &files.file("ca.crt")];
    let outcome = sh(&server, &options, "echo ran").finish();
    outcome.stderr_contains("write redis:// instead of rediss://").expect_status(69);
}

#[test]
fn a_stalled_handshake_times_out() {
    let Some(files) = Certificates::make() else { return };
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("rediss://{}", silent.local_addr().expect("its address"));
    let args = ["-n", "--key", KEY, "--url", &url, "--cacert", &files.file("ca.crt"), "true"];
    let outcome = Run::without_url(args).finish();
    outcome
        .within(Duration::from_secs(5))
        .stderr_contains("no answer to the TLS handshake")
        .expect_status(69);
}

#[test]
fn invalid_tls_files_and_options_exit_78_with_the_reason() {
    let Some(files) = Certificates::make() else {
        return;
    };
    let run = |url: &str, options: &[&str]| {
        Run::without_url([&["-n", "--key", KEY, "--url", url], options, &["true"]].concat())
            .finish()
    };
    let (tls, plain) = ("rediss://127.0.0.1:1", "redis://127.0.0.1:1");
    let (cert, key) = (files.file("rsa.crt"), files.file("rsa.key"));
    for (url, options, message) in [
        (tls, &["--cacert", "/no/such"][..], "--cacert '/no/such': no such file"),
        (tls, &["--cacert", &key], "cannot read a certificate"),
        (tls, &["--cert", &cert], "--cert cannot be used on its own"),
        (tls, &["--cert", &cert, "--cert-key", &cert], "cannot read a private key"),
        (tls, &["--sni", "not a name"], "--sni 'not a name': invalid server name"),
        (plain, &["--cacert", &cert], "--cacert is given, but no address uses TLS"),
    ] {
        run(url, options).stderr_contains(message).expect_status(78);
    }
}

#[test]
fn a_failed_handshake_names_each_of_its_causes() {
    let Some(files) = Certificates::make() else { return };
    files.add("p521", "P-521", "subjectAltName=IP:127.0.0.1");
    let cbc = ["--tls-protocols", "TLSv1.2", "--tls-ciphers", "ECDHE-RSA-AES128-SHA256"];
    for (name, args) in [("p521", &[][..]), ("rsa", &cbc)] {
        let (server, url) = files.server(name, args);
        let outcome =
            sh(&server, &["--url", &url, "--cacert", &files.file("ca.crt")], "true").finish();
        outcome
            .stderr_contains("no cipher or key type in common")
            .stderr_contains("P-521")
            .expect_status(77);
    }
}

#[test]
fn a_certificate_with_only_a_cn_gets_a_hint_that_works() {
    let Some(files) = Certificates::make() else {
        return;
    };
    files.add("localhost", "P-256", "basicConstraints=CA:FALSE");
    let (server, url) = files.server("localhost", &[]);
    let run =
        |file| sh(&server, &["--url", &url, "--cacert", &files.file(file)], "echo ran").finish();
    run("ca.crt").stderr_contains("hint: copy that certificate from the server").expect_status(77);
    run("localhost.crt").stdout("ran\n").expect_status(0);
}

/// Not even `--cacert` makes such a certificate usable, so a self-signed one must not get that hint.
#[test]
fn a_server_certificate_of_version_1_gets_a_hint_that_works() {
    let Some(files) = Certificates::make() else { return };
    let sign = |options: &str| {
        let line = format!("openssl x509 -req -in ecdsa.csr -text -out ecdsa.crt {options}");
        let run = Run::of("sh", ["-c", &line]).in_dir(files.file("").as_ref());
        run.finish().any_output().expect_status(0);
        std::fs::read_to_string(files.file("ecdsa.crt")).expect("a certificate")
    };
    let run = |authority| {
        let (server, url) = files.server("ecdsa", &[]);
        sh(&server, &["--url", &url, "--cacert", &files.file(authority)], "echo ran").finish()
    };
    for signer in ["-CA ca.crt -CAkey ca.key", "-signkey ecdsa.key"] {
        if !sign(signer).contains("Version: 1 ") {
            return crate::support::skip("this openssl writes no certificates of version 1");
        }
        for authority in ["ca.crt", "ecdsa.crt"] {
            run(authority)
                .stderr_contains("its certificate, or one in its chain, is X.509 version 1")
                .stderr_contains("-extfile FILE, where FILE has subjectAltName=")
                .expect_status(77);
        }
    }
    sign("-CA ca.crt -CAkey ca.key -extfile ecdsa.ext");
    run("ca.crt").stdout("ran\n").expect_status(0);
}

/// Three masters with TLS, each with the certificate and the options that `setup` gives for its
/// number. Returns them with the port of the first.
fn tls_cluster(
    files: &Certificates,
    setup: impl Fn(usize) -> (String, String),
) -> (Cluster, String) {
    let start = |number| {
        let ((certificate, options), bus) = (setup(number), free_port().to_string());
        let line =
            format!("--cluster-enabled yes --tls-cluster yes --cluster-port {bus} {options}");
        let (server, url) =
            files.server(&certificate, &line.split_whitespace().collect::<Vec<_>>());
        let port = url.rsplit(':').next().expect("a port").to_owned();
        (server, ["127.0.0.1".to_owned(), port, bus])
    };
    let (servers, addresses): (Vec<_>, Vec<_>) = (0..3).map(start).unzip();
    (Cluster::join(servers, &addresses), addresses[0][1].clone())
}

/// Runs a job on the second master, lists it, and has it outlive the first master, whose `url` is
/// the only one given.
fn assert_all_masters_are_trusted(files: &Certificates, mut cluster: Cluster, url: &str) {
    cluster.send_to_all("CONFIG SET cluster-require-full-coverage no");
    let on = |args: &[&str]| {
        Run::without_url(args)
            .env("REDLOCK_RUN_URL", url)
            .env("REDLOCK_RUN_CACERT", files.file("ca.crt"))
    };
    let key = cluster.key_on(1);
    let mut holder = on(&["--ttl", "4s", "--key", &key, "--", "sh", "-c", SLEEPS]).spawn();
    holder.job();
    on(&["status"]).finish().stdout_contains(&key).expect_status(0);
    cluster.servers[0].kill();
    cluster.servers[1].redis.send(&["CLIENT", "KILL", "TYPE", "normal"]);
    stays("the job keeps running", Duration::from_secs(5), || holder.status().is_none());
}

#[test]
fn the_servers_of_a_cluster_may_have_certificates_for_their_announced_names() {
    let Some(files) = Certificates::make().filter(|_| has("announce its name")) else { return };
    with_hosts("127.0.0.1 node0.test node1.test node2.test\n", || {
        let (cluster, port) = tls_cluster(&files, |number| {
            let name = format!("node{number}.test");
            files.add(&name, "P-256", &format!("subjectAltName=DNS:{name}"));
            let options = format!(
                "--cluster-announce-hostname {name} --cluster-preferred-endpoint-type hostname"
            );
            (name, options)
        });
        wait_until("each server knows all names", SOON, || {
            let known = |server: &Server| server.redis.query::<String>(&["CLUSTER", "NODES"]);
            cluster.servers.iter().all(|server| known(server).matches(".test").count() == 3)
        });
        assert_all_masters_are_trusted(&files, cluster, &format!("rediss://node0.test:{port}"));
    });
}

/// As Azure Managed Redis has it.
#[test]
fn the_servers_of_a_cluster_may_share_the_certificate_of_the_configured_name() {
    let Some(files) = Certificates::make().filter(|_| has("name its cluster port")) else { return };
    with_hosts("127.0.0.1 redis.example other.example\n", || {
        let (cluster, port) = tls_cluster(&files, |_| ("elsewhere".to_owned(), String::new()));
        let other = [
            "status",
            "--url",
            &format!("rediss://other.example:{port}"),
            "--cacert",
            &files.file("ca.crt"),
        ];
        Run::without_url(other).finish().stderr_contains("is for redis.example").expect_status(77);
        assert_all_masters_are_trusted(&files, cluster, &format!("rediss://redis.example:{port}"));
    });
}
