//! A private authority and what it has signed, made by openssl(1).

use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use tempfile::TempDir;

use super::server::{Server, free_port};
use super::tools;

/// Writes `ca.crt`, `NAME.crt` and `NAME.key` for each of the certificates below.
const MAKE: &str = r#"
authority() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$1.key" -out "$1.crt" -days 30 \
        -subj "/CN=$1"
}
signed() {
    name=$1 subject=$2 days=$3
    shift 3
    openssl req -new "$@" -nodes -keyout "$name.key" -out "$name.csr" -subj "/CN=$name"
    echo "subjectAltName=$subject" >"$name.ext"
    openssl x509 -req -in "$name.csr" -CA ca.crt -CAkey ca.key -CAcreateserial -out "$name.crt" -days "$days" \
        -extfile "$name.ext"
}
set -e
authority ca
authority itself
echo "$1" | tee plain.key rsa.key >rsa-made.key
openssl req -x509 -key plain.key -out plain.crt -days 30 -subj "/CN=127.0.0.1" \
    -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:127.0.0.1
signed ecdsa IP:127.0.0.1,DNS:localhost 30 -newkey ec -pkeyopt ec_paramgen_curve:P-256
signed rsa IP:127.0.0.1 30 -key rsa-made.key
signed elsewhere DNS:redis.example 30 -newkey ec -pkeyopt ec_paramgen_curve:P-256
signed expired IP:127.0.0.1 -1 -newkey ec -pkeyopt ec_paramgen_curve:P-256
"#;

/// The files of a test.
pub(crate) struct Certificates(TempDir);

impl Certificates {
    /// `None`: there is no openssl(1), which is said of `test`.
    pub(crate) fn make(test: &str) -> Option<Self> {
        // Made once: it takes longer than all the rest.
        static RSA_KEY: LazyLock<Vec<u8>> = LazyLock::new(|| {
            Command::new("openssl").args(["genrsa", "2048"]).output().expect("openssl").stdout
        });
        tools::find(test, "openssl")?;
        let dir = tempfile::tempdir().expect("a directory of the test's own");
        let made = Command::new("sh")
            .args(["-c", MAKE, "sh", &String::from_utf8_lossy(&RSA_KEY)])
            .current_dir(dir.path())
            .output()
            .expect("a shell");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        Some(Self(dir))
    }

    /// The path of a file, as in `ecdsa.crt`.
    pub(crate) fn file(&self, name: &str) -> String {
        Path::new(self.0.path()).join(name).display().to_string()
    }

    /// A Redis that shows the certificate `name`, and its address.
    pub(crate) fn server(&self, name: &str, args: &[&str]) -> (Server, String) {
        let port = free_port().to_string();
        let [cert, key, ca] =
            [&format!("{name}.crt"), &format!("{name}.key"), "ca.crt"].map(|file| self.file(file));
        let tls = [
            "--tls-port",
            &port,
            "--tls-cert-file",
            &cert,
            "--tls-key-file",
            &key,
            "--tls-ca-cert-file",
            &ca,
        ];
        let server = Server::start_with(&[&tls, &["--tls-auth-clients", "no"][..], args].concat());
        (server, format!("rediss://127.0.0.1:{port}"))
    }
}
