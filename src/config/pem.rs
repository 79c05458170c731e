//! PEM files as people store them, and the other forms in which certificates and keys come.

use super::values::trimmed_line;
use crate::escape::quote;

/// The text as a PEM parser expects it, without the indentation that it may have from a YAML file or a web page.
pub(super) fn tidied(text: &[u8]) -> String {
    let lines = text.split(|byte| b"\r\n".contains(byte)).map(trimmed_line).filter(|line| !line.is_empty());
    lines.map(|line| unfolded(&String::from_utf8_lossy(line)) + "\n").collect()
}

/// Restores the line ends that an unquoted shell variable has turned into spaces, or JSON into `\n`.
fn unfolded(line: &str) -> String {
    if line.starts_with('#') || !line.contains("-----BEGIN ") || !line.contains("-----END ") {
        return line.to_owned();
    }
    let line = line.replace("\\r", " ").replace("\\n", " ");
    let restored = |part: &str| {
        if part.starts_with("BEGIN ") || part.starts_with("END ") {
            format!("-----{part}-----")
        } else {
            part.split_whitespace().collect::<Vec<_>>().join("\n")
        }
    };
    line.split("-----").map(restored).collect::<Vec<_>>().join("\n")
}

/// Whether a private key needs a passphrase. The first text marks PKCS #8, the second the older format of OpenSSL.
pub(super) fn is_encrypted(text: &str) -> bool {
    ["-----BEGIN ENCRYPTED PRIVATE KEY", "4,ENCRYPTED"].iter().any(|marker| text.contains(marker))
}

/// For a file that lacks what was expected: what it holds instead, and what to do about that.
pub(super) fn other_form(file: &[u8]) -> Option<String> {
    let text = tidied(file);
    let label = text.lines().find_map(|line| line.strip_prefix("-----BEGIN ")?.strip_suffix("-----"));
    Some(match (label, file) {
        // Such a certificate carries rules on what it is trusted for, which we would ignore.
        (Some("TRUSTED CERTIFICATE"), _) => "it is in OpenSSL's form TRUSTED CERTIFICATE; convert it: openssl x509 -in FILE -out COPY".into(),
        (Some("PKCS7"), _) => "it is in the form PKCS #7; convert it: openssl pkcs7 -print_certs -in FILE -out COPY".into(),
        (Some(label), _) if !text.contains(&format!("-----END {label}-----")) => "it is cut off before its line -----END …; copy it again".into(),
        (Some(label), _) => format!("its first section is {}; give another file, or copy this one again if it is damaged", quote(label.as_bytes())),
        // An ASN.1 sequence, and the first byte of a long length.
        (None, [0x30, 0x81..=0x83, ..]) => "it is binary (DER or PKCS #12), not PEM; convert it with openssl x509 -inform der, openssl pkey -inform der or openssl pkcs12".into(),
        // `-----BEGIN` in Base64, as a Kubernetes secret shows it.
        (None, _) if text.starts_with("LS0tLS1CRUdJT") => "it is a PEM file that was encoded in Base64 once more; decode it: base64 -d FILE >COPY".into(),
        (None, _) => return None,
    })
}
